//! Wrong clocks and long downtimes.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kvorum_tests::access::{Denial, assert_denied};
use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{output, text};
use kvorum_tests::network::address;
use kvorum_tests::process::kvorum_bin;
use kvorum_tests::until::until;
use kvorum_types::Timestamp;

use super::site::{APP, CLIENT, MEMBERS, NetworkedCluster};
use crate::ca::known_ca::DAY_S;

const ALL: [usize; 4] = [1, 2, 3, CLIENT];

/// Returns the offset of a clock that shows the second day of 1970.
fn in_1970() -> i64 {
    DAY_S - Timestamp::now().unix_s()
}

fn wait_status(site: &NetworkedCluster, host: usize, part: &str) {
    site.wait_output(host, &["status"], |status| status.contains(part));
}

#[test]
#[ignore = "slow tier: long"]
fn serves_after_long_downtime() {
    let Some(mut site) = NetworkedCluster::with_members("shelf", 3) else {
        return;
    };

    site.issue("thief", &["--ttl=3000d"]);
    until(|| site.put("thief", &address(1)));
    site.member(1).run_ok(&["cert", "revoke", "--user=thief"]);

    for days in [70, 470] {
        site.power_off(&MEMBERS);
        site.set_clocks(&ALL, days * DAY_S);
        site.start(&MEMBERS);

        site.wait_serving(&MEMBERS);
        for host in MEMBERS {
            assert_denied(Denial::Certificate, || site.put("thief", &address(host)));
        }
    }
}

#[test]
#[ignore = "slow tier: long"]
fn removed_member_stays_rejected_after_downtime() {
    let Some(mut site) = NetworkedCluster::with_members("removed-shelf", 3) else {
        return;
    };

    let list = site.member(1).run_ok(&["member", "list"]);
    let id = list
        .lines()
        .find(|line| line.contains("m3"))
        .and_then(|line| line.split(' ').next());
    site.power_off(&[3]);
    site.eventually(1, &["member", "remove", id.expect("listed")]);

    site.power_off(&[1, 2]);
    site.set_clocks(&ALL, 800 * DAY_S);
    site.start(&[1, 2]);
    site.wait_serving(&[1, 2]);

    let admin_certificate = site.member(3).data_dir.join("pki/admin.crt");
    let revoked = std::fs::read(&admin_certificate).expect("exists");
    site.start(&[3]);

    let removed = site.member_mut(3);
    assert_eq!(removed.wait_exit().code(), Some(6), "{}", removed.log());
    assert_eq!(std::fs::read(&admin_certificate).ok(), Some(revoked));
}

fn files_below(dir: &Path) -> BTreeSet<PathBuf> {
    let dirs = fs::read_dir(dir).expect("exists").flatten();
    let files = dirs.flat_map(|data_dir| {
        fs::read_dir(data_dir.path())
            .into_iter()
            .flatten()
            .flatten()
    });
    files.map(|file| file.path()).collect()
}

#[test]
#[ignore = "slow tier: long"]
fn start_in_future_keeps_access_and_backups() {
    let Some(mut site) = NetworkedCluster::new("future") else {
        return;
    };

    let target = site.path("backups");
    fs::create_dir(&target).expect("creates");
    site.cluster.flags = vec![
        format!("--backup-target={}", target.display()),
        BackupKeys::new(site.member(1).dir()).member_flag(),
    ];
    site.create_cluster(1, |_| Some("auto".into()));
    site.issue("held", &[]);

    let wait_verified = |count| {
        until(|| {
            let files = files_below(&target);
            let verified = files
                .iter()
                .filter(|file| file.to_string_lossy().contains(".verified"));
            (verified.count() >= count)
                .then_some(())
                .ok_or(format!("{files:?}"))
        });
    };
    wait_verified(1);

    for (days, snapshots) in [(70, 2), (400, 3)] {
        site.member_mut(1).stop();

        let before = files_below(&target);
        site.set_clocks(&[1], days * DAY_S);
        site.start(&[1]);
        site.member(1)
            .wait_log(|line| line.contains("renewed a managed client certificate"));
        wait_verified(snapshots);
        site.member_mut(1).stop();

        site.set_clocks(&[1], 0);
        site.start(&[1]);

        site.wait_serving(&[1]);
        site.put("held", &address(1))
            .expect("an existing certificate works");
        site.member(1).run_ok(&["token", "create"]);
        assert!(before.is_subset(&files_below(&target)), "{before:?}");
    }
}

