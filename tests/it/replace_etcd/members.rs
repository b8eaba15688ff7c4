//! `kvorum shadow` and restores with multi-member clusters.

use std::path::Path;
use std::process::Command;

use kvorum_tests::process::{Server, TestDir, free_ports, kvorum_bin, start_etcd};
use kvorum_tests::reference;
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::until_async;

use super::{content, link_as_etcd, run};
use crate::snapshot::run_tool;
use crate::support::compare::{get, put};

/// Starts a new three-member cluster.
fn start_three(etcd: &Path, dir: &TestDir) -> [Server; 3] {
    start_three_with(etcd, dir, |_, _| {})
}

/// Calls `prepare` before a member starts, with its number and the flags that etcd and etcdutl have in common.
fn start_three_with(etcd: &Path, dir: &TestDir, prepare: impl Fn(usize, &[&str])) -> [Server; 3] {
    let ports: [u16; 6] = free_ports();
    let url = |port: usize| format!("http://127.0.0.1:{}", ports[port]);
    let cluster = [0, 1, 2].map(|n| format!("m{n}={}", url(n + 3))).join(",");
    let members = [0, 1, 2].map(|n| {
        let name = format!("m{n}");
        let client = url(n);
        let peer = url(n + 3);
        let data_dir = dir.path().join(&name).display().to_string();
        let identity = [
            ["--name", &name],
            ["--data-dir", &data_dir],
            ["--initial-cluster", &cluster],
            ["--initial-advertise-peer-urls", &peer],
        ];
        prepare(n, identity.as_flattened());

        let mut command = Command::new(etcd);
        command
            .args(identity.as_flattened())
            .args(["--listen-client-urls", &client])
            .args(["--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer])
            .arg("--unsafe-no-fsync");
        Server::spawn_on(command, "etcd", ports[n])
    });
    for member in &members {
        assert!(member.wait_ready_or_exit(), "{}", member.log());
    }

    members
}

#[tokio::test(flavor = "multi_thread")]
async fn shadow_copies_to_all_etcd_members() {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let first = TestDir::new("copy-of-one");
    let second = TestDir::new("copy-in-three");
    let source = start_etcd(&link_as_etcd(&first), &first, &[]);
    let rpc = Rpc::connect(&source.url())
        .await
        .expect("the server is ready");
    for number in 0..1000 {
        let changed = put(&format!("key{}", number % 100), &number.to_string());
        rpc.call(changed).await.expect("put");
    }

    let members = start_three(&etcd, &second);
    let from = source.url();
    let to = members[0].url();
    run(&[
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
async fn start_with_snapshot(dir: &TestDir, values: [&str; 2]) -> (Server, String) {
    let member = start_etcd(&link_as_etcd(dir), dir, &[]);
    let rpc = Rpc::connect(&member.url())
        .await
        .expect("the server is ready");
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
        .args(["shadow", "--from", source, "--endpoints", target])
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

    let rpc = Rpc::connect(&source.url())
        .await
        .expect("the server is ready");
    let marker = second.path().join("moved");
    let command = format!("touch {}", marker.display());
    let errors = failing_cut_over(&source.url(), &members[0].url(), &command);
    let mentions = |member: &Server| errors.contains(&format!("({}) of the target", member.url()));
    assert!(mentions(&members[1]) || mentions(&members[2]), "{errors}");
    assert!(errors.contains("differ at revision 3"), "{errors}");

    rpc.call(put("x", "4"))
        .await
        .expect("the source accepts writes");

    members[2].kill();
    let survivor = Rpc::connect(&members[0].url())
        .await
        .expect("the server is ready");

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
    let target = start_etcd(&link_as_etcd(&second), &second, &[]);
    let undone = second.path().join("undone");

    // The command kills a source member, then terminates its parent `shadow` process.
    let command = format!(
        "trap 'touch {}; exit 1' TERM; kill -KILL {}; kill -TERM $PPID; while :; do :; done",
        undone.display(),
        members[0].pid()
    );

    let source = members.each_ref().map(Server::url).join(",");
    let errors = failing_cut_over(&source, &target.url(), &command);
    assert!(
        errors.contains("cutover failed: the source accepts writes again"),
        "{errors}"
    );
    assert!(undone.exists(), "{errors}");

    let rpc = Rpc::connect(&members[1].url())
        .await
        .expect("the server is ready");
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
