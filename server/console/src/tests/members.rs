//! Changes of the members through the router.

use std::sync::Arc;

use axum::http::StatusCode;
use kvorum_console_api::{
    AuditPage, ErrorCode, LeaderChange, LeaderChangeCause, MemberProcess, MemberReport,
};
use serde_json::json;

use super::fake_members::FakeMembers;
use super::login::{ConsoleWithLogin, PASSWORD, refused};
use super::memory_store::InMemoryStore;
use super::memory_users::InMemoryUsers;
use super::recording_ca::RecordingCaService;
use super::{ask, console, send};
use crate::{AdminOptions, router_over};

const PROMOTE: &str = "/admin/v1/members/promote";
const REMOVE: &str = "/admin/v1/members/remove";
const LEADER: &str = "/admin/v1/members/leader";

#[tokio::test]
async fn an_administrator_changes_members_and_is_told_what_stands_in_the_way() {
    let console = ConsoleWithLogin::with_ada().await;
    let mut browser = console.browser();
    for path in [PROMOTE, REMOVE, LEADER] {
        let stranger = browser.post(path, json!({"member_id": "2"})).await;
        refused(&stranger, ErrorCode::SignInRequired, "sign in");
    }

    browser.sign_in("ada", PASSWORD).await;
    let processes: Vec<MemberReport<MemberProcess>> = browser.get("/admin/v1/members").await.json();
    let answered: Vec<bool> = processes.iter().map(|it| it.report().is_some()).collect();
    assert_eq!(answered, [true, false], "the silent member is shown too");

    for (path, id) in [(LEADER, "3"), (REMOVE, "2")] {
        let answer = browser.post(path, json!({"member_id": id})).await;
        assert_eq!(answer.status, StatusCode::OK, "{path}");
    }

    for (path, id, code, word) in [
        (REMOVE, "3", ErrorCode::Conflict, "start b again"),
        (REMOVE, "1", ErrorCode::Conflict, "start b again"),
        (REMOVE, "9", ErrorCode::NotFound, "not in the cluster"),
        (REMOVE, "x", ErrorCode::InvalidArgument, "hexadecimal"),
        (LEADER, "2", ErrorCode::Conflict, "does not answer"),
        (LEADER, "4", ErrorCode::Conflict, "promote it first"),
        // Only the leader knows this one.
        (PROMOTE, "4", ErrorCode::Conflict, "has not caught up"),
    ] {
        let answer = browser.post(path, json!({"member_id": id})).await;
        refused(&answer, code, word);
    }

    let log: AuditPage = browser.get("/admin/v1/audit").await.json();
    let changes = log.events.iter().filter(|event| {
        event.what.starts_with("member ") || event.what == "leadership handed over"
    });
    let changes: Vec<_> = changes
        .map(|event| (&*event.what, &*event.detail, event.result == "ok"))
        .collect();
    assert_eq!(changes.len(), 8, "{changes:?}");

    assert_eq!(
        changes[6..],
        [
            ("member removed", "b, id 2", true),
            ("leadership handed over", "c, id 3", true),
        ]
    );
}

#[tokio::test]
async fn without_a_login_nobody_changes_members() {
    let headers = [
        ("content-type", "application/json"),
        ("origin", "http://localhost:2382"),
        ("x-kvorum", "1"),
    ];
    for path in [PROMOTE, REMOVE, LEADER] {
        let answer = send(&console(), "POST", path, &headers).await;
        refused(&answer, ErrorCode::Forbidden, "login");
    }
}

#[tokio::test]
async fn only_readers_of_every_key_see_who_moved_the_leader() {
    for (is_locked, user) in [(false, "root"), (true, "")] {
        let mut memory = InMemoryStore::with_some_keys();
        memory.is_locked = is_locked;
        let console = router_over(
            Arc::new(memory),
            InMemoryUsers::new(),
            Arc::new(RecordingCaService::default()),
            Arc::new(FakeMembers),
            AdminOptions::default(),
        );
        let changes: Vec<LeaderChange> = ask(&console, "/admin/v1/leaders", &[]).await.json();
        let by = user.to_owned();
        assert_eq!(changes[1].cause, LeaderChangeCause::Requested { by });
    }
}
