//! `kvorum migrate shadow` and restores with multi-member clusters.

use std::path::Path;
use std::process::Command;

use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::reference;
use kvorum_tests::until::until_async;

use super::{content, link_as_etcd, run};
use crate::snapshot::run_tool;
use crate::support::compare::{get, put};

/// Starts a new three-member cluster.
fn start_three(etcd: &Path, dir: &TestDir) -> Vec<Member> {
    start_three_with(etcd, dir, |_, _| {})
}

/// Calls `prepare` before a member starts, with its number and the flags that etcd and etcdutl have in common.
fn start_three_with(etcd: &Path, dir: &TestDir, prepare: impl Fn(usize, &[&str])) -> Vec<Member> {
    let member = |_| Member::etcd(etcd, dir).flag("--unsafe-no-fsync");
    let cluster = Cluster::fixed((0..3).map(member));

    let common = [
        "--name=",
        "--data-dir=",
        "--initial-cluster=",
        "--initial-advertise-peer-urls=",
    ];
    for (number, member) in cluster.members.iter().enumerate() {
        let settings = member.settings();
        let flags = settings
            .iter()
            .map(String::as_str)
            .filter(|flag| common.iter().any(|name| flag.starts_with(name)));
        prepare(number, &flags.collect::<Vec<_>>());
    }

    cluster.started().members
}

#[tokio::test(flavor = "multi_thread")]
async fn shadow_copies_to_all_etcd_members() {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let first = TestDir::new("copy-of-one");
    let second = TestDir::new("copy-in-three");
    let source = Member::etcd(&link_as_etcd(&first), &first).started();
    let rpc = source.rpc().await;
    // The cutover copies these one by one, and must finish within its timeout on a busy host.
    for number in 0..200 {
        let changed = put(&format!("key{}", number % 100), &number.to_string());
        rpc.call(changed).await.expect("put");
    }

    let members = start_three(&etcd, &second);
    let from = source.url();
    let to = members[0].url();
    run(&[
        "migrate",
        "shadow",
        "--to",
        &to,
        "--endpoints",
        &from,
        "--cut-over",
        "--",
        "true",
    ]);

    let expected = content(&source).await;
    for member in &members {
        assert_eq!(content(member).await, expected);
    }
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

/// Attempts a cut-over that must fail, and returns its stderr.
fn failing_cut_over(source: &str, target: &str, command: &str) -> String {
    let output = Command::new(kvorum_bin())
        .args(["migrate", "shadow", "--from", source, "--endpoints", target])
        .args(["--cut-over", "--", "sh", "-c", command])
        .output()
        .expect("the binary starts");
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success(), "{errors}");
    errors
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_cut_over_with_diverged_or_down_target_member() {
    let (Some(etcd), Some(etcdutl)) = (reference::etcd(), reference::etcdutl()) else {
        return;
    };

    let first = TestDir::new("equal-one");
    let second = TestDir::new("differ-three");
    let (source, equal) = start_with_snapshot(&first, ["2", "3"]).await;
    let other = TestDir::new("differ-one");
    let (_, different) = start_with_snapshot(&other, ["2", "9"]).await;

    // Only the first member of the target has the data of the source.
    let mut members = start_three_with(&etcd, &second, |number, flags| {
        let snapshot = if number == 0 { &equal } else { &different };
        run_tool(
            &etcdutl,
            &[&["snapshot", "restore", snapshot], flags].concat(),
        );
    });

    let rpc = source.rpc().await;
    let marker = second.path().join("moved");
    let command = format!("touch {}", marker.display());
    let errors = failing_cut_over(&source.url(), &members[0].url(), &command);
    let mentions = |member: &Member| errors.contains(&format!("({}) of the target", member.url()));
    assert!(mentions(&members[1]) || mentions(&members[2]), "{errors}");
    assert!(errors.contains("differ at revision 3"), "{errors}");

    rpc.call(put("x", "4"))
        .await
        .expect("the source accepts writes");

    members[2].kill();
    let survivor = members[0].rpc().await;

    // Retry, because the killed member may have been the leader.
    until_async(async || survivor.call(get("x")).await).await;
    let errors = failing_cut_over(&source.url(), &members[0].url(), &command);
    let expected = format!("({}) of the target is unreachable", members[2].url());
    assert!(errors.contains(&expected), "{errors}");

    rpc.call(put("x", "5"))
        .await
        .expect("the source accepts writes");
    assert!(!marker.exists(), "the cut-over command was run");
}

#[tokio::test(flavor = "multi_thread")]
async fn rolls_back_cut_over_after_source_member_crash() {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let first = TestDir::new("undo-three");
    let second = TestDir::new("undo-one");
    let members = start_three(&etcd, &first);
    let target = Member::etcd(&link_as_etcd(&second), &second).started();
    let undone = second.path().join("undone");

    // The command kills a source member, then terminates its parent `shadow` process.
    let command = format!(
        "trap 'touch {}; exit 1' TERM; kill -KILL {}; kill -TERM $PPID; while :; do :; done",
        undone.display(),
        members[0].process().pid()
    );

    let source = members
        .iter()
        .map(Member::url)
        .collect::<Vec<_>>()
        .join(",");
    let errors = failing_cut_over(&source, &target.url(), &command);
    assert!(
        errors.contains("cutover failed: the source accepts writes again"),
        "{errors}"
    );
    assert!(undone.exists(), "{errors}");

    let rpc = members[1].rpc().await;
    rpc.call(put("x", "1")).await.expect("put");
}

#[tokio::test(flavor = "multi_thread")]
async fn starts_cluster_restored_by_etcdutl() {
    let Some(etcdutl) = reference::etcdutl() else {
        return;
    };

    let dir = TestDir::new("restored-three");
    let (source, snapshot) = start_with_snapshot(&dir, ["1", "2"]).await;

    let program = dir.path().join("bin-etcd/etcd");
    let members = start_three_with(&program, &dir, |_, flags| {
        run_tool(
            &etcdutl,
            &[&["snapshot", "restore", &snapshot], flags].concat(),
        );
    });

    for member in &members {
        assert_eq!(content(member).await, content(&source).await);
    }
}
