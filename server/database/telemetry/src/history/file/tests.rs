//! The history files of each release, from `tests/fixtures`.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use kvorum_storage::{MemDisk, OpenMode};
use kvorum_tests::process::repo_path;
use kvorum_types::Timestamp;

use super::*;
use crate::history::History;
use crate::history::availability::{Moment, Testimony, find_outages, merge_availability};
use crate::history::election_slot::{self, RecordedElection};

const FILE: &str = METRICS_HISTORY[0];

/// What a history shows.
#[derive(Debug, PartialEq)]
struct Content {
    /// The chart of the number of keys.
    keys: Vec<u32>,
    /// Numbers of the points that have the pressure, and the fsync histogram.
    extended_points: [usize; 2],
    /// Terms of the leader changes.
    terms: Vec<u64>,
    /// Durations of the outages, in milliseconds.
    outages_ms: Vec<u64>,
    hosts: Vec<String>,
}

/// Returns the history file in the fixture of a level, the time of its last point, and its content.
fn fixture(level: u32) -> (Vec<u8>, u64, Content) {
    let tar = Command::new("tar")
        .arg("-xzOf")
        .arg(repo_path(format!("tests/fixtures/level-{level}.tar.gz")))
        .arg("data/metrics-history")
        .output()
        .expect("tar starts");

    let (end_unix_s, keys, extended_points, outages_ms) = match level {
        1 => (
            1_798_686_487,
            vec![0, 0, 0, 2, 2, 2, 2, 3, 3, 3, 3, 3],
            [0, 0],
            vec![],
        ),
        2 => (
            1_798_787_203,
            vec![0, 0, 2, 2, 2, 3, 3, 3, 3, 3, 3],
            [11, 4],
            vec![1256],
        ),
        3 => (
            1_799_090_492,
            vec![0, 0, 0, 2, 4, 4, 4, 6, 6, 6, 6, 6, 6],
            [13, 5],
            vec![1192],
        ),
        _ => (
            1_799_216_979,
            [vec![4; 57], vec![6; 4]].concat(),
            [61, 2],
            vec![730],
        ),
    };
    let content = Content {
        keys,
        extended_points,
        terms: vec![2, 3],
        outages_ms,
        // 0.1.0 records neither outages nor hosts.
        hosts: Vec::from_iter((level > 1).then(|| "data".to_owned())),
    };
    (tar.stdout, end_unix_s, content)
}

fn disk_with(bytes: &[u8]) -> MemDisk {
    let disk = MemDisk::new();
    let file = disk.open(FILE, OpenMode::New).expect("create");
    file.write_at(0, bytes).expect("write");
    file.sync().expect("sync");
    disk.sync_dir().expect("sync");
    disk
}

/// Starts a history on this disk, and returns what it shows at a time.
fn content_at(disk: &MemDisk, unix_s: u64) -> Content {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let (history, _) = History::open(&disk, None);
    let now = Moment {
        uptime: Duration::ZERO,
        time: Timestamp::from_unsigned_s(unix_s),
        is_time_known: true,
        clock_offset_ms: 0,
    };

    let points = history.points(now.time, 60).1;
    assert!(points.iter().all(|point| point.round_trips.is_empty()));
    let with_pressure = points.iter().filter(|point| point.pressure.is_some());
    let with_histogram = points.iter().filter(|point| !point.sync_counts.is_empty());

    let testimony = Testimony {
        records: vec![("data".to_owned(), history.availability(now))],
        voters: 1,
        now: now.time,
    };
    let found = find_outages(&testimony, &[]);
    let pauses = [found.finished, found.pending].concat();
    let availability = merge_availability(&testimony, pauses.clone(), &["data".to_owned()]);
    let hosts = availability.into_iter().flat_map(|merged| merged.hosts);
    let changes = history.leader_changes(&[]);

    Content {
        keys: points.iter().map(|point| point.keys).collect(),
        extended_points: [with_pressure.count(), with_histogram.count()],
        terms: changes.iter().map(|change| change.term).collect(),
        outages_ms: pauses
            .iter()
            .filter_map(|pause| pause.outage.duration_ms)
            .collect(),
        hosts: hosts.map(|host| host.name).collect(),
    }
}

#[test]
fn every_fixture_keeps_its_charts_leader_changes_and_outages() {
    for level in 1..=4 {
        let (bytes, end_unix_s, expected) = fixture(level);
        let disk = disk_with(&bytes);

        assert_eq!(content_at(&disk, end_unix_s), expected, "level {level}");

        let files = disk.dump();
        assert!(matches!(&files[..], [(_, bytes)] if bytes.starts_with(&FORMAT.magic)));
        assert_eq!(content_at(&disk, end_unix_s), expected, "level {level}");
    }
}

#[test]
fn interrupted_conversion_is_repeated() {
    let (bytes, end_unix_s, expected) = fixture(2);
    let steps = {
        let disk = disk_with(&bytes);
        let before = disk.ops();
        open(&disk);
        disk.ops() - before
    };
    assert!(steps > 5, "{steps}");

    for step in 0..steps {
        let disk = disk_with(&bytes);
        disk.cut_power_at(step);
        open(&disk);

        let disk = disk.crash(step);
        assert_eq!(content_at(&disk, end_unix_s), expected, "step {step}");
        assert_eq!(disk.list().expect("list"), [FILE], "step {step}");
    }
}

#[test]
fn full_disk_postpones_the_conversion() {
    let (bytes, end_unix_s, expected) = fixture(2);
    let disk = disk_with(&bytes);
    disk.fill_at_write(1);

    assert_eq!(content_at(&disk, end_unix_s), expected);
    assert!(disk.dump() == [(FILE.to_owned(), bytes)]);
}

#[test]
fn file_of_unknown_format_stays_beside_a_new_one() {
    let (mut bytes, ..) = fixture(3);
    bytes[7] = FORMAT_VERSION + 1;
    let disk = disk_with(&bytes);

    let point = [1; SLOT_DATA_BYTES];
    let (_, file) = open(&disk);
    file.expect("a file").write(0, &[point]).expect("write");

    assert_eq!(open(&disk).0[0], point);
    assert!(disk.dump().contains(&(FILE.to_owned(), bytes)));
}

#[test]
fn conversion_keeps_the_latest_elections_of_the_first_release() {
    let mut slots = vec![[0; SLOT_DATA_BYTES]; format_3::FORMAT.slots];
    for term in 300..600 {
        slots[FIRST_ELECTION + term % 512] = election_slot::encode(&RecordedElection {
            term: term as u64,
            ..RecordedElection::default()
        });
    }

    let converted = format_3::convert(&slots);

    for term in 344..600 {
        let election = election_slot::decode(&converted[election_slot_number(term)]);
        assert_eq!(election.map(|election| election.term), Some(term));
    }
    let journal = converted[FIRST_JOURNAL..].as_flattened();
    assert!(journal.iter().all(|byte| *byte == 0));
}
