//! Recorder tests with simulated time.

use std::time::Duration;

use kvorum_admin_api::{Latency, LeaderChangeCause, Pressure, Rate, RoundTrip};
use kvorum_core::MemberId;
use kvorum_storage::{MemDisk, SlotFile};

use super::election_slot::RecordedElection;
use super::interval::{IntervalTotals, SecondTotals};
use super::*;
use crate::metrics::latency::LatencyHistogram;

const START: u64 = 1_800_000_000;

/// Returns a sample with `unix_s % 100` writes of 3 ms each.
fn second(unix_s: u64) -> SecondTotals {
    let latency = LatencyHistogram::default();
    for _ in 0..unix_s % 100 {
        latency.record(Duration::from_millis(3));
    }
    SecondTotals {
        puts: unix_s % 100,
        commit: latency.take(),
        ..SecondTotals::default()
    }
}

fn gauges(unix_s: u64) -> Gauges {
    Gauges {
        keys: u32::try_from(unix_s - START).expect("small") * 10,
        db_size: 1 << 30,
        ..Gauges::default()
    }
}

fn record(recorder: &mut Recorder, seconds: std::ops::Range<u64>) {
    for unix_s in seconds {
        recorder.push(unix_s, &second(unix_s), &gauges(unix_s));
    }
}

fn write(recorder: &mut Recorder, file: &SlotFile) {
    for (first, slots) in recorder.take_unwritten() {
        file.write(first, &slots).expect("the disk works");
    }
}

#[test]
#[ignore = "slow tier"]
fn restart_loses_only_downtime() {
    let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
    let (mut recorder, file) = Recorder::open(&disk);
    let stopped = START + 8 * 3600;
    let restarted = START + 8 * 3600 + 300;
    let end = START + 9 * 3600;
    record(&mut recorder, START + 1..stopped + 1);
    write(&mut recorder, &file.expect("the disk works"));

    let (mut recorder, _) = Recorder::open(&disk);
    record(&mut recorder, restarted + 1..end + 1);
    for span_s in [600, 3600, 6 * 3600, 24 * 3600] {
        let (step_s, points) = recorder.select(end, span_s).finish();
        let step_s = u64::from(step_s);
        assert!(points.len() <= 361, "{span_s} s: {} points", points.len());

        let times: Vec<_> = points.iter().map(|point| point.unix_s).collect();
        let gaps: Vec<u64> = times
            .windows(2)
            .filter(|pair| pair[1] - pair[0] != step_s)
            .map(|pair| pair[1] - pair[0])
            .collect();
        match span_s {
            600 => assert_eq!(gaps, [0u64; 0]),
            _ => assert!(
                matches!(*gaps, [gap] if gap.abs_diff(300) <= 2 * step_s),
                "{gaps:?}"
            ),
        }

        let start = end.saturating_sub(span_s).max(START);
        assert!(times[0] <= start + 2 * step_s, "{span_s} s: starts late");
        assert!(times.last().expect("some").abs_diff(end) < step_s);

        let mean = points.iter().map(|point| point.puts_per_s).sum::<f64>() / times.len() as f64;
        assert!((45.0..55.0).contains(&mean), "{span_s} s: {mean}");
        let commit = points[1].commit.expect("there were writes");
        assert!((3.0..3.5).contains(&commit.p50_ms), "{commit:?}");
    }
}

#[test]
fn records_interval_interrupted_by_restart() {
    let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
    let (mut recorder, file) = Recorder::open(&disk);
    record(&mut recorder, START + 1..START + 36);
    write(&mut recorder, &file.expect("the disk works"));

    let (mut recorder, _) = Recorder::open(&disk);
    let minute = |recorder: &Recorder| {
        let (step_s, points) = recorder.select(START + 60, 24 * 3600).finish();
        assert_eq!((step_s, points.len()), (240, 1));
        points[0].puts_per_s
    };

    // Means of 1 to 35, and of 1 to 60 without the two seconds that are missing.
    assert!((minute(&recorder) - 18.0).abs() < 2.0);
    record(&mut recorder, START + 38..START + 61);
    assert!((minute(&recorder) - 30.0).abs() < 2.0);
}

