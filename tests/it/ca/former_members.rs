//! A recovered or restored cluster meets the one that it has replaced, on hosts that were joined by hand.

use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;

use kvorum_tests::cli::{output, succeeded};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;

const FORCE_SINGLE: [&str; 3] = ["recover", "force-single", "--sole-survivor"];
const REPLACED: &str = "has replaced this member's cluster";

#[track_caller]
fn assert_fenced(member: &mut Member, reason: &str) {
    assert!(!member.wait_exit().success());
    assert!(member.log().contains(reason), "{}", member.log());

    let (_, log) = member.start_failing();
    assert!(log.contains(reason), "{log}");
    member.run_ok(&["recover", "inspect"]);
}

fn run(member: &Member, args: &[&str]) {
    until(|| succeeded(&member.run_cli(args)));
}

fn put(member: &Member) {
    run(member, &["put", "stock", "1"]);
}

#[test]
#[ignore = "slow tier: long"]
fn majority_that_returns_after_a_recovery_stops_and_keeps_its_files() {
    let mut members = Cluster::with_ca(&TestDir::new("returning"), 3, &[]).members;
    members.iter_mut().for_each(Member::kill);
    let (old, survivor) = members.split_at_mut(2);
    survivor[0].run_ok(&FORCE_SINGLE);

    // Even if they are back first, and have given the survivor up.
    old.iter_mut().for_each(Member::spawn);
    put(&old[0]);
    run(&old[0], &["member", "remove", survivor[0].name()]);
    survivor[0].start();

    for member in old {
        assert_fenced(member, REPLACED);
    }
    put(&survivor[0]);
}

#[test]
#[ignore = "slow tier: long"]
fn recovery_beside_a_serving_majority_is_fenced_although_that_has_restarted() {
    let mut members = Cluster::with_ca(&TestDir::new("mistaken"), 3, &[]).members;
    members[2].stop();
    members[2].run_ok(&FORCE_SINGLE);

    members[..2].iter_mut().for_each(Member::stop);
    members[..2].iter_mut().for_each(Member::spawn);
    put(&members[0]);

    members[2].spawn();
    assert_fenced(&mut members[2], "has kept serving clients on");
    put(&members[0]);
}

#[test]
#[ignore = "slow tier: long"]
fn restored_cluster_contacts_former_members_only_after_its_drill() {
    let dir = TestDir::new("drill");
    let target = dir.path().join("backups");
    fs::create_dir(&target).expect("writes");
    let target = target.to_str().expect("UTF-8");
    let key = format!("--recovery-key={}", dir.path().join("key").display());
    let allowed = format!("--backup-allowed-paths={target}");

    // The second member is in no snapshot.
    let mut cluster =
        Cluster::new(["a", "b"].map(|name| Member::with_ca(&dir, name).flag(&allowed)));
    cluster.admit(0, "member");
    cluster.members[0].wait_for_ca();
    cluster.members[0].run_ok(&["backup", "setup", target, &key]);
    cluster.members[0].run_ok(&["backup", "now"]);
    cluster.admit(1, "learner");
    cluster.members[1].wait_ready();
    let mut old = cluster.members;
    old.iter_mut().rev().for_each(Member::stop);

    let listener = TcpListener::bind(old[1].peer_address()).expect("is free");
    listener.set_nonblocking(true).expect("is open");
    let mut restored = Member::with_ca(&dir, "new").flag(&allowed);
    let mut restore = restored.cli_with_settings(&["restore", "--from", target, &key]);
    succeeded(&output(&mut restore)).expect("restores");
    restored.start();
    put(&restored);
    let accepted = listener.accept().map(drop).map_err(|error| error.kind());
    assert_eq!(accepted, Err(ErrorKind::WouldBlock));
    drop(listener);

    restored.run_ok(&["config", "unset", "restore-drill"]);
    old[1].spawn();
    assert_fenced(&mut old[1], REPLACED);
    put(&restored);
}

#[test]
#[ignore = "slow tier: long"]
fn original_that_has_stopped_during_the_drill_is_fenced() {
    let dir = TestDir::new("migrated");
    let mut old = Member::with_ca(&dir, "old").started();
    old.wait_for_ca();
    let snapshot = dir.path().join("snapshot.db").display().to_string();
    old.run_ok(&["snapshot", "save", &snapshot]);

    let mut restored = Member::with_ca(&dir, "new");
    let mut restore = restored.cli_with_settings(&["restore", "--from", &snapshot]);
    succeeded(&output(restore.arg("--pki-dir").arg(old.pki("")))).expect("restores");
    restored.start();
    old.stop();
    run(&restored, &["config", "unset", "restore-drill"]);
    restored.wait_log(|line| line.contains("the drill has ended"));

    old.spawn();
    assert_fenced(&mut old, REPLACED);
    put(&restored);
}
