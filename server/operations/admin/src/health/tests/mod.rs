//! Tests of thresholds and transitions, with constructed inputs.

mod offline;

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_admin_api::backups::PruneFailure;
use kvorum_admin_api::health::CheckSeverity::{Advice, Critical, Unknown, Warning};
use kvorum_admin_api::health::{
    CheckName, CheckRemedy, HealthCheck, describe_tolerance, is_passing, needing_attention,
    summarize,
};
use kvorum_admin_api::{
    Alarm, BackupReport, ErrorRate, HistoryPoint, LatencyQuantiles, LeaderChange,
    LeaderChangeCause, MemberId, MemberReport, MemberResponse, MemberRole, MemberStatus, Overview,
    RequestRates,
};
use kvorum_types::Timestamp;

use super::cluster_checks::ClusterChecks;
use super::cluster_input::ClusterInput;
use super::error_rate::error_rate;
use super::member_checks::{count_failovers, slow_disk};
use super::monitor::gauge_value;
use super::tracker::Tracker;
use crate::process::member_health::{ListedHost, MemberHealth, TransferReport};

const MINUTE_MS: u64 = 60_000;
const START_MS: u64 = 100 * MINUTE_MS;

/// Healthy cluster of `a`, `b` and `c`, as its leader `a` sees it.
struct Cluster {
    overview: Overview,
    reports: Vec<MemberHealth>,
    pending_promotions: BTreeSet<MemberId>,
    own_transfers: Vec<TransferReport>,
    checks: ClusterChecks,
    dismissed: Vec<String>,
}

/// Returns the ID of a member whose name is a hexadecimal digit.
fn id(name: &str) -> MemberId {
    name.parse().expect("the name is hexadecimal")
}

impl Cluster {
    fn new() -> Self {
        let member = |name: &str| MemberStatus {
            id: id(name),
            name: name.into(),
            entries_behind: Some(0),
            version: Some("1.0.0".into()),
            ..MemberStatus::default()
        };
        let mut overview = Overview {
            members: ["a", "b", "c"].map(member).into(),
            ..Overview::default()
        };
        overview.raft.leader_id = Some(id("a"));
        overview.now.unix_ms = START_MS;

        let report = MemberHealth {
            quota: 100,
            disk_free_bytes: Some(10_000),
            ..MemberHealth::default()
        };
        Self {
            overview,
            reports: vec![report; 3],
            pending_promotions: BTreeSet::new(),
            own_transfers: Vec::new(),
            checks: ClusterChecks::default(),
            dismissed: Vec::new(),
        }
    }

    fn set_reachable(&mut self, member: usize, is_reachable: bool) {
        let since = (!is_reachable).then_some(self.overview.now.unix_ms);
        self.overview.members[member].unreachable_since_unix_ms = since;

        let id = self.overview.members[member].id;
        for report in &mut self.reports {
            report.unreachable.retain(|other| *other != id);
            report.unreachable.extend(since.map(|_| id));
        }
    }

    /// Evaluates the checks one minute later, and returns the titles of the alerts that are listed.
    fn evaluate(&mut self) -> Vec<String> {
        self.evaluate_after(MINUTE_MS)
    }

    /// Evaluates the checks once a second, and returns the title of the last summary.
    fn run(&mut self, seconds: u64) -> String {
        for _ in 0..seconds {
            self.evaluate_after(1000);
        }
        summarize(&self.overview).title
    }

    /// Lists all members in the file of the leader, and replaces `c` with a learner that has not started.
    fn swap_c(&mut self) {
        let listed = |name: &str| ListedHost {
            name: name.into(),
            peer_url: format!("https://{name}:2380"),
            absence: None,
        };
        self.reports[0].listed_hosts = ["a", "b", "c"].map(listed).into();
        self.overview.members[0].role = MemberRole::Leader;
        self.overview.members[2] = MemberStatus {
            id: id("d"),
            role: MemberRole::Learner,
            peer_urls: vec!["https://c:2380".into()],
            ..MemberStatus::default()
        };
        self.pending_promotions.insert(id("d"));
    }

