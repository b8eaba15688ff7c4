//! Attacks on the console: cross-site requests, password guessing, and reuse of cookies and links.
//!
//! Tests by subject:
//!
//! | subject | tests |
//! |---|---|
//! | first run | `a_link_is_refused_…`, `a_weak_password_does_not_burn_the_link`; on the machine: `tests/it/console.rs` |
//! | password | `login/password.rs`, `an_unknown_name_is_answered_like_a_known_one` |
//! | session | `a_planted_session_id_…`, `login.rs` (signed out, new password, expiry); another member: `tests/it/console/cluster.rs` |
//! | CSRF | `only_the_consoles_own_page_signs_in`; by a real browser: `tests/browser/login.mjs` |
//! | rebinding | `malformed_requests.rs`, `request_guard.rs`; over TLS: `tests/it/console/certificate_files.rs` |
//! | headers | `tests.rs`, `a_browser_insists_on_tls_…`; in a real browser: `tests/browser` |
//! | rate limit | `member/src/auth/login_rate_limit.rs` |
//! | mTLS login | `login.rs`; revoked while a connection is open: `tests/it/console/certificate.rs` |
//! | audit | `login.rs`: `what_happened_is_told_without_secrets`; `recording_ca.rs` |

use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use kvorum_console_api::{ErrorBody, ErrorCode, PublicCertificateStatus};
use kvorum_member::ConnectionInfo;
use serde_json::json;
use tokio::sync::watch;

use super::ask;
use super::login::{CODE, ConsoleWithLogin, PASSWORD, refused};
use super::memory_store::InMemoryStore;
use super::memory_users::InMemoryUsers;
use super::recording_ca::RecordingCaService;
use crate::login::Caller;
use crate::web::route_rule::{RouteAccess, RouteRule};
use crate::web::routes::{RULES, RouteDecision, authorize_route};
use crate::{AdminOptions, router_over};

/// Sends a sign-in request with these headers besides the host. Others are those of the console's page.
async fn sign_in_with(
    console: &ConsoleWithLogin,
    method: &str,
    changed: &[(&str, Option<&str>)],
) -> ErrorBody {
    let mut headers = vec![
        ("host", "console.example:2382"),
        ("origin", "https://console.example:2382"),
        ("sec-fetch-site", "same-origin"),
        ("x-kvorum", "1"),
        ("content-type", "application/json"),
    ];
    for (name, value) in changed {
        headers.retain(|(known, _)| known != name);
        headers.extend(value.map(|value| (*name, value)));
    }

    let mut request = Request::builder().method(method).uri("/admin/v1/login");
    for (name, value) in headers {
        request = request.header(name, value);
    }

    let body = json!({"user": "ada", "password": PASSWORD}).to_string();
    let request = request.body(Body::from(body)).expect("a valid request");
    let answer = console.send(request, &ConnectionInfo::default()).await;
    if answer.status == StatusCode::OK {
        return ErrorBody {
            code: ErrorCode::Internal,
            message: "signed in".into(),
            request_id: String::new(),
        };
    }

    assert_eq!(answer.header("set-cookie"), "");
    answer.json()
}

#[tokio::test]
async fn only_the_consoles_own_page_signs_in() {
    let console = ConsoleWithLogin::with_ada().await;
    let fine = sign_in_with(&console, "POST", &[]).await;
    assert_eq!(fine.message, "signed in");

    let older_browser = sign_in_with(&console, "POST", &[("sec-fetch-site", None)]).await;
    assert_eq!(older_browser.message, "signed in");
    let before = console.users.changes();
    use ErrorCode::{Forbidden, HostNotAllowed, MethodNotAllowed, NotJson};

    for (header, value, code) in [
        ("x-kvorum", None, Forbidden),
        ("x-kvorum", Some("true"), Forbidden),
        ("origin", None, Forbidden),
        ("origin", Some("null"), HostNotAllowed),
        ("origin", Some("https://evil.example"), HostNotAllowed),
        (
            "origin",
            Some("http://console.example:2382"),
            HostNotAllowed,
        ),
        // Another port of this host is another origin.
        ("origin", Some("https://console.example"), Forbidden),
        ("origin", Some("https://localhost:2382"), Forbidden),
        ("sec-fetch-site", Some("cross-site"), HostNotAllowed),
        ("sec-fetch-site", Some("same-site"), HostNotAllowed),
        ("sec-fetch-site", Some("none"), Forbidden),
        ("content-type", None, NotJson),
        ("content-type", Some("text/plain"), NotJson),
        (
            "content-type",
            Some("application/x-www-form-urlencoded"),
            NotJson,
        ),
        (
            "content-type",
            Some("multipart/form-data; boundary=x"),
            NotJson,
        ),
        (
            "content-type",
            Some("text/plain; application/json"),
            NotJson,
        ),
        ("content-type", Some("application/jsonp"), NotJson),
        ("host", Some("evil.example"), HostNotAllowed),
        ("host", Some("console.example.evil.example"), HostNotAllowed),
    ] {
        let answer = sign_in_with(&console, "POST", &[(header, value)]).await;
        assert_eq!(answer.code, code, "{header}: {value:?}: {}", answer.message);
    }

    for method in ["PUT", "PATCH", "DELETE"] {
        let answer = sign_in_with(&console, method, &[]).await;
        assert_eq!(answer.code, MethodNotAllowed, "{method}");
    }

    let read = sign_in_with(&console, "GET", &[]).await;
    assert_eq!(read.code, MethodNotAllowed);
    assert_eq!(console.users.changes(), before, "nothing was tried");
}

