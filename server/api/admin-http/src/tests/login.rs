//! Login, logout and session expiry, and the simulated browser that other tests use.

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use http_body_util::BodyExt;
use kvorum_admin::audit::api_event;
use kvorum_admin_api::{AuditEvent, ErrorBody, ErrorCode, SessionState};
use kvorum_member::{AdminIdentity, ConnectionInfo};
use kvorum_proto::kvorumpb::auth_op;
use serde_json::{Value, json};
use tower::ServiceExt;

use super::harness::{PASSWORD, TestConsole};
use super::{TestResponse, next_event};

pub(super) const CODE: &str = "00112233445566778899aabbccddeeff";
pub(super) const HOST: &str = "console.example:2382";
const ORIGIN: &str = "https://console.example:2382";

/// Browser that stores its cookie and sends a browser's headers.
pub(super) struct Browser<'a> {
    pub(super) console: &'a TestConsole,
    pub(super) cookie: Option<String>,
    pub(super) peer: ConnectionInfo,
}

impl TestConsole {
    /// Adds the administrator `ada` and signs in.
    pub(super) async fn sign_up_ada(&self) -> Browser<'_> {
        self.member.add_admin("ada", PASSWORD).await;
        let mut browser = self.browser();
        browser.sign_in("ada", PASSWORD).await;
        browser
    }

    /// Returns the audit log, newest event first.
    pub(super) fn audit_log(&self) -> Vec<AuditEvent> {
        let store = self.member.handle.console();
        store.events(u64::MAX).map(api_event).collect()
    }

    pub(super) fn browser(&self) -> Browser<'_> {
        Browser {
            console: self,
            cookie: None,
            peer: ConnectionInfo::default(),
        }
    }

    pub(super) fn browser_at(&self, address: &str) -> Browser<'_> {
        let address: IpAddr = address.parse().expect("an address");
        Browser {
            peer: ConnectionInfo {
                address,
                ..ConnectionInfo::default()
            },
            ..self.browser()
        }
    }

    /// Sends a request unchanged.
    pub(super) async fn send(
        &self,
        mut request: Request<Body>,
        peer: &ConnectionInfo,
    ) -> TestResponse {
        request.extensions_mut().insert(peer.clone());
        let response = self.router.clone().oneshot(request).await;
        let (parts, body) = response.expect("the router cannot fail").into_parts();
        let body = body.collect().await.expect("a body in memory");
        TestResponse {
            status: parts.status,
            headers: parts.headers,
            body: body.to_bytes().to_vec(),
        }
    }
}

impl Browser<'_> {
    pub(super) async fn get(&self, path: &str) -> TestResponse {
        let mut request = Request::get(path)
            .header("host", HOST)
            .header("sec-fetch-site", "same-origin");
        if let Some(cookie) = &self.cookie {
            request = request.header("cookie", cookie);
        }
        let request = request.body(Body::empty()).expect("a valid request");
        self.console.send(request, &self.peer).await
    }

    pub(super) async fn post(&mut self, path: &str, body: Value) -> TestResponse {
        self.post_file(path, body.to_string().into()).await
    }

    pub(super) async fn post_file(&mut self, path: &str, body: Vec<u8>) -> TestResponse {
        let mut request = Request::post(path)
            .header("host", HOST)
            .header("origin", ORIGIN)
            .header("sec-fetch-site", "same-origin")
            .header("x-kvorum", "1")
            .header("content-type", "application/json");
        if let Some(cookie) = &self.cookie {
            request = request.header("cookie", cookie);
        }

        let request = request.body(Body::from(body)).expect("a valid request");
        let response = self.console.send(request, &self.peer).await;
        let set = response.header("set-cookie");
        if let Some((pair, attributes)) = set.split_once("; ") {
            let is_cleared = attributes.contains("Max-Age=0");
            self.cookie = (!is_cleared).then(|| pair.to_owned());
        }

        response
    }

    pub(super) async fn set_up(&mut self, code: &str, password: &str) -> TestResponse {
        let body = json!({"code": code, "password": password});
        self.post("/admin/v1/setup", body).await
    }

    pub(super) async fn sign_in(&mut self, user: &str, password: &str) -> TestResponse {
        let body = json!({"user": user, "password": password});
        self.post("/admin/v1/login", body).await
    }

    /// Requests the login state, as the page does on user activity, and stores the renewed cookie.
    async fn report_activity(&mut self) -> bool {
        let response = self.get("/admin/v1/session").await;
        if let Some((pair, _)) = response.header("set-cookie").split_once("; ") {
            self.cookie = Some(pair.to_owned());
        }
        matches!(response.json(), SessionState::SignedIn { .. })
    }

    pub(super) async fn signed_in_as(&self) -> Option<String> {
        match self.get("/admin/v1/session").await.json() {
            SessionState::SignedIn { user, .. } => Some(user),
            _ => None,
        }
    }

    pub(super) async fn may_read(&self) -> bool {
        let response = self.get("/admin/v1/overview").await;
        assert!(matches!(
            response.status,
            StatusCode::OK | StatusCode::UNAUTHORIZED
        ));
        response.status == StatusCode::OK
    }
}

