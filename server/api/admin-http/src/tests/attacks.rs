//! Attacks on the console: cross-site requests, password guessing, and reuse of cookies and links.
//!
//! Tests by subject:
//!
//! | subject | tests |
//! |---|---|
//! | first run | `rejects_reused_expired_or_unneeded_link`, `short_password_does_not_consume_link`; over the admin
//! socket: `tests/it/console/mod.rs` |
//! | password | `login/password.rs`, `unknown_user_is_indistinguishable` |
//! | session | `prevents_session_fixation`, `login.rs` (logout, password change, expiry); across members:
//! `tests/it/console/cluster.rs` |
//! | CSRF | `login_requires_same_origin`; in a real browser: `tests/browser/login.mjs` |
//! | DNS rebinding | `malformed_requests.rs`, `request_guard.rs`; over TLS: `tests/it/console/certificate_files.rs` |
//! | headers | `tests.rs`, `sends_hsts_only_with_public_certificate`; in a real browser: `tests/browser` |
//! | rate limit | `member/src/state/auth/login_rate_limit.rs` |
//! | mTLS login | `login.rs`; revocation during a connection: `tests/it/console/certificate.rs` |
//! | audit | `login.rs`: `audit_log_contains_no_secrets`; `ca.rs` |

use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use kvorum_admin_api::{ErrorBody, ErrorCode, Timestamp};
use kvorum_member::ConnectionInfo;
use kvorum_pki::acme::AcmeStatus;
use serde_json::json;
use tokio::sync::watch;

use super::fetch;
use super::harness::{PASSWORD, TestConsole, TestMember};
use super::login::{CODE, assert_error};
use crate::ConsoleOptions;
use crate::login::ConsoleCaller;
use crate::routes::access::authorize;
use crate::routes::rule::{RouteAccess, RouteRule};
use crate::routes::table::RULES;

/// Sends a login request with the headers of the console's page, replaced or removed as listed in `changed`.
async fn sign_in_with(
    console: &TestConsole,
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
    let response = console.send(request, &ConnectionInfo::default()).await;
    if response.status == StatusCode::OK {
        return ErrorBody {
            code: ErrorCode::Internal,
            message: "signed in".into(),
            request_id: String::new(),
        };
    }

    assert_eq!(response.header("set-cookie"), "");
    response.json()
}

#[tokio::test]
async fn login_requires_same_origin() {
    let console = TestConsole::with_ada().await;
    let accepted = sign_in_with(&console, "POST", &[]).await;
    assert_eq!(accepted.message, "signed in");

    let older_browser = sign_in_with(&console, "POST", &[("sec-fetch-site", None)]).await;
    assert_eq!(older_browser.message, "signed in");
    let before = console.member.handle.console();
    use ErrorCode::{Forbidden, HostNotAllowed, MethodNotAllowed, UnsupportedMediaType};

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
        ("content-type", None, UnsupportedMediaType),
        ("content-type", Some("text/plain"), UnsupportedMediaType),
        (
            "content-type",
            Some("application/x-www-form-urlencoded"),
            UnsupportedMediaType,
        ),
        (
            "content-type",
            Some("multipart/form-data; boundary=x"),
            UnsupportedMediaType,
        ),
        (
            "content-type",
            Some("text/plain; application/json"),
            UnsupportedMediaType,
        ),
        (
            "content-type",
            Some("application/jsonp"),
            UnsupportedMediaType,
        ),
        ("host", Some("evil.example"), HostNotAllowed),
        ("host", Some("console.example.evil.example"), HostNotAllowed),
    ] {
        let response = sign_in_with(&console, "POST", &[(header, value)]).await;
        assert_eq!(
            response.code, code,
            "{header}: {value:?}: {}",
            response.message
        );
    }

    for method in ["PUT", "PATCH", "DELETE"] {
        let response = sign_in_with(&console, method, &[]).await;
        assert_eq!(response.code, MethodNotAllowed, "{method}");
    }

    let read = sign_in_with(&console, "GET", &[]).await;
    assert_eq!(read.code, MethodNotAllowed);
    assert!(
        Arc::ptr_eq(&console.member.handle.console(), &before),
        "no login was attempted"
    );
}

