//! Tests of the log on a simulated disk: acknowledged entries survive crashes and corruption is detected.

mod corruption;
mod crash;
mod real;
mod repair;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use kvorum_core::raft_log::{Entry, EntryKind, HardState, LogBatch, LogRead};
use kvorum_test_support::seeds;

use super::{BLOCK, RaftLog, RaftLogOptions, RecoveredLog};
use crate::disk::{Disk, MemDisk};
use crate::error::StorageError;
use crate::state_store::RecordFormat;

const SEGMENT: u64 = 8 * BLOCK as u64;

fn options() -> RaftLogOptions {
    RaftLogOptions {
        segment_bytes: SEGMENT,
        seed: 7,
        applied: None,
        base: None,
    }
}

fn open(disk: &MemDisk) -> Result<(RaftLog, RecoveredLog), StorageError> {
    RaftLog::open(Arc::new(disk.clone()), options())
}

fn entry(index: u64, term: u64, len: usize) -> Entry {
    let byte = (index % 251) as u8 ^ term as u8;
    Entry {
        index,
        term,
        kind: EntryKind::Normal,
        data: Bytes::from(vec![byte; len]),
    }
}

fn batch(entries: Vec<Entry>) -> LogBatch {
    LogBatch {
        number: 0,
        entries,
        hard_state: None,
    }
}

fn state(term: u64, vote: u64, commit: u64) -> HardState {
    HardState { term, vote, commit }
}

fn append_one(log: &mut RaftLog, index: u64, len: usize) {
    log.append(&[batch(vec![entry(index, 1, len)])])
        .expect("append");
}

fn indices(recovered: &RecoveredLog) -> Vec<u64> {
    recovered.entries.iter().map(|e| e.index).collect()
}

#[test]
fn empty_disk_yields_empty_log() {
    let (log, recovered) = open(&MemDisk::new()).expect("open");
    assert_eq!(log.last_index(), 0);
    assert!(recovered.entries.is_empty());
    assert_eq!(recovered.hard_state, HardState::default());
    assert_eq!(recovered.base, (0, 0));
    assert!(recovered.torn.is_none());
}

#[test]
fn batches_round_trip() {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk).expect("open");
    let mut kinds = vec![entry(1, 1, 0), entry(2, 1, 5000), entry(3, 2, 17)];
    kinds[1].kind = EntryKind::ConfChange;
    kinds[2].kind = EntryKind::ConfChangeV2;

    let batches = [
        LogBatch {
            number: 1,
            entries: kinds.clone(),
            hard_state: Some(state(2, 9, 1)),
        },
        LogBatch {
            number: 2,
            entries: vec![entry(4, 2, 1)],
            hard_state: Some(state(2, 9, 4)),
        },
    ];
    let stats = log.append(&batches).expect("append");
    assert_eq!((stats.frames, stats.bytes), (1, 2 * BLOCK as u64));

    kinds.push(entry(4, 2, 1));
    for _ in 0..3 {
        let (log, recovered) = open(&disk.killed()).expect("reopen");
        assert_eq!(recovered.entries, kinds);
        assert_eq!(recovered.hard_state, state(2, 9, 4));
        assert_eq!(log.last_index(), 4);
    }
}

#[test]
fn append_syncs_once_for_all_batches() {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk).expect("open");
    let before = disk.syncs();
    let batches: Vec<LogBatch> = (1..=20).map(|i| batch(vec![entry(i, 1, 10)])).collect();
    log.append(&batches).expect("append");
    assert_eq!(disk.syncs() - before, 1);
}

#[test]
fn empty_append_writes_nothing() {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk).expect("open");
    let before = disk.ops();
    log.append(&[]).expect("append");
    log.append(&[LogBatch::default()]).expect("append");
    assert_eq!(disk.ops(), before);
}

#[test]
fn lower_index_replaces_tail() {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk).expect("open");
    log.append(&[batch((1..=6).map(|i| entry(i, 1, 9)).collect())])
        .expect("append");
    log.append(&[batch(vec![entry(4, 2, 9)])]).expect("append");
    log.append(&[batch(vec![entry(5, 2, 9)])]).expect("append");

    let (_, recovered) = open(&disk.killed()).expect("reopen");
    let terms: Vec<_> = recovered
        .entries
        .iter()
        .map(|e| (e.index, e.term))
        .collect();
    assert_eq!(terms, [(1, 1), (2, 1), (3, 1), (4, 2), (5, 2)]);
}

#[test]
fn rejects_out_of_order_append() {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk).expect("open");
    append_one(&mut log, 1, 10);
    let before = disk.ops();
    let bad = [
        batch(vec![entry(3, 1, 1)]),
        batch(vec![entry(0, 1, 1)]),
        batch(vec![entry(2, 0, 1)]),
        batch(vec![entry(2, 1, 1), entry(4, 1, 1)]),
        batch(vec![entry(2, 1, 1), entry(2, 1, 1)]),
        batch(vec![entry(2, 3, 1), entry(3, 2, 1)]),
        LogBatch {
            number: 1,
            entries: vec![],
            hard_state: Some(state(1, 1, 2)),
        },
    ];

    for batch in bad {
        let error = log
            .append(std::slice::from_ref(&batch))
            .expect_err("should be rejected");
        assert!(matches!(error, StorageError::OutOfOrder(_)), "{error}");
    }

    assert_eq!(disk.ops(), before);
    append_one(&mut log, 2, 10);
}

