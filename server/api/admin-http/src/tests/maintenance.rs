//! Compaction, alarms and snapshots.

use std::time::Duration;

use axum::http::StatusCode;
use kvorum_admin_api::{CompactionPlan, ErrorCode, HistoryRetention};
use kvorum_member::{AuthInfo, Error, MemberOptions};
use kvorum_proto::etcdserverpb::PutRequest;
use serde_json::json;

use super::harness::{TestConsole, TestMember, member_options};
use super::login::assert_error;

const COMPACTIONS: &str = "/admin/v1/compactions";
const CLEAR: &str = "/admin/v1/alarms/clear";

async fn console_with_quota(quota_backend_bytes: i64) -> TestConsole {
    let options = MemberOptions {
        quota_backend_bytes,
        ..member_options()
    };
    TestConsole::with_login(TestMember::start(options).await)
}

async fn put(member: &TestMember, key: &str) -> Result<(), Error> {
    let request = PutRequest::new(key, vec![b'x'; 1000]);
    member
        .handle
        .put(&AuthInfo::internal(), request)
        .await
        .map(drop)
}

#[tokio::test]
async fn compaction_clears_nospace_alarm() {
    let console = console_with_quota(200 << 10).await;
    let member = &console.member;
    let mut browser = console.sign_up_ada().await;
    while put(member, "k").await.is_ok() {}
    let member_id = member.handle.identity().member_id.to_string();
    let alarm = json!({"kind": "NOSPACE", "member_id": member_id});
    assert_error(
        &browser.post(CLEAR, alarm).await,
        ErrorCode::Conflict,
        "could raise the alarm again",
    );

    let plans: Vec<CompactionPlan> = browser.get(&format!("{COMPACTIONS}?keep=10")).await.json();
    let retention: Vec<_> = plans.iter().map(|plan| plan.retention).collect();

    // The member has not run for an hour.
    assert_eq!(
        retention,
        [
            HistoryRetention::Revisions(10),
            HistoryRetention::Revisions(0)
        ]
    );
    assert_eq!(plans[0].versions + 10, plans[1].versions);

    let request = json!({"revision": plans[0].revision, "clear_alarm": true});
    let done = browser.post(COMPACTIONS, request.clone()).await;
    assert_eq!(done.status, StatusCode::OK);

    while !member.handle.status().alarms.is_empty() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    put(member, "k").await.expect("space was freed");
    let size = member.handle.status().db_size;
    assert!(size < 50_000, "{size} bytes are left of ten versions");

    let again = browser.post(COMPACTIONS, request).await;
    assert_error(&again, ErrorCode::Conflict, "compacted up to this revision");
    let log = console.audit_log();
    let recorded: Vec<_> = log
        .iter()
        .map(|event| (&*event.operation, event.result == "ok"))
        .take(4)
        .collect();
    assert_eq!(
        recorded,
        [
            ("history compacted", false),
            ("alarm cleared", true),
            ("history compacted", true),
            ("alarm cleared", false),
        ]
    );
}

#[tokio::test]
async fn downloads_snapshot() {
    let console = console_with_quota(0).await;
    let member = &console.member;
    let browser = console.sign_up_ada().await;
    for key in ["a", "b", "a"] {
        put(member, key).await.expect("within the quota");
    }

    let file = browser.get("/admin/v1/snapshot").await;
    assert_eq!(file.status, StatusCode::OK);
    assert_eq!(file.header("content-length"), file.body.len().to_string());

    let name = file.header("content-disposition").to_owned();
    assert!(name.contains("\"shop-revision-4-"), "{name}");

    let log = console.audit_log();
    let latest = &log[0];
    assert_eq!(
        (&*latest.operation, &*latest.detail),
        ("snapshot downloaded", "at revision 4")
    );
}
