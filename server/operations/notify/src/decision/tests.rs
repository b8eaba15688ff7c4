//! Three notifiers with a simulated record, clock and receiver.

use std::time::Duration;

use kvorum_admin_api::availability::{Outage, OutageCause};
use kvorum_admin_api::health::{CheckName, CheckSeverity, HealthCheck};
use kvorum_admin_api::notifications::AlertEvent::{Escalated, Firing, Resolved};
use kvorum_admin_api::notifications::{AlertChange, AlertEvent, Notification};
use kvorum_test_support::{Rng, scaled, seeds};
use kvorum_types::Timestamp;

use super::{EndedOutage, Ledger, Notifier, Observation, Outcome, Role};
use CheckSeverity::{Advice, Critical, Unknown, Warning};

fn check(name: CheckName, severity: CheckSeverity) -> HealthCheck {
    HealthCheck::new(name, severity, "Title", "Detail.".into())
}

#[derive(Default)]
struct Cluster {
    members: [Notifier; 3],
    is_down: [bool; 3],
    leader: usize,
    record: Ledger,
    writes: usize,
    is_disk_full: bool,
    is_link_down: bool,
    has_no_channel: bool,
    checks: Vec<HealthCheck>,
    outages: Vec<EndedOutage>,
    now_ms: u64,
    /// Last time at which there was a quorum.
    quorum_ms: u64,
    received: Vec<Notification>,
}

impl Cluster {
    fn has_quorum(&self) -> bool {
        self.is_down.iter().filter(|is_down| **is_down).count() < 2
    }

    /// Restarts a member, which keeps only its unsaved entries.
    fn restart(&mut self, index: usize) {
        let old = std::mem::take(&mut self.members[index]);
        self.members[index].set_saved(self.record.clone());
        for entry in old.unsaved {
            self.members[index].add_unsaved(entry);
        }
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now_ms += 1000;
            let running: Vec<usize> = (0..3).filter(|index| !self.is_down[*index]).collect();
            if self.is_down[self.leader] {
                self.leader = running[0];
            }

            for index in running {
                let role = match (self.has_quorum(), index == self.leader) {
                    (false, _) => Role::NoQuorum { is_sender: true },
                    (true, true) => Role::Leader,
                    (true, false) => Role::Follower,
                };
                self.step(index, role);
            }
        }
    }

    fn step(&mut self, index: usize, role: Role) {
        let mut checks = self.checks.clone();
        if self.has_quorum() {
            self.quorum_ms = self.now_ms;
        } else {
            checks.push(HealthCheck {
                since_unix_ms: self.quorum_ms,
                ..check(CheckName::Quorum, Critical)
            });
        }

        let now_ms = self.now_ms;
        let seen = Observation {
            now_ms,
            time: Timestamp::from_unsigned_ms(now_ms),
            member: "m",
            role,
            election_timeout_ms: 1000,
            checks: &checks,
            channels: &["hook".to_owned()][usize::from(self.has_no_channel)..],
        };
        self.save(index, role);
        self.members[index].observe(&seen, || format!("{index}-{now_ms}"));
        self.members[index].report_outage(&self.outages, &seen);
        self.save(index, role);

        for attempt in self.members[index].attempts(role, now_ms) {
            let outcome = if self.is_link_down {
                Outcome::Unavailable(format!("attempt at {now_ms} failed"))
            } else {
                self.received.push(attempt.notification.clone());
                Outcome::Delivered
            };
            self.members[index].finish(&attempt, (outcome, 1), now_ms, seen.time);
        }
        self.save(index, role);
    }

    fn save(&mut self, index: usize, role: Role) {
        let member = &mut self.members[index];
        member.set_saved(self.record.clone());
        if let Some(ledger) = member.to_save(role).filter(|_| !self.is_disk_full) {
            self.record = serde_json::from_slice(&ledger.encode()).expect("the record decodes");
            self.writes += 1;
            member.set_saved(self.record.clone());
        }
    }

    /// Returns the events that the receiver got about a check.
    fn events(&self, name: CheckName) -> Vec<AlertEvent> {
        let changes = self
            .received
            .iter()
            .flat_map(|received| &received.changes)
            .filter(|change| change.check == name.as_str());
        changes.map(|change| change.event).collect()
    }

    /// Adds an outage of 53 s that ends now.
    fn end_outage(&mut self, cause: OutageCause) {
        self.outages.push(EndedOutage {
            id: format!("outage-{}", self.now_ms),
            outage: Outage {
                start_unix_ms: self.now_ms - 53_000,
                duration_ms: Some(53_000),
                is_upper_bound: false,
                is_ongoing: false,
                is_unconfirmed: false,
                cause,
            },
            end: Timestamp::from_unsigned_ms(self.now_ms),
            age: Duration::ZERO,
        });
    }

    fn set_quota(&mut self, severity: Option<CheckSeverity>, seconds: u64) -> Vec<AlertEvent> {
        self.checks = Vec::from_iter(severity.map(|severity| check(CheckName::Quota, severity)));
        self.run(seconds);
        self.events(CheckName::Quota)
    }
}

