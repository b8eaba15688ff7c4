use std::net::Ipv4Addr;

use kvorum_admin_api::deliveries::{ExportFailure, ExportRejection};
use kvorum_admin_api::instances::{Instance, InstanceState};

use super::record::{PAUSE_MS, SAMPLE_SPACING_MS};
use super::table::{ROWS_MAX, UNIDENTIFIED_MAX, USER_ROWS_MAX};
use super::verdict::{FAILING_AFTER_MS, REJECTIONS_MIN};
use super::*;

const DAY_MS: i64 = 24 * 3_600_000;

fn address(number: usize) -> IpAddr {
    Ipv4Addr::from_bits(u32::try_from(number).expect("a small number")).into()
}

fn id(user: &str, host: usize) -> InstanceId {
    InstanceId::new(user, address(host), Some("01".to_owned()))
}

const fn rejected(kind: AttemptKind) -> Outcome {
    Outcome::Rejected(kind, ErrorCause::CertificateRevoked)
}

fn add(table: &mut Table, id: InstanceId, outcome: Outcome, now_ms: i64) {
    table.row(id, now_ms).record.lock().add(outcome, now_ms);
}

/// Records a connection that reads once and closes.
fn visit(table: &mut Table, id: InstanceId, now_ms: i64) {
    let row = table.row(id, now_ms);
    let mut record = row.record.lock();
    record.connect(now_ms);
    record.add(Outcome::Succeeded(AttemptKind::Read), now_ms);
    record.disconnect(now_ms);
}

fn list(table: &mut Table, now_ms: i64) -> Vec<Instance> {
    merge(&[table.report(now_ms)], &|_, _| None, now_ms)
}

#[test]
fn request_rate_covers_only_the_time_since_the_start() {
    let mut table = Table::default();
    for now_ms in (0..5000).step_by(100) {
        let row = table.row(id("till", 1), now_ms);
        row.record.lock().count_request(now_ms);
    }

    assert_eq!(list(&mut table, 5000)[0].requests_per_s.round() as u64, 10);
}

/// Compares the verdict from three members' samples with the rule, applied to the complete history.
#[test]
fn verdict_follows_the_rule_however_attempts_are_spread() {
    let kinds = [AttemptKind::Read, AttemptKind::Write];
    let mut verdicts = [0, 0];

    for seed in 0..200 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut members = [(); 3].map(|()| (Table::default(), rng.i64(0..DAY_MS)));
        let step_max_ms = [1000, 10_000, 120_000][rng.usize(..3)];
        let success_odds = [5, 50, 500][rng.usize(..3)];
        // For each kind, the rejections since its last success or pause.
        let mut history = [Vec::new(), Vec::new()];
        let mut now_ms = 0;

        for _ in 0..300 {
            let is_pause = rng.u32(..100) == 0;
            now_ms += rng.i64(1..step_max_ms) + if is_pause { PAUSE_MS } else { 0 };
            for times in &mut history {
                if times.last().is_some_and(|last| now_ms - last >= PAUSE_MS) {
                    times.clear();
                }
            }

            let kind = rng.usize(..kinds.len());
            let outcome = if rng.u32(..success_odds) == 0 {
                history[kind].clear();
                Outcome::Succeeded(kinds[kind])
            } else if rng.u32(..5) == 0 {
                Outcome::Neutral(Some(ErrorCause::PasswordRejected))
            } else {
                history[kind].push(now_ms);
                rejected(kinds[kind])
            };
            let (table, uptime_ms) = &mut members[rng.usize(..3)];
            add(table, id("till", 1), outcome, *uptime_ms + now_ms);

            let reports = members
                .each_mut()
                .map(|(table, uptime_ms)| table.report(*uptime_ms + now_ms));
            let is_failing = merge(&reports, &|_, _| None, now_ms)[0].failure.is_some();
            verdicts[usize::from(is_failing)] += 1;

            // Sampling may delay the verdict by its spacing, but never causes one.
            let holds = |margin_ms: i64, count: usize| {
                history.iter().any(|times: &Vec<i64>| {
                    let is_dense = times.is_sorted_by(|a, b| b - a < PAUSE_MS - margin_ms);
                    let spaced = times.chunk_by(|a, b| (a / margin_ms) == (b / margin_ms));
                    is_dense
                        && spaced.count() >= count
                        && times[times.len() - 1] - times[0] >= FAILING_AFTER_MS + margin_ms - 1
                })
            };
            if is_failing {
                assert!(holds(1, REJECTIONS_MIN), "seed {seed}: {history:?}");
            } else {
                let is_clear = holds(2 * SAMPLE_SPACING_MS, 2 * REJECTIONS_MIN);
                assert!(!is_clear, "seed {seed}: {history:?}");
            }
        }
    }

    assert!(verdicts.iter().all(|count| *count > 10_000), "{verdicts:?}");
}