pub(super) fn assert_error(response: &TestResponse, code: ErrorCode, word: &str) {
    let body: ErrorBody = response.json();
    assert_eq!(body.code, code, "{}", body.message);
    assert!(body.message.contains(word), "{}", body.message);
}

#[tokio::test]
async fn first_run_creates_root_and_signs_in() {
    let console = TestConsole::before_setup().await;
    let mut browser = console.browser();
    let state: SessionState = browser.get("/admin/v1/session").await.json();
    let first_run = SessionState::SignedOut {
        first_run: true,
        certificate: None,
        is_idle: false,
    };
    assert_eq!(state, first_run);
    assert!(!browser.may_read().await);
    assert_eq!(console.member.create_link(CODE).await, Ok(()));

    let check = browser.post("/admin/v1/setup/check", json!({"code": CODE}));
    assert_eq!(check.await.status, StatusCode::OK);
    let response = browser.set_up(CODE, PASSWORD).await;
    assert_eq!(response.status, StatusCode::OK);

    let cookie = response.header("set-cookie");
    assert!(cookie.starts_with("__Host-kvorum-"), "{cookie}");
    assert!(
        cookie.ends_with("; Path=/; Secure; HttpOnly; SameSite=Strict"),
        "{cookie}"
    );
    assert_eq!(browser.signed_in_as().await.as_deref(), Some("root"));
    assert!(browser.may_read().await);
    assert_eq!(
        browser.get("/admin/v1/audit/export").await.status,
        StatusCode::OK
    );
}

#[tokio::test]
async fn logout_ends_session() {
    let console = TestConsole::with_ada().await;
    let mut browser = console.browser();
    assert_eq!(
        browser.sign_in("ada", PASSWORD).await.status,
        StatusCode::OK
    );
    assert!(browser.may_read().await);

    let kept = browser.cookie.clone();
    let out = browser.post("/admin/v1/logout", json!({})).await;
    assert_eq!(out.status, StatusCode::OK);
    assert!(browser.cookie.is_none());

    browser.cookie = kept;
    assert!(!browser.may_read().await, "the session survived logout");
}

#[tokio::test]
async fn password_change_ends_other_sessions() {
    let console = TestConsole::with_ada().await;
    let mut current = console.browser();
    let mut other = console.browser();
    current.sign_in("ada", PASSWORD).await;
    other.sign_in("ada", PASSWORD).await;

    let old = current.cookie.clone();
    let new = "fünf rote Fähren";
    let wrong = json!({"current": "not the password", "new": new});
    let response = current.post("/admin/v1/password", wrong).await;
    assert_error(
        &response,
        ErrorCode::InvalidCredentials,
        "current password is incorrect",
    );

    let short = json!({"current": PASSWORD, "new": "elevenchars"});
    let response = current.post("/admin/v1/password", short).await;
    assert_error(&response, ErrorCode::Unprocessable, "too short");
    let right = json!({"current": PASSWORD, "new": new});
    assert_eq!(
        current.post("/admin/v1/password", right).await.status,
        StatusCode::OK
    );
    assert!(current.may_read().await);
    assert!(!other.may_read().await, "a session outlived its password");
    assert_ne!(current.cookie, old, "the session ID is new");

    current.cookie = old;
    assert!(!current.may_read().await);
    let mut again = console.browser();
    let response = again.sign_in("ada", PASSWORD).await;
    assert_error(&response, ErrorCode::InvalidCredentials, "invalid");
    assert_eq!(again.sign_in("ada", new).await.status, StatusCode::OK);
}