#[test]
fn alert_is_recorded_without_a_channel_and_sent_to_the_first() {
    let mut cluster = Cluster {
        has_no_channel: true,
        ..Cluster::default()
    };
    assert_eq!(cluster.set_quota(Some(Warning), 100), []);
    assert_eq!(cluster.record.notifications().count(), 1);

    cluster.has_no_channel = false;
    assert_eq!(cluster.set_quota(Some(Warning), 100), [Firing]);
    assert_eq!(cluster.set_quota(None, 100), [Firing, Resolved]);
}

#[test]
fn fires_escalates_and_resolves() {
    let mut cluster = Cluster::default();
    assert_eq!(cluster.set_quota(Some(Advice), 100), []);
    assert_eq!(cluster.set_quota(Some(Warning), 10), []);
    assert_eq!(cluster.set_quota(None, 100), []);
    assert_eq!(cluster.writes, 0);

    assert_eq!(cluster.set_quota(Some(Warning), 15), [Firing]);
    assert_eq!(cluster.set_quota(Some(Critical), 15), [Firing, Escalated]);
    for severity in [Warning, Critical, Unknown] {
        assert_eq!(cluster.set_quota(Some(severity), 100).len(), 2);
    }
    assert_eq!(cluster.set_quota(None, 19).len(), 2);
    assert_eq!(cluster.set_quota(None, 1), [Firing, Escalated, Resolved]);
}

#[test]
fn alert_about_a_host_lasts_until_its_spare_votes() {
    let name = CheckName::MemberDown;
    let mut cluster = Cluster::default();
    for severity in [Warning, Advice, Warning, Advice] {
        cluster.checks = vec![check(name, severity)];
        cluster.run(100);
        assert_eq!(cluster.events(name), [Firing]);
    }

    cluster.checks.clear();
    cluster.run(20);
    assert_eq!(cluster.events(name), [Firing, Resolved]);
}

#[test]
fn batches_checks_that_fail_together() {
    let mut cluster = Cluster::default();
    cluster.set_quota(Some(Warning), 3);
    cluster.checks.push(check(CheckName::Alarm, Critical));
    cluster.run(20);

    assert_eq!(cluster.received.len(), 1);
    assert_eq!(cluster.received[0].summary(), "Critical: Title and 1 more");
}

#[test]
fn damps_flapping() {
    let mut cluster = Cluster::default();
    for _ in 0..60 {
        cluster.set_quota(Some(Warning), 30);
        cluster.set_quota(None, 30);
    }
    let events = cluster.events(CheckName::Quota);
    assert_eq!(events, [Firing, Resolved, Firing, Resolved, Firing]);
    assert_eq!(cluster.set_quota(None, 300).last(), Some(&Resolved));
}