#[test]
fn elections_survive_restart() {
    let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
    let (mut recorder, file) = Recorder::open(&disk);
    let causes = [
        LeaderChangeCause::Started,
        LeaderChangeCause::Unresponsive { duration_ms: 1234 },
        LeaderChangeCause::Stopped,
        LeaderChangeCause::SlowDisk,
        LeaderChangeCause::Requested { by: "ada".into() },
        LeaderChangeCause::Corrupt,
        LeaderChangeCause::Unknown,
    ];
    let elections: Vec<_> = (600..)
        .zip(causes)
        .map(|(term, cause)| RecordedElection {
            term,
            unix_ms: START * 1000 + term,
            leader: (term, "edge-1".into()),
            previous: (1, "ä".repeat(13)),
            leaderless_ms: 1300,
            cause,
        })
        .collect();
    for is_new in [true, false] {
        let mut pushed = elections
            .iter()
            .map(|election| recorder.push_election(election));
        assert!(pushed.all(|added| added == is_new));
    }

    write(&mut recorder, &file.expect("the disk works"));
    assert_eq!(Recorder::open(&disk).0.elections(), elections);
}

#[test]
fn availability_journal_survives_restart_beside_elections() {
    let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
    let (mut recorder, file) = Recorder::open(&disk);
    let election = RecordedElection {
        term: 300,
        ..RecordedElection::default()
    };

    let mut journal = recorder.journal().to_vec();
    journal[0][0] = 1;
    recorder.set_journal(&journal);
    assert!(recorder.has_new_event());

    recorder.push_election(&election);
    write(&mut recorder, &file.expect("the disk works"));

    let (recorder, _) = Recorder::open(&disk);
    assert_eq!(recorder.journal()[0], journal[0]);
    assert_eq!(recorder.elections(), [election]);
}

/// Returns a sample in which every newer metric is set.
fn busy_second() -> SecondTotals {
    let latency = LatencyHistogram::default();
    latency.record(Duration::from_micros(250));
    let mut errors = [0; 17];
    (errors[3], errors[7], errors[11], errors[14]) = (1, 45, 2, 3);
    let round_trip = |peer: u16| RoundTrip {
        peer,
        ms: f64::from(peer) / 4.0,
    };

    SecondTotals {
        requests: [1, 2, 3, 4, 5, 6, 70_000],
        errors,
        read: latency.take(),
        cpu_us: 1_250_000,
        client_bytes: [10, 20],
        peer_bytes: [30, 4_000_000_000],
        round_trips: (1..=6).map(round_trip).collect(),
        ..second(START + 7)
    }
}

#[test]
fn slot_holds_every_metric() {
    let mut totals = IntervalTotals::default();
    totals.add(&busy_second(), 1);
    let point = totals.finish(START + 7, 1, &gauges(START + 7));
    let slot = point_slot::encode(&point);

    let expected = HistoryPoint {
        resolution_s: 0,
        ..point.clone()
    };
    assert_eq!(point_slot::decode(&slot), Some(expected));

    let codes: Vec<_> = point.errors.iter().map(|error| error.name()).collect();
    assert_eq!(codes, ["PermissionDenied", "Unavailable", "OutOfRange"]);
    assert_eq!((point.errors_per_s, point.cpu_percent), (51.0, 125.0));
    assert_eq!(point.round_trips[0].peer, 6);
}

/// Returns a sample of a member with two peers on a starved host, with writes and fsyncs of these milliseconds.
fn second_with(latencies_ms: &[u64]) -> SecondTotals {
    let latency = LatencyHistogram::default();
    for ms in latencies_ms {
        latency.record(Duration::from_millis(*ms));
    }

    let counts = latency.take();
    SecondTotals {
        commit: counts.clone(),
        sync: counts,
        stalled_us: Some([800_000, 20_000]),
        round_trips: vec![
            RoundTrip { peer: 1, ms: 2.0 },
            RoundTrip { peer: 2, ms: 1.0 },
        ],
        ..SecondTotals::default()
    }
}

fn point_of(second: &SecondTotals) -> HistoryPoint {
    let mut totals = IntervalTotals::default();
    totals.add(second, 1);
    HistoryPoint {
        resolution_s: 0,
        ..totals.finish(START + 1, 1, &gauges(START + 1))
    }
}

