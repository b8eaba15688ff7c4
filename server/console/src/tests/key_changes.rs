//! Changes of keys through the router.

use axum::http::StatusCode;
use kvorum_console_api::{AuditPage, ByteString, ErrorCode, KeyChangeResponse, KeyDetail, base64};
use serde_json::{Value, json};

use super::login::{ConsoleWithLogin, PASSWORD, refused};

const PUT: &str = "/admin/v1/key";
const DELETE: &str = "/admin/v1/key/delete";

fn wish(key: &[u8], value: Option<&[u8]>, seen_revision: i64) -> Value {
    let key = ByteString::new(key);
    match value {
        Some(value) => {
            json!({"key": key, "value": ByteString::new(value), "seen_revision": seen_revision})
        }
        None => json!({"key": key, "seen_revision": seen_revision}),
    }
}

#[tokio::test]
async fn a_change_is_made_only_over_the_version_that_was_read() {
    let console = ConsoleWithLogin::with_ada().await;
    let mut browser = console.browser();
    browser.sign_in("ada", PASSWORD).await;
    let key = b"new/\xff\0";
    let mut seen = 0;

    // Each change makes the one before it outdated, a deletion included.
    for value in [Some(&b"one"[..]), Some(b"\0two"), None, Some(b"")] {
        let path = if value.is_some() { PUT } else { DELETE };
        for outdated in [seen + 1, 9_999] {
            let answer = browser.post(path, wish(key, value, outdated)).await;
            refused(&answer, ErrorCode::Conflict, "somebody else");
            assert_eq!(answer.status, StatusCode::CONFLICT);
        }

        let answer = browser.post(path, wish(key, value, seen)).await;
        let revision = answer.json::<KeyChangeResponse>().revision;
        assert!(revision > seen);
        seen = if value.is_some() { revision } else { 0 };
    }

    let read = format!("{PUT}?key64={}", base64::encode_url(key));
    let view: KeyDetail = browser.get(&read).await.json();
    assert_eq!((view.row.mod_revision, view.value.bytes()), (seen, vec![]));

    let log: AuditPage = browser.get("/admin/v1/audit").await.json();
    let changes = log
        .events
        .iter()
        .filter(|event| event.what.starts_with("key "));
    let recorded: Vec<(&str, bool)> = changes.map(|e| (&*e.what, e.result == "ok")).collect();
    assert_eq!(recorded.len(), 12);
    assert_eq!(recorded.iter().filter(|(_, ok)| *ok).count(), 4);
    assert_eq!(recorded[0], ("key created", true), "the newest");
}

#[tokio::test]
async fn a_malformed_change_says_what_is_wrong() {
    let console = ConsoleWithLogin::with_ada().await;
    let mut browser = console.browser();
    browser.sign_in("ada", PASSWORD).await;
    let empty = browser.post(PUT, wish(b"", Some(b"x"), 0)).await;
    refused(&empty, ErrorCode::Unprocessable, "key is empty");

    for (path, body, word) in [
        (PUT, wish(b"k", Some(b"x"), -1), "seen_revision"),
        (DELETE, wish(b"k", None, 0), "seen_revision"),
        (
            PUT,
            json!({"key": {"base64": "a"}, "value": {"base64": ""}, "seen_revision": 0}),
            "key.base64",
        ),
        (PUT, wish(b"k", None, 0), "not valid JSON"),
    ] {
        refused(
            &browser.post(path, body).await,
            ErrorCode::InvalidArgument,
            word,
        );
    }

    let large = wish(b"k", Some(&vec![0; 4 << 20]), 0);
    refused(
        &browser.post(PUT, large).await,
        ErrorCode::TooLarge,
        "4096 KiB",
    );
}
