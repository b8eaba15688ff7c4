//! Puts and deletes of single keys.

use axum::http::StatusCode;
use kvorum_admin_api::{ByteString, ErrorCode, KeyChangeResponse, KeyDetail, LeaseId, base64};
use serde_json::{Value, json};

use super::harness::{PASSWORD, TestConsole};
use super::login::assert_error;

const PUT: &str = "/admin/v1/key";
const DELETE: &str = "/admin/v1/key/delete";

fn change_body(key: &[u8], value: Option<&[u8]>, expected_revision: i64) -> Value {
    let key = ByteString::new(key);
    match value {
        Some(value) => {
            json!({"key": key, "value": ByteString::new(value), "expected_revision": expected_revision})
        }
        None => json!({"key": key, "expected_revision": expected_revision}),
    }
}

#[tokio::test]
async fn change_requires_current_revision() {
    let console = TestConsole::with_ada().await;
    let mut browser = console.browser();
    browser.sign_in("ada", PASSWORD).await;
    let key = b"new/\xff\0";
    let mut seen = 0;

    // Every change, including a deletion, invalidates the previously read revision.
    for value in [Some(&b"one"[..]), Some(b"\0two"), None, Some(b"")] {
        let path = if value.is_some() { PUT } else { DELETE };
        for outdated in [seen + 1, 9_999] {
            let response = browser.post(path, change_body(key, value, outdated)).await;
            assert_error(&response, ErrorCode::Conflict, "another client");
            assert_eq!(response.status, StatusCode::CONFLICT);
        }

        let response = browser.post(path, change_body(key, value, seen)).await;
        let revision = response.json::<KeyChangeResponse>().revision;
        assert!(revision > seen);
        seen = if value.is_some() { revision } else { 0 };
    }

    let read = format!("{PUT}?key64={}", base64::encode_url(key));
    let view: KeyDetail = browser.get(&read).await.json();
    assert_eq!(
        (view.summary.mod_revision, view.value.bytes()),
        (seen, vec![])
    );

    let log = console.audit_log();
    let changes = log
        .iter()
        .filter(|event| event.operation.starts_with("key "));
    let recorded: Vec<(&str, bool)> = changes
        .map(|event| (&*event.operation, event.result == "ok"))
        .collect();
    assert_eq!(recorded.len(), 12);
    assert_eq!(recorded.iter().filter(|(_, ok)| *ok).count(), 4);
    assert_eq!(recorded[0], ("key created", true), "the newest");
}

#[tokio::test]
async fn put_attaches_keeps_and_detaches_a_lease() {
    let console = TestConsole::before_setup().await;
    let mut browser = console.sign_up_ada().await;
    console.member.grant_lease(0xa, 600).await;

    let mut seen = 0;
    let attached = Some(LeaseId(0xa));
    for (lease, expected) in [(Some("a"), attached), (None, attached), (Some("0"), None)] {
        let mut body = change_body(b"k", Some(b"x"), seen);
        body["lease"] = json!(lease);
        seen = browser
            .post(PUT, body)
            .await
            .json::<KeyChangeResponse>()
            .revision;

        let view: KeyDetail = browser.get("/admin/v1/key?key=k").await.json();
        assert_eq!(view.summary.lease, expected);
    }

    let mut body = change_body(b"k", Some(b"x"), seen);
    body["lease"] = json!("b");
    let unknown = browser.post(PUT, body).await;
    assert_error(&unknown, ErrorCode::Unprocessable, "lease not found");
}

#[tokio::test]
async fn rejects_malformed_change() {
    let console = TestConsole::with_ada().await;
    let mut browser = console.browser();
    browser.sign_in("ada", PASSWORD).await;
    let empty = browser.post(PUT, change_body(b"", Some(b"x"), 0)).await;
    assert_error(&empty, ErrorCode::Unprocessable, "key is empty");

    for (path, body, word) in [
        (PUT, change_body(b"k", Some(b"x"), -1), "expected_revision"),
        (DELETE, change_body(b"k", None, 0), "expected_revision"),
        (
            PUT,
            json!({"key": {"base64": "a"}, "value": {"base64": ""}, "expected_revision": 0}),
            "key.base64",
        ),
        (PUT, change_body(b"k", None, 0), "not valid JSON"),
    ] {
        assert_error(
            &browser.post(path, body).await,
            ErrorCode::InvalidArgument,
            word,
        );
    }

    let large = change_body(b"k", Some(&vec![0; 4 << 20]), 0);
    assert_error(
        &browser.post(PUT, large).await,
        ErrorCode::TooLarge,
        "4096 KiB",
    );
}
