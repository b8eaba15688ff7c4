//! Automatic replacement of a member that has lost its files, in a cluster with its own CA: it keeps its keys and gets
//! certificates for its new member ID.

use std::error::Error;
use std::fs;
use std::time::Instant;

use kvorum_pki::Serial;
use kvorum_tests::cli::{run_cli, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::process::TestDir;
use kvorum_tests::tls::{Files, certificates};
use kvorum_tests::until::until_async;

use super::wait_until_listed;
use crate::support::compare::{get, put};

/// Returns a member's line in `kvorum member list`.
fn line_of(cluster: &Cluster, name: &str) -> String {
    let list = text(&cluster.members[0].run_cli(&["member", "list"]));
    let found = list
        .lines()
        .find(|line| line.contains(&format!(" {name} ")));
    found.unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn replaced_member_gets_new_certificates() {
    let dir = TestDir::new("healed-tls");
    let mut cluster = Cluster::with_ca(&dir, 3, &[]);
    let admin = cluster.members[0].admin_files();
    let root = admin
        .connect(cluster.members[0].address())
        .await
        .expect("accepted");
    root.call(put("k", "before")).await.expect("served");

    let before = line_of(&cluster, "c");
    let id = before.split(' ').next().expect("a member ID").to_owned();
    let own = cluster.members[2].admin_files();
    let old_admin = own.state();
    let copy = Files {
        cert: dir.path().join("old.crt"),
        key: dir.path().join("old.key"),
        roots: own.roots.clone(),
    };
    fs::copy(&own.cert, &copy.cert).expect("copied");
    fs::copy(&own.key, &copy.key).expect("copied");

    let serial = Serial::from_certificate(&certificates(&copy.cert)[0]).expect("a certificate");
    wait_until_listed(&cluster, &serial.to_string());
    cluster.members[2].stop();

    // Write the marker that a member leaves when it detects corrupt state.
    let data_dir = &cluster.members[2].data_dir;
    fs::write(data_dir.join("rebuild"), "5eed5eed5eed5eed 0 0\na test\n").expect("written");
    let started = Instant::now();
    cluster.restart(2);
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
    let address = cluster.members[0].address();
    until_async(async || {
        let rpc = own.connect(address).await?;
        Ok::<_, Box<dyn Error>>(rpc.call(put("k", "after")).await?)
    })
    .await;
    copy.wait_until_rejected(address).await;

    cluster.wait_output(0, &["status"], |status| {
        status.contains("previous pki/admin.crt is revoked")
    });

    // The files that were moved aside are a data directory of their own.
    let old_files = cluster.members[2].data_dir.join("replaced/last");
    let salvaged = run_cli(&old_files, &["recover", "force-single", "--sole-survivor"]);
    assert!(salvaged.status.success(), "{}", text(&salvaged));

    let local = own.connect(cluster.members[2].address()).await;
    let found = local.expect("accepted").call(get("k")).await;
    assert_eq!(found.expect("served").kvs[0].value, "after");
}
