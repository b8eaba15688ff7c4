//! Maintenance with the console: a full store is freed by what it offers, and a snapshot is downloaded and checked.

use std::fs;

use kvorum_tests::process::TestDir;
use kvorum_tests::reference;
use serde_json::{Value, json};

use super::{Answer, Browser, PASSWORD, invitation, options};
use crate::snapshot::run_tool;
use crate::support::compare::put;
use crate::support::rpc::Rpc;
use crate::support::until::until_async;

const COMPACTIONS: &str = "/admin/v1/compactions";
const CHECK: &str = "/admin/v1/snapshot/check";

fn sign_up(browser: &mut Browser, code: String) {
    let setup = json!({"code": code, "password": PASSWORD});
    assert_eq!(browser.post("/admin/v1/setup", &setup).status, 200);
}

/// Returns the raised alarms once there are as many as given.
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
async fn a_full_store_is_compacted_its_alarm_cleared_and_writes_go_on() {
    let dir = TestDir::new("console-full");
    let server = options(&dir)
        .flag("--quota-backend-bytes=200KiB")
        .flag("--auto-compaction-retention=0")
        .start();
    let mut browser = Browser::of(&server);
    sign_up(&mut browser, invitation(&server));

    let rpc = Rpc::connect(&server.url()).await.expect("accepts");
    let value = "x".repeat(1000);
    while rpc.call(put("k", &value)).await.is_ok() {}

    let raised = wait_alarms(&mut browser, 1).await;
    assert_eq!(raised[0]["kind"], "NOSPACE", "{raised}");
    let early = browser.post("/admin/v1/alarms/clear", &raised[0]);
    assert_eq!(early.status, 409, "{}", early.body);

    let plans = format!("{COMPACTIONS}?keep=5");
    assert_eq!(Browser::of(&server).get(&plans).status, 401);

    let plans = browser.get(&plans).body;
    let plan = &plans[0];
    assert_eq!(plan["kept"], json!({"revisions": 5}), "{plans}");
    assert!(plan["bytes"].as_u64() > Some(100_000), "{plans}");

    let wish = json!({"revision": plan["revision"], "clear_alarm": true});
    assert_eq!(browser.post(COMPACTIONS, &wish).status, 200);
    wait_alarms(&mut browser, 0).await;
    let written = rpc.call(put("k", &value)).await;
    written.expect("there is room again");

    let audit = browser.get("/admin/v1/audit").body;
    let recorded = audit["events"].as_array().expect("events").iter();
    let recorded: Vec<&Value> = recorded.map(|event| &event["what"]).take(2).collect();
    assert_eq!(recorded, ["alarm cleared", "history compacted"]);
}

#[tokio::test]
async fn a_downloaded_snapshot_is_accepted_until_a_bit_is_flipped() {
    let dir = TestDir::new("console-snapshot");
    let server = options(&dir).start();
    let mut browser = Browser::of(&server);
    sign_up(&mut browser, invitation(&server));

    let rpc = Rpc::connect(&server.url()).await.expect("accepts");
    for number in 0..3000 {
        let key = format!("key/{number}");
        rpc.call(put(&key, &"v".repeat(500)))
            .await
            .expect("written");
    }

    let answer = browser.exchange("GET", "/admin/v1/snapshot", b"");
    let end = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n");
    let (head, file) = answer.split_at(end.expect("a head") + 4);
    let head = String::from_utf8_lossy(head).to_ascii_lowercase();
    assert!(head.starts_with("http/1.1 200"), "{head}");

    let length = format!("content-length: {}\r\n", file.len());
    assert!(head.contains(&length), "{head}");
    assert!(head.contains("-revision-3001-"), "{head}");

    let check = |browser: &Browser, file: &[u8]| {
        let answer = browser.exchange("POST", CHECK, file);
        Answer::read(&String::from_utf8(answer).expect("JSON"))
    };
    let intact = check(&browser, file);
    assert_eq!(intact.status, 200, "{}", intact.body);

    let summary = [&intact.body["revision"], &intact.body["keys"]];
    assert_eq!(summary, [&json!(3001), &json!(3000)]);
    let mut damaged = file.to_vec();
    damaged[file.len() / 2] ^= 1;

    let refused = check(&browser, &damaged);
    assert_eq!(refused.status, 422, "{}", refused.body);
    let message = refused.body["message"].as_str().expect("a message");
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