#[test]
fn slot_holds_fsync_histogram_and_pressure_at_any_cluster_size() {
    for peers in 0..=8 {
        let mut second = second_with(&[1, 3, 3, 3, 3, 12, 50, 50, 200, 800]);
        second.round_trips = (1..=peers)
            .map(|peer| RoundTrip { peer, ms: 1.0 })
            .collect();
        let point = point_of(&second);
        assert_eq!(point.sync_counts.iter().sum::<u32>(), 10);
        assert!(point.pressure.is_some());

        assert_eq!(point_slot::decode(&point_slot::encode(&point)), Some(point));
    }
}

#[test]
fn merged_points_have_the_quantiles_of_their_samples_after_a_restart() {
    // Four minutes of five writes per second. In the last one, `slow` seconds have an additional write of 800 ms.
    let p99s_ms = |slow: u64| {
        let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
        let (mut recorder, file) = Recorder::open(&disk);
        for age_s in (0..240).rev() {
            let mut latencies_ms = vec![3; 5];
            latencies_ms.extend((age_s < slow).then_some(800));
            recorder.push(
                START + 240 - age_s,
                &second_with(&latencies_ms),
                &gauges(START),
            );
        }
        write(&mut recorder, &file.expect("the disk works"));

        let (_, points) = Recorder::open(&disk)
            .0
            .select(START + 240, 24 * 3600)
            .finish();
        assert_eq!(points.len(), 1);
        let pressure = Pressure {
            cpu_percent: 80.0,
            io_percent: 2.0,
        };
        assert_eq!(points[0].pressure, Some(pressure));
        [points[0].commit, points[0].sync].map(|latency| latency.expect("samples").p99_ms)
    };

    // Either number of slow writes determines the p99 of the last minute, but only 30 that of all four.
    assert_eq!(p99s_ms(5).map(Latency::bucket), [Latency::bucket(3.0); 2]);
    assert_eq!(
        p99s_ms(30).map(Latency::bucket),
        [Latency::bucket(800.0); 2]
    );
}

#[test]
fn one_write_in_an_hour_has_a_rate() {
    let mut recorder = Recorder::open(&(Arc::new(MemDisk::new()) as Arc<dyn Disk>)).0;
    let start = START.next_multiple_of(3360);
    for unix_s in start + 1..=start + 3360 {
        let second = SecondTotals {
            puts: u64::from(unix_s == start + 1),
            ..SecondTotals::default()
        };
        recorder.push(unix_s, &second, &gauges(unix_s));
    }

    let (step_s, points) = recorder.select(start + 3360, 14 * 86_400).finish();
    assert_eq!((points[0].puts_per_s * f64::from(step_s)).round(), 1.0);
}

#[test]
fn minutes_before_a_failure_outlive_the_rings_and_a_crash_loop() {
    let open = || Recorder::open(&(Arc::new(MemDisk::new()) as Arc<dyn Disk>)).0;
    let (mut recorder, mut peer) = (open(), open());
    let (failed, end) = (START + 1003, START + 2400);
    for now in START + 1..=end {
        let is_up = now <= failed || now > failed + 400 || (now - failed) % 30 > 20;
        if is_up {
            record(&mut peer, now..now + 1);
            recorder.peers.push(MemberId(2), &peer.latest_slot());
        }

        recorder.peers.set_status(MemberId(2), "b", is_up, now);
        record(&mut recorder, now..now + 1);
    }

    let rates = |points: &[HistoryPoint]| -> Vec<_> {
        points
            .iter()
            .map(|point| (point.puts_per_s as u64, point.resolution_s))
            .collect()
    };
    let exact: Vec<_> = (failed - 60..=failed).map(|at| (at % 100, 1)).collect();
    let copy = recorder
        .peers
        .select(failed, 60, 0, &[2])
        .remove(0)
        .finish();
    assert_eq!((&*copy.name, rates(&copy.points)), ("b", exact.clone()));
    assert_eq!(rates(&recorder.select(failed, 60).finish().1), exact);

    // Earlier times have only the coarser points, at the same step.
    let copy = recorder
        .peers
        .select(START + 220, 19, 0, &[])
        .remove(0)
        .finish();
    let coarse = [[(5, 10); 10], [(15, 10); 10]].concat();
    assert_eq!(rates(&copy.points), coarse);
    assert_eq!(rates(&recorder.select(START + 220, 19).finish().1), coarse);
}