#[test]
fn failure_keeps_its_start_and_count_and_row_stays_for_a_day() {
    let mut table = Table::default();
    for second in 0..=720 {
        let outcome = rejected(AttemptKind::Connection);
        add(&mut table, id("till", 1), outcome, second * 1000);
    }

    let instance = list(&mut table, 720_000).remove(0);
    assert_eq!(instance.describe_state(720_000), "Failing for 12 min");
    let error = instance.last_error.expect("it has failed");
    assert_eq!(error.describe(), "the certificate is revoked (721 times)");

    let ended_ms = 720_000 + PAUSE_MS;
    assert!(table.has_rejections(ended_ms - 1) && !table.has_rejections(ended_ms));
    let state = list(&mut table, ended_ms)[0].describe_state(ended_ms);
    assert_eq!(state, "Rejected 5 min ago");
    assert_eq!(list(&mut table, 720_000 + DAY_MS - 1).len(), 1);
    assert_eq!(list(&mut table, 720_000 + DAY_MS), []);
}

#[test]
fn dismissal_ends_once_the_instance_has_worked() {
    let mut table = Table::default();
    let mut needs_attention = |start_s: i64, first: Outcome| {
        add(&mut table, id("till", 1), first, start_s * 1000);
        for second in start_s + 1..start_s + 90 {
            let outcome = rejected(AttemptKind::Write);
            add(&mut table, id("till", 1), outcome, second * 1000);
        }

        let now_ms = (start_s + 90) * 1000;
        let instance = merge(&[table.report(now_ms)], &|_, _| Some(80_000), now_ms).remove(0);
        assert_eq!(instance.state, InstanceState::Failing);
        instance.needs_attention()
    };

    let (read, write) = (AttemptKind::Read, AttemptKind::Write);
    assert!(!needs_attention(0, Outcome::Succeeded(write)));
    assert!(!needs_attention(1000, Outcome::Succeeded(read)));
    assert!(needs_attention(2000, Outcome::Succeeded(write)));
}

#[test]
fn dismissed_failure_has_ended_once_it_worked_and_no_other_host_is_rejected() {
    let (read, write) = (AttemptKind::Read, AttemptKind::Write);
    let mut members = [Table::default(), Table::default()];
    let mut has_ended = |member: usize, id, outcome, now_ms| {
        add(&mut members[member], id, outcome, now_ms);
        let reports = members.each_mut().map(|table| table.report(now_ms));
        has_recovered(&reports, |id| id.user == "till", write, 100, now_ms)
    };

    assert!(!has_ended(0, id("till", 1), Outcome::Succeeded(write), 10));
    assert!(!has_ended(
        0,
        id("other", 1),
        Outcome::Succeeded(write),
        110
    ));
    assert!(!has_ended(0, id("till", 1), Outcome::Succeeded(read), 120));
    assert!(!has_ended(0, id("till", 1), rejected(write), 130));
    assert!(!has_ended(0, id("till", 2), Outcome::Succeeded(write), 140));
    assert!(has_ended(1, id("till", 1), Outcome::Succeeded(write), 150));
    assert!(has_ended(1, id("till", 1), rejected(write), 160));
}

#[test]
fn flood_evicts_neither_working_nor_failing_instances() {
    let mut table = Table::default();
    visit(&mut table, id("nightly", 1), 0);

    for step in 0..6000 {
        let now_ms = PAUSE_MS + i64::try_from(step).expect("small") * 20;
        let copy = rejected(AttemptKind::Connection);
        if step % 100 == 0 {
            visit(&mut table, id("till", 1), now_ms);
            add(&mut table, id("till", 2), copy.clone(), now_ms);
            table.add_unidentified(address(3), UnidentifiedReason::NoTls, now_ms);
        }
        if step < 300 {
            continue;
        }

        let (user, host) = (step.to_string(), 100 + step);
        match step % 3 {
            0 => add(&mut table, id("till", host), copy, now_ms),
            1 => add(&mut table, id(&user, host), copy, now_ms),
            _ => visit(&mut table, id("roaming", host), now_ms),
        }
        table.add_unidentified(address(host), UnidentifiedReason::NoTls, now_ms);
    }

    let now_ms = PAUSE_MS + 120_000;
    visit(&mut table, id("new", 1), now_ms);
    let instances = list(&mut table, now_ms);
    assert_eq!(instances.len(), ROWS_MAX);
    let roaming = instances.iter().filter(|one| one.user == "roaming");
    assert_eq!(roaming.count(), USER_ROWS_MAX);

    let state = |user: &str, host| {
        let address = address(host).to_string();
        let mut all = instances.iter();
        let found = all.find(|one| one.user == user && one.address == address);
        found.map(|one| one.state)
    };
    assert_eq!(state("till", 1), Some(InstanceState::Working));
    assert_eq!(state("till", 2), Some(InstanceState::Failing));
    assert_eq!(state("nightly", 1), Some(InstanceState::Disconnected));
    assert_eq!(state("new", 1), Some(InstanceState::Working));

    let unidentified = merge_unidentified(&[table.report(now_ms)], now_ms);
    assert_eq!(unidentified.len(), UNIDENTIFIED_MAX);
    assert!(unidentified.iter().any(|client| client.count == 60));
}

