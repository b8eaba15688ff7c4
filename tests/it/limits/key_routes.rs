//! The routes of `kvorum keys`, which a read-only application can reach.

use std::thread;

use kvorum_tests::cli::{succeeded, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::requests::{op, put, txn};
use kvorum_tests::until::until;
use serde_json::json;

use super::memory_usage::{has_peak_or_skip, peak_bytes};

const JSON: [&str; 1] = ["Content-Type: application/json"];

#[tokio::test]
async fn reader_cannot_exhaust_memory_or_the_main_thread() {
    let dir = TestDir::new("key-routes");
    let member = Member::with_ca(&dir, "a")
        .flag("--memory-limit=128MiB")
        .started();
    member.wait_for_ca();
    let flags = ["--prefix=/a/", "--read-only"];
    let reader = member.issue(&dir.path().join("reader"), "reader", &flags);
    let rpc = member.rpc().await;
    for _ in 0..30 {
        rpc.call(put("/a/big", &"v".repeat(500_000)))
            .await
            .expect("fits");
    }

    let address = member.address();
    let send = |request: &str, body: &str| {
        reader
            .request(address, request, &JSON, body)
            .expect("a response")
    };
    thread::scope(|scope| {
        for _ in 0..32 {
            scope
                .spawn(|| assert_eq!(send("GET /admin/v1/key/history?key=/a/big", "").status, 200));
        }
    });

    let tree = format!(r#"{{"x":[{}0]}}"#, r#"{"":0},"#.repeat(590_000));
    assert_eq!(send("POST /admin/v1/keys/apply", &tree).status, 400);
    if has_peak_or_skip() {
        let peak_mib = peak_bytes(&member) >> 20;
        println!("peak memory: {peak_mib} MiB");
        assert!(peak_mib < 128, "{peak_mib} MiB");
    }

    let folder = json!({"base64": "L2Ev"});
    let except = vec![folder.clone(); 100_000];
    let plan =
        json!({"key": folder, "is_prefix": true, "source": {"revision": 1}, "except": except});
    let body = json!({"plan": plan, "expected_revision": 2}).to_string();
    let rejected = send("POST /admin/v1/keys/apply", &body);
    assert!(
        rejected.text.contains("1000 exclusions"),
        "{}",
        rejected.text
    );
}

#[tokio::test]
#[ignore = "slow tier"]
async fn full_index_is_critical_and_the_advised_command_frees_it() {
    let dir = TestDir::new("full-index");
    let cluster = Cluster::with_ca(&dir, 2, &["--memory-limit=64MiB"]);
    let member = &cluster.members[0];

    let rpc = member.rpc().await;
    let error = 'fill: {
        for batch in 0.. {
            let puts = (0..128).map(|n| op(put(&format!("/a/{batch}/{n:0900}"), "")));
            if let Err(status) = rpc.call(txn(puts.collect())).await {
                break 'fill status;
            }
        }
        unreachable!("the index is finite")
    };
    assert!(error.message().contains("space exceeded"), "{error}");
    let is_critical = |status: &str| status.contains("critical") && status.contains("key index");
    until(|| {
        Some(text(&member.run_cli(&["status"])))
            .filter(|status| is_critical(status))
            .ok_or("not critical")
    });

    let refused = text(&member.run_cli(&["del", "--prefix", "/a/"]));
    assert!(
        refused.contains("`kvorum keys delete-prefix PREFIX --data-dir "),
        "{refused}"
    );
    member.run_ok(&["keys", "delete-prefix", "/a/"]);
    assert_eq!(
        member.run_ok(&["get", "--prefix", "/a/", "--keys-only"]),
        ""
    );
    until(|| succeeded(&member.run_cli(&["put", "/b", "1"])));
}