#[test]
fn cluster_activity_includes_only_peers_that_still_report() {
    let mut recorder = Recorder::open(&(Arc::new(MemDisk::new()) as Arc<dyn Disk>)).0;
    recorder.push(START + 1, &busy_second(), &gauges(START + 1));
    let slot = recorder.latest_slot();
    recorder.peers.push(MemberId(2), &slot);
    let activity = recorder.cluster_activity();
    let top_error = activity.top_error.map(|error| (error.name(), error.per_s));
    assert_eq!(
        (
            activity.members,
            activity.requests.put,
            activity.errors_per_s
        ),
        (2, 4.0, 102.0)
    );
    assert_eq!(top_error, Some(("PermissionDenied", 90.0)));

    record(&mut recorder, START + 2..START + 9);
    assert_eq!(recorder.cluster_activity().members, 1);
}

fn open_in_memory() -> (Arc<dyn Disk>, History, HistoryWriter) {
    let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
    let (history, writer) = History::open(&disk, None);
    (disk, history, writer)
}

fn push_puts(recorder: &mut Recorder, unix_s: u64, puts: u64) {
    let second = SecondTotals {
        puts,
        ..SecondTotals::default()
    };
    recorder.push(unix_s, &second, &Gauges::default());
}

fn count_puts(points: &[HistoryPoint], step_s: u32) -> f64 {
    let rate = Rate::of(points, step_s.into(), &|point| Some(point.puts_per_s));
    rate.count
}

#[test]
fn every_span_has_the_same_count_despite_restarts_delays_and_a_freeze() {
    let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
    let mut recorder = Recorder::open(&disk).0;
    let mut count = 0;
    for run in [13..=95, 98..=200, 331..=480] {
        let file;
        (recorder, file) = Recorder::open(&disk);
        for second in run.filter(|second| !(355..430).contains(second) && *second != 123) {
            let puts = if second == 430 { 0 } else { second % 7 * 50 };
            push_puts(&mut recorder, START + second, puts);
            count += puts;
        }
        write(&mut recorder, &file.expect("the disk works"));
    }

    for span_s in [600, 3600, 6 * 3600, 86_400, 14 * 86_400] {
        let (step_s, points) = recorder.select(START + 480, span_s).finish();
        let shown = count_puts(&points, step_s);
        assert!(
            (shown / count as f64 - 1.0).abs() < 0.01,
            "{span_s} s: {shown} of {count}"
        );
    }
}

#[test]
fn points_of_a_removed_member_outlast_every_member_that_has_known_it() {
    const REMOVED: MemberId = MemberId(2);
    let end_unix_s = START + 7 * 3600;

    // Its load is older than all but the last tier of a copy.
    let (_, removed, _) = open_in_memory();
    for unix_s in (START + 1..=START + 90).chain(end_unix_s - 9..=end_unix_s) {
        push_puts(
            &mut removed.recorder.lock(),
            unix_s,
            100 * u64::from(unix_s <= START + 90),
        );
    }

    let (_, witness, _) = open_in_memory();
    witness.import_points(Some(REMOVED), &removed.export_points(None, 0));
    witness.set_peer_status(REMOVED, "b", true, Timestamp::from_unsigned_s(end_unix_s));

    let (disk, successor, mut writer) = open_in_memory();
    let metrics = crate::metrics::MemberMetrics::new(&prometheus::Registry::new());
    successor.import_points(Some(REMOVED), &witness.export_points(Some(REMOVED), 0));
    writer.tick(&successor, &metrics, true);
    assert_eq!(
        disk.list().expect("list").len(),
        1,
        "the feature level is too low"
    );
    successor.save_copies();
    writer.tick(&successor, &metrics, false);

    let (restarted, _) = History::open(&disk, None);
    let end = Timestamp::from_unsigned_s(end_unix_s);
    for span_s in [86_400, 14 * 86_400] {
        let copies = restarted.peer_histories(end, span_s, Timestamp::from_unix_s(0), &[]);
        let count = count_puts(&copies[0].points, restarted.points(end, span_s).0);
        assert_eq!((&*copies[0].name, (count / 100.0).round()), ("b", 90.0));
    }
}
