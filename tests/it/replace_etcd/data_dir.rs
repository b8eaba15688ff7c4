//! The data directory as installers and backup scripts see it.

use std::fs;
use std::path::Path;
use std::process::Command;

use kvorum_tests::member::Member;
use kvorum_tests::process::{Process, TestDir, free_port};
use kvorum_tests::reference;

use super::{content, link_as_etcd, run};
use crate::snapshot::content::write_mixed;
use crate::snapshot::run_tool;
use crate::support::compare::{get, put};

/// Starts a server, puts `k` unless the value is empty, and stops it. Returns the value of `k`.
async fn run_once(program: &Path, dir: &TestDir, value: &str) -> String {
    let mut server = Member::etcd(program, dir).started();
    let rpc = server.rpc().await;
    if !value.is_empty() {
        rpc.call(put("k", value)).await.expect("put");
    }

    let found = rpc.call(get("k")).await.expect("range").kvs;
    drop(rpc);
    server.terminate();

    let values = found.iter().map(|kv| String::from_utf8_lossy(&kv.value));
    values.collect()
}

/// Returns the log of a start that must fail.
fn fail_to_start(program: &Path, data: &Path) -> String {
    let url = || format!("http://127.0.0.1:{}", free_port());
    let mut command = Command::new(program);
    command.arg("--data-dir").arg(data);
    command.args(["--listen-peer-urls", &url(), "--listen-client-urls", &url()]);
    command.args(["--advertise-client-urls", &url()]);

    let mut server = Process::spawn(command, "etcd");
    assert!(!server.wait_exit().success(), "{}", server.log());
    server.log()
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn etcd_rejects_data_dir_until_converted() {
    let (Some(etcd), Some(etcdutl)) = (reference::etcd(), reference::etcdutl()) else {
        return;
    };

    let dir = TestDir::new("both-ways");
    let kvorum = link_as_etcd(&dir);
    let data = dir.path().join("etcd");
    let mut old = Member::etcd(&etcd, &dir).started();
    write_mixed(&old.rpc().await).await;

    let original = content(&old).await;
    old.terminate();

    assert_eq!(
        content(&Member::etcd(&kvorum, &dir).started()).await,
        original
    );
    run_once(&kvorum, &dir, "by kvorum").await;
    fail_to_start(&etcd, &data);
    let mut status = Command::new(etcdutl);
    status
        .args(["snapshot", "status"])
        .arg(data.join("member/snap/db"));
    assert!(!status.output().expect("the binary starts").status.success());

    let current = content(&Member::etcd(&kvorum, &dir).started()).await;

    for _ in 0..2 {
        run(&[
            "migrate",
            "convert-to-etcd",
            "--data-dir",
            &data.to_string_lossy(),
        ]);
    }
    assert_eq!(content(&Member::etcd(&etcd, &dir).started()).await, current);

    run_once(&etcd, &dir, "by etcd").await;
    assert_eq!(run_once(&kvorum, &dir, "").await, "by etcd");
}

// A stop waits for a client whose runtime is blocked.
#[tokio::test(flavor = "multi_thread")]
async fn rejects_partial_restore_or_wipe() {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let other = TestDir::new("other-etcd");
    let dir = TestDir::new("partial");
    let kvorum = link_as_etcd(&dir);
    let member = dir.path().join("etcd/member");
    run_once(&etcd, &other, "restored").await;
    run_once(&kvorum, &dir, "own").await;

    fs::copy(
        other.path().join("etcd/member/snap/db"),
        member.join("snap/db"),
    )
    .expect("copies");

    let log = fail_to_start(&kvorum, &dir.path().join("etcd"));
    assert!(log.contains("both etcd and kvorum data"), "{log}");

    for name in ["snap", "wal"] {
        fs::remove_dir_all(member.join(name)).expect("exists");
        fs::create_dir(member.join(name)).expect("creates");
    }

    let log = fail_to_start(&kvorum, &dir.path().join("etcd"));
    assert!(log.contains("To wipe the member"), "{log}");

    fs::create_dir(member.join("snap/keep")).expect("creates");
    assert_eq!(run_once(&kvorum, &dir, "").await, "own");
}

#[tokio::test]
async fn rejects_mix_of_restored_and_old_files() {
    for replace in [
        "rm -r $0/snap $0/wal; mv $1/snap $1/wal $0",
        "cp -a $1/. $0",
    ] {
        let dir = TestDir::new("mixed-restore");
        let kvorum = link_as_etcd(&dir);
        let path = |name: &str| dir.path().join(name).display().to_string();
        let server = Member::etcd(&kvorum, &dir).started();
        run(&[
            "ctl",
            "--endpoints",
            &server.url(),
            "snapshot",
            "save",
            &path("saved"),
        ]);
        drop(server);
        run_once(&kvorum, &dir, "later").await;

        let etcdutl = kvorum.with_file_name("etcdutl");
        std::os::unix::fs::symlink(&kvorum, &etcdutl).expect("links");
        run_tool(
            &etcdutl,
            &[
                "snapshot",
                "restore",
                &path("saved"),
                "--data-dir",
                &path("restored"),
            ],
        );
        run_tool(
            Path::new("sh"),
            &[
                "-ec",
                replace,
                &path("etcd/member"),
                &path("restored/member"),
            ],
        );

        let log = fail_to_start(&kvorum, &dir.path().join("etcd"));
        assert!(
            log.contains("replace it with the complete restored"),
            "{replace}: {log}"
        );
    }
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn completes_interrupted_takeover() {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let dir = TestDir::new("interrupted");
    let kvorum = link_as_etcd(&dir);
    let member = dir.path().join("etcd/member");
    run_once(&etcd, &dir, "value").await;
    run_once(&kvorum, &dir, "").await;

    // The state after the first rename: the database is gone, and the WAL is still there.
    fs::rename(member.join("kvorum"), member.join("kvorum.new")).expect("renames");
    for name in ["snap", "wal"] {
        fs::remove_dir_all(member.join(name)).expect("exists");
    }

    fs::rename(member.join("etcd.old/wal"), member.join("wal")).expect("renames");

    assert_eq!(run_once(&kvorum, &dir, "").await, "value");
    fail_to_start(&etcd, &dir.path().join("etcd"));
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn migrates_native_layout_after_etcd_started_in_it() {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let dir = TestDir::new("flat");
    let kvorum = link_as_etcd(&dir);
    let data = dir.path().join("etcd");
    let mut own = Member::plain(&dir).in_dir(&data).started();
    let rpc = own.rpc().await;
    rpc.call(put("k", "own")).await.expect("put");
    own.terminate();
    fs::write(data.join("name"), "of an installer").expect("writes");
    for name in ["notifications.json", "clock.new", "snapshot-7.spool"] {
        fs::write(data.join(name), "").expect("writes");
    }

    assert_eq!(run_once(&etcd, &dir, "").await, "");
    assert_eq!(run_once(&kvorum, &dir, "").await, "own");

    let mut left: Vec<_> = fs::read_dir(&data)
        .expect("exists")
        .map(|entry| entry.expect("readable").file_name())
        .collect();
    left.sort_unstable();
    assert_eq!(left, ["member", "name"]);

    run_tool(
        &kvorum_tests::process::kvorum_bin(),
        &["member", "verify", "--data-dir", &data.to_string_lossy()],
    );
}
