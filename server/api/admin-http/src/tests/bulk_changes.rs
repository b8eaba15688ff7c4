//! Prefix deletion, restore, export and import.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use kvorum_admin_api::{
    BulkChange, BulkChangeKind, BulkChangeState, ByteString, ErrorCode, KeyDetail, KeyOutline,
    PrefixDeletion, base64,
};
use serde_json::json;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::TestResponse;
use super::harness::{PASSWORD, TestConsole};
use super::login::{Browser, assert_error};

const DELETE: &str = "/admin/v1/keys/delete";
const APPLY: &str = "/admin/v1/keys/apply";
const STOP: &str = "/admin/v1/keys/bulk/stop";

/// Waits for the latest operation to finish.
pub(super) async fn finished(browser: &Browser<'_>) -> BulkChange {
    loop {
        let change: BulkChange = browser.get("/admin/v1/keys/bulk").await.json();
        if change.state != BulkChangeState::Running {
            return change;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn deletions(browser: &Browser<'_>) -> Vec<PrefixDeletion> {
    browser.get("/admin/v1/keys/deletions").await.json()
}

async fn exported(browser: &Browser<'_>, query: &str) -> String {
    let response = browser.get(&format!("/admin/v1/keys/export?{query}")).await;
    assert_eq!(response.status, StatusCode::OK);
    assert!(
        response
            .header("content-disposition")
            .starts_with("attachment")
    );
    String::from_utf8(response.body).expect("JSON")
}

async fn import(browser: &Browser<'_>, seen: Option<i64>, file: &str) -> TestResponse {
    // Chunk boundaries fall inside lines.
    let chunks = file
        .as_bytes()
        .chunks(61)
        .map(<[u8]>::to_vec)
        .collect::<Vec<_>>()
        .into_iter()
        .map(Ok::<_, io::Error>);
    let body = Body::from_stream(futures_util::stream::iter(chunks));
    import_body(browser, seen, body).await
}

async fn import_body(browser: &Browser<'_>, seen: Option<i64>, body: Body) -> TestResponse {
    let query = seen.map_or(String::new(), |seen| format!("?expected_revision={seen}"));
    let request = Request::post(format!("/admin/v1/keys/import{query}"))
        .header("host", "console.example:2382")
        .header("origin", "https://console.example:2382")
        .header("x-kvorum", "1")
        .header("content-type", "application/json")
        .header("cookie", browser.cookie.as_deref().expect("signed in"))
        .body(body)
        .expect("a valid request");
    browser.console.send(request, &browser.peer).await
}

async fn put(browser: &mut Browser<'_>, key: &str, value: &str, expected_revision: i64) -> i64 {
    let body = json!({
        "key": ByteString::new(key.as_bytes()),
        "value": ByteString::new(value.as_bytes()),
        "expected_revision": expected_revision,
    });
    let response: serde_json::Value = browser.post("/admin/v1/key", body).await.json();
    response["revision"].as_i64().expect("it was written")
}

async fn mod_revision(browser: &Browser<'_>, key: &str) -> i64 {
    let detail: KeyDetail = browser
        .get(&format!("/admin/v1/key?key={key}"))
        .await
        .json();
    detail.summary.mod_revision
}

/// Returns the numbers of created, replaced, deleted, unchanged and skipped keys.
fn counts(change: &BulkChange) -> [u64; 5] {
    let BulkChange {
        created,
        replaced,
        deleted,
        unchanged,
        skipped,
        ..
    } = *change;
    [created, replaced, deleted, unchanged, skipped]
}

#[tokio::test]
async fn undo_restores_only_deleted_keys() {
    let console = TestConsole::with_ada().await;
    let mut browser = console.browser();
    browser.sign_in("ada", PASSWORD).await;
    let line = |number: usize| {
        let key = base64::encode(format!("many/{number:04}").as_bytes());
        let value = base64::encode("v".repeat(number % 300).as_bytes());
        format!("{{\"key\":\"{key}\",\"value\":\"{value}\"}}\n")
    };
    let file: String = (0..1500).map(line).collect();
    let written: BulkChange = import(&browser, Some(9), &file).await.json();
    assert_eq!(counts(&written), [1500, 0, 0, 0, 0]);

    let without_marks = |export: String| {
        let export = export.replacen(r#","first_of_export":true"#, "", 1);
        export.replacen(r#","last_of_export":true"#, "", 1)
    };
    let before = without_marks(exported(&browser, "prefix=many/").await);
    assert_eq!(before, file);
    console.member.grant_lease(1, 600).await;
    console
        .member
        .put_with_lease("many/leased", b"lock", 1)
        .await;
    let path = "/admin/v1/keys/outline?prefix=many/";
    let seen = browser.get(path).await.json::<KeyOutline>().revision;
    let imported = mod_revision(&browser, "many/0700").await;
    let changed = put(&mut browser, "many/0700", "newer", imported).await;
    put(&mut browser, "many/new", "newer", 0).await;

    let imported = mod_revision(&browser, "many/0002").await;
    let single_delete =
        json!({"key": ByteString::new(b"many/0002"), "expected_revision": imported});
    let response = browser.post("/admin/v1/key/delete", single_delete).await;
    assert_eq!(response.status, StatusCode::OK);

    let request = json!({"prefix": ByteString::new(b"many/"), "revision": seen});
    let started: BulkChange = browser.post(DELETE, request).await.json();
    assert_eq!(
        (started.kind, started.total),
        (BulkChangeKind::Delete, 1501)
    );

    let end = finished(&browser).await;
    assert_eq!((end.state, end.done), (BulkChangeState::Done, 1501));
    assert_eq!(counts(&end), [0, 0, 1499, 0, 2]);

    let skipped: Vec<_> = end.keys.iter().map(|key| key.text.clone()).collect();
    assert_eq!(skipped, [Some("many/0700".into()), Some("many/new".into())]);

    // A recreated key is left alone, and a later bulk operation does not remove the undo offer.
    put(&mut browser, "many/0001", "again", 0).await;
    import(&browser, None, "").await;
    let [deletion] = &deletions(&browser).await[..] else {
        panic!("there was one deletion");
    };

    let plan = json!({"key": deletion.prefix, "is_prefix": true, "source": {"revision": deletion.revision}});
    let undo = json!({"plan": plan, "expected_revision": console.member.handle.status().revision});
    browser.post(APPLY, undo).await;
    let end = finished(&browser).await;
    assert_eq!(deletions(&browser).await, []);
    assert_eq!(counts(&end), [1497, 0, 0, 4, 0]);

    let after = without_marks(exported(&browser, "prefix=many/").await);
    let differing = before.lines().filter(|line| !after.contains(line)).count();
    assert_eq!((differing, after.lines().count()), (3, 1500));
    assert!(changed > seen);

    let log = console.audit_log();
    let recorded: Vec<(&str, &str)> = log
        .iter()
        .take(4)
        .map(|event| (&*event.operation, &*event.detail))
        .collect();
    assert_eq!(
        recorded[0],
        ("prefix restored", "ended: 1,497 created; \"many/\"")
    );
    assert_eq!(recorded[1].0, "prefix restored");

    assert!(
        log.iter()
            .any(|event| event.detail == "ended: 1,499 deleted, 2 skipped; \"many/\"")
    );
}

#[tokio::test]
async fn import_overwrites_no_key_modified_since_comparison() {
    let console = TestConsole::with_ada().await;
    let mut browser = console.browser();
    browser.sign_in("ada", PASSWORD).await;
    let file = exported(&browser, "").await;
    assert_eq!(file.lines().count(), 6);

    let binary = format!(
        "{{\"key\":\"{}\",\"value\":\"/w==\"}}\n",
        base64::encode(b"app/config/y")
    );
    assert!(file.contains(&binary), "{file}");

    let same: BulkChange = import(&browser, None, &file).await.json();
    assert_eq!(
        (counts(&same), same.done),
        ([0, 0, 0, 6, 0], file.len() as u64)
    );

    let leased = format!(
        "{{\"key\":\"{}\",\"value\":\"\",\"lease\":7}}",
        base64::encode(b"lock")
    );
    let skipped: BulkChange = import(&browser, Some(9), &leased).await.json();
    assert_eq!(counts(&skipped), [0, 0, 0, 0, 1]);

    put(&mut browser, "motd", "other", 9).await;
    let request = json!({"key": ByteString::new(b"app/b"), "expected_revision": 3});
    browser.post("/admin/v1/key/delete", request).await;

    // The last line may lack a newline, and etcdctl writes additional fields.
    let more = format!("{{\"key\":\"{}\",\"version\":1}}", base64::encode(b"empty"));
    let file = format!("{file}\r\n{more}");
    let compared: BulkChange = import(&browser, None, &file).await.json();
    assert_eq!(counts(&compared), [2, 1, 0, 4, 0]);
    assert_eq!(compared.keys, [ByteString::new(b"motd")]);

    put(&mut browser, "empty", "mine", 0).await;
    let request = json!({"key": ByteString::new(b"app/config/x"), "expected_revision": 4});
    browser.post("/admin/v1/key/delete", request).await;
    let written: BulkChange = import(&browser, Some(compared.revision), &file)
        .await
        .json();
    assert_eq!(
        (written.state, written.written()),
        (BulkChangeState::Failed, 0)
    );
    assert_eq!(written.keys, [ByteString::new(b"empty")]);

    // A key that the import would not have written is no obstacle.
    let query = format!(
        "expected_revision={}&exclude64={}",
        compared.revision,
        base64::encode_url(b"empty")
    );
    let path = format!("/admin/v1/keys/import?{query}");
    let written: BulkChange = browser.post_file(&path, file.clone().into()).await.json();
    assert_eq!(counts(&written), [1, 1, 0, 5, 0]);
    let log = console.audit_log();
    let recorded = "ended: 1 created, 1 replaced; first keys: \"app/b\", \"motd\"";
    assert_eq!(log[0].detail, recorded);

    let last: BulkChange = import(&browser, None, &file).await.json();
    assert_eq!(counts(&last), [1, 1, 0, 5, 0]);
    import(&browser, Some(last.revision), "").await;
    let log = console.audit_log();
    assert_eq!(log[0].detail, "ended: no changes");

    import(&browser, Some(last.revision), "key,value").await;
    let log = console.audit_log();
    assert_eq!(log[0].detail, "ended: no confirmed changes");

    let early = import(&browser, Some(i64::MAX), &file).await;
    assert_error(&early, ErrorCode::FutureRevision, "revision");
}

/// Otherwise two operations on the same keys would reject each other's transactions until each writes key by key.
#[tokio::test]
async fn modified_key_leaves_the_others_in_one_transaction() {
    let console = TestConsole::with_ada().await;
    let mut browser = console.browser();
    browser.sign_in("ada", PASSWORD).await;
    let line = |number| {
        let key = base64::encode(format!("many/{number:03}").as_bytes());
        format!("{{\"key\":\"{key}\",\"value\":\"dg==\"}}\n")
    };
    let file: String = (0..200).map(line).collect();

    let compared: BulkChange = import(&browser, None, &file).await.json();
    put(&mut browser, "many/007", "mine", 0).await;
    let modified = put(&mut browser, "many/150", "mine", 0).await;
    let written: BulkChange = import(&browser, Some(compared.revision), &file)
        .await
        .json();

    assert_eq!(counts(&written), [198, 0, 0, 0, 2]);
    assert_eq!(console.member.handle.status().revision, modified + 2);
}

/// A client that sends empty lines forever must not be able to hold the permit.
#[tokio::test]
async fn import_ends_on_stop_or_logout() {
    let console = TestConsole::with_ada().await;
    let mut browser = console.browser();
    let late = format!("{{\"key\":\"{}\"}}\n", base64::encode(b"late"));
    for is_signing_out in [false, true] {
        browser.sign_in("ada", PASSWORD).await;
        let author = Browser {
            cookie: browser.cookie.clone(),
            ..console.browser()
        };
        let (chunks, received) = mpsc::unbounded_channel::<io::Result<String>>();
        let body = Body::from_stream(UnboundedReceiverStream::new(received));

        let ending = async {
            let change = loop {
                let change: Option<BulkChange> = browser.get("/admin/v1/keys/bulk").await.json();
                match change {
                    Some(change) if change.state == BulkChangeState::Running => break change,
                    _ => tokio::task::yield_now().await,
                }
            };

            if is_signing_out {
                browser.post("/admin/v1/logout", json!({})).await;
            } else {
                // A stale request for the previous operation stops nothing.
                for (number, requests) in [(change.number - 1, 0), (change.number, 1)] {
                    browser.post(STOP, json!({"number": number})).await;
                    let log = console.audit_log();
                    let stops = log
                        .iter()
                        .filter(|event| event.detail.starts_with("stop requested"));
                    assert_eq!(stops.count(), requests);
                }
            }

            chunks.send(Ok("\n".into())).expect("it is received");
            // The permit is released although the upload has not ended.
            browser.sign_in("ada", PASSWORD).await;
            finished(&browser).await;
            chunks.send(Ok(late.clone())).expect("the rest is received");
            drop(chunks);
        };

        let (response, ()) = tokio::join!(import_body(&author, Some(9), body), ending);
        let change: BulkChange = response.json();
        let end = if is_signing_out {
            (BulkChangeState::Failed, "the session has ended")
        } else {
            (BulkChangeState::Stopped, "")
        };
        assert_eq!((change.state, change.error.as_str()), end);
        assert_eq!(change.created, 0);
    }
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn import_fails_at_invalid_line() {
    let console = TestConsole::with_ada().await;
    let mut browser = console.browser();
    browser.sign_in("ada", PASSWORD).await;
    let line = |key: &[u8]| format!("{{\"key\":\"{}\"}}\n", base64::encode(key));
    for invalid in ["{}", "{\"key\":\"\"}", "{\"key\":\"*\"}", "key,value", "\0"] {
        let file = format!("{}\n{invalid}\n{}", line(b"a"), line(b"b"));
        let change: BulkChange = import(&browser, None, &file).await.json();
        assert_eq!(change.state, BulkChangeState::Failed);
        assert!(
            change.error.starts_with("line 3 is not"),
            "{}",
            change.error
        );
    }

    let long = import(&browser, None, &"x".repeat(5 << 20)).await;
    assert!(String::from_utf8_lossy(&long.body).contains("line 1 is longer than 4096 KiB"));
    for (path, revision, code) in [
        (DELETE, 0, ErrorCode::InvalidArgument),
        (DELETE, 99, ErrorCode::FutureRevision),
    ] {
        let request = json!({"prefix": ByteString::new(b""), "revision": revision});
        assert_error(&browser.post(path, request).await, code, "revision");
    }
}

#[tokio::test]
async fn import_deletes_only_with_a_prefix_and_a_complete_file() {
    let console = TestConsole::with_ada().await;
    let mut browser = console.browser();
    browser.sign_in("ada", PASSWORD).await;
    let before = exported(&browser, "").await;
    let path = "/admin/v1/keys/import?expected_revision=9&prune=true&prefix=app/";

    let pair = json!({"key": base64::encode(b"app/a"), "value": base64::encode(b"new")});
    let export = exported(&browser, "prefix=app/").await;
    let (cut_export, _) = export.trim_end().rsplit_once('\n').expect("several lines");
    let key_only = json!({"key": pair["key"]});
    for (file, problem) in [
        (String::new(), "has no keys"),
        ("# nothing\n".to_owned(), "has no keys"),
        (json!({"header": {}}).to_string(), "has no keys"),
        (json!({"header": {}, "count": 4}).to_string(), "has only 0"),
        (
            json!({"kvs": [pair], "more": true}).to_string(),
            "has only 1",
        ),
        (
            json!({"kvs": [key_only], "count": 1}).to_string(),
            "no values",
        ),
        (key_only.to_string(), "no values"),
        (
            format!(r#"{{"header":{{}},"kvs":[{pair}"#),
            "not the output",
        ),
        (format!("{pair}\n{pair}"), "is repeated"),
        (cut_export.to_owned(), "was cut off"),
        (format!("{pair}\n'motd': ''"), "is not under"),
    ] {
        let change: BulkChange = browser.post_file(path, file.into()).await.json();
        assert!(change.error.contains(problem), "{problem}: {change:?}");
    }

    let file =
        serde_json::to_vec_pretty(&json!({"header": {}, "kvs": [pair], "count": 1})).expect("JSON");
    let everywhere = browser
        .post_file(path.trim_end_matches("app/"), file.clone())
        .await;
    assert_error(&everywhere, ErrorCode::Unprocessable, "requires a prefix");
    assert_eq!(exported(&browser, "").await, before);

    let change: BulkChange = browser.post_file(path, file).await.json();
    assert_eq!(counts(&change), [0, 1, 3, 0, 0]);
    let after = "'app/a': 'new'\n'motd': 'hello again'\n'zoo/ä': '1'\n";
    assert_eq!(exported(&browser, "format=yaml").await, after);
}

#[tokio::test]
async fn upload_needs_a_role_and_delays_no_other_user() {
    let console = TestConsole::with_ada().await;
    console.member.add_user("eve", "app/").await;
    let (mut ada, mut eve) = (console.browser(), console.browser());
    ada.sign_in("ada", PASSWORD).await;
    eve.sign_in("eve", PASSWORD).await;

    let elsewhere = eve.post_file("/admin/v1/keys/import?prefix=web/", b"#".to_vec());
    assert_eq!(elsewhere.await.status, StatusCode::FORBIDDEN);

    let (chunks, receiver) = tokio::sync::mpsc::channel::<io::Result<Vec<u8>>>(1);
    let body = Body::from_stream(tokio_stream::wrappers::ReceiverStream::new(receiver));
    let as_root = async {
        // The third chunk fits into the channel once the first one is buffered.
        let pool = console.member.handle.memory();
        let unused = pool.unused_bytes();
        for _ in 0..3 {
            chunks
                .send(Ok(vec![b'#'; 1 << 20]))
                .await
                .expect("it is being read");
        }
        assert!(
            pool.unused_bytes() + (1 << 20) <= unused,
            "the pool is not charged"
        );

        let imported: BulkChange = import(&ada, Some(9), "'new': '1'").await.json();
        assert_eq!(
            (imported.state, imported.created),
            (BulkChangeState::Done, 1)
        );
        drop(chunks);
    };

    let (slow, ()) = tokio::join!(import_body(&eve, None, body), as_root);
    assert_eq!(slow.json::<BulkChange>().state, BulkChangeState::Done);
}
