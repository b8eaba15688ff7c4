//! Cluster settings: validation, checks on other members, and their effect on quota and compaction.

use axum::http::StatusCode;
use kvorum_admin_api::settings::ClusterConfig;
use kvorum_admin_api::{ErrorCode, Overview};
use kvorum_member::{AuthInfo, Error};
use kvorum_proto::etcdserverpb::PutRequest;
use kvorum_settings::SettingTopic;
use serde_json::json;

use super::harness::{DegradedCluster, TestConsole, TestMember, member_options, wait_until};
use super::login::assert_error;

const CONFIG: &str = "/admin/v1/config";

#[tokio::test]
async fn rejects_invalid_changes_as_a_whole() {
    let console = TestConsole::with_login(TestMember::start(member_options()).await);
    let mut browser = console.sign_up_ada().await;
    console.member.put("large", &[0; 64 << 10]).await;

    for (name, value, word) in [
        ("quota", "1GiB", "unknown cluster setting"),
        ("quota-backend-bytes", "1GB", "unknown unit"),
        ("quota-backend-bytes", "1KiB", "must be from 16KiB"),
        ("quota-backend-bytes", "32KiB", "the store already uses"),
        ("log-level", "loud", "must be one of"),
        ("log-level", "", "must not be empty"),
        ("auto-compaction-retention", "soon", "must be a duration"),
        ("backup-interval", "1s", "must be from 10s"),
        (
            "backup-target",
            "s3://key:secret@bucket",
            "must not contain credentials",
        ),
        ("masked-prefixes", "[1]", "JSON array of strings"),
    ] {
        let changes = json!({"changes": {"cluster-name": "new", name: value}});
        assert_error(
            &browser.post(CONFIG, changes).await,
            ErrorCode::Unprocessable,
            word,
        );
    }

    let secret = json!({"changes": {"notification-secrets": "{\"canary\": {}}"}});
    assert_error(
        &browser.post(CONFIG, secret).await,
        ErrorCode::Conflict,
        "no key to seal",
    );
    assert!(!console.member.raft_log_text().contains("canary"));

    let config: ClusterConfig = browser.get(CONFIG).await.json();
    assert!(config.settings.iter().all(|setting| !setting.is_set));
    assert!(!config.can_store_secrets);
}

#[tokio::test]
async fn any_reachable_member_can_reject_a_change() {
    let cluster = DegradedCluster::start().await;
    let on_c = cluster.c.handle.settings();
    on_c.add_check(SettingTopic::Cluster, |view| async move {
        match view.get("cluster-name").as_deref() {
            Some("bad") => Err("not here".to_owned()),
            _ => Ok(()),
        }
    });
    let console = TestConsole::with_login(cluster.a);
    let mut browser = console.sign_up_ada().await;
    let name = |name: &str| json!({"changes": {"cluster-name": name}});

    // The stopped member does not prevent the change.
    assert_eq!(
        browser.post(CONFIG, name("good")).await.status,
        StatusCode::OK
    );
    wait_until("c has the name", async || {
        on_c.get("cluster-name").is_some()
    })
    .await;

    let rejected = browser.post(CONFIG, name("bad")).await;
    assert_error(
        &rejected,
        ErrorCode::Unprocessable,
        "member c cannot apply the change: not here",
    );
    let overview: Overview = browser.get("/admin/v1/overview").await.json();
    assert_eq!(overview.identity.cluster_name, "good");

    on_c.report_failure("cluster-name", Some("broken".to_owned()));
    let config: ClusterConfig = browser.get(CONFIG).await.json();
    assert_eq!(config.failures("cluster-name"), [("c", "broken")]);

    let tables = console.member.handle.console();
    let events: Vec<_> = tables
        .events(u64::MAX)
        .filter(|event| event.operation == "setting changed")
        .map(|event| (&*event.actor, &*event.detail, event.result == "ok"))
        .collect();
    assert_eq!(
        events,
        [
            ("ada", "cluster-name", false),
            ("ada", "cluster-name = good", true)
        ]
    );
}

#[tokio::test]
async fn quota_and_compaction_change_without_restart() {
    let options = kvorum_member::MemberOptions {
        quota_backend_bytes: 64 << 10,
        ..member_options()
    };
    let console = TestConsole::with_login(TestMember::start(options).await);
    let mut browser = console.sign_up_ada().await;
    let handle = &console.member.handle;
    let compaction = kvorum_member::auto_compaction::ScheduledCompaction::default();
    tokio::spawn(kvorum_member::duty::run(handle.clone(), compaction));

    // Exceeds the quota of both the member and its state machine, unless they follow the setting.
    let changes = json!({"changes": {"quota-backend-bytes": "1MiB"}});
    assert_eq!(browser.post(CONFIG, changes).await.status, StatusCode::OK);
    for _ in 0..3 {
        console.member.put("key", &[0; 128 << 10]).await;
    }

    let changes = json!({"changes": {"auto-compaction-retention": "100ms"}});
    assert_eq!(browser.post(CONFIG, changes).await.status, StatusCode::OK);
    wait_until("the history is compacted", async || {
        handle.status().compact_revision > 1
    })
    .await;

    let changes = json!({"changes": {"auto-compaction-mode": "revision"}});
    assert_error(
        &browser.post(CONFIG, changes).await,
        ErrorCode::Unprocessable,
        "number of revisions",
    );

    let hours = json!({"changes": {"auto-compaction-retention": "24"}});
    assert_eq!(browser.post(CONFIG, hours).await.status, StatusCode::OK);
    let mode = json!({"changes": {"auto-compaction-mode": "revision"}});
    assert_error(
        &browser.post(CONFIG, mode).await,
        ErrorCode::Unprocessable,
        "change both together",
    );

    let request = PutRequest::new("large", vec![0; 1 << 20]);
    assert_eq!(
        handle.put(&AuthInfo::internal(), request).await.err(),
        Some(Error::NoSpace)
    );
}