#[test]
fn abandoned_handshakes_are_listed_unless_the_host_got_a_connection() {
    let mut table = Table::default();
    table.row(id("server", 1), 0).record.lock().connect(0);
    table.row(id("shared", 3), 0).record.lock().connect(0);
    for now_ms in [10_000, 20_000, 30_000] {
        visit(&mut table, id("script", 2), now_ms);
        visit(&mut table, id("shared", 3), now_ms);
        for host in [1, 2, 3] {
            table.add_unidentified(
                address(host),
                UnidentifiedReason::HandshakeAbandoned,
                now_ms,
            );
        }
    }

    let listed = merge_unidentified(&[table.report(40_000)], 0);
    let addresses = Vec::from_iter(listed.into_iter().map(|client| client.address));
    assert_eq!(addresses, [address(1).to_string()]);
}

#[test]
fn invalid_tokens_are_listed_if_they_repeat_without_a_new_login() {
    let (mut first, mut second) = (Table::default(), Table::default());
    let login = Outcome::Succeeded(AttemptKind::Connection);
    add(&mut first, id("stale", 1), login.clone(), 0);
    first.add_unidentified(address(3), UnidentifiedReason::InvalidToken, 0);

    for now_ms in [10_000, 20_000, 30_000] {
        for host in [1, 2] {
            first.add_unidentified(address(host), UnidentifiedReason::InvalidToken, now_ms);
        }
        visit(&mut first, id("neighbor", 1), now_ms);
        add(&mut second, id("renewing", 2), login.clone(), now_ms + 100);
    }

    let listed = merge_unidentified(&[first.report(40_000), second.report(40_000)], 0);
    let addresses = Vec::from_iter(listed.into_iter().map(|client| client.address));
    assert_eq!(addresses, [address(1).to_string()]);
}

#[test]
fn connection_counts_for_the_credentials_of_its_requests() {
    let instances = Instances::default();
    let rows = || {
        let all = merge(&[instances.report()], &|_, _| None, 0).into_iter();
        Vec::from_iter(all.map(|one| (one.user, one.connections, one.watchers)))
    };
    let row = |user: &str, connections, watchers| (user.to_owned(), connections, watchers);

    let connection = instances.connect(address(1), Some(("till", "01".to_owned())));
    let mut watchers = connection.count_watchers("till");
    watchers.set(3);
    connection.record("rules", Outcome::Neutral(None), Instant::now());
    assert_eq!(rows(), [row("rules", 1, 0), row("till", 1, 3)]);

    // Only the first name has been accepted from this address.
    connection.reject_login("rules");
    connection.reject_login("guessed");
    drop((watchers, connection));
    assert_eq!(rows(), [row("rules", 0, 0), row("till", 0, 0)]);
    assert!(instances.has_rejections());
    assert_eq!(merge_unidentified(&[instances.report()], 0)[0].count, 1);
}

#[test]
fn lasting_rejection_of_one_exporter_fails_its_instance_although_another_works() {
    let report = |table: &mut Table, exporter_id, is_rejected: bool, now_ms| {
        let rejection = ExportRejection {
            first_revision: 4,
            last_revision: 4,
            reason: ExportFailure::Check,
        };
        let report = ExportReport {
            exporter_id,
            first_revision: 1,
            revision: 4,
            rejections: Vec::from_iter(is_rejected.then_some(rejection)),
        };
        table.add_export(
            InstanceId::new("web", address(1), None),
            "/f/",
            &report,
            now_ms,
        );
    };
    let failure = |tables: &mut [Table; 2], now_ms| {
        let reports = tables.each_mut().map(|table| table.report(now_ms));
        let instances = merge(&reports, &|_, _| None, now_ms);
        instances[0].failure.map(|failure| failure.kind)
    };

    // One working exporter shares the member of the failing one, and one uses another.
    let mut tables = [Table::default(), Table::default()];
    for now_ms in (0..=FAILING_AFTER_MS).step_by(15_000) {
        report(&mut tables[1], 3, false, now_ms);
        report(&mut tables[0], 1, true, now_ms + 1);
        report(&mut tables[0], 2, false, now_ms + 2);
        let expected = (now_ms == FAILING_AFTER_MS).then_some(AttemptKind::Export);
        assert_eq!(failure(&mut tables, now_ms + 2), expected);
    }

    report(&mut tables[0], 1, false, 61_000);
    assert_eq!(failure(&mut tables, 61_000), None);
    assert_eq!(tables[0].exports(61_000).len(), 2);
    assert_eq!(tables[0].exports(200_000), []);
}