    fn evaluate_after(&mut self, step_ms: u64) -> Vec<String> {
        self.overview.now.unix_ms += step_ms;
        let reports: Vec<_> = self
            .overview
            .members
            .iter()
            .zip(&self.reports)
            .map(|(member, report)| MemberReport {
                member_id: member.id,
                member_name: member.name.clone(),
                is_self: false,
                response: MemberResponse::Report(report.clone()),
            })
            .collect();
        self.overview.checks = self.checks.evaluate(&ClusterInput {
            overview: &self.overview,
            reports: &reports,
            elapsed: Duration::from_millis(self.overview.now.unix_ms - START_MS),
            pending_promotions: self.pending_promotions.clone(),
            too_small: BTreeSet::new(),
            own_transfers: self.own_transfers.clone(),
            wait: None,
            failing_writes: None,
            clock_notice: None,
            last_certificates: Some("nightly".into()),
            events: Vec::new(),
            has_channels: true,
            failing_channels: Vec::new(),
            dismissed: self.dismissed.clone(),
        });

        let listed = needing_attention(&self.overview.checks);
        let alerts = listed.filter(|check| check.severity != Advice);
        alerts.map(|check| check.title.clone()).collect()
    }

    fn check(&self, name: CheckName) -> &HealthCheck {
        let mut checks = self.overview.checks.iter();
        checks.find(|check| check.name == name).expect("listed")
    }
}

#[test]
fn unreachable_member_keeps_last_known_value() {
    let mut cluster = Cluster::new();
    let slow = HealthCheck::new(CheckName::SlowDisk, Critical, "Slow disk", String::new());
    cluster.reports[1].checks.push(slow);
    assert_eq!(cluster.evaluate(), ["Slow disk"]);
    let failed_ms = cluster.overview.now.unix_ms;

    cluster.set_reachable(1, false);
    cluster.evaluate();
    assert_eq!(cluster.evaluate(), ["Member down", "Slow disk"]);
    let check = cluster.check(CheckName::SlowDisk);
    assert_eq!(
        (check.severity, check.last_severity, check.evaluated_unix_ms),
        (Unknown, Some(Critical), Some(failed_ms))
    );
    let checks = &cluster.overview.checks;
    assert!(!is_passing(checks, CheckName::DiskSpace, "b"));
    assert!(is_passing(checks, CheckName::DiskSpace, "c"));

    // A member that has restarted cannot tell yet.
    cluster.set_reachable(1, true);
    cluster.reports[1].checks = vec![HealthCheck::unknown(CheckName::SlowDisk)];
    assert_eq!(cluster.evaluate(), ["Slow disk"]);
    assert_eq!(cluster.check(CheckName::SlowDisk).since_unix_ms, failed_ms);

    cluster.reports[1].checks.clear();
    assert!(cluster.evaluate().is_empty());
    assert_eq!(
        summarize(&cluster.overview).reason,
        "3 of 3 voters online; one failure is tolerated."
    );
}

#[test]
fn connected_voter_without_a_report_is_not_healthy() {
    let mut cluster = Cluster::new();
    let report = cluster.reports.pop().expect("a report");
    assert!(cluster.evaluate().is_empty());
    assert_eq!(cluster.evaluate(), ["Member not responding"]);

    cluster.reports.push(report);
    assert!(cluster.evaluate().is_empty());
}

#[test]
fn conditions_of_one_check_are_listed_as_one() {
    let name = CheckName::MemoryLimit;
    let mut cluster = Cluster::new();
    cluster.reports[1].checks = vec![
        HealthCheck::new(name, Warning, "Watchers", "One.".into()),
        HealthCheck::new(name, Critical, "Leases", "Two.".into()),
    ];

    assert_eq!(cluster.evaluate(), ["Leases"]);
    assert_eq!(cluster.check(name).detail, "Two. One.");
}

