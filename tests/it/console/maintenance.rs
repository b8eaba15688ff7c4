//! Maintenance in the console: recovering from a full store, and downloading and verifying a snapshot.

use std::fs;

use kvorum_tests::process::TestDir;
use kvorum_tests::reference;
use kvorum_tests::until::until_async;
use serde_json::{Value, json};

use super::{Browser, PASSWORD, Response, member_with_login, setup_code};
use crate::snapshot::run_tool;
use crate::support::compare::{op, put, txn};

const COMPACTIONS: &str = "/admin/v1/compactions";
const CHECK: &str = "/admin/v1/snapshot/verify";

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

    let audit = browser.get("/admin/v1/audit").body;
    let recorded = audit["events"].as_array().expect("events").iter();
    // A periodic task records the alarm itself, at any point in this sequence.
    let recorded: Vec<&Value> = recorded
        .map(|event| &event["operation"])
        .filter(|name| *name != "alarm raised")
        .take(2)
        .collect();
    assert_eq!(recorded, ["alarm cleared", "history compacted"]);
}

#[tokio::test]
async fn snapshot_check_detects_bit_flip() {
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

    let check = |browser: &Browser, file: &[u8]| {
        let response = browser.exchange("POST", CHECK, file);
        Response::read(&String::from_utf8(response).expect("JSON"))
    };
    let intact = check(&browser, file);
    assert_eq!(intact.status, 200, "{}", intact.body);

    let summary = [&intact.body["revision"], &intact.body["keys"]];
    assert_eq!(summary, [&json!(31), &json!(3000)]);
    let mut corrupted = file.to_vec();
    corrupted[file.len() / 2] ^= 1;

    let rejected = check(&browser, &corrupted);
    assert_eq!(rejected.status, 422, "{}", rejected.body);
    let message = rejected.body["message"].as_str().expect("a message");
    assert!(message.contains("expected sha256"), "{message}");

    let Some(tool) = reference::etcdutl() else {
        return;
    };

    let path = dir.path().join("downloaded.db");
    fs::write(&path, file).expect("the test directory is writable");
    let path = path.to_str().expect("UTF-8");
    let status = run_tool(&tool, &["snapshot", "status", path]);
    let hash = intact.body["hash"].as_str().expect("a hash");
    assert!(status.starts_with(hash), "{status}");
}