#[tokio::test]
async fn session_expires_without_replicated_writes() {
    const MINUTE: i64 = 60_000;

    let console = TestConsole::with_ada().await;
    let mut browser = console.browser();
    browser.sign_in("ada", PASSWORD).await;
    let before = console.member.handle.console();

    // Regular activity keeps the session alive for an hour.
    for _ in 0..12 {
        console.advance_clock(5 * MINUTE);
        assert!(browser.report_activity().await);
    }

    for minute in 1..=30 {
        console.advance_clock(MINUTE);
        let passive = browser.get("/admin/v1/session?passive=true").await;
        assert_eq!(passive.header("set-cookie"), "");
        let is_open = browser.signed_in_as().await.is_some();
        assert_eq!(is_open, minute < 30, "after {minute} min of reads only");
    }

    assert!(Arc::ptr_eq(&console.member.handle.console(), &before));
    browser.sign_in("ada", PASSWORD).await;
    for _ in 0..12 * 60 / 20 {
        console.advance_clock(20 * MINUTE);
        browser.report_activity().await;
    }

    assert!(
        browser.signed_in_as().await.is_none(),
        "an active session expires after twelve hours"
    );
}

#[tokio::test]
async fn certificate_session_requires_same_certificate() {
    let console = TestConsole::with_ada().await;
    let mut browser = console.browser();
    let response = browser.post("/admin/v1/login/certificate", json!({})).await;
    assert_error(
        &response,
        ErrorCode::InvalidCredentials,
        "no administrator certificate",
    );
    browser.peer.admin = Some(AdminIdentity {
        user: "root".into(),
        serial: "0a".into(),
    });

    let response = browser.post("/admin/v1/login/certificate", json!({})).await;
    assert_error(&response, ErrorCode::InvalidCredentials, "no such user");
    console.member.add_admin("root", "").await;
    let state: SessionState = browser.get("/admin/v1/session").await.json();
    let expected = SessionState::SignedOut {
        first_run: false,
        certificate: Some("root".into()),
        is_idle: false,
    };
    assert_eq!(state, expected);

    let response = browser.post("/admin/v1/login/certificate", json!({})).await;
    assert_eq!(response.status, StatusCode::OK);
    assert!(browser.may_read().await);

    for other in [None, Some(("root", "0b")), Some(("eve", "0a"))] {
        browser.peer.admin = other.map(|(user, serial)| AdminIdentity {
            user: user.into(),
            serial: serial.into(),
        });
        assert!(!browser.may_read().await, "{other:?} uses root's session");
    }
}

#[tokio::test]
async fn role_and_user_removal_apply_immediately() {
    let console = TestConsole::with_ada().await;
    let mut browser = console.browser();
    browser.sign_in("ada", PASSWORD).await;
    let audit = async |browser: &Browser<'_>| browser.get("/admin/v1/audit/export").await.status;
    assert_eq!(audit(&browser).await, StatusCode::OK);

    console
        .member
        .change_auth(auth_op::Op::UserRevokeRole(
            kvorum_proto::kvorumpb::UserRole {
                user: "ada".into(),
                role: "root".into(),
            },
        ))
        .await;
    assert_eq!(audit(&browser).await, StatusCode::FORBIDDEN);
    assert!(browser.may_read().await);

    console
        .member
        .change_auth(auth_op::Op::UserDelete("ada".into()))
        .await;
    assert!(!browser.may_read().await);
}

