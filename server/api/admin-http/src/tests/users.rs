//! User and role management.

use axum::http::StatusCode;
use kvorum_admin_api::{AccessDecision, AccessResponse, ByteString, ErrorCode, UsersResponse};
use serde_json::{Value, json};

use super::harness::{PASSWORD, TestConsole};
use super::login::{Browser, assert_error};
use super::{console, send};

const USERS: &str = "/admin/v1/users";
const CHANGE: &str = "/admin/v1/users/change";
const SECRET: &str = "sieben graue Boote";

/// Returns the range from `key` to `end`, or a single key if `end` is empty.
fn keys(key: &[u8], end: &[u8]) -> Value {
    let end = (!end.is_empty()).then(|| ByteString::new(end));
    json!({"key": ByteString::new(key), "range_end": end})
}

fn grant(role: &str, access: &str, keys: Value) -> Value {
    json!({"grant_permission": {"role": role, "permission": {"keys": keys, "access": access}}})
}

async fn signed_in(console: &TestConsole) -> Browser<'_> {
    let mut browser = console.browser();
    browser.sign_in("ada", PASSWORD).await;
    browser
}

async fn apply(browser: &mut Browser<'_>, changes: impl IntoIterator<Item = Value>) {
    for change in changes {
        let response = browser.post(CHANGE, change.clone()).await;
        let body = String::from_utf8_lossy(&response.body);
        assert_eq!(response.status, StatusCode::OK, "{change}: {body}");
    }
}

#[tokio::test]
async fn applies_and_audits_changes_without_passwords() {
    let console = TestConsole::with_ada().await;
    let mut browser = signed_in(&console).await;
    let app = || keys(b"app/", b"app0");
    let changes = [
        json!({"add_role": {"name": "app"}}),
        json!({"add_role": {"name": "old"}}),
        grant("app", "read", app()),
        grant("app", "read_write", app()),
        grant("app", "write", keys(b"motd", b"")),
        json!({"revoke_permission": {"role": "app", "keys": keys(b"motd", b"")}}),
        json!({"add_user": {"name": "bob", "password": null}}),
        json!({"add_user": {"name": "web", "password": null}}),
        json!({"add_user": {"name": "eve", "password": SECRET}}),
        json!({"set_password": {"name": "bob", "password": SECRET}}),
        json!({"grant_role": {"user": "bob", "role": "app"}}),
        json!({"grant_role": {"user": "bob", "role": "old"}}),
        json!({"revoke_role": {"user": "bob", "role": "old"}}),
        json!({"delete_role": {"name": "old"}}),
        json!({"delete_user": {"name": "eve"}}),
    ];

    let count = changes.len();
    apply(&mut browser, changes).await;
    let store: UsersResponse = browser.get(USERS).await.json();
    let users: Vec<_> = store
        .users
        .iter()
        .filter(|user| user.name != "ada")
        .map(|user| (&*user.name, user.has_password, user.roles.join(" ")))
        .collect();
    assert_eq!(
        users,
        [("bob", true, "app".into()), ("web", false, String::new())]
    );

    let role = store.roles.iter().find(|role| role.name == "app");
    let permissions = json!(role.expect("it is there").permissions);
    assert_eq!(
        permissions,
        json!([{"keys": app(), "access": "read_write"}])
    );

    let log = console.audit_log();
    let latest: Vec<_> = log.iter().take(count).collect();
    assert!(
        latest.iter().all(|event| event.result == "ok"),
        "{latest:?}"
    );

    let granted = latest
        .iter()
        .find(|event| event.operation == "permission granted");
    assert_eq!(
        granted.expect("it is recorded").detail,
        "write \"motd\", to role \"app\""
    );
    assert!(!console.member.raft_log_text().contains(SECRET));
}