#[test]
fn retries_without_writing_and_delivers_without_disk_space() {
    let mut cluster = Cluster {
        is_link_down: true,
        ..Cluster::default()
    };
    assert_eq!(cluster.set_quota(Some(Warning), 1000), []);
    assert_eq!(cluster.writes, 2);

    cluster.is_link_down = false;
    cluster.is_disk_full = true;
    assert_eq!(cluster.set_quota(None, 70), [Firing, Resolved]);

    cluster.is_disk_full = false;
    cluster.run(1);
    cluster.leader = 1;
    assert_eq!(cluster.set_quota(None, 100), [Firing, Resolved]);
}

#[test]
fn reports_loss_of_quorum_once() {
    let mut cluster = Cluster::default();
    cluster.is_down[1] = true;
    cluster.checks = vec![check(CheckName::MemberDown, Warning)];
    cluster.run(10);
    cluster.is_down[0] = true;
    cluster.run(60);
    cluster.restart(2);
    cluster.run(60);
    assert_eq!(cluster.received.len(), 1);

    cluster.is_down = [false; 3];
    cluster.leader = 0;
    cluster.checks = vec![check(CheckName::ErrorRate, Warning)];
    cluster.run(60);
    assert_eq!(cluster.events(CheckName::Quorum), [Firing, Resolved]);
    assert_eq!(cluster.received.len(), 2);
}

#[test]
fn reports_each_outage_once_unless_it_is_routine() {
    let mut cluster = Cluster::default();
    for was_shutdown in [false, true, false] {
        cluster.run(60);
        cluster.end_outage(OutageCause::AllStopped { was_shutdown });
    }
    cluster.run(10);
    cluster.leader = 1;
    cluster.restart(1);
    cluster.run(60);

    let summaries: Vec<_> = cluster.received.iter().map(Notification::summary).collect();
    assert_eq!(summaries, ["Notice: Down for 53 s"; 2]);
    assert!(cluster.record.alerts.is_empty());
}

#[test]
fn outage_is_not_reported_again_after_its_alert() {
    let mut cluster = Cluster::default();
    for _ in 0..2 {
        cluster.is_down = [true, true, false];
        cluster.run(53);
        cluster.is_down = [false; 3];
        cluster.end_outage(OutageCause::NoLeader);
        cluster.run(60);
    }
    assert_eq!(cluster.events(CheckName::Quorum).len(), 4);
    assert_eq!(cluster.received.len(), 4);

    cluster.end_outage(OutageCause::NoLeader);
    cluster.run(1);
    assert_eq!(cluster.received.len(), 5);
}

#[test]
fn outage_is_reported_while_a_flapping_alert_is_held_open() {
    let mut cluster = Cluster::default();
    for round in 0..6 {
        let received = cluster.received.len();
        cluster.is_down = [true, true, false];
        cluster.run(53);
        cluster.is_down = [false; 3];
        cluster.end_outage(OutageCause::NoLeader);
        cluster.run(60);
        assert!(cluster.received.len() > received, "outage {round}");
    }
    assert_eq!(cluster.events(CheckName::Quorum).last(), Some(&Firing));
}

#[test]
fn record_stays_within_its_size_limit() {
    let mut cluster = Cluster {
        is_link_down: true,
        ..Cluster::default()
    };
    for round in 0..2 {
        let large = |index| HealthCheck {
            subject: format!("{round}-{index}{}", "ü".repeat(200)),
            ..HealthCheck::new(
                CheckName::SlowDisk,
                Warning,
                &"ü".repeat(200),
                "\"".repeat(2000),
            )
        };
        cluster.checks = (0..60).map(large).collect();
        for _ in 0..30 {
            cluster.now_ms += 1000;
            cluster.step(0, Role::Leader);
            assert!(cluster.record.encode().len() <= 64 << 10);
        }
    }
    assert!(cluster.record.encode().len() > 40 << 10);
}