#[test]
fn warns_if_the_watchers_of_a_stopped_member_would_not_fit() {
    // With this pool, 280 MiB of watchers fit into each member.
    let alerts = |standing_mib: [usize; 3], has_arbiter| {
        let mut cluster = Cluster::new();
        cluster.overview.members[2].is_arbiter = has_arbiter;
        for (report, mib) in cluster.reports.iter_mut().zip(standing_mib) {
            let usage = kvorum_member::MemoryUsage {
                capacity_bytes: 400 << 20,
                stored_bytes: 0,
                standing_bytes: mib << 20,
            };
            report.memory = usage.into();
        }
        cluster.evaluate()
    };
    let warning = ["No memory for a failover"];

    assert!(alerts([120, 120, 120], false).is_empty());
    assert_eq!(alerts([130, 130, 130], false), warning, "rolling restart");
    assert!(alerts([200, 150, 0], false).is_empty());
    assert_eq!(alerts([250, 100, 0], false), warning, "failure of b");
    assert_eq!(alerts([150, 150, 0], true), warning);
}

#[test]
fn new_member_has_no_last_known_value() {
    let mut cluster = Cluster::new();
    let joining = cluster.overview.members.pop().expect("a member");
    cluster.evaluate();

    cluster.overview.members.push(joining);
    cluster.reports[2].checks = vec![HealthCheck::unknown(CheckName::SlowDisk)];
    cluster.evaluate();
    assert_eq!(cluster.check(CheckName::SlowDisk).evaluated_unix_ms, None);
}

#[test]
fn lost_quorum_is_one_alert_and_resolves_nothing() {
    let mut cluster = Cluster::new();
    cluster.reports[0].db_size = 90;
    cluster.set_reachable(1, false);
    assert_eq!(cluster.evaluate(), ["Member down", "Quota nearly full"]);

    cluster.set_reachable(2, false);
    cluster.overview.raft.leader_id = None;
    assert_eq!(cluster.evaluate(), ["No quorum", "Quota nearly full"]);

    let checks = &cluster.overview.checks;
    let alerts = checks.iter().filter(|check| check.severity.is_alert());
    assert_eq!(alerts.count(), 1);
    assert!(!is_passing(checks, CheckName::MemberDown, "b"));
    assert_eq!(cluster.check(CheckName::Quota).last_severity, Some(Warning));
}

#[test]
fn thresholds_have_hysteresis() {
    let mut cluster = Cluster::new();
    for (db_size, behind, failovers, alerts) in [
        (79, 5000, 3, 0),
        (80, 5001, 4, 3),
        (75, 1001, 2, 3),
        (74, 1000, 1, 0),
        (79, 5000, 3, 0),
    ] {
        cluster.reports[2].db_size = db_size;
        cluster.reports[2].failovers = failovers;
        cluster.overview.members[2].entries_behind = Some(behind);
        assert_eq!(cluster.evaluate().len(), alerts, "at {db_size} %");
    }
}

#[test]
fn offers_only_remedies_that_work() {
    let mut cluster = Cluster::new();
    cluster.overview.alarms.push(Alarm {
        kind: "NOSPACE".into(),
        member_id: id("a"),
    });
    let mut remedy = |name, report: MemberHealth| {
        cluster.reports[1] = report;
        cluster.evaluate();
        cluster.check(name).remedy.clone().expect("a remedy")
    };
    let full = MemberHealth {
        db_size: 170,
        quota: 100,
        ..MemberHealth::default()
    };

    let raise = CheckRemedy::RaiseQuota { bytes: 400 };
    assert_eq!(remedy(CheckName::Quota, full.clone()), raise);
    assert_eq!(remedy(CheckName::Alarm, full.clone()), raise);
    let locked = MemberHealth {
        is_quota_locked: true,
        ..full.clone()
    };
    let small_disk = MemberHealth {
        disk_free_bytes: Some(1000),
        ..full
    };
    for (name, report) in [
        (CheckName::Quota, locked),
        (CheckName::Quota, small_disk.clone()),
        (CheckName::Alarm, small_disk),
    ] {
        assert!(matches!(remedy(name, report), CheckRemedy::Link { .. }));
    }

    let cleared = remedy(CheckName::Alarm, MemberHealth::default());
    assert!(matches!(cleared, CheckRemedy::ClearAlarm(_)));
}

