//! The verdicts on sites whose fault is known.

use super::slowness::{Cause, diagnose, disk_speed};
use super::space;
use crate::{
    DiskReport, ErrorRate, Finding, Forecast, HistoryPoint, HistoryResponse, LatencyQuantiles,
    MemberId, MemberReport, MemberResponse, Pressure, RoundTrip, SpaceSample, Verdict,
};

const MB: u64 = 1_000_000;
const DAY_S: u64 = 86_400;

fn member<T>(number: u64, report: Option<T>) -> MemberReport<T> {
    MemberReport {
        member_id: MemberId(number),
        member_name: format!("kv{number}"),
        is_self: false,
        response: report.map_or(
            MemberResponse::Missing(String::new()),
            MemberResponse::Report,
        ),
    }
}

const fn latency(ms: f64) -> LatencyQuantiles {
    LatencyQuantiles {
        p50_ms: ms,
        p99_ms: ms,
    }
}

/// Returns a minute of three members. kv1 leads, and its writes take `commit_ms`. `fault` changes each point of a member.
fn site(commit_ms: f64, fault: impl Fn(u64, &mut HistoryPoint)) -> HistoryResponse {
    let point = |number: u64, unix_s| {
        let peers = (1..=3).filter(|peer| u64::from(*peer) != number);
        let mut point = HistoryPoint {
            unix_s,
            is_leader: number == 1,
            commit: (number == 1).then_some(latency(commit_ms)),
            sync: Some(latency(2.0)),
            pressure: Some(Pressure::default()),
            round_trips: peers.map(|peer| RoundTrip { peer, ms: 0.3 }).collect(),
            ..HistoryPoint::default()
        };
        fault(number, &mut point);
        point
    };
    let minute = |number| (1..=60).map(|unix_s| point(number, unix_s)).collect();

    HistoryResponse {
        end_unix_s: 60,
        step_s: 1,
        members: Vec::from_iter((1..=3).map(|number| member(number, Some(minute(number))))),
        unreachable: Vec::new(),
    }
}

fn starve(point: &mut HistoryPoint) {
    point.pressure = Some(Pressure {
        cpu_percent: 80.0,
        io_percent: 2.0,
    });
}

/// Returns the cause with its member, and the verdict on the disks.
fn judge(history: &HistoryResponse) -> (Option<(Cause, u64)>, Verdict) {
    let cause = diagnose(history, None).cause;
    let number = |name: String| name[2..].parse().expect("the name ends with a number");
    (
        cause.map(|(cause, name)| (cause, number(name))),
        disk_speed(history, None).verdict,
    )
}

#[test]
fn starved_cpu_is_not_blamed_on_the_disk_or_the_network() {
    for (fsync_ms, disk) in [(2.0, Verdict::Good), (300.0, Verdict::Unknown)] {
        let history = site(400.0, |number, point| {
            if number == 1 {
                starve(point);
                point.sync = Some(latency(fsync_ms));
                point.round_trips.iter_mut().for_each(|one| one.ms = 200.0);
            }
        });
        assert_eq!(judge(&history), (Some((Cause::Cpu, 1)), disk));
    }
}

#[test]
fn slow_disk_has_one_p99_in_both_verdicts() {
    let history = site(400.0, |number, point| match number {
        1 => point.sync = Some(latency(300.0)),
        2 => starve(point),
        _ => {}
    });

    assert_eq!(judge(&history), (Some((Cause::Disk, 1)), Verdict::Warning));
    for finding in [diagnose(&history, None).finding, disk_speed(&history, None)] {
        assert!(finding.text.contains("the fsync p99 of kv1 is 300 ms"));
    }
}

#[test]
fn short_stall_of_the_disk_is_not_outvoted_by_a_busy_host() {
    let history = site(120.0, |_, point| {
        if point.unix_s <= 10 {
            point.commit = point.commit.and(Some(latency(900.0)));
            point.sync = Some(latency(800.0));
        } else {
            point.sync = Some(latency(110.0));
            starve(point);
        }
    });
    assert_eq!(judge(&history), (Some((Cause::Disk, 1)), Verdict::Warning));
}

#[test]
fn slow_link_counts_only_if_the_quorum_needs_it() {
    let slow = |links: usize| {
        site(400.0, |number, point| {
            if number == 1 {
                (point.round_trips.iter_mut().take(links)).for_each(|one| one.ms = 350.0);
            }
        })
    };
    assert_eq!(judge(&slow(2)), (Some((Cause::Network, 1)), Verdict::Good));
    assert_eq!(judge(&slow(1)), (None, Verdict::Good));
}

#[test]
fn member_that_is_busy_with_requests_blames_the_load() {
    let history = site(400.0, |_, point| {
        starve(point);
        point.cpu_percent = 190.0;
        point.requests.put = 9000.0;
    });
    assert_eq!(judge(&history).0, Some((Cause::Load, 1)));

    let history = site(900.0, |_, point| {
        point.sync = Some(latency(800.0));
        point.cpu_percent = 90.0;
        point.requests.range = 9000.0;
    });
    assert_eq!(judge(&history), (Some((Cause::Disk, 1)), Verdict::Warning));
}

#[test]
fn disk_that_makes_writes_slow_is_not_fast_enough() {
    let history = site(130.0, |_, point| point.sync = Some(latency(60.0)));
    assert_eq!(judge(&history), (Some((Cause::Disk, 1)), Verdict::Warning));
}

#[test]
fn earlier_writes_say_nothing_about_blocked_ones() {
    let history = site(3.0, |_, point| {
        if point.unix_s > 50 {
            point.commit = None;
            point.errors = vec![ErrorRate {
                code: 14,
                per_s: 1.0,
            }];
        }
    });
    assert_eq!(diagnose(&history, None).finding.verdict, Verdict::Unknown);
}