/// Whatever fails and restarts, the receiver gets no notification twice, the events of each check alternate, and the
/// last one matches the final state.
#[test]
fn random_failures_neither_repeat_nor_lose_notifications() {
    let names = [CheckName::Quota, CheckName::SlowDisk, CheckName::Quorum];

    // One history can have almost no notifications, so their number determines the size of the test.
    let mut seeds = seeds(400);
    let mut total = 0;
    while total < scaled(200) {
        let seed = seeds.next().expect("the histories have notifications");
        let mut rng = Rng::with_seed(seed);
        let mut cluster = Cluster::default();
        for _ in 0..25 {
            match rng.u8(..7) {
                0 => cluster.leader = rng.usize(..3),
                1 => cluster.restart(rng.usize(..3)),
                2 => cluster.is_link_down = rng.bool(),
                // The survivor of an outage saves its entries before it can fail in turn.
                3 => {
                    cluster.is_down = [false; 3];
                    cluster.run(1);
                    cluster.is_down = [rng.bool(), rng.bool(), false];
                    rng.shuffle(&mut cluster.is_down);
                }
                _ => {
                    let name = names[rng.usize(..2)];
                    let severity =
                        [None, Some(Unknown), Some(Warning), Some(Critical)][rng.usize(..4)];
                    cluster.checks.retain(|check| check.name != name);
                    cluster
                        .checks
                        .extend(severity.map(|severity| check(name, severity)));
                }
            }
            cluster.run(rng.u64(1..40));
        }

        cluster.is_down = [false; 3];
        cluster.is_link_down = false;
        cluster.checks.retain(|check| check.severity != Unknown);
        cluster.run(120);
        // Only the hold time of a flapping check takes longer.
        for _ in 0..900 {
            let mut active = cluster
                .record
                .alerts
                .iter()
                .filter(|alert| alert.is_active());
            if active.all(|alert| {
                cluster
                    .checks
                    .iter()
                    .any(|check| check.name.as_str() == alert.check)
            }) {
                break;
            }
            cluster.run(2);
        }

        for name in names {
            // Only a leader sends the queued notifications, so a survivor's alert can overtake those of an earlier outage.
            if name == CheckName::Quorum {
                cluster.received.sort_by_key(|received| received.unix_ms);
            }

            let mut is_firing = false;
            for event in cluster.events(name) {
                assert_eq!(event == Firing, !is_firing, "seed {seed}: {name:?}");
                is_firing = event != Resolved;
            }
            let is_failing = cluster.checks.iter().any(|check| check.name == name);
            assert_eq!(is_firing, is_failing, "seed {seed}: {name:?}");
        }

        let mut ids: Vec<_> = cluster
            .received
            .iter()
            .map(|received| &received.id)
            .collect();
        let mut recorded: Vec<_> = cluster
            .record
            .notifications()
            .map(|saved| &saved.id)
            .collect();
        ids.sort();
        recorded.sort();
        assert_eq!(ids, recorded, "seed {seed}");
        total += ids.len() as u64;
    }
}

/// Returns a notifier with a notification for each ID.
fn notifier_with(ids: &[&str]) -> Notifier {
    let mut notifier = Notifier::default();
    for id in ids {
        add_notification(&mut notifier, id);
    }
    notifier
}

fn add_notification(notifier: &mut Notifier, id: &str) {
    let seen = Observation {
        now_ms: 0,
        time: Timestamp::from_unsigned_ms(0),
        member: "m",
        role: Role::Leader,
        election_timeout_ms: 1000,
        checks: &[],
        channels: &["mail".to_owned()],
    };
    let change = AlertChange {
        event: Firing,
        check: CheckName::Quota.as_str().to_owned(),
        subject: id.to_owned(),
        severity: Warning,
        title: String::new(),
        detail: String::new(),
        since_unix_ms: 0,
    };
    notifier.create(id.to_owned(), vec![change], &seen);
}

/// Ends the attempt that is due with `outcome`. Returns its ID and its recipients.
fn attempt(notifier: &mut Notifier, now_ms: u64, outcome: Outcome) -> Option<String> {
    let attempt = notifier.attempts(Role::Leader, now_ms).pop()?;
    let time = Timestamp::from_unsigned_ms(now_ms);
    notifier.finish(&attempt, (outcome, 1), now_ms, time);
    Some(format!(
        "{} {:?}",
        attempt.notification.id, attempt.recipients
    ))
}

fn deferred(recipient: &str) -> Outcome {
    Outcome::Partial {
        error: format!("{}: mailbox full", super::PARTIAL),
        deferred: vec![recipient.to_owned()],
    }
}

