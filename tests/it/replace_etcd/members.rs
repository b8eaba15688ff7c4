//! Restores with multi-member clusters.

use std::path::Path;

use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::reference;

use super::{content, link_as_etcd, run};
use crate::snapshot::run_tool;
use crate::support::compare::put;

/// Calls `prepare` before a member starts, with the flags that etcd and etcdutl have in common.
fn start_three_with(etcd: &Path, dir: &TestDir, prepare: impl Fn(&[&str])) -> Vec<Member> {
    let member = |_| Member::etcd(etcd, dir).flag("--unsafe-no-fsync");
    let cluster = Cluster::fixed((0..3).map(member));

    let common = [
        "--name=",
        "--data-dir=",
        "--initial-cluster=",
        "--initial-advertise-peer-urls=",
    ];
    for member in &cluster.members {
        let settings = member.settings();
        let flags = settings
            .iter()
            .map(String::as_str)
            .filter(|flag| common.iter().any(|name| flag.starts_with(name)));
        prepare(&flags.collect::<Vec<_>>());
    }

    cluster.started().members
}

/// Starts a kvorum, puts these values, and saves a snapshot. Returns the member and the snapshot's path.
async fn start_with_snapshot(dir: &TestDir, values: [&str; 2]) -> (Member, String) {
    let member = Member::etcd(&link_as_etcd(dir), dir).started();
    let rpc = member.rpc().await;
    for value in values {
        rpc.call(put("x", value)).await.expect("put");
    }

    let path = dir.path().join("snapshot").display().to_string();
    run(&[
        "ctl",
        "--endpoints",
        &member.url(),
        "snapshot",
        "save",
        &path,
    ]);
    (member, path)
}

#[tokio::test(flavor = "multi_thread")]
async fn starts_cluster_restored_by_etcdutl() {
    let Some(etcdutl) = reference::etcdutl() else {
        return;
    };

    let dir = TestDir::new("restored-three");
    let (source, snapshot) = start_with_snapshot(&dir, ["1", "2"]).await;

    let program = dir.path().join("bin-etcd/etcd");
    let members = start_three_with(&program, &dir, |flags| {
        run_tool(
            &etcdutl,
            &[&["snapshot", "restore", &snapshot], flags].concat(),
        );
    });

    for member in &members {
        assert_eq!(content(member).await, content(&source).await);
    }
}