#[test]
fn missing_metrics_are_never_good_and_name_no_cause() {
    let verdicts = |history: &HistoryResponse| {
        [diagnose(history, None).finding, disk_speed(history, None)].map(|one| one.verdict)
    };

    let mut history = site(3.0, |_, _| {});
    assert_eq!(verdicts(&history), [Verdict::Good; 2]);
    history.members[2] = member(3, None);
    assert_eq!(verdicts(&history), [Verdict::Unknown; 2]);
    assert_eq!(verdicts(&HistoryResponse::default()), [Verdict::Unknown; 2]);

    let mut history = site(400.0, |_, point| {
        point.sync = Some(latency(300.0));
        point.pressure = None;
    });
    history.members[2] = member(3, None);
    assert_eq!(diagnose(&history, None).finding.verdict, Verdict::Warning);
    assert_eq!(judge(&history), (None, Verdict::Unknown));
}

/// Returns the disk of a member with a quota of 2000 MB. `state` gives the lasting, the history's and the free megabytes.
fn disk_after(seconds: u64, state: impl Fn(u64) -> [u64; 3]) -> DiskReport {
    let samples = Vec::from_iter((0..=seconds).step_by(5).map(|at_s| {
        let [lasting_bytes, history_bytes, free_bytes] = state(at_s).map(|mb| mb * MB);
        SpaceSample {
            at_s,
            lasting_bytes,
            history_bytes,
            free_bytes: Some(free_bytes),
            reserved_bytes: 0,
        }
    }));
    DiskReport {
        forecast: Some(Forecast::default().next(&samples, 2000 * MB)),
        ..DiskReport::default()
    }
}

fn space_after(seconds: u64, state: impl Fn(u64) -> [u64; 3]) -> Finding {
    space::verdict(&[member(1, Some(disk_after(seconds, state)))], &[])
}

#[test]
fn leak_after_a_quiet_day_gives_its_own_time() {
    let leak = |at_s: u64| [10 + 10 * at_s.saturating_sub(DAY_S), 0, 50_000];
    assert_eq!(
        space_after(DAY_S, leak),
        Verdict::Good.because(
            "At the growth of the last 24 hours, neither a disk nor the quota will be full within 30 days."
        )
    );
    assert_eq!(space_after(DAY_S + 5, leak).verdict, Verdict::Unknown);
    assert_eq!(
        space_after(DAY_S + 80, leak),
        Verdict::Warning.because(
            "At the growth of the last minute, the quota will be full in about 2 minutes."
        )
    );

    let log = |at_s: u64| [10, 0, 50_000 - at_s.saturating_sub(DAY_S)];
    let young = space_after(DAY_S + 3600, log);
    assert_eq!(young.verdict, Verdict::Unknown);
    assert!(
        young
            .text
            .contains("the disk of kv1 will be full in about 13 hours")
    );
    assert_eq!(space_after(DAY_S + 16_000, log).verdict, Verdict::Warning);
}

#[test]
fn leak_after_a_deletion_gets_no_promise() {
    let size = |at_s: u64| {
        if at_s < 40_000 {
            1500
        } else {
            100 + at_s.saturating_sub(DAY_S) / 12
        }
    };
    let verdict = |seconds| space_after(seconds, |at_s| [size(at_s), 0, 50_000]).verdict;
    assert_eq!(
        [verdict(DAY_S), verdict(DAY_S + 600)],
        [Verdict::Good, Verdict::Unknown]
    );
}

#[test]
fn growth_between_two_compactions_is_no_warning() {
    let sawtooth = |at_s: u64| [550 + at_s % 3600 / 8, 0, 50_000];
    assert_eq!(
        space_after(3 * 3600 - 5, sawtooth).verdict,
        Verdict::Unknown
    );
}

#[test]
fn import_temporary_files_and_history_are_no_leak() {
    let verdict = |state: fn(u64) -> [u64; 3]| space_after(36_000, state).verdict;

    assert_eq!(
        verdict(|at_s| [10 + at_s / 30_000 * 1500, 0, 5000]),
        Verdict::Good
    );
    assert_eq!(
        verdict(|at_s| [10, 0, 5000 - at_s % 10 * 100]),
        Verdict::Good
    );
    assert!(!verdict(|at_s| [10, at_s / 40, 2000 - 2 * (at_s / 40)]).is_bad());
}

#[test]
fn first_fill_of_a_new_site_gives_no_warning_after_its_end() {
    for seconds in (5..1200).step_by(5) {
        let finding = space_after(seconds, |at_s| [at_s.min(260), 0, 50_000]);
        assert!(!finding.verdict.is_bad(), "{seconds} s: {finding:?}");
    }

    let leak = space_after(360, |at_s| [at_s, 0, 50_000]);
    assert_eq!(leak.verdict, Verdict::Warning);
}

#[test]
fn space_is_unknown_without_a_forecast_of_every_member() {
    let quiet = || member(1, Some(disk_after(3600, |_| [10, 0, 5000])));
    assert_eq!(space::verdict(&[quiet()], &[]).verdict, Verdict::Good);

    let (young, older_release) = (disk_after(300, |_| [10, 0, 5000]), DiskReport::default());
    for other in [None, Some(young), Some(older_release)] {
        let finding = space::verdict(&[quiet(), member(2, other)], &[]);
        assert_eq!(finding.verdict, Verdict::Unknown);
        assert!(finding.text.contains("kv2"), "{finding:?}");
    }
    assert_eq!(space::verdict(&[], &[]).verdict, Verdict::Unknown);
}