#[test]
fn replays_multiple_segments() {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk).expect("open");
    (1..=50).for_each(|i| append_one(&mut log, i, 3000));
    assert!(log.segments() > 5);
    let (_, recovered) = open(&disk.killed()).expect("reopen");
    assert_eq!(indices(&recovered), (1..=50).collect::<Vec<_>>());
}

#[test]
fn oversized_batch_gets_own_segment() {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk).expect("open");
    append_one(&mut log, 1, 10);
    append_one(&mut log, 2, 5 * SEGMENT as usize);
    append_one(&mut log, 3, 10);

    let (_, recovered) = open(&disk.killed()).expect("reopen");
    assert_eq!(
        recovered.entries,
        [
            entry(1, 1, 10),
            entry(2, 1, 5 * SEGMENT as usize),
            entry(3, 1, 10)
        ]
    );

    log.release(2);
    log.preallocate_segment().expect("prepare");
    let (_, recovered) = open(&disk.killed()).expect("reopen");
    assert_eq!(recovered.entries, [entry(3, 1, 10)]);
}

#[test]
fn release_keeps_hard_state() {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk).expect("open");
    let first = LogBatch {
        number: 1,
        entries: vec![entry(1, 3, 10)],
        hard_state: Some(state(3, 8, 1)),
    };
    log.append(&[first]).expect("append");
    (2..=100).for_each(|i| {
        log.append(&[batch(vec![entry(i, 3, 3000)])])
            .expect("append");
        log.release(i.saturating_sub(20));
        log.preallocate_segment().expect("prepare");
    });

    let files = disk.list().expect("list").len();
    assert!(files <= 7, "{files} files");
    let (_, recovered) = open(&disk.killed()).expect("reopen");
    assert_eq!(recovered.hard_state, state(3, 8, 1));

    let first = recovered.entries[0].index;
    assert!((60..=81).contains(&first), "{first}");
    assert_eq!(recovered.base, (first - 1, 3));
    assert_eq!(recovered.entries.last().map(|e| e.index), Some(100));
}

#[test]
fn release_keeps_segments_with_later_entries() {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk).expect("open");
    (1..=30).for_each(|i| append_one(&mut log, i, 3000));
    let before = log.segments();
    log.release(1);
    assert_eq!(log.segments(), before);
    log.release(1000);
    assert_eq!(log.segments(), 1);
}

#[test]
fn recycled_segments_never_replay_old_frames() {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk).expect("open");
    for i in 1..=400 {
        append_one(&mut log, i, 3000);
        log.release(i - 1);
        log.preallocate_segment().expect("prepare");
        let (_, recovered) = open(&disk.killed()).expect("reopen");
        assert_eq!(recovered.entries.last().map(|e| e.index), Some(i));
    }

    let ids: Vec<String> = disk.list().expect("list");
    assert!(ids.len() <= 4, "{ids:?}");
}

#[test]
fn reset_starts_log_after_snapshot() {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk).expect("open");
    (1..=30).for_each(|i| append_one(&mut log, i, 3000));
    log.reset(1000, 5, state(5, 2, 1000)).expect("reset");
    log.append(&[batch(vec![entry(1001, 5, 10)])])
        .expect("append");

    let (log, recovered) = open(&disk.killed()).expect("reopen");
    assert_eq!(indices(&recovered), [1001]);
    assert_eq!(
        (recovered.base, recovered.hard_state),
        ((1000, 5), state(5, 2, 1000))
    );
    assert_eq!(log.last_index(), 1001);
}

#[test]
fn failed_sync_poisons_log() {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk).expect("open");
    append_one(&mut log, 1, 10);
    disk.fail_sync_at(0);

    let error = log
        .append(&[batch(vec![entry(2, 1, 10)])])
        .expect_err("EIO");
    assert!(
        matches!(error, StorageError::Io { op: "sync", .. }),
        "{error}"
    );
    assert!(!error.is_out_of_space());

    for _ in 0..3 {
        let error = log
            .append(&[batch(vec![entry(2, 1, 10)])])
            .expect_err("still failed");
        assert!(matches!(error, StorageError::Poisoned(_)), "{error}");
    }

    assert!(matches!(
        log.write_sync_marker(),
        Err(StorageError::Poisoned(_))
    ));
}

#[test]
fn recovery_rewrites_last_frame_after_failed_sync() {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk).expect("open");
    append_one(&mut log, 1, 10);
    disk.fail_sync_at(0);
    log.append(&[batch(vec![entry(2, 1, 10)])])
        .expect_err("EIO");

    let restarted = disk.killed();
    let (_, recovered) = open(&restarted).expect("reopen");
    let seen = indices(&recovered);
    for seed in seeds(50) {
        let (_, after) = open(&restarted.crash(seed)).expect("reopen after power loss");
        assert_eq!(indices(&after), seen, "seed {seed}");
    }
}

