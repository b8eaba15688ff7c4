//! Maintenance in the console: recovering from a full store, and downloading a snapshot.

use std::fs;

use kvorum_tests::process::TestDir;
use kvorum_tests::reference;
use kvorum_tests::until::until_async;
use serde_json::{Value, json};

use super::{Browser, PASSWORD, member_with_login, setup_code};
use crate::snapshot::run_tool;
use crate::support::compare::{op, put, txn};

const COMPACTIONS: &str = "/admin/v1/compactions";

fn sign_up(browser: &mut Browser, code: String) {
    let setup = json!({"code": code, "password": PASSWORD});
    assert_eq!(browser.post("/admin/v1/setup", &setup).status, 200);
}

/// Waits until `count` alarms are raised, and returns them.
async fn wait_alarms(browser: &mut Browser, count: usize) -> Value {
    until_async(async || {
        let alarms = browser.get("/admin/v1/overview").body["alarms"].clone();
        if alarms.as_array().expect("a list").len() == count {
            Ok(alarms)
        } else {
            Err(alarms)
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_recovers_full_store() {
    let dir = TestDir::new("console-full");
    let server = member_with_login(&dir)
        .flag("--quota-backend-bytes=200KiB")
        .flag("--auto-compaction-retention=0")
        .started();
    let mut browser = Browser::new(&server);
    sign_up(&mut browser, setup_code(&server));

    let rpc = server.rpc().await;
    let value = "x".repeat(1000);
    while rpc.call(put("k", &value)).await.is_ok() {}

    let raised = wait_alarms(&mut browser, 1).await;
    assert_eq!(raised[0]["kind"], "NOSPACE", "{raised}");
    let early = browser.post("/admin/v1/alarms/clear", &raised[0]);
    assert_eq!(early.status, 409, "{}", early.body);

    let plans = format!("{COMPACTIONS}?keep=5");
    assert_eq!(Browser::new(&server).get(&plans).status, 401);

    let plans = browser.get(&plans).body;
    let plan = &plans[0];
    assert_eq!(plan["retention"], json!({"revisions": 5}), "{plans}");
    assert!(plan["bytes"].as_u64() > Some(100_000), "{plans}");

    let request = json!({"revision": plan["revision"], "clear_alarm": true});
    assert_eq!(browser.post(COMPACTIONS, &request).status, 200);
    wait_alarms(&mut browser, 0).await;
    let written = rpc.call(put("k", &value)).await;
    written.expect("space is available again");

    // A periodic task records the alarm itself, at any point in this sequence.
    let mut audit = browser.audit_log();
    audit.retain(|line| !line.contains("alarm raised"));
    assert!(audit[0].contains("alarm cleared"), "{audit:?}");
    assert!(audit[1].contains("history compacted"), "{audit:?}");
}

#[tokio::test]
async fn downloaded_snapshot_is_intact() {
    let dir = TestDir::new("console-snapshot");
    let server = member_with_login(&dir).started();
    let mut browser = Browser::new(&server);
    sign_up(&mut browser, setup_code(&server));

    let rpc = server.rpc().await;
    for batch in 0..30 {
        let puts =
            (0..100).map(|number| op(put(&format!("key/{batch}/{number}"), &"v".repeat(500))));
        rpc.call(txn(puts.collect())).await.expect("written");
    }

    let response = browser.exchange("GET", "/admin/v1/snapshot", b"");
    let end = response.windows(4).position(|bytes| bytes == b"\r\n\r\n");
    let (head, file) = response.split_at(end.expect("a head") + 4);
    let head = String::from_utf8_lossy(head).to_ascii_lowercase();
    assert!(head.starts_with("http/1.1 200"), "{head}");

    let length = format!("content-length: {}\r\n", file.len());
    assert!(head.contains(&length), "{head}");
    assert!(head.contains("-revision-31-"), "{head}");

    let path = dir.path().join("downloaded.db");
    fs::write(&path, file).expect("the test directory is writable");
    let Some(tool) = reference::etcdutl() else {
        return;
    };
    let status = run_tool(
        &tool,
        &["snapshot", "status", path.to_str().expect("UTF-8")],
    );
    assert!(status.contains(", 31, 3000, "), "{status}");
}
