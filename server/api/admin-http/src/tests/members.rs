//! Membership changes and leadership transfer.

use axum::http::StatusCode;
use kvorum_admin_api::{ErrorCode, LeaderChange, LeaderChangeCause, MemberProcess, MemberReport};
use kvorum_member::AuthInfo;
use serde_json::json;

use super::harness::{DegradedCluster, TestConsole};
use super::login::assert_error;
use super::{console, get, send};

const PROMOTE: &str = "/admin/v1/members/promote";
const REMOVE: &str = "/admin/v1/members/remove";
const LEADER: &str = "/admin/v1/members/transfer-leadership";

#[tokio::test]
async fn changes_members_or_explains_obstacle() {
    let cluster = DegradedCluster::start().await;
    let [a, b, c] = [cluster.a.id(), cluster.b_id, cluster.c.id()].map(|id| id.to_string());
    let console = TestConsole::with_login(cluster.a);
    let mut browser = console.browser();
    for path in [PROMOTE, REMOVE, LEADER] {
        let anonymous = browser.post(path, json!({"member_id": "2"})).await;
        assert_error(&anonymous, ErrorCode::SignInRequired, "sign in");
    }

    let mut browser = console.sign_up_ada().await;
    let processes: Vec<MemberReport<MemberProcess>> =
        browser.get("/admin/v1/members/processes").await.json();
    let responded: Vec<bool> = processes
        .iter()
        .map(|process| process.report().is_some())
        .collect();
    assert_eq!(
        responded,
        [true, false, true],
        "the unreachable member is listed too"
    );

    let urls = ["http://127.0.0.1:1".to_owned()];
    let learner = console
        .member
        .handle
        .cluster()
        .member_add(&AuthInfo::internal(), &urls, true)
        .await;
    let learner = format!("{:x}", learner.expect("the URL is unused").member.id);
    for (path, id, code, word) in [
        (REMOVE, &*c, ErrorCode::Conflict, "bring b back online"),
        (REMOVE, &*a, ErrorCode::Conflict, "bring b back online"),
        (REMOVE, "9", ErrorCode::NotFound, "no longer in the cluster"),
        (REMOVE, "x", ErrorCode::InvalidArgument, "not valid"),
        (LEADER, &*b, ErrorCode::Conflict, "is not online"),
        (LEADER, &*learner, ErrorCode::Conflict, "has not started"),
        (PROMOTE, &*learner, ErrorCode::Conflict, "has not started"),
    ] {
        let response = browser.post(path, json!({"member_id": id})).await;
        assert_error(&response, code, word);
    }

    for (path, id) in [(REMOVE, &b), (LEADER, &c)] {
        let response = browser.post(path, json!({"member_id": id})).await;
        assert_eq!(response.status, StatusCode::OK, "{path}");
    }

    let log = console.audit_log();
    let changes: Vec<_> = log
        .iter()
        .filter(|event| {
            event.operation.starts_with("member ") || event.operation == "leadership transferred"
        })
        .map(|event| (&*event.operation, &*event.detail, event.result == "ok"))
        .collect();
    assert_eq!(changes.len(), 8, "{changes:?}");

    assert_eq!(
        changes[..2],
        [
            ("leadership transferred", &*format!("c, id {c}"), true),
            ("member removed", &*format!("b, id {b}"), true),
        ]
    );
}

#[tokio::test]
async fn member_changes_require_login() {
    let console = console().await;
    let headers = [
        ("content-type", "application/json"),
        ("origin", "http://localhost:2382"),
        ("x-kvorum", "1"),
    ];
    for path in [PROMOTE, REMOVE, LEADER] {
        let response = send(&console, "POST", path, &headers).await;
        assert_error(&response, ErrorCode::Forbidden, "login");
    }
}

#[tokio::test]
async fn hides_transfer_requester_without_full_read_access() {
    let cluster = DegradedCluster::start().await;
    let console = TestConsole::without_login(cluster.a);
    let cause = async || {
        let changes: Vec<LeaderChange> = get(&console, "/admin/v1/leader-changes").await;
        changes[0].cause.clone()
    };
    assert_eq!(
        cause().await,
        LeaderChangeCause::Requested { by: "root".into() }
    );

    console.member.enable_auth().await;
    assert_eq!(
        cause().await,
        LeaderChangeCause::Requested { by: String::new() }
    );
}
