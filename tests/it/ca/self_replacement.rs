//! Automatic replacement of a member that has lost its files, in a cluster with its own CA: it keeps its keys and gets
//! certificates for its new member ID.

use std::fs;
use std::time::Instant;

use kvorum_pki::Serial;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until_async;

use super::test_cluster::TestCluster;
use super::text;
use super::tls_client::{Files, address, certificates};
use crate::support::compare::{get, put};

/// Returns a member's line in `kvorum member list`.
fn line_of(cluster: &TestCluster, name: &str) -> String {
    let list = text(&cluster.members[0].run_cli(&["member", "list"]));
    let found = list
        .lines()
        .find(|line| line.contains(&format!(" {name} ")));
    found.unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rebuilt_member_gets_new_certificates() {
    let dir = TestDir::new("healed-tls");
    let mut cluster = TestCluster::start(&dir, &[]).await;
    let admin = Files::admin(&cluster.members[0]);
    let root = admin.connect(address(&cluster.members[0])).await;
    let root = root.expect("accepted");
    root.call(put("k", "before")).await.expect("served");

    let before = line_of(&cluster, "c");
    let id = before.split(' ').next().expect("a member ID").to_owned();
    let own = Files::admin(&cluster.members[2]);
    let old_admin = own.state();
    let copy = Files {
        cert: dir.path().join("old.crt"),
        key: dir.path().join("old.key"),
        roots: own.roots.clone(),
    };
    fs::copy(&own.cert, &copy.cert).expect("copied");
    fs::copy(&own.key, &copy.key).expect("copied");

    let serial = Serial::from_certificate(&certificates(&copy.cert)[0]).expect("a certificate");
    cluster.wait_until_listed(&serial.to_string()).await;
    assert!(cluster.members[2].server.terminate().success());

    // Write the marker that a member leaves when it detects corrupt state.
    let data_dir = &cluster.options[2].data_dir;
    fs::write(data_dir.join("rebuild"), "5eed5eed5eed5eed 0 0\na test\n").expect("written");
    let started = Instant::now();
    cluster.members[2] = cluster.options[2].start();
    until_async(async || {
        let now = line_of(&cluster, "c");
        let is_new = !now.is_empty() && !now.starts_with(&id);
        let is_healed = is_new && now.ends_with("voter") && own.state() != old_admin;
        is_healed.then_some(()).ok_or((&before, now))
    })
    .await;
    println!(
        "healed after {:?}: {}",
        started.elapsed(),
        line_of(&cluster, "c")
    );

    // The admin certificate of the old member ID is rejected, and the new one is accepted.
    until_async(async || {
        let new = own.connect(address(&cluster.members[0])).await;
        let new = match new {
            Ok(rpc) => rpc.call(put("k", "after")).await.is_ok(),
            Err(_) => false,
        };
        let old = match copy.connect(address(&cluster.members[0])).await {
            Ok(rpc) => rpc.call(get("k")).await.is_ok(),
            Err(_) => false,
        };
        match (new, old) {
            (true, false) => Ok(()),
            served => Err(served),
        }
    })
    .await;

    let local = own.connect(address(&cluster.members[2])).await;
    let found = local.expect("accepted").call(get("k")).await;
    assert_eq!(found.expect("served").kvs[0].value, "after");
}