#[test]
fn append_can_be_retried_after_full_disk() {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk).expect("open");
    // Two segments and the sync marker.
    disk.set_capacity(2 * SEGMENT + 2 * BLOCK as u64);
    let mut index = 1;
    let error = loop {
        match log.append(&[batch(vec![entry(index, 1, 3000)])]) {
            Ok(_) => index += 1,
            Err(error) => break error,
        }
    };
    assert!(error.is_out_of_space(), "{error}");
    assert!(index > 10);
    assert!(log.append(&[batch(vec![entry(index, 1, 3000)])]).is_err());

    let (_, recovered) = open(&disk.killed()).expect("open on a full disk");
    assert_eq!(recovered.entries.len() as u64, index - 1);
    disk.clear_faults();
    append_one(&mut log, index, 3000);
    let (_, recovered) = open(&disk.killed()).expect("reopen");
    assert_eq!(recovered.entries.len() as u64, index);
}

#[test]
fn ignores_unknown_files() {
    let disk = MemDisk::new();
    for name in [
        "state.redb",
        "0000.log",
        "000000000000000G.log",
        "0000000000000001.txt",
    ] {
        disk.open(name, crate::disk::OpenMode::New).expect("create");
    }

    let (mut log, _) = open(&disk).expect("open");
    append_one(&mut log, 1, 10);
    open(&disk.killed()).expect("reopen");
    assert!(disk.exists("state.redb").expect("exists"));
}

#[test]
fn recycles_concurrently_with_appends() {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk).expect("open");
    let recycler = log.recycler();
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                recycler.run(true).expect("recycle");
            }
        });
        for i in 1..=2000 {
            append_one(&mut log, i, 3000);
            log.release(i.saturating_sub(10));
        }

        done.store(true, Ordering::Relaxed);
    });
    recycler.run(true).expect("recycle");

    let (_, recovered) = open(&disk.killed()).expect("reopen");
    assert_eq!(recovered.entries.last().map(|e| e.index), Some(2000));
    assert!((1900..=1991).contains(&recovered.entries[0].index));
}

#[test]
fn reader_skips_overwritten_entries() {
    let (mut log, _) = open(&MemDisk::new()).expect("open");
    let overwritten = (1..=30).map(|index| entry(index, 1, 3000));
    for entry in overwritten.chain((21..=40).map(|index| entry(index, 2, 100))) {
        log.append(&[batch(vec![entry])]).expect("append");
    }

    let read = |log: &RaftLog, (first, last, term), bytes_max| {
        let reader = log.reader(kvorum_core::raft_log::LogRead { first, last, term });
        reader.read(bytes_max).expect("read")
    };
    let entries = |indexes: std::ops::RangeInclusive<u64>, term, len| {
        indexes
            .map(|index| entry(index, term, len))
            .collect::<Vec<_>>()
    };

    assert_eq!(read(&log, (3, 20, 1), usize::MAX), entries(3..=20, 1, 3000));
    assert_eq!(read(&log, (3, 20, 1), 5000), entries(3..=4, 1, 3000));
    assert_eq!(
        read(&log, (22, 40, 2), usize::MAX),
        entries(22..=40, 2, 100)
    );

    log.release_beyond(40, 5 * SEGMENT);
    let released = log.released();
    assert_eq!((log.segments(), released), (6, 14));
    assert_eq!(read(&log, (released, 20, 1), usize::MAX), []);

    assert_eq!(
        read(&log, (released + 1, 20, 1), usize::MAX),
        entries(15..=20, 1, 3000)
    );
}

#[test]
fn frame_is_compressed_only_if_that_saves_a_block() {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk).expect("open");
    let mut rng = kvorum_test_support::seeded_rng();
    let mut written = Vec::new();

    // Format, random bytes, repeated bytes, and the blocks of the frame.
    for (format, random, repeated, blocks) in [
        (RecordFormat::Plain, 0, 9000, 3),
        (RecordFormat::Packed, 0, 9000, 1),
        (RecordFormat::Packed, 5000, 9000, 2),
        (RecordFormat::Packed, 9000, 0, 3),
        (RecordFormat::Packed, 0, 40_000, 10),
        (RecordFormat::Packed, 0, 100, 1),
    ] {
        let mut data = vec![7; random + repeated];
        rng.fill(&mut data[..random]);
        let entry = Entry {
            data: data.into(),
            ..entry(log.last_index() + 1, 1, 0)
        };

        log.follow_format(format);
        let stats = log.append(&[batch(vec![entry.clone()])]).expect("append");
        assert_eq!(stats.bytes, blocks * BLOCK as u64, "{random} + {repeated}");
        written.push(entry);
    }

    assert_eq!(open(&disk.killed()).expect("reopen").1.entries, written);
    let all = LogRead {
        first: 1,
        last: 6,
        term: 1,
    };
    assert_eq!(log.reader(all).read(usize::MAX).expect("read"), written);
}