#[test]
fn voter_that_does_not_catch_up_is_not_healthy() {
    let mut cluster = Cluster::new();
    cluster.overview.members[2].entries_behind = Some(75);
    assert_eq!(cluster.run(1), "Healthy");

    cluster.reports[2].is_starting = true;
    assert_eq!(cluster.run(1), "Waiting for a member");
    assert_eq!(cluster.run(60), "Member not catching up");
}

#[test]
fn tolerates_upgrades_and_brief_backup_failures() {
    let mut cluster = Cluster::new();
    cluster.overview.members[1].version = Some("1.1.0".into());
    cluster.reports[0].has_backup_target = true;
    cluster.reports[0].backups = Some(BackupReport {
        verified_unix_ms: Some(1),
        last_error: Some("access denied".into()),
        ..BackupReport::default()
    });
    assert!(cluster.evaluate().is_empty());
    assert_eq!(cluster.check(CheckName::MixedVersions).severity, Advice);

    cluster.overview.now.unix_ms += 5 * MINUTE_MS;
    assert_eq!(cluster.evaluate(), ["Backups failing"]);

    cluster.overview.now.unix_ms += 24 * 60 * MINUTE_MS;
    assert_eq!(cluster.evaluate(), ["Mixed versions", "Backups failing"]);
}

/// Returns a cluster whose leader has a verified backup, and reports `report` otherwise.
fn cluster_with_backups(report: BackupReport) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.reports[0].has_backup_target = true;
    cluster.reports[0].backups = Some(BackupReport {
        verified_unix_ms: Some(1),
        ..report
    });
    cluster
}

#[test]
fn start_after_long_downtime_raises_no_backup_warning() {
    let mut cluster = cluster_with_backups(BackupReport {
        is_stale: true,
        ..BackupReport::default()
    });
    assert!(cluster.evaluate().is_empty());

    cluster.overview.now.unix_ms += 5 * MINUTE_MS;
    assert_eq!(cluster.evaluate(), ["Stale backups"]);
}

#[test]
fn leader_change_does_not_end_a_backup_warning() {
    let name = CheckName::StaleBackups;
    let mut cluster = cluster_with_backups(BackupReport {
        last_error: Some("access denied".into()),
        ..BackupReport::default()
    });
    cluster.evaluate();
    cluster.overview.now.unix_ms += 5 * MINUTE_MS;
    assert_eq!(cluster.evaluate(), ["Backups failing"]);

    // The successor has not tried the target yet.
    let failing = cluster.reports[0].backups.take();
    cluster.reports[1].backups = Some(BackupReport {
        verified_unix_ms: Some(1),
        is_last_known: true,
        ..BackupReport::default()
    });
    cluster.evaluate();
    assert_eq!(cluster.check(name).last_severity, Some(Warning));

    cluster.reports[1].backups = failing;
    cluster.evaluate();
    assert_eq!(cluster.check(name).severity, Warning);
}

#[test]
fn restart_does_not_end_a_backup_warning() {
    let mut cluster = cluster_with_backups(BackupReport {
        last_error: Some("access denied".into()),
        ..BackupReport::default()
    });
    cluster.evaluate();
    cluster.overview.now.unix_ms += 5 * MINUTE_MS;
    assert_eq!(cluster.evaluate(), ["Backups failing"]);
    cluster.reports[1].backups_failed_for_s = cluster.checks.backups_failed_for().as_secs();

    cluster.checks = ClusterChecks::default();
    assert_eq!(cluster.evaluate(), ["Backups failing"]);

    // The other member's count ends with its next report, and must not outweigh a success.
    cluster.reports[0].backups = cluster_with_backups(BackupReport::default()).reports[0]
        .backups
        .take();
    assert!(cluster.evaluate().is_empty());
}