#[tokio::test]
async fn errors_have_etcd_message_and_advice() {
    let console = TestConsole::with_ada().await;
    let mut browser = signed_in(&console).await;
    let on = || json!({"set_authentication": {"enabled": true}});
    assert_error(
        &browser.post(CHANGE, on()).await,
        ErrorCode::Conflict,
        "root user does not exist: add",
    );
    apply(
        &mut browser,
        [
            json!({"add_user": {"name": "root", "password": null}}),
            json!({"grant_role": {"user": "root", "role": "root"}}),
            json!({"add_role": {"name": "app"}}),
            on(),
        ],
    )
    .await;

    for (change, code, word) in [
        (
            json!({"delete_user": {"name": "root"}}),
            ErrorCode::Conflict,
            "cannot be deleted",
        ),
        (
            json!({"add_user": {"name": "root", "password": SECRET}}),
            ErrorCode::Conflict,
            "user name already exists",
        ),
        (
            json!({"add_user": {"name": "bob", "password": ""}}),
            ErrorCode::Unprocessable,
            "too short",
        ),
        (
            json!({"add_role": {"name": "r".repeat(256)}}),
            ErrorCode::Unprocessable,
            "longer than 255 bytes",
        ),
        (
            json!({"grant_role": {"user": "root", "role": "none"}}),
            ErrorCode::NotFound,
            "role name not found",
        ),
        (
            grant("app", "read", keys(b"b", b"a")),
            ErrorCode::Unprocessable,
            "range is empty",
        ),
        (
            grant("app", "all", keys(b"b", b"")),
            ErrorCode::InvalidArgument,
            "not valid JSON",
        ),
    ] {
        assert_error(&browser.post(CHANGE, change).await, code, word);
    }
}

#[tokio::test]
async fn explains_access_decision() {
    let console = TestConsole::with_ada().await;
    let mut browser = signed_in(&console).await;
    apply(
        &mut browser,
        [
            json!({"add_role": {"name": "app"}}),
            grant("app", "read", keys(b"app/", b"app0")),
            json!({"add_user": {"name": "bob", "password": SECRET}}),
            json!({"grant_role": {"user": "bob", "role": "app"}}),
        ],
    )
    .await;

    // `YXBwL3g` is `app/x` in base64.
    for query in ["key=app/x", "key64=YXBwL3g", "prefix=app/"] {
        let path = format!("{USERS}/access?user=bob&{query}");
        let response: AccessResponse = browser.get(&path).await.json();
        let (AccessDecision::Allowed(by), AccessDecision::Denied(closest)) =
            (&response.read, &response.write)
        else {
            panic!("{response:?}")
        };
        assert_eq!((by, &*by[0].role), (closest, "app"));
    }

    for (query, code, word) in [
        ("user=eve&prefix=", ErrorCode::NotFound, "user name"),
        ("user=bob&key=", ErrorCode::Unprocessable, "key is empty"),
        ("prefix=", ErrorCode::InvalidArgument, "user"),
    ] {
        let path = format!("{USERS}/access?{query}");
        assert_error(&browser.get(&path).await, code, word);
    }
}

#[tokio::test]
async fn user_routes_require_login() {
    let console = console().await;
    let headers = [
        ("content-type", "application/json"),
        ("origin", "http://localhost:2382"),
        ("x-kvorum", "1"),
    ];
    for (method, path) in [("GET", USERS), ("POST", CHANGE)] {
        let response = send(&console, method, path, &headers).await;
        assert_error(&response, ErrorCode::Forbidden, "login");
    }
}

#[tokio::test]
async fn login_link_does_not_open_the_next_account_of_its_name() {
    let console = TestConsole::with_ada().await;
    let (member, mut ada) = (&console.member, console.browser());
    ada.sign_in("ada", PASSWORD).await;
    member.add_admin("bob", PASSWORD).await;
    let link = member.handle.create_setup_link(false, "bob", "test").await;

    ada.post(
        "/admin/v1/users/change",
        json!({"delete_user": {"name": "bob"}}),
    )
    .await;
    member.add_admin("bob", PASSWORD).await;

    let response = console
        .browser()
        .set_up(&link.expect("bob exists").code, PASSWORD)
        .await;
    assert_eq!(response.status, StatusCode::GONE);
}
