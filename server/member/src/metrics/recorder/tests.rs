//! Tests of the recording over simulated time.

use std::time::Duration;

use kvorum_console_api::LeaderChangeCause;
use kvorum_storage::MemDisk;

use super::*;
use crate::metrics::latency::LatencyHistogram;

const BEGIN: u64 = 1_800_000_000;

/// A second with as many writes as its number, modulo 100, each of 3 ms.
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
        revision: i64::try_from(unix_s - BEGIN).expect("small") * 10,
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
fn a_restart_loses_only_the_time_that_it_takes() {
    let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
    let (mut recorder, file) = Recorder::open(&disk);
    let off = BEGIN + 8 * 3600;
    let on = BEGIN + 8 * 3600 + 300;
    let end = BEGIN + 9 * 3600;
    record(&mut recorder, BEGIN + 1..off + 1);
    write(&mut recorder, &file.expect("the disk works"));

    let (mut recorder, _) = Recorder::open(&disk);
    record(&mut recorder, on + 1..end + 1);
    for span_s in [600, 3600, 6 * 3600, 24 * 3600] {
        let (step_s, points) = recorder.history(end, span_s);
        let step_s = u64::from(step_s);
        assert!(points.len() <= 361, "{span_s} s: {} points", points.len());

        let times: Vec<_> = points.iter().map(|point| point.unix_s).collect();
        let gaps = times.windows(2).filter(|two| two[1] - two[0] != step_s);
        let gaps: Vec<u64> = gaps.map(|two| two[1] - two[0]).collect();
        match span_s {
            600 => assert_eq!(gaps, [0u64; 0]),
            _ => assert!(
                matches!(*gaps, [gap] if gap.abs_diff(300) <= 2 * step_s),
                "{gaps:?}"
            ),
        }

        let begin = end.saturating_sub(span_s).max(BEGIN);
        assert!(times[0] <= begin + 2 * step_s, "{span_s} s: begins late");
        assert!(times.last().expect("some").abs_diff(end) < step_s);

        let mean = points.iter().map(|point| point.puts_per_s).sum::<f64>() / times.len() as f64;
        assert!((45.0..55.0).contains(&mean), "{span_s} s: {mean}");
        let commit = points[1].commit.expect("there were writes");
        assert!((3.0..3.5).contains(&commit.p50_ms), "{commit:?}");
    }
}

#[test]
fn an_interval_that_a_restart_interrupts_is_recorded_as_far_as_it_is_known() {
    let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
    let (mut recorder, file) = Recorder::open(&disk);
    record(&mut recorder, BEGIN + 1..BEGIN + 36);
    write(&mut recorder, &file.expect("the disk works"));

    let (mut recorder, _) = Recorder::open(&disk);
    let minute = |recorder: &Recorder| {
        let (step_s, points) = recorder.history(BEGIN + 60, 24 * 3600);
        assert_eq!((step_s, points.len()), (240, 1));
        points[0].puts_per_s
    };

    // Means of 1 to 35, and of 1 to 60 without the two seconds that are missing.
    assert!((minute(&recorder) - 18.0).abs() < 2.0);
    record(&mut recorder, BEGIN + 38..BEGIN + 61);
    assert!((minute(&recorder) - 30.0).abs() < 2.0);
}

#[test]
fn the_time_of_a_revision_is_known_while_the_member_was_on() {
    let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
    let (mut recorder, _) = Recorder::open(&disk);
    let end = BEGIN + 5 * 3600;
    record(&mut recorder, BEGIN + 1..end + 1);

    let written = |ago_s: u64| i64::try_from(end - BEGIN - ago_s).expect("small") * 10 - 5;
    let time = |recorder: &Recorder, now, revision| recorder.revision_times(now, &[revision])[0];
    for (ago_s, error_s) in [(5, 0), (1000, 10), (4 * 3600, 10)] {
        let at = time(&recorder, end, written(ago_s));
        let late_s = at.expect("recorded") - (end - ago_s);
        assert!(late_s <= error_s, "{ago_s} s ago: {late_s} s late");
    }

    assert_eq!(
        time(&recorder, end + 1, i64::MAX - 1),
        Some(end + 1),
        "just written"
    );

    let later = end + 7200;
    recorder.push(later, &second(later), &gauges(later));
    assert_eq!(
        time(&recorder, later, written(0) + 100),
        None,
        "the member was off"
    );
}

#[test]
fn elections_survive_with_their_reasons() {
    let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
    let (mut recorder, file) = Recorder::open(&disk);
    let causes = [
        LeaderChangeCause::Started,
        LeaderChangeCause::Silent { silent_ms: 1234 },
        LeaderChangeCause::Stopped,
        LeaderChangeCause::SlowDisk,
        LeaderChangeCause::Requested { by: "ada".into() },
        LeaderChangeCause::Damaged,
        LeaderChangeCause::Unknown,
    ];
    let elections: Vec<_> = (600..)
        .zip(causes)
        .map(|(term, cause)| RecordedElection {
            term,
            unix_ms: BEGIN * 1000 + term,
            leader: (term, "edge-1".into()),
            previous: (1, "ä".repeat(13)),
            leaderless_ms: 1300,
            cause,
        })
        .collect();
    for is_new in [true, false] {
        let mut pushed = elections.iter().map(|one| recorder.push_election(one));
        assert!(pushed.all(|added| added == is_new));
    }

    write(&mut recorder, &file.expect("the disk works"));
    assert_eq!(Recorder::open(&disk).0.elections(), elections);
}