#[test]
fn persistent_prune_failure_warns_until_dismissed() {
    let name = CheckName::BackupPruning;
    let failing = |is_persistent| {
        cluster_with_backups(BackupReport {
            folder: Some("s3://bucket/site-1".into()),
            prune_failure: Some(PruneFailure {
                since_unix_ms: 1,
                is_persistent,
                error: "access denied".into(),
            }),
            ..BackupReport::default()
        })
    };
    assert!(failing(false).evaluate().is_empty());

    let mut cluster = failing(true);
    assert_eq!(cluster.evaluate(), ["Backups not pruned"]);
    assert!(cluster.check(name).detail.contains("access denied"));

    cluster.dismissed.push(name.as_str().to_owned());
    assert!(cluster.evaluate().is_empty());
    assert!(cluster.check(name).is_dismissed);
}

#[test]
fn takeover_without_backups_warns_until_dismissed() {
    let mut cluster = Cluster::new();
    cluster.reports[1].is_taken_over = true;
    assert_eq!(cluster.evaluate(), ["No backups"]);

    cluster.dismissed.push("no-backups".to_owned());
    assert!(cluster.evaluate().is_empty());
    assert!(cluster.check(CheckName::NoBackups).is_dismissed);
}

#[test]
fn backups_are_unknown_while_running_member_does_not_report() {
    let mut cluster = Cluster::new();
    cluster.reports[0].has_backup_target = true;
    cluster.reports.pop();
    assert!(cluster.evaluate().is_empty());
    for _ in 0..6 {
        assert_eq!(cluster.evaluate(), ["Member not responding"]);
    }

    cluster.set_reachable(2, false);
    cluster.evaluate();
    cluster.overview.now.unix_ms += 5 * MINUTE_MS;
    assert_eq!(cluster.evaluate(), ["Member down", "Backups failing"]);
}

#[test]
fn advice_about_unused_certificate_does_not_hide_warning() {
    let name = CheckName::ClientCertificate;
    let mut cluster = Cluster::new();
    cluster.evaluate();
    assert_eq!(cluster.check(name).severity, Advice);

    let in_use = HealthCheck::new(name, Warning, "In use", String::new());
    cluster.reports[1].checks.push(in_use);
    assert_eq!(cluster.evaluate(), ["In use"]);

    cluster.set_reachable(1, false);
    assert_eq!(cluster.evaluate(), ["Member down", "In use"]);
}

#[test]
fn slow_disk_ignores_outliers() {
    let severity = |latencies_ms: &[f64]| {
        let point = |p99_ms: &f64| HistoryPoint {
            sync: Some(LatencyQuantiles {
                p50_ms: 1.0,
                p99_ms: *p99_ms,
            }),
            ..HistoryPoint::default()
        };
        let points: Vec<_> = latencies_ms.iter().map(point).collect();
        slow_disk("a", &points, &Tracker::default()).map(|check| check.severity)
    };

    assert_eq!(severity(&[400.0; 10]), None);
    assert_eq!(severity(&[600.0; 10]), Some(Warning));
    assert_eq!(severity(&[1100.0; 10]), Some(Critical));
    assert_eq!(severity(&[5000.0]), None);
    assert_eq!(severity(&[2.0, 2.0, 2.0, 5000.0]), None);
}

#[test]
fn slow_disk_names_a_starved_cpu() {
    let title = |cpu_percent, io_percent| {
        let point = HistoryPoint {
            sync: Some(LatencyQuantiles {
                p50_ms: 600.0,
                p99_ms: 600.0,
            }),
            pressure: Some(kvorum_admin_api::Pressure {
                cpu_percent,
                io_percent,
            }),
            ..HistoryPoint::default()
        };
        let check = slow_disk("a", &vec![point; 10], &Tracker::default());
        check.expect("the check fails").title
    };

    assert_eq!(title(80.0, 2.0), "Starved CPU");
    assert_eq!(title(30.0, 90.0), "Slow disk");
}

#[test]
fn error_rate_requires_persistent_errors() {
    let (canceled, denied, at_its_share, unavailable) = (1, 7, 8, 14);
    let fails = |code: u8, percent: f64, seconds: usize| {
        let point = HistoryPoint {
            requests: RequestRates {
                range: 100.0 - percent,
                ..RequestRates::default()
            },
            errors_per_s: percent,
            errors: vec![ErrorRate {
                code,
                per_s: percent,
            }],
            ..HistoryPoint::default()
        };
        error_rate("a", &vec![point; seconds], &Tracker::default()).is_some()
    };

    assert!(fails(unavailable, 6.0, 30));
    assert!(!fails(unavailable, 4.0, 30) && !fails(denied, 100.0, 60));
    assert!(!fails(unavailable, 100.0, 10) && !fails(canceled, 100.0, 60));
    assert!(!fails(at_its_share, 100.0, 60));
}

