//! The data directory as installers and backup scripts see it.

use std::fs;
use std::path::Path;
use std::process::Command;

use kvorum_tests::process::{Server, ServerOptions, TestDir, free_port, start_etcd};
use kvorum_tests::reference;

use super::{content, run, under_the_name_etcd};
use crate::snapshot::content::mixed;
use crate::snapshot::run_tool;
use crate::support::compare::{get, put};
use crate::support::rpc::Rpc;

/// Starts a program, puts `k` unless the value is empty, and stops it. Returns the value of `k`.
async fn visit(program: &Path, dir: &TestDir, value: &str) -> String {
    let mut server = start_etcd(program, dir, &[]);
    let rpc = Rpc::connect(&server.url()).await.expect("it is ready");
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

    let mut server = Server::spawn_on(command, "etcd", 0);
    assert!(!server.wait_exit().success(), "{}", server.log());
    server.log()
}

#[tokio::test]
async fn etcd_fails_on_the_directory_until_it_is_converted() {
    let (Some(etcd), Some(etcdutl)) = (reference::etcd(), reference::etcdutl()) else {
        return;
    };

    let dir = TestDir::new("both-ways");
    let kvorum = under_the_name_etcd(&dir);
    let data = dir.path().join("etcd");
    let mut old = start_etcd(&etcd, &dir, &[]);
    mixed(&Rpc::connect(&old.url()).await.expect("it is ready")).await;

    let original = content(&old).await;
    old.terminate();

    assert_eq!(content(&start_etcd(&kvorum, &dir, &[])).await, original);
    visit(&kvorum, &dir, "by kvorum").await;
    fail_to_start(&etcd, &data);
    let mut status = Command::new(etcdutl);
    let status = status
        .args(["snapshot", "status"])
        .arg(data.join("member/snap/db"));
    assert!(!status.output().expect("it starts").status.success());

    let current = content(&start_etcd(&kvorum, &dir, &[])).await;

    for _ in 0..2 {
        run(&["convert-to-etcd", "--data-dir", &data.to_string_lossy()]);
    }
    assert_eq!(content(&start_etcd(&etcd, &dir, &[])).await, current);

    visit(&etcd, &dir, "by etcd").await;
    assert_eq!(visit(&kvorum, &dir, "").await, "by etcd");
}

#[tokio::test]
async fn a_restore_or_wipe_of_only_etcds_files_is_rejected() {
    let (Some(etcd), other) = (reference::etcd(), TestDir::new("other-etcd")) else {
        return;
    };

    let dir = TestDir::new("partial");
    let kvorum = under_the_name_etcd(&dir);
    let member = dir.path().join("etcd/member");
    visit(&etcd, &other, "restored").await;
    visit(&kvorum, &dir, "own").await;

    fs::copy(
        other.path().join("etcd/member/snap/db"),
        member.join("snap/db"),
    )
    .expect("copies");

    let log = fail_to_start(&kvorum, &dir.path().join("etcd"));
    assert!(log.contains("data of both etcd and kvorum"), "{log}");

    for name in ["snap", "wal"] {
        fs::remove_dir_all(member.join(name)).expect("exists");
        fs::create_dir(member.join(name)).expect("creates");
    }

    let log = fail_to_start(&kvorum, &dir.path().join("etcd"));
    assert!(log.contains("To wipe the member"), "{log}");

    fs::create_dir(member.join("snap/keep")).expect("creates");
    assert_eq!(visit(&kvorum, &dir, "").await, "own");
}

#[tokio::test]
async fn a_restored_member_that_is_mixed_with_another_is_rejected() {
    for replace in [
        "rm -r $0/snap $0/wal; mv $1/snap $1/wal $0",
        "cp -a $1/. $0",
    ] {
        let dir = TestDir::new("mixed-restore");
        let kvorum = under_the_name_etcd(&dir);
        let path = |name: &str| dir.path().join(name).display().to_string();
        let server = start_etcd(&kvorum, &dir, &[]);
        run(&[
            "ctl",
            "--endpoints",
            &server.url(),
            "snapshot",
            "save",
            &path("saved"),
        ]);
        drop(server);
        visit(&kvorum, &dir, "later").await;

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
            log.contains("put the whole restored directory"),
            "{replace}: {log}"
        );
    }
}

#[tokio::test]
async fn a_takeover_that_was_interrupted_between_its_renames_is_completed() {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let dir = TestDir::new("interrupted");
    let kvorum = under_the_name_etcd(&dir);
    let member = dir.path().join("etcd/member");
    visit(&etcd, &dir, "value").await;
    visit(&kvorum, &dir, "").await;

    // The state after the first rename: the database is gone, and the WAL is still there.
    fs::rename(member.join("kvorum"), member.join("kvorum.new")).expect("renames");
    for name in ["snap", "wal"] {
        fs::remove_dir_all(member.join(name)).expect("exists");
    }

    fs::rename(member.join("etcd.old/wal"), member.join("wal")).expect("renames");

    assert_eq!(visit(&kvorum, &dir, "").await, "value");
    fail_to_start(&etcd, &dir.path().join("etcd"));
}

#[tokio::test]
async fn a_directory_in_kvorums_own_layout_migrates_also_after_etcd_has_started_in_it() {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let dir = TestDir::new("flat");
    let kvorum = under_the_name_etcd(&dir);
    let data = dir.path().join("etcd");
    let mut options = ServerOptions::new(&dir);
    options.data_dir.clone_from(&data);

    let mut own = options.start();
    let rpc = Rpc::connect(&own.url()).await.expect("it is ready");
    rpc.call(put("k", "own")).await.expect("put");
    own.terminate();
    fs::write(data.join("name"), "of an installer").expect("writes");

    assert_eq!(visit(&etcd, &dir, "").await, "");
    assert_eq!(visit(&kvorum, &dir, "").await, "own");

    let left = fs::read_dir(&data)
        .expect("exists")
        .map(|entry| entry.expect("readable").file_name());
    let mut left: Vec<_> = left.collect();
    left.sort_unstable();
    assert_eq!(left, ["member", "name"]);

    run_tool(
        &kvorum_tests::process::kvorum_bin(),
        &["verify", "--data-dir", &data.to_string_lossy()],
    );
}

#[tokio::test]
async fn an_earlier_takeover_migrates_unless_etcd_has_written_since() {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let dir = TestDir::new("nested");
    let kvorum = under_the_name_etcd(&dir);
    let data = dir.path().join("etcd");
    visit(&etcd, &dir, "old").await;
    visit(&kvorum, &dir, "new").await;

    for (from, to) in [
        ("member/kvorum", "kvorum"),
        ("member/etcd.old", "old"),
        ("member", "gone"),
        ("old", "member"),
    ] {
        fs::rename(data.join(from), data.join(to)).expect("renames");
    }

    fs::write(data.join("kvorum/taken-over"), "5 1 1\nfiles").expect("writes");
    let log = fail_to_start(&kvorum, &data);
    assert!(log.contains("data of both etcd and kvorum"), "{log}");

    fs::write(data.join("kvorum/taken-over"), "5 2 1\nfiles").expect("writes");
    assert_eq!(visit(&kvorum, &dir, "").await, "new");
}