#[tokio::test]
async fn enforces_access_rule_of_every_route() {
    let console = TestConsole::with_ada().await;
    let open: Vec<&str> = RULES
        .iter()
        .filter(|rule| rule.access == RouteAccess::Public)
        .map(|rule| rule.route.path)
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
        let response = if rule.method().is_safe() {
            browser.get(rule.route.path).await
        } else {
            browser.post(rule.route.path, json!({})).await
        };
        assert_eq!(
            response.status,
            StatusCode::UNAUTHORIZED,
            "{}",
            rule.route.path
        );
        assert_error(&response, ErrorCode::SignInRequired, "sign in");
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

    console.member.add_user("bob", "app/").await;
    browser.sign_in("bob", PASSWORD).await;
    let for_root = |rule: &&RouteRule| rule.access == RouteAccess::Root;
    for rule in RULES.iter().filter(for_root) {
        let response = if rule.method().is_safe() {
            browser.get(rule.route.path).await
        } else {
            browser.post(rule.route.path, json!({})).await
        };
        assert_error(&response, ErrorCode::Forbidden, "root role");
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
fn rejects_unlisted_route() {
    let method = axum::http::Method::GET;
    let code =
        |caller| authorize(&method, "/admin/v1/backdoor", &caller).map_err(|error| error.code);
    assert_eq!(
        code(ConsoleCaller::Anonymous),
        Err(ErrorCode::SignInRequired)
    );
    assert_eq!(code(ConsoleCaller::AuthDisabled), Err(ErrorCode::NotFound));
}

#[tokio::test]
async fn path_variants_do_not_bypass_access_rules() {
    let console = TestConsole::with_ada().await;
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
        let response = browser.get(path).await;
        let is_page = response.status == StatusCode::OK && response.body == page;
        let is_rejected = matches!(
            response.status,
            StatusCode::NOT_FOUND | StatusCode::UNAUTHORIZED
        );
        assert!(is_page || is_rejected, "{path}: {}", response.status);
    }
}

/// Browsers ignore the port, so two consoles behind SSH tunnels on `localhost` share their cookies.
#[tokio::test]
async fn identically_configured_clusters_use_different_cookies() {
    let mut names = Vec::new();
    for _ in 0..2 {
        let console = TestConsole::with_ada().await;
        let mut browser = console.browser();
        browser.sign_in("ada", PASSWORD).await;
        let cookie = browser.cookie.expect("a session");
        names.push(cookie.split('=').next().map(str::to_owned));
    }

    assert_ne!(names[0], names[1]);
}

#[tokio::test]
async fn prevents_session_fixation() {
    let console = TestConsole::with_ada().await;
    let mut attacker = console.browser();
    attacker.sign_in("ada", PASSWORD).await;
    let cookie = attacker.cookie.expect("a session");
    let (name, _) = cookie.split_once('=').expect("a name and a value");

    let planted = format!("{name}={}", "ab".repeat(32));
    let mut victim = console.browser();
    victim.cookie = Some(planted.clone());
    assert!(!victim.may_read().await);

    victim.sign_in("ada", PASSWORD).await;
    assert!(victim.may_read().await);
    assert_ne!(victim.cookie.as_deref(), Some(&*planted));

    let mut attacker = console.browser();
    attacker.cookie = Some(planted);
    assert!(!attacker.may_read().await);

    // Signing in again creates a new ID and ends the old session.
    let first = victim.cookie.clone();
    victim.sign_in("ada", PASSWORD).await;
    attacker.cookie = first;
    assert!(!attacker.may_read().await);
    assert!(victim.may_read().await);
}

#[tokio::test]
async fn unknown_user_is_indistinguishable() {
    let console = TestConsole::with_ada().await;
    let attempts = |name: &'static str, address: &'static str| {
        let console = &console;
        async move {
            let mut browser = console.browser_at(address);
            let mut responses = Vec::new();
            for _ in 0..8 {
                let response = browser.sign_in(name, "no such password").await;
                let body: ErrorBody = response.json();
                responses.push((response.status, body.code, body.message));
            }
            responses
        }
    };

    let known = attempts("ada", "203.0.113.7").await;
    let unknown = attempts("nobody", "203.0.113.8").await;
    assert_eq!(known, unknown);

    let odd = attempts("no name at all \u{0} ' OR 1=1", "203.0.113.9").await;
    assert_eq!(known, odd);
}

#[tokio::test]
async fn rejects_reused_expired_or_unneeded_link() {
    let console = TestConsole::before_setup().await;
    let mut browser = console.browser();
    let response = browser.set_up(CODE, PASSWORD).await;
    assert_error(
        &response,
        ErrorCode::InvalidSetupLink,
        "kvorum admin login-link",
    );
    assert_eq!(console.member.create_link(CODE).await, Ok(()));
    assert_eq!(console.member.create_link("another").await, Ok(()));

    console.advance_clock(15 * 60 * 1000);
    let response = browser.set_up(CODE, PASSWORD).await;
    assert_error(&response, ErrorCode::InvalidSetupLink, "expired");
    console.advance_clock(-15 * 60 * 1000);

    assert_eq!(console.member.create_link("third").await, Ok(()));
    assert_eq!(console.member.create_link("fourth").await, Ok(()));
    assert_eq!(
        browser.set_up("third", PASSWORD).await.status,
        StatusCode::OK
    );

    let mut thief = console.browser_at("203.0.113.7");
    let response = thief.set_up("third", PASSWORD).await;
    assert_error(&response, ErrorCode::InvalidSetupLink, "used already");
    let response = thief.set_up("fourth", PASSWORD).await;
    assert_error(
        &response,
        ErrorCode::InvalidSetupLink,
        "there is one already",
    );
    assert!(!thief.may_read().await && thief.cookie.is_none());
}

#[tokio::test]
async fn short_password_does_not_consume_link() {
    let console = TestConsole::before_setup().await;
    assert_eq!(console.member.create_link(CODE).await, Ok(()));
    let mut browser = console.browser();
    for password in ["short", "elevenchars"] {
        let response = browser.set_up(CODE, password).await;
        assert_eq!(
            response.status,
            StatusCode::UNPROCESSABLE_ENTITY,
            "{password}"
        );
    }

    assert_eq!(browser.set_up(CODE, PASSWORD).await.status, StatusCode::OK);
}

#[tokio::test]
async fn rejects_invalid_body_without_echoing_it() {
    let console = TestConsole::with_ada().await;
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
            .body(Body::from(body.to_owned()))
            .expect("a valid request");
        let response = console.send(request, &ConnectionInfo::default()).await;
        let error: ErrorBody = response.json();
        assert!(matches!(
            error.code,
            ErrorCode::InvalidArgument | ErrorCode::TooLarge
        ));
        assert!(!error.message.contains("canary"), "{}", error.message);
    }
}

#[tokio::test]
async fn sends_hsts_only_with_public_certificate() {
    let certificate = |not_after| AcmeStatus {
        names: vec!["console.example".into()],
        directory_url: "https://ca.example/dir".into(),
        not_after,
        ..AcmeStatus::default()
    };
    let (status, seen) = watch::channel(certificate(None));

    let options = ConsoleOptions {
        https: true,
        host_names: vec!["node1.example".into()],
        public: Some(seen),
        ..ConsoleOptions::default()
    };

    let console = TestConsole::with_options(TestMember::with_sample_keys().await, options);
    let hsts = async |host: &str| {
        let response = fetch(&console, "/", &[("host", host)]).await;
        assert_eq!(response.status, StatusCode::OK, "{host}");
        response.header("strict-transport-security").to_owned()
    };
    assert_eq!(hsts("console.example").await, "");

    status.send_replace(certificate(Some(Timestamp::MAX)));
    assert_eq!(hsts("Console.Example:2382").await, "max-age=2592000");
    assert_eq!(hsts("node1.example").await, "");
    assert_eq!(hsts("localhost").await, "");

    status.send_replace(certificate(Some(Timestamp::EPOCH)));
    assert_eq!(hsts("console.example").await, "");
}