#[tokio::test]
async fn every_route_is_in_the_table_and_strangers_get_the_login_only() {
    let console = ConsoleWithLogin::with_ada().await;
    let open: Vec<&str> = RULES
        .iter()
        .filter(|rule| rule.access == RouteAccess::Public)
        .map(|rule| rule.path)
        .collect();

    let login = [
        "/admin/v1/session",
        "/admin/v1/login",
        "/admin/v1/login/certificate",
        "/admin/v1/setup/check",
        "/admin/v1/setup",
        "/admin/v1/logout",
    ];
    assert_eq!(open, login);

    let mut browser = console.browser();
    for rule in RULES
        .iter()
        .filter(|rule| rule.access != RouteAccess::Public)
    {
        let answer = if rule.method.is_safe() {
            browser.get(rule.path).await
        } else {
            browser.post(rule.path, json!({})).await
        };
        assert_eq!(answer.status, StatusCode::UNAUTHORIZED, "{}", rule.path);
        refused(&answer, ErrorCode::SignInRequired, "sign in");
    }

    for path in [
        "/admin",
        "/admin/",
        "/admin/v1",
        "/admin/v1/secret",
        "/admin/v1/overview/",
        "/admin/v1/../v1/overview",
        "/admin//v1/overview",
    ] {
        assert_eq!(
            browser.get(path).await.status,
            StatusCode::UNAUTHORIZED,
            "{path}"
        );
    }

    console.users.add("bob", PASSWORD, ("app", "app/"));
    browser.sign_in("bob", PASSWORD).await;
    let for_root = |rule: &&RouteRule| rule.access == RouteAccess::Root;
    for rule in RULES.iter().filter(for_root) {
        let answer = if rule.method.is_safe() {
            browser.get(rule.path).await
        } else {
            browser.post(rule.path, json!({})).await
        };
        refused(&answer, ErrorCode::Forbidden, "role root");
    }

    browser.sign_in("ada", PASSWORD).await;
    for path in [
        "/admin",
        "/admin/",
        "/admin/v1/secret",
        "/admin/v1/overview/",
    ] {
        assert_eq!(
            browser.get(path).await.status,
            StatusCode::NOT_FOUND,
            "{path}"
        );
    }
}

/// The guard rejects a route that is added to the router without a rule.
#[test]
fn a_route_outside_the_table_is_refused() {
    let method = axum::http::Method::GET;
    let verdict = authorize_route(&method, "/admin/v1/backdoor", &Caller::Nobody);
    assert_eq!(verdict, RouteDecision::SignInFirst);
    let verdict = authorize_route(&method, "/admin/v1/backdoor", &Caller::Anybody);
    assert_eq!(verdict, RouteDecision::NoRoute);
}

#[tokio::test]
async fn another_spelling_of_a_path_is_no_way_around_the_table() {
    let console = ConsoleWithLogin::with_ada().await;
    let browser = console.browser();
    let page = browser.get("/").await.body;
    for path in [
        "/%61dmin/v1/overview",
        "/ADMIN/v1/overview",
        "//admin/v1/overview",
        "/./admin/v1/overview",
        "/x/../admin/v1/overview",
        "/admin%2fv1/overview",
    ] {
        let answer = browser.get(path).await;
        let is_page = answer.status == StatusCode::OK && answer.body == page;
        let is_refused = matches!(
            answer.status,
            StatusCode::NOT_FOUND | StatusCode::UNAUTHORIZED
        );
        assert!(is_page || is_refused, "{path}: {}", answer.status);
    }
}

#[tokio::test]
async fn a_planted_session_id_is_never_taken_over() {
    let console = ConsoleWithLogin::with_ada().await;
    let planted = format!("__Host-kvorum={}", "ab".repeat(32));
    let mut victim = console.browser();
    victim.cookie = Some(planted.clone());
    assert!(!victim.may_read().await);

    victim.sign_in("ada", PASSWORD).await;
    assert!(victim.may_read().await);
    assert_ne!(victim.cookie.as_deref(), Some(&*planted));

    let mut attacker = console.browser();
    attacker.cookie = Some(planted);
    assert!(!attacker.may_read().await);

    // Signing in again creates a new id and ends the old session.
    let first = victim.cookie.clone();
    victim.sign_in("ada", PASSWORD).await;
    attacker.cookie = first;
    assert!(!attacker.may_read().await);
    assert!(victim.may_read().await);
}

