//! What a restore drill reports, and what a cluster that it has restored tells people.

use std::fs;
use std::io::Read as _;
use std::net::TcpListener;
use std::process::Output;

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{output, succeeded};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::{WAIT_TIMEOUT, until};
use serde_json::{Value, json};

/// Starts a member that has its name and its backups in its own configuration.
fn start(dir: &TestDir, keys: &BackupKeys) -> Member {
    let target = dir.path().join("target");
    fs::create_dir(&target).expect("writes");

    let member = Member::with_ca(dir, "original")
        .flag("--cluster-name=store-17")
        .flag(format!("--backup-target={}", target.display()))
        .flag(keys.member_flag())
        .started();
    until(|| succeeded(&member.run_cli(&["backup", "now"])));
    member
}

fn restore(member: &Member, keys: &BackupKeys, source: &str, flags: &[&str]) -> Output {
    let mut command = member.cli_with_settings(&["restore", &keys.recovery_flag()]);
    command.arg("--from").arg(member.dir().path().join(source));
    output(command.args(flags))
}

#[test]
fn dry_run_reports_name_revision_time_and_keys() {
    let dir = TestDir::new("dry-run");
    let keys = BackupKeys::new(&dir);
    let mut member = start(&dir, &keys);
    for key in ["a", "b", "c", "b"] {
        member.run_ok(&["put", key, "value"]);
    }
    member.run_ok(&["del", "a"]);
    let file = dir.path().join("snapshot.db");
    member.run_ok(&["snapshot", "save", &file.to_string_lossy()]);
    member.stop();

    let other = Member::with_ca(&dir, "other");
    for (source, point, revision, count) in [
        ("target", None, 6, 2),
        ("target", Some("--revision=4"), 4, 3),
        ("snapshot.db", None, 6, 2),
    ] {
        let flags: Vec<_> = ["--dry-run", "--json"].into_iter().chain(point).collect();
        let printed = restore(&other, &keys, source, &flags);
        succeeded(&printed).expect("is intact");

        let report: Value = serde_json::from_slice(&printed.stdout).expect("is only JSON");
        assert_eq!(
            json!([report["cluster_name"], report["revision"], report["keys"]]),
            json!(["store-17", revision, count])
        );
        assert!(report["unix_ms"].as_i64() > Some(0), "{report}");
    }
    assert!(!other.data_dir.exists());
}

#[test]
#[ignore = "slow tier: long"]
fn restored_cluster_notifies_that_its_backups_are_paused() {
    let dir = TestDir::new("drill-notification");
    let keys = BackupKeys::new(&dir);
    let mut member = start(&dir, &keys);
    let webhook = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/hook", webhook.local_addr().expect("is bound"));
    member.run_ok(&["notify", "add", "ops", "--webhook", &url]);
    member.stop();

    let mut restored = Member::with_ca(&dir, "restored");
    succeeded(&restore(&restored, &keys, "target", &[])).expect("is intact");
    restored.start();

    webhook.set_nonblocking(true).expect("is open");
    let (mut socket, _) = until(|| webhook.accept());
    socket
        .set_read_timeout(Some(WAIT_TIMEOUT))
        .expect("is open");
    let (mut request, mut part) = (String::new(), [0; 4096]);
    while !request.contains("restore-drill") {
        let bytes = socket.read(&mut part).expect("a request");
        assert!(bytes > 0, "{request}");
        request += &String::from_utf8_lossy(&part[..bytes]);
    }
}