#[tokio::test]
async fn audit_log_contains_no_secrets() {
    let console = TestConsole::with_ada().await;
    let mut browser = console.browser_at("192.0.2.9");
    browser.sign_in("ada", "canary-wrong-password").await;
    browser
        .sign_in("canary-name-that-is-a-password", PASSWORD)
        .await;
    browser.sign_in("ada", PASSWORD).await;

    let response = browser.get("/admin/v1/audit/export").await;
    let audit = console.audit_log();
    let line = |event: &AuditEvent| format!("{} {} {}", event.actor, event.operation, event.result);
    let lines: Vec<String> = audit.iter().map(line).collect();
    assert_eq!(lines[0], "ada user signed in ok");
    assert!(
        lines[1].starts_with('?') && lines[1].ends_with(" sign-in failed rejected"),
        "{}",
        lines[1]
    );
    assert_eq!(lines[2], "ada sign-in failed rejected");
    assert_eq!(audit[0].source, "192.0.2.9");

    let id = browser.cookie.clone().expect("signed in");
    let id = id.split_once('=').expect("a pair").1.to_owned();
    let everything = console.member.raft_log_text() + &String::from_utf8_lossy(&response.body);
    for secret in ["canary", PASSWORD, &id] {
        assert!(!everything.contains(secret), "{secret} was leaked");
    }
}

#[tokio::test]
async fn filter_and_export_cover_whole_audit_log() {
    let console = TestConsole::with_ada().await;
    let mut browser = console.browser();
    browser.sign_in("ada", PASSWORD).await;
    let oldest = ("join token created", "=cmd|\"x\"", "rejected");
    for (operation, detail, result) in [oldest].into_iter().chain([("filler", "", "ok"); 150]) {
        let event = kvorum_proto::kvorumpb::AuditEvent {
            operation: operation.to_owned(),
            detail: detail.to_owned(),
            result: result.to_owned(),
            ..Default::default()
        };
        assert_eq!(console.member.handle.audit(event).await, Ok(()));
    }

    let filtered = browser
        .get("/admin/v1/audit/export?text=CREATED+token")
        .await;
    assert_eq!(String::from_utf8_lossy(&filtered.body).lines().count(), 2);

    let export = browser.get("/admin/v1/audit/export").await;
    let csv = String::from_utf8_lossy(&export.body);
    assert_eq!(csv.matches("filler").count(), 150);
    assert!(
        csv.contains(r#""join token created","'=cmd|""x""","rejected""#),
        "{csv}"
    );
}

#[tokio::test]
async fn stream_ends_with_session() {
    let console = TestConsole::with_ada().await;
    let mut browser = console.browser();
    browser.sign_in("ada", PASSWORD).await;
    let cookie = browser.cookie.clone().expect("signed in");
    let request = Request::get("/admin/v1/overview/stream")
        .header("host", HOST)
        .header("cookie", cookie)
        .body(Body::empty())
        .expect("a valid request");
    let response = console
        .router
        .clone()
        .oneshot(request)
        .await
        .expect("the router cannot fail");
    assert_eq!(response.status(), StatusCode::OK);

    let mut body = response.into_body().into_data_stream();
    let mut rest = String::new();
    next_event(&mut body, &mut rest).await.expect("the state");
    browser.post("/admin/v1/logout", json!({})).await;
    while next_event(&mut body, &mut rest).await.is_some() {}
}

#[tokio::test]
async fn login_routes_report_disabled_login() {
    let console = super::console().await;
    let response = super::fetch(&console, "/admin/v1/session", &[]).await;
    assert_eq!(response.json::<SessionState>(), SessionState::LoginDisabled);

    let body = json!({"user": "ada", "password": PASSWORD}).to_string();
    let request = Request::post("/admin/v1/login")
        .header("host", "localhost:2382")
        .header("origin", "http://localhost:2382")
        .header("x-kvorum", "1")
        .header("content-type", "application/json")
        .body(Body::from(body));
    let response = console
        .router
        .clone()
        .oneshot(request.expect("a valid request"))
        .await
        .expect("the router cannot fail");
    assert_eq!(response.status(), StatusCode::CONFLICT);
}