#[tokio::test]
async fn an_unknown_name_is_answered_like_a_known_one() {
    let console = ConsoleWithLogin::with_ada().await;
    let told = |name: &'static str, address: &'static str| {
        let console = &console;
        async move {
            let mut browser = console.browser_at(address);
            let mut answers = Vec::new();
            for _ in 0..8 {
                let answer = browser.sign_in(name, "no such password").await;
                let body: ErrorBody = answer.json();
                answers.push((answer.status, body.code, body.message));
            }
            answers
        }
    };

    let known = told("ada", "203.0.113.7").await;
    let unknown = told("nobody", "203.0.113.8").await;
    assert_eq!(known, unknown);

    let odd = told("no name at all \u{0} ' OR 1=1", "203.0.113.9").await;
    assert_eq!(known, odd);
}

#[tokio::test]
async fn a_link_is_refused_when_used_twice_late_or_not_needed() {
    let console = ConsoleWithLogin::new();
    let mut browser = console.browser();
    let answer = browser.set_up(CODE, PASSWORD).await;
    refused(&answer, ErrorCode::LinkUnusable, "kvorum admin login-link");
    assert_eq!(console.users.link(CODE, true), Ok(()));
    assert_eq!(console.users.link("another", true), Ok(()));

    console.users.pass(15 * 60 * 1000);
    let answer = browser.set_up(CODE, PASSWORD).await;
    refused(&answer, ErrorCode::LinkUnusable, "expired");
    assert_eq!(console.users.link("third", true), Ok(()));
    assert_eq!(console.users.link("fourth", true), Ok(()));
    assert_eq!(
        browser.set_up("third", PASSWORD).await.status,
        StatusCode::OK
    );

    let mut thief = console.browser_at("203.0.113.7");
    let answer = thief.set_up("third", PASSWORD).await;
    refused(&answer, ErrorCode::LinkUnusable, "used already");
    let answer = thief.set_up("fourth", PASSWORD).await;
    refused(&answer, ErrorCode::LinkUnusable, "there is one already");
    assert!(!thief.may_read().await && thief.cookie.is_none());
}

#[tokio::test]
async fn a_weak_password_does_not_burn_the_link() {
    let console = ConsoleWithLogin::new();
    assert_eq!(console.users.link(CODE, true), Ok(()));
    let mut browser = console.browser();
    for password in ["short", "password1234"] {
        let answer = browser.set_up(CODE, password).await;
        assert_eq!(
            answer.status,
            StatusCode::UNPROCESSABLE_ENTITY,
            "{password}"
        );
    }

    assert_eq!(browser.set_up(CODE, PASSWORD).await.status, StatusCode::OK);
}

#[tokio::test]
async fn a_body_that_is_none_is_refused_and_never_quoted() {
    let console = ConsoleWithLogin::with_ada().await;
    for body in [
        "",
        "null",
        "[]",
        "{\"user\":\"ada\"}",
        "{\"user\":\"ada\",\"password\":[\"canary\"]}",
        "{\"user\":\"ada\",\"password\":\"canary\",\"more\":1}",
        &"x".repeat(17 * 1024),
    ] {
        let request = Request::post("/admin/v1/login")
            .header("host", "console.example:2382")
            .header("origin", "https://console.example:2382")
            .header("x-kvorum", "1")
            .header("content-type", "application/json; charset=utf-8")
            .body(Body::from(body.to_owned()));
        let request = request.expect("a valid request");
        let answer = console.send(request, &ConnectionInfo::default()).await;
        let told: ErrorBody = answer.json();
        assert!(matches!(
            told.code,
            ErrorCode::InvalidArgument | ErrorCode::TooLarge
        ));
        assert!(!told.message.contains("canary"), "{}", told.message);
    }
}

#[tokio::test]
async fn a_browser_insists_on_tls_only_where_the_certificate_is_a_public_one() {
    let shown = |not_after_unix_s| PublicCertificateStatus {
        names: vec!["console.example".into()],
        directory_url: "https://ca.example/dir".into(),
        not_after_unix_s,
        ..PublicCertificateStatus::default()
    };
    let (status, seen) = watch::channel(shown(None));

    let options = AdminOptions {
        https: true,
        host_names: vec!["node1.example".into()],
        public: Some(seen),
        ..AdminOptions::default()
    };

    let console = router_over(
        Arc::new(InMemoryStore::with_some_keys()),
        InMemoryUsers::new(),
        Arc::new(RecordingCaService::default()),
        Arc::new(super::fake_members::FakeMembers),
        options,
    );
    let told = async |host: &str| {
        let answer = ask(&console, "/", &[("host", host)]).await;
        assert_eq!(answer.status, StatusCode::OK, "{host}");
        answer.header("strict-transport-security").to_owned()
    };
    assert_eq!(told("console.example").await, "");

    status.send_replace(shown(Some(i64::MAX)));
    assert_eq!(told("Console.Example:2382").await, "max-age=2592000");
    assert_eq!(told("node1.example").await, "");
    assert_eq!(told("localhost").await, "");

    status.send_replace(shown(Some(1)));
    assert_eq!(told("console.example").await, "");
}
