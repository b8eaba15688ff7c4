//! The data directories, snapshots and backups that the scripts in `tests/fixtures` wrote at each feature level.
//!
//! A running member overwrites some points of its charts, so those are compared in the telemetry's `history/file/tests.rs`.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use kvorum_storage::{Disk, RealDisk};
use kvorum_telemetry::history::History;
use kvorum_telemetry::history::availability::Moment;
use kvorum_tests::access::{Denial, assert_denied};
use kvorum_tests::cli::{output, succeeded};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, lock_tool_dir};
use kvorum_tests::tls::Files;
use kvorum_tests::until::{WAIT_TIMEOUT, until, within};
use kvorum_types::Timestamp;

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
    let described = |lease| member.run_ok(&["ctl", "lease", "timetolive", "--keys", lease]);
    let leases: String = leases.lines().skip(1).map(described).collect();
    assert!(leases.contains("[leased]"), "{leases}");

    assert_prints(member, "ctl user get ada", "reader");
    assert_prints(member, "ctl role get reader", "shop/");
    assert_prints(member, "ctl user get stolen", "stolen");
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

/// Runs a command with the certificate of one of the fixture's users.
fn run_as(member: &Member, user: &str, args: &[&str]) -> Result<String, String> {
    let files = Files::in_dir(&member.dir().path().join("users"), user);
    let mut command = member.host.kvorum(args);
    command.arg(format!("--endpoints={}", member.url()));
    succeeded(&output(command.args(files.flags())))
}

/// Checks what level 4 adds: declared users, a later password, a lifted revocation and the owner of a lease.
fn check_access(member: &Member) {
    until(|| run_as(member, "owner", &["put", "owned/key", "v"]));
    assert_denied(Denial::Certificate, || {
        run_as(member, "leaver", &["get", "last"])
    });

    let access = member.run_ok(&["access"]);
    let is_late_password = |line: &str| line.starts_with("late ") && line.contains(" password ");
    assert!(access.lines().any(is_late_password), "{access}");
    assert!(!member.run_ok(&["cert", "list"]).contains("user forgiven:"));

    let lease = fs::read_to_string(member.dir().path().join("owned-lease")).expect("its ID");
    let revoke = ["ctl", "lease", "revoke", lease.trim()];
    let denial = run_as(member, "neighbor", &revoke).expect_err("it has another owner");
    assert!(denial.contains("permission denied"), "{denial}");
    run_as(member, "owner", &revoke).expect("its owner may revoke it");
}

/// Returns a member in the fixture's directory, with this file of declared users if the fixture has any.
fn member_in(dir: &TestDir, name: &str, users: &str) -> Member {
    let users = Some(dir.path().join(users)).filter(|file| file.exists());
    Member::with_ca(dir, name).flags(users.map(|file| format!("--config={}", file.display())))
}

/// Restores on a host that still has the file with a deleted user.
fn check_restore(fixture: &str, args: &[&str]) -> Member {
    let dir = unpack_fixture(fixture);
    let member = member_in(&dir, "restored", "former-users.toml");
    let mut restore = member.cli_with_settings(args);
    succeeded(&output(restore.current_dir(dir.path()))).expect("restores");

    let member = member.started();
    check_content(&member);
    member
}

/// Opens the member of a level, which has recorded outages of these durations in milliseconds.
fn check_data_directory(level: u64, outages_ms: &[u64]) -> Member {
    let dir = unpack_fixture(&format!("level-{level}"));
    let mut member = member_in(&dir, "data", "users.toml");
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
    let audit = member.admin("GET /admin/v1/audit/export", None).text;
    assert!(
        audit.contains("stolen") && audit.contains("cluster-name"),
        "{audit}"
    );

    // The upgrade can still be undone, except to 0.1.0.
    assert_eq!(feature_level(&member), level.max(2));

    member.stop();
    assert!(!member.log().contains("corrupt"), "{}", member.log());
    check_history(&member, outages_ms);
    member.started()
}

fn feature_level(member: &Member) -> u64 {
    let overview = member.admin("GET /admin/v1/overview", None).body;
    overview["feature_level"]["level"]
        .as_u64()
        .expect("a level")
}

/// Checks that the records of a stopped member begin with those of the fixture.
fn check_history(member: &Member, outages_ms: &[u64]) {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(&member.data_dir));
    let (history, _) = History::open(&disk, None);

    let changes = history.leader_changes(&[]);
    let terms: Vec<_> = changes.iter().map(|change| change.term).collect();
    assert_eq!(terms, [2, 3, 4]);

    let record = history.availability(Moment {
        uptime: Duration::ZERO,
        time: Timestamp::now(),
        is_time_known: true,
        clock_offset_ms: 0,
    });
    let earlier = record.pauses.iter().filter(|pause| pause.term < Some(4));
    let durations = earlier.filter_map(|pause| pause.outage.duration_ms);
    assert_eq!(Vec::from_iter(durations), outages_ms);
}

