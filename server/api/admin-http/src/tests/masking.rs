//! Masking of secret values, and the audit of their disclosure.

use axum::http::StatusCode;
use kvorum_admin_api::plan::KeyPlan;
use kvorum_admin_api::{BulkChange, ByteString, ErrorCode, KeyDetail, KeySearchPage, base64};
use serde_json::json;

use super::bulk_changes::finished;
use super::console;
use super::harness::{DegradedCluster, TestConsole};
use super::login::{Browser, assert_error};

const SECRET: &str = "/registry/secrets/shop/db";
/// Named like a candidate of an election with lease 1.
const CANDIDATE: &str = "vault/1";
const VALUE: &[u8] = b"hunter2-hunter2";

/// Signs in, masks `vault/`, and writes the secret value to both masked keys.
async fn with_secrets(console: &TestConsole) -> Browser<'_> {
    let mut browser = console.sign_up_ada().await;
    let changes = json!({"changes": {"masked-prefixes": r#"["vault/"]"#}});
    let response = browser.post("/admin/v1/config", changes).await;
    assert_eq!(response.status, StatusCode::OK);

    console.member.grant_lease(1, 600).await;
    console.member.put(SECRET, VALUE).await;
    console.member.put_with_lease(CANDIDATE, VALUE, 1).await;
    browser
}

fn discloses(body: &[u8]) -> bool {
    let text = String::from_utf8_lossy(body);
    text.contains("hunter2") || text.contains(&base64::encode(VALUE))
}

/// Returns the operations and details of the audited disclosures, oldest first.
fn disclosures(console: &TestConsole) -> Vec<String> {
    let log = console.audit_log();
    let events = log
        .iter()
        .rev()
        .filter(|event| event.operation.contains("value"));
    events
        .map(|event| format!("{} {}: {}", event.actor, event.operation, event.detail))
        .collect()
}

#[tokio::test]
async fn masked_values_are_disclosed_only_with_an_audit_event() {
    let console = TestConsole::before_setup().await;
    let browser = with_secrets(&console).await;

    let mut paths = vec![
        "keys".to_owned(),
        "keys/search?text=/&values=true".to_owned(),
        "locks".to_owned(),
    ];
    for key in [SECRET, CANDIDATE] {
        paths.extend([format!("key?key={key}"), format!("key/history?key={key}")]);
        let download = browser.get(&format!("/admin/v1/key/value?key={key}")).await;
        assert_error(&download, ErrorCode::Forbidden, "reveal=true");
    }

    for path in paths {
        let body = browser.get(&format!("/admin/v1/{path}")).await.body;
        let text = String::from_utf8_lossy(&body);
        assert!(text.contains(r#""is_masked":true"#), "{path}: {text}");
        assert!(!discloses(&body), "{path}: {text}");
    }

    for unmasked in ["key?key=motd&reveal=true", "keys/export?prefix=app/"] {
        let response = browser.get(&format!("/admin/v1/{unmasked}")).await;
        assert_eq!(response.status, StatusCode::OK);
    }
    assert_eq!(disclosures(&console), [""; 0]);

    for path in [
        format!("key?key={SECRET}&reveal=true"),
        format!("key/value?key={CANDIDATE}&reveal=true"),
        "keys/export".to_owned(),
    ] {
        let response = browser.get(&format!("/admin/v1/{path}")).await;
        assert!(discloses(&response.body), "{path}");
    }
    assert_eq!(
        disclosures(&console),
        [
            r#"ada value revealed: "/registry/secrets/shop/db" at revision 10"#,
            r#"ada value revealed: "vault/1" at revision 11"#,
            r#"ada masked values exported: prefix "" at revision 11"#,
        ]
    );
}

#[tokio::test]
async fn masked_values_cannot_be_guessed_unaudited_or_written_back() {
    let console = TestConsole::before_setup().await;
    let mut browser = with_secrets(&console).await;

    let search = "/admin/v1/keys/search?text=hunter2&values=true";
    let found: KeySearchPage = browser.get(search).await.json();
    assert_eq!(found.matches, []);

    let guess = json!({"key": base64::encode(SECRET.as_bytes()), "value": base64::encode(VALUE)});
    let compared: BulkChange = browser.post("/admin/v1/keys/import", guess).await.json();
    assert_eq!((compared.unchanged, compared.replaced), (1, 0));
    let log = console.audit_log();
    let event = log.first().expect("the comparison is audited");
    assert_eq!((&*event.actor, &*event.operation), ("ada", "file compared"));

    let read: KeyDetail = browser
        .get(&format!("/admin/v1/key?key={SECRET}"))
        .await
        .json();
    let mut put = json!({"key": read.summary.key, "value": read.value, "expected_revision": read.summary.mod_revision});
    let rejected = browser.post("/admin/v1/key", put.clone()).await;
    assert_error(&rejected, ErrorCode::Unprocessable, "masked");

    put["replace_masked"] = true.into();
    assert_eq!(
        browser.post("/admin/v1/key", put).await.status,
        StatusCode::OK
    );
}

#[tokio::test]
async fn masked_value_is_copied_or_renamed_only_to_a_masked_name() {
    let console = TestConsole::before_setup().await;
    let mut browser = with_secrets(&console).await;
    console.member.put("guess", VALUE).await;
    let request = |action: &str, from: &str, to: &str| {
        let is_prefix = from.ends_with('/');
        let [from, to] = [from, to].map(|key| ByteString::new(key.as_bytes()));
        json!({"key": to, "is_prefix": is_prefix, "source": {action: from}, "overwrite": true})
    };

    for action in ["copy", "rename"] {
        for (from, to) in [(SECRET, "guess"), ("/registry/", "aside/")] {
            let plan = request(action, from, to);
            let preview = browser.post("/admin/v1/keys/plan", plan.clone()).await;
            assert_error(&preview, ErrorCode::Unprocessable, "is masked");

            // A client may skip the preview.
            let apply = json!({"plan": plan, "expected_revision": 12});
            browser.post("/admin/v1/keys/apply", apply).await;
            let error = finished(&browser).await.error;
            assert!(format!("{error:?}").contains("is masked"), "{error:?}");
            let store = console.member.handle.store();
            assert_eq!(store.index().expect("is readable").current(), 12);
        }
    }

    // The preview does not confirm the guess.
    let guess = request("copy", "guess", SECRET);
    let response = browser.post("/admin/v1/keys/plan", guess).await;
    let plan: KeyPlan = response.json();
    assert_eq!((plan.unchanged, plan.overwrite), (0, 1));
    assert!(!discloses(&response.body));

    let plan = request("rename", SECRET, "/registry/secrets/shop/old");
    let apply = json!({"plan": plan, "expected_revision": 12});
    browser.post("/admin/v1/keys/apply", apply).await;
    assert_eq!(finished(&browser).await.created, 1);
    assert_eq!(disclosures(&console), [""; 0]);
}

#[tokio::test]
async fn value_is_revealed_without_login() {
    let console = console().await;
    console.member.put(SECRET, VALUE).await;

    let revealed = format!("/admin/v1/key?key={SECRET}&reveal=true");
    let browser = console.browser();
    let without_login: KeyDetail = browser.get(&revealed).await.json();
    assert_eq!(without_login.value, ByteString::new(VALUE));
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn nothing_is_revealed_without_a_quorum() {
    let DegradedCluster { a, c, .. } = DegradedCluster::start().await;
    let console = TestConsole::with_login(a);
    let browser = console.sign_up_ada().await;
    console.member.put(SECRET, VALUE).await;
    drop(c);

    let paths = [
        format!("/admin/v1/key?key={SECRET}&reveal=true"),
        format!("/admin/v1/key/value?key={SECRET}&reveal=true"),
        "/admin/v1/keys/export".to_owned(),
    ];
    let requests = paths.iter().map(|path| browser.get(path));
    for response in futures_util::future::join_all(requests).await {
        assert_error(&response, ErrorCode::Unavailable, "audit event");
    }
}