#[test]
fn counts_only_recent_unplanned_leader_changes() {
    let change = |minute: u64, cause| LeaderChange {
        unix_ms: minute * MINUTE_MS,
        cause,
        ..LeaderChange::default()
    };
    let changes = [
        change(1, LeaderChangeCause::SlowDisk),
        change(19, LeaderChangeCause::Stopped),
        change(19, LeaderChangeCause::Unresponsive { duration_ms: 1000 }),
    ];
    assert_eq!(
        count_failovers(&changes, Timestamp::from_unsigned_ms(20 * MINUTE_MS)),
        1
    );
}

#[test]
fn manual_has_a_section_for_each_check() {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../../assets/manual/health-checks.md"
    );
    let page = std::fs::read_to_string(path).expect("the page exists");
    let sections = page.lines().filter_map(|line| line.strip_prefix("### "));
    let names = CheckName::ALL.map(CheckName::as_str);
    assert_eq!(sections.collect::<Vec<_>>(), names);
    assert_eq!(
        serde_json::json!(CheckName::ALL[..]),
        serde_json::json!(names[..])
    );
}

#[test]
fn link_between_two_other_members_is_reported() {
    let mut cluster = Cluster::new();
    cluster.evaluate();
    cluster.reports[1].unreachable = vec![id("c")];
    assert!(cluster.evaluate().concat().contains("Link down"));

    // Then it is only one problem.
    cluster.set_reachable(2, false);
    assert!(!cluster.evaluate().concat().contains("Link down"));
}

const WAITING: &str = "Waiting for a member";

/// Returns a transfer to the spare of [`Cluster::swap_c`] that has just advanced.
fn transfer(failed: u32) -> Vec<TransferReport> {
    vec![TransferReport {
        peer: id("d"),
        completed: 0,
        failed,
        last_error: (failed > 0).then(|| "No space left on device".into()),
        idle_s: Some(0),
    }]
}

#[test]
fn spare_that_fails_to_receive_its_snapshot_is_a_warning_with_the_cause() {
    let mut cluster = Cluster::new();
    cluster.swap_c();
    cluster.reports[0].transfers = transfer(82);
    assert_eq!(cluster.run(1), "Join failing");

    let check = cluster.check(CheckName::MemberDown);
    assert_eq!((check.severity, check.subject.as_str()), (Warning, "c"));
    assert!(
        check.detail.contains("82 times: No space left"),
        "{check:?}"
    );
}

#[test]
fn steady_transfer_ends_the_warning_about_earlier_ones() {
    let mut cluster = Cluster::new();
    cluster.swap_c();
    for failed in [3, 4] {
        cluster.reports[0].transfers = transfer(failed);
        assert_eq!(cluster.run(60), "Join failing");
        assert_eq!(cluster.run(1), WAITING);
        assert_eq!(cluster.run(100), WAITING);
    }

    cluster.reports[0].transfers[0].idle_s = Some(5);
    assert_eq!(cluster.run(60), "Join failing");
}

#[test]
fn join_is_no_warning_while_it_makes_progress() {
    let mut cluster = Cluster::new();
    cluster.swap_c();
    cluster.reports[0].transfers = transfer(1);
    assert_eq!(cluster.run(600), WAITING);

    cluster.reports[0].transfers.clear();
    for behind in [9000, 8000, 7000] {
        cluster.overview.members[2].entries_behind = Some(behind);
        assert_eq!(cluster.run(60), WAITING);
    }
    assert_eq!(cluster.run(1), "Join failing");

    cluster.overview.members[2].role = MemberRole::Follower;
    cluster.overview.members[2].entries_behind = Some(0);
    assert_eq!(cluster.run(1), "Healthy");
}

