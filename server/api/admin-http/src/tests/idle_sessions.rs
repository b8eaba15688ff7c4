//! What a session can do after its timeout, and what ends it.

use axum::body::Body;
use axum::http::{Request, StatusCode};
use kvorum_admin_api::events::{EventKind, EventList};
use kvorum_admin_api::{ErrorCode, Overview, SessionState};
use kvorum_proto::kvorumpb::{SessionEnd, console_op::Op};
use serde_json::json;
use tower::ServiceExt;

use super::ca::member_with_ca;
use super::harness::{DegradedCluster, PASSWORD, TestConsole, wait_until};
use super::login::{Browser, HOST, assert_error};
use super::next_event;
use crate::routes::rule::RouteAccess;
use crate::routes::table::RULES;

const HOUR_MS: i64 = 3_600_000;

/// All that an idle session may read. A route belongs here only if it reveals nothing about keys or users.
const READABLE: [&str; 7] = [
    "/admin/v1/overview",
    "/admin/v1/health",
    "/admin/v1/overview/stream",
    "/admin/v1/metrics/history",
    "/admin/v1/events",
    "/admin/v1/leader-changes",
    "/admin/v1/availability",
];

async fn signed_in<'a>(console: &'a TestConsole, user: &str) -> Browser<'a> {
    let mut browser = console.browser();
    let response = browser.sign_in(user, PASSWORD).await;
    assert_eq!(response.status, StatusCode::OK);
    browser
}

/// Signs in, and leaves the browser alone for longer than a session can be active.
async fn idle<'a>(console: &'a TestConsole, user: &str) -> Browser<'a> {
    let browser = signed_in(console, user).await;
    console.advance_clock(13 * HOUR_MS);
    assert!(browser.may_read().await && browser.signed_in_as().await.is_none());
    browser
}

async fn succeeds(browser: &mut Browser<'_>, path: &str, body: serde_json::Value) {
    let response = browser.post(&format!("/admin/v1/{path}"), body).await;
    let text = String::from_utf8_lossy(&response.body);
    assert_eq!(response.status, StatusCode::OK, "{path}: {text}");
}

#[tokio::test]
async fn idle_administrator_reads_only_charts_and_health() {
    let DegradedCluster { mut a, c: _c, .. } = DegradedCluster::start().await;
    a.monitor_health();
    a.add_admin("ada", PASSWORD).await;
    let console = TestConsole::with_login(a);

    let mut active = signed_in(&console, "ada").await;
    let sees_root_check = async |browser: &Browser<'_>| {
        let overview: Overview = browser.get("/admin/v1/overview").await.json();
        let mut checks = overview.checks.iter();
        checks.any(|check| check.name.requires_root())
    };
    wait_until("root has advice", async || sees_root_check(&active).await).await;
    let changes = active.get("/admin/v1/leader-changes").await;
    assert!(String::from_utf8_lossy(&changes.body).contains("root"));

    console.advance_clock(HOUR_MS);
    let browser = &mut active;
    let session = browser.get("/admin/v1/session").await;
    assert!(matches!(
        session.json(),
        SessionState::SignedOut { is_idle: true, .. }
    ));
    assert_eq!(session.header("set-cookie"), "", "the session was renewed");

    let mut readable = Vec::new();
    for rule in RULES.iter() {
        let path = rule.route.path;
        let response = match rule.access {
            RouteAccess::Public => continue,
            RouteAccess::Dashboard => {
                assert!(rule.method().is_safe(), "{path}");
                readable.push(path);
                continue;
            }
            _ if rule.method().is_safe() => browser.get(path).await,
            _ => browser.post(path, json!({})).await,
        };
        assert_error(&response, ErrorCode::SignInRequired, "sign in");
    }
    assert_eq!(readable, READABLE);

    assert!(!sees_root_check(browser).await);
    let events: EventList = browser.get("/admin/v1/events").await.json();
    let mut kinds = events.events.iter().map(|event| event.kind);
    assert!(kinds.all(|kind| kind == EventKind::Leader));
    for path in [
        "events",
        "leader-changes",
        "availability",
        "metrics/history?span_s=60",
    ] {
        let response = browser.get(&format!("/admin/v1/{path}")).await;
        let text = String::from_utf8_lossy(&response.body);
        assert_eq!(response.status, StatusCode::OK, "{path}");

        // A random ID in hex can contain the letters of the name.
        let mut words = text.split(|character: char| !character.is_ascii_alphanumeric());
        assert!(!text.contains("root"), "{text}");
        assert!(words.all(|word| word != "ada"), "{text}");
    }
}