#[test]
#[ignore = "slow tier: long"]
fn restore_rejects_a_time_that_may_precede_writes_without_a_clock() {
    let Some(mut site) = NetworkedCluster::new("undated") else {
        return;
    };

    let (target, keys) = (site.path("backups"), BackupKeys::new(site.member(1).dir()));
    fs::create_dir(&target).expect("creates");
    site.cluster.flags = vec![
        format!("--backup-target={}", target.display()),
        keys.member_flag(),
    ];
    site.create_cluster(1, |_| Some("auto".into()));

    // The second boot continues at the time of the first shutdown. The third shows that this was days ago.
    for (offset_s, value) in [(0, "good"), (in_1970(), "bad"), (2 * DAY_S, "later")] {
        site.member_mut(1).stop();
        site.set_clocks(&[1], offset_s);
        site.start(&[1]);
        site.eventually(1, &["put", "price", value]);
        site.eventually(1, &["backup", "now"]);
    }
    site.member_mut(1).stop();

    let tomorrow = Timestamp::from_unix_s(Timestamp::now().unix_s() + DAY_S);
    let mut restore = Command::new(kvorum_bin());
    restore.args(["restore", "--dry-run", &keys.recovery_flag()]);
    restore
        .arg(format!("--to={tomorrow}"))
        .arg("--from")
        .arg(&target);
    restore.arg("--data-dir").arg(site.path("restored"));

    let rejected = output(&mut restore);
    assert!(!rejected.status.success(), "{}", text(&rejected));
    assert!(
        text(&rejected).contains("choose a revision"),
        "{}",
        text(&rejected)
    );
}

#[test]
#[ignore = "slow tier"]
fn recovers_from_leader_clock_one_year_ahead() {
    let Some(mut site) = NetworkedCluster::with_members("leader-ahead", 3) else {
        return;
    };

    let status = site.member(1).run_ok(&["status"]).to_lowercase();
    let is_leader = |host: &usize| {
        status
            .lines()
            .any(|line| line.contains(&format!("m{host}")) && line.contains("leader"))
    };
    let leader = MEMBERS
        .into_iter()
        .find(is_leader)
        .expect("there is a leader");

    site.set_clocks(&[leader], 365 * DAY_S);
    wait_status(&site, 2, &format!("The clock of m{leader} is 365"));
    site.wait_serving(&MEMBERS);
    site.set_clocks(&[leader], 0);
    site.wait_output(2, &["status"], |status| status.starts_with("Healthy"));

    // All certificates of the members have expired by then, unless they are renewed.
    site.set_clocks(&ALL, 31 * DAY_S);
    site.wait_serving(&MEMBERS);
    site.power_off(&MEMBERS);
    site.start(&MEMBERS);
    site.wait_serving(&MEMBERS);
}

#[test]
#[ignore = "slow tier: long"]
fn cluster_created_in_1970_survives_clock_sync() {
    let Some(mut site) = NetworkedCluster::new("created-1970") else {
        return;
    };

    site.set_clocks(&MEMBERS, in_1970());
    site.create_cluster(2, |_| Some("auto".into()));
    wait_status(&site, 1, "No member's clock is set");
    site.wait_serving(&[1, 2]);

    site.set_clocks(&ALL, 200 * DAY_S);

    site.wait_serving(&[1, 2]);
    site.wait_output(1, &["status"], |status| !status.contains("clock"));
}

#[test]
#[ignore = "slow tier"]
fn skewed_members_serve_correct_clients() {
    let Some(mut site) = NetworkedCluster::with_members("boot-1970", 3) else {
        return;
    };

    site.power_off(&MEMBERS);
    site.set_clocks(&MEMBERS, in_1970());
    site.start(&MEMBERS);
    site.wait_serving(&MEMBERS);
    wait_status(&site, 1, "No member's clock is set");

    site.power_off(&MEMBERS);
    site.set_clocks(&[1, 2], 0);
    site.set_clocks(&[3], -DAY_S);
    site.start(&MEMBERS);
    site.wait_serving(&MEMBERS);
    wait_status(&site, 1, "The clock of m3 is 1 d");
    site.put(APP, &address(3)).expect("still serves");
}