/// Returns the notifier of a new leader, which has only the record.
fn successor(notifier: &Notifier) -> Notifier {
    let record = serde_json::from_slice::<Ledger>(&notifier.view().encode());
    let mut successor = Notifier::default();
    successor.set_saved(record.expect("the record decodes"));
    successor
}

#[test]
fn deferred_recipients_hold_up_nothing_and_get_every_notification() {
    let mut notifier = notifier_with(&["first", "second", "third"]);
    let mut attempts = Vec::new();
    for outcome in [deferred("b"), deferred("c"), Outcome::Delivered] {
        attempts.extend(attempt(&mut notifier, 0, outcome));
    }
    assert_eq!(attempts, ["first []", "second []", "third []"]);

    let mut notifier = successor(&notifier);
    let delivered = || Outcome::Delivered;
    let outcomes = [deferred("b"), delivered(), delivered(), delivered()];
    let retry = |(minute, outcome): (u64, _)| attempt(&mut notifier, minute * 60_000, outcome);
    let retries = Vec::from_iter((1..).zip(outcomes).filter_map(retry));
    assert_eq!(
        retries,
        [r#"first ["b"]"#, r#"second ["c"]"#, r#"first ["b"]"#]
    );
}

#[test]
fn notice_reports_the_notifications_that_a_dead_channel_has_missed() {
    let mut cluster = Cluster {
        is_link_down: true,
        ..Cluster::default()
    };
    let lasting = check(CheckName::Quota, Critical);
    for round in 0..30 {
        let passing = check(CheckName::SlowDisk, Warning).about(&format!("m{round}"));
        for checks in [vec![lasting.clone(), passing], vec![lasting.clone()]] {
            cluster.checks = checks;
            (0..25).for_each(|_| {
                cluster.now_ms += 1000;
                cluster.step(0, Role::Leader);
            });
        }
    }

    cluster.is_link_down = false;
    cluster.run(120);
    let [notice, rest @ ..] = &cluster.received[..] else {
        panic!("nothing was received")
    };
    assert_eq!(notice.summary(), "Notice: 11 notifications dropped");
    assert!(notice.changes[0].detail.ends_with("still failing: Title."));
    assert_eq!(rest.len(), 49);
    assert_eq!(cluster.events(CheckName::Quota), []);
}

#[test]
fn notice_goes_only_to_the_recipients_that_lack_a_notification() {
    let mut notifier = Notifier::default();
    for number in 0..52 {
        add_notification(&mut notifier, &number.to_string());
        attempt(&mut notifier, 0, deferred(["b", "c"][number % 2]));
        let record = notifier.view().into_owned();
        notifier.set_saved(record);
    }

    let notice = attempt(&mut notifier, 60_000, Outcome::Delivered);
    assert_eq!(notice.as_deref(), Some(r#"2-dropped ["b", "c"]"#));
}

#[test]
fn notification_counts_as_arrived_once_a_recipient_has_it() {
    let down = || Outcome::Unavailable("connection refused".to_owned());
    let rejected = Outcome::Rejected("554".to_owned());
    let mut notifier = notifier_with(&["first"]);

    let mut arrivals = Vec::new();
    for (minute, outcome) in (0..).zip([down(), deferred("b"), down(), rejected]) {
        attempt(&mut notifier, minute * 60_000, outcome).expect("it is due");
        let view = notifier.view();
        let notification = view.notifications().next().expect("it is kept");
        arrivals.push(super::has_arrived(&notification.deliveries[0]));
    }
    assert_eq!(arrivals, [false, true, true, true]);
}

#[test]
fn waits_as_long_as_the_receiver_demands() {
    let mut notifier = notifier_with(&["first"]);
    let throttled = Outcome::Throttled("429".to_owned(), Duration::from_secs(90));
    attempt(&mut notifier, 0, throttled).expect("it is due");

    assert_eq!(attempt(&mut notifier, 89_000, Outcome::Delivered), None);
    assert!(attempt(&mut notifier, 90_000, Outcome::Delivered).is_some());
}