#[test]
fn only_a_learner_that_should_vote_is_reported() {
    let mut cluster = Cluster::new();
    cluster.overview.members[2].role = MemberRole::Learner;
    assert_eq!(cluster.run(100), "Healthy");

    cluster.pending_promotions.insert(id("c"));
    assert_eq!(cluster.run(1), "Join failing");
}

#[test]
fn listed_host_without_a_member_is_reported_from_any_list() {
    let mut cluster = Cluster::new();
    cluster.reports[1].listed_hosts = vec![ListedHost {
        name: "e".into(),
        peer_url: "https://e:2380".into(),
        absence: Some("It is off.".into()),
    }];
    assert_eq!(cluster.run(60), WAITING);
    assert_eq!(cluster.run(1), "Host missing");
    assert!(
        cluster
            .check(CheckName::MemberDown)
            .detail
            .ends_with("It is off.")
    );

    cluster.reports[1].listed_hosts.clear();
    assert_eq!(cluster.run(1), "Healthy");
}

#[test]
fn restart_is_no_warning_but_a_crash_loop_is() {
    let mut cluster = Cluster::new();
    cluster.run(100);
    cluster.set_reachable(2, false);
    assert_eq!(cluster.run(14), WAITING);

    // The others' reports are older than its return, and it has entries to catch up on.
    cluster.set_reachable(2, true);
    cluster.reports[1].unreachable = vec![id("c")];
    cluster.overview.members[2].entries_behind = Some(9000);
    assert_eq!(cluster.run(5), "Healthy");
    cluster.reports[1].unreachable.clear();
    cluster.overview.members[2].entries_behind = Some(0);
    cluster.run(100);

    for expected in [WAITING, "Member down"] {
        cluster.set_reachable(2, false);
        assert_eq!(cluster.run(10), expected);
        cluster.set_reachable(2, true);
        cluster.run(1);
    }
}

#[test]
fn brief_absence_does_not_renew_the_grace_period_of_a_lag() {
    let mut cluster = Cluster::new();
    cluster.overview.members[2].entries_behind = Some(9000);

    for expected in [Unknown, Warning, Warning] {
        cluster.set_reachable(2, false);
        cluster.run(5);
        cluster.set_reachable(2, true);
        cluster.run(55);
        assert_eq!(cluster.check(CheckName::MemberLag).severity, expected);
    }
}

#[test]
fn election_is_critical_only_if_it_lasts() {
    let mut cluster = Cluster::new();
    cluster.overview.raft.leader_id = None;
    assert_eq!(cluster.run(2), "Waiting for a leader");
    assert_eq!(cluster.run(1), "No leader");
}

#[test]
fn starting_member_reports_no_quorum_only_after_its_grace_period() {
    let mut cluster = Cluster::new();
    cluster.overview.now.is_starting = true;
    cluster.set_reachable(1, false);
    cluster.set_reachable(2, false);
    assert_eq!(cluster.run(9), "Starting");
    assert_eq!(cluster.run(1), "No quorum");

    // A new member has no member list until it has received its snapshot.
    cluster.overview.members.clear();
    cluster.own_transfers = transfer(0);
    assert_eq!(cluster.run(600), "Starting");
    cluster.own_transfers = transfer(3);
    assert_eq!(cluster.run(1), "No quorum");
}

#[test]
fn metric_keeps_a_warning_for_as_long_as_the_summary_does() {
    let name = CheckName::SlowDisk;
    let mut cluster = Cluster::new();
    let mut gauge = |checks| {
        cluster.reports[1].checks = checks;
        cluster.evaluate();
        gauge_value(&cluster.overview.checks, name)
    };

    let slow = HealthCheck::new(name, Critical, "Slow disk", String::new());
    let unknown = HealthCheck::unknown(name);
    assert_eq!(gauge(vec![unknown.clone()]), -1.0);
    assert_eq!(gauge(vec![slow]), 3.0);
    assert_eq!(gauge(vec![unknown]), 2.0);
    assert_eq!(gauge(Vec::new()), 0.0);
}