#[test]
fn level_1_data_directory_opens() {
    check_data_directory(1, &[]);
}

#[test]
fn level_1_snapshot_restores() {
    check_restore("level-1", FROM_SNAPSHOT);
}

#[test]
fn level_1_backup_restores() {
    check_restore("level-1", FROM_BACKUPS);
}

/// The logs end at the indexes 84, 82 and 57, and the state stores at 39, 13 and 57. No majority has the last put.
#[test]
#[ignore = "slow tier: long"]
fn level_1_members_that_stopped_at_different_indexes_converge() {
    // Their addresses are in the fixture.
    let _addresses = lock_tool_dir("level-1-cluster");

    for (quorum, late, has_last_put) in [([0, 2], 1, true), ([1, 2], 0, false)] {
        let dir = unpack_fixture("level-1-cluster");
        let mut cluster = Cluster::new((1..=3).map(|number| {
            Member::with_ca(&dir, &format!("m{number}")).flags([
                format!("--listen-client-urls=https://127.61.1.{number}:12479"),
                format!("--listen-peer-urls=https://127.61.1.{number}:12480"),
            ])
        }));
        quorum.into_iter().for_each(|index| cluster.spawn(index));
        assert_prints(&cluster.members[2], "put written v", "OK");
        cluster.spawn(late);

        for member in &cluster.members {
            member.wait_ready();
            assert_prints(member, "get written", "written");
            let keys = member.run_ok(&["get", "", "--prefix", "--keys-only"]);
            let count = |start| keys.lines().filter(|key| key.starts_with(start)).count();
            let starts = [
                "on-three/",
                "on-two/",
                "unflushed/",
                "leased",
                "uncommitted",
            ];
            assert_eq!(
                starts.map(count),
                [10, 10, 10, 1, usize::from(has_last_put)]
            );

            assert_eq!(feature_level(member), 2);
            assert_prints(member, "notify list", "ops");
            let notifications = member.admin("GET /admin/v1/notifications", None).text;
            assert!(
                notifications.contains("m3 has been unreachable"),
                "{notifications}"
            );
            assert!(!member.log().contains("corrupt"), "{}", member.log());
        }

        let printed = cluster.members[0].run_ok(&["ctl", "endpoint", "hashkv", "--cluster"]);
        let hashes: Vec<_> = printed
            .lines()
            .filter_map(|line| Some(line.split_once(", ")?.1))
            .collect();
        assert_eq!(hashes, [hashes[0]; 3]);
    }
}

#[test]
fn level_2_data_directory_opens() {
    check_data_directory(2, &[1256]);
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
    check_large_values(&check_data_directory(3, &[1192]));
}

#[test]
fn level_3_snapshot_restores() {
    check_large_values(&check_restore("level-3", FROM_SNAPSHOT));
}

#[test]
fn level_3_backup_restores() {
    check_large_values(&check_restore("level-3", FROM_BACKUPS));
}

#[test]
fn level_4_data_directory_opens() {
    let member = check_data_directory(4, &[730]);
    check_large_values(&member);
    check_access(&member);
}

/// An instance counts as failing only after a minute.
#[test]
#[ignore = "slow tier: long"]
fn level_4_dismissal_still_hides_its_warning() {
    let dir = unpack_fixture("level-4");
    let member = member_in(&dir, "data", "users.toml").started();

    let failure = within(2 * WAIT_TIMEOUT, Duration::from_secs(1), || {
        assert_denied(Denial::Certificate, || {
            run_as(&member, "stolen", &["get", "shop/"])
        });
        let applications = member.admin("GET /admin/v1/applications", None).text;
        Some(applications)
            .filter(|text| text.contains("is_dismissed"))
            .ok_or("not failing yet")
    });
    let failure = failure.expect("it is reported");
    assert!(failure.contains(r#""is_dismissed":true"#), "{failure}");
}

#[test]
fn level_4_snapshot_restores() {
    let member = check_restore("level-4", FROM_SNAPSHOT);
    check_large_values(&member);
    check_access(&member);
}

#[test]
fn level_4_backup_restores() {
    let member = check_restore("level-4", FROM_BACKUPS);
    check_large_values(&member);
    check_access(&member);
}