#[tokio::test]
async fn idle_session_ends_with_its_credentials() {
    let member = member_with_ca().await;
    member.add_admin("ada", PASSWORD).await;
    member.add_user("bob", "app/").await;
    let console = TestConsole::with_login(member);

    let mut wall = idle(&console, "bob").await;
    let copy = wall.cookie.clone();
    succeeds(&mut wall, "logout", json!({})).await;
    wall.cookie = copy;
    assert!(!wall.may_read().await, "it survived a sign-out");

    let wall = idle(&console, "bob").await;
    let mut ada = signed_in(&console, "ada").await;
    let password = json!({"set_password": {"name": "bob", "password": PASSWORD}});
    succeeds(&mut ada, "users/change", password).await;
    assert!(!wall.may_read().await, "it survived a new password");

    let wall = idle(&console, "bob").await;
    let mut ada = signed_in(&console, "ada").await;
    succeeds(&mut ada, "ca/revoke", json!({"user": "bob"})).await;
    assert!(!wall.may_read().await, "it survived a revocation");
    succeeds(&mut ada, "ca/unrevoke", json!({"user": "bob"})).await;
    assert!(!wall.may_read().await, "it came back with its user");

    let wall = idle(&console, "bob").await;
    console.advance_clock(29 * 24 * HOUR_MS);
    assert!(wall.may_read().await);
    console.advance_clock(24 * HOUR_MS);
    assert!(!wall.may_read().await, "it lasted more than 30 days");

    // A lockout replaces the key in the same way. That also ends a stream that is already open.
    let wall = idle(&console, "bob").await;
    let request = Request::get("/admin/v1/overview/stream")
        .header("host", HOST)
        .header("cookie", wall.cookie.clone().expect("a session"))
        .body(Body::empty());
    let response = console
        .router
        .clone()
        .oneshot(request.expect("valid"))
        .await
        .expect("the router cannot fail");
    assert_eq!(response.status(), StatusCode::OK);
    let (mut body, mut rest) = (response.into_body().into_data_stream(), String::new());
    next_event(&mut body, &mut rest).await.expect("the state");

    let ended = console.member.handle.end_console_sessions("ada").await;
    assert_eq!(ended, Ok(()));
    assert!(!wall.may_read().await, "it survived a new key");
    while next_event(&mut body, &mut rest).await.is_some() {}
}

#[tokio::test]
async fn evicted_sign_out_does_not_revive_a_session() {
    let console = TestConsole::with_ada().await;
    let mut wall = idle(&console, "ada").await;
    let copy = wall.cookie.clone();
    succeeds(&mut wall, "logout", json!({})).await;
    wall.cookie = copy;

    let handle = &console.member.handle;
    let later_ms = handle.time().now.unix_ms() + 14 * HOUR_MS;
    let sign_out = |number: u32| {
        handle.console_change(Op::SessionEnd(SessionEnd {
            id: number.to_string().into(),
            expires_unix_ms: later_ms,
            ..SessionEnd::default()
        }))
    };
    let results = futures_util::future::join_all((0..1024).map(sign_out)).await;
    assert!(results.iter().all(Result::is_ok));
    assert_eq!(handle.console().ended_sessions_horizon_ms(), Some(later_ms));
    assert!(!wall.may_read().await);

    // A session that is newer than all that was forgotten is not affected.
    console.advance_clock(2 * HOUR_MS);
    idle(&console, "ada").await;
}
