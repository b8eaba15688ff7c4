//! The data directory, snapshot and backup that `tests/fixtures/write.sh` wrote at each feature level.

use std::fs;

use kvorum_tests::cli::{output, succeeded};
use kvorum_tests::member::Member;
use kvorum_tests::until::until;

use crate::support::files::unpack_fixture;

const FROM_SNAPSHOT: &[&str] = &["restore", "--from=snapshot.db", "--pki-dir=data/pki"];
const FROM_BACKUPS: &[&str] = &["restore", "--from=backups", "--recovery-key=recovery.key"];

fn assert_prints(member: &Member, command: &str, expected: &str) {
    let args: Vec<_> = command.split(' ').collect();
    let printed = until(|| succeeded(&member.run_cli(&args)));
    assert!(printed.contains(expected), "{command}: {printed}");
}

fn check_content(member: &Member) {
    let keys = member.run_ok(&["get", "a", "z"]);
    assert_eq!(keys, "compacted\nnew\nlast\nunflushed\nleased\nv\n");

    let leases = member.run_ok(&["ctl", "lease", "list"]);
    let lease = leases.lines().last().expect("a lease");
    assert_prints(
        member,
        &format!("ctl lease timetolive --keys {lease}"),
        "[leased]",
    );

    assert_prints(member, "ctl user get ada", "reader");
    assert_prints(member, "ctl role get reader", "shop/");
    assert_prints(member, "config get cluster-name", "fixture");
    assert_prints(member, "cert list", "user stolen: revoked");

    // This needs the cluster key and the CA's key.
    member.issue(&member.dir().path().join("client"), "new", &["--all-keys"]);
    member.run_ok(&["put", "written", "v"]);
}

/// Checks the values that level 3 stores compressed or split, in the state store and in the log.
fn check_large_values(member: &Member) {
    for (key, file) in [
        ("~compressible", "compressible"),
        ("~incompressible", "incompressible"),
        ("~unflushed", "compressible"),
    ] {
        let expected = fs::read(member.dir().path().join(file)).expect("it is in the fixture");
        let printed = member.run_cli(&["get", key, "--print-value-only"]).stdout;
        assert!(printed.strip_suffix(b"\n") == Some(&expected), "{key}");
    }
}

fn check_restore(fixture: &str, args: &[&str]) -> Member {
    let dir = unpack_fixture(fixture);
    let member = Member::with_ca(&dir, "restored");
    let mut restore = member.cli_with_settings(args);
    succeeded(&output(restore.current_dir(dir.path()))).expect("restores");

    let member = member.started();
    check_content(&member);
    member
}

fn check_data_directory(fixture: &str) -> Member {
    let dir = unpack_fixture(fixture);
    let mut member = Member::with_ca(&dir, "data");
    member.run_ok(&["member", "verify"]);
    member.start();

    check_content(&member);
    assert_prints(&member, "get deleted --rev=4", "deleted\nv\n");
    assert!(
        !member
            .run_cli(&["get", "compacted", "--rev=2"])
            .status
            .success()
    );
    member
}

#[test]
fn level_2_data_directory_opens() {
    check_data_directory("level-2");
}

#[test]
fn level_2_snapshot_restores() {
    check_restore("level-2", FROM_SNAPSHOT);
}

#[test]
fn level_2_backup_restores() {
    check_restore("level-2", FROM_BACKUPS);
}

#[test]
fn level_3_data_directory_opens() {
    check_large_values(&check_data_directory("level-3"));
}

#[test]
fn level_3_snapshot_restores() {
    check_large_values(&check_restore("level-3", FROM_SNAPSHOT));
}

#[test]
fn level_3_backup_restores() {
    check_large_values(&check_restore("level-3", FROM_BACKUPS));
}
