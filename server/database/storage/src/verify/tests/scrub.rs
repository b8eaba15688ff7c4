//! The scrubber finds all corruption and reports no false positives under concurrent writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use kvorum_core::backend::FlushMetadata;
use kvorum_core::raft_log::{Entry, EntryKind, LogBatch};
use kvorum_core::types::{Index, Revision, Term};

use super::{LOG_OPTIONS, OPTIONS, member, record, segments};
use crate::disk::MemDisk;
use crate::raft_log::RaftLog;
use crate::state_store::StateStore;
use crate::verify::{ScrubStats, ScrubStep, Scrubber};

fn run_pass(state: &MemDisk, log: &MemDisk, bytes: usize) -> Result<ScrubStats, String> {
    let (store, _) = StateStore::open(Arc::new(state.clone()), OPTIONS).expect("open");
    let mut scrub = Scrubber::new(Arc::new(store), Arc::new(log.clone()));
    loop {
        match scrub.step(bytes) {
            ScrubStep::More => {}
            ScrubStep::Done(totals) => return Ok(totals),
            ScrubStep::Corrupt(error) | ScrubStep::Failed(error) => {
                assert!(
                    matches!(scrub.step(bytes), ScrubStep::Done(_)),
                    "the pass has ended"
                );
                return Err(error.to_string());
            }
        }
    }
}

#[test]
fn pass_covers_everything_at_any_step_size() {
    let (state, log) = member(700);
    let totals = run_pass(&state, &log, 1 << 30).expect("scrub");
    assert_eq!(totals.records, 700);
    assert_eq!(totals.frames, 30);
    for bytes in [1, 1000, 50_000] {
        assert_eq!(run_pass(&state, &log, bytes), Ok(totals));
    }
}

#[test]
fn detects_bit_flip_in_each_segment() {
    let (state, log) = member(10);
    for name in segments(&log) {
        for block in [0, 1, 3] {
            let copy = log.killed();
            copy.flip_bit(&name, block * 4096 + 20, 1).expect("flip");
            let found = run_pass(&state, &copy, 9000);

            // The last segment may have fewer than three frames.
            if found.is_ok() {
                assert_eq!(Some(&name), segments(&log).last(), "block {block}");
                assert_eq!(block, 3);
                continue;
            }

            let text = found.expect_err("corruption");
            assert!(text.contains("KVORUM") || text.contains(".log"), "{text}");
        }
    }
}

#[test]
fn detects_corrupt_record() {
    let (state, log) = member(3000);
    let bytes = state.dump().remove(0).1;
    let at = bytes
        .windows(200)
        .position(|w| w == [77; 200])
        .expect("the value is in the file") as u64;
    state.flip_bit("state.redb", at + 40, 1).expect("flip");
    let text = run_pass(&state, &log, 5000).expect_err("corruption");
    assert!(text.contains("checksum mismatch in the record"), "{text}");
}

#[test]
fn read_error_is_not_corruption() {
    let (state, log) = member(10);
    let (store, _) = StateStore::open(Arc::new(state), OPTIONS).expect("open");
    let mut scrub = Scrubber::new(Arc::new(store), Arc::new(log.clone()));
    log.fail_read_at(3);
    loop {
        match scrub.step(5000) {
            ScrubStep::More => {}
            ScrubStep::Failed(error) => {
                assert!(!error.is_corruption(), "{error}");
                return;
            }
            other => panic!("{other:?}"),
        }
    }
}

fn append(log: &mut RaftLog, index: u64, bytes: usize) {
    let entry = Entry {
        term: 1,
        index,
        kind: EntryKind::Normal,
        data: Bytes::from(vec![2; bytes]),
    };

    let batch = LogBatch {
        number: 0,
        entries: vec![entry],
        hard_state: None,
    };
    log.append(&[batch]).expect("append");
}

#[test]
fn appends_during_pass_are_not_corruption() {
    for steps in 0..12 {
        let state = MemDisk::new();
        let disk = MemDisk::new();
        let (store, _) = StateStore::open(Arc::new(state), OPTIONS).expect("open");
        let (mut log, _) = RaftLog::open(Arc::new(disk.clone()), LOG_OPTIONS).expect("open");
        append(&mut log, 1, 100);

        // The next segment is listed while it is empty.
        log.preallocate_segment().expect("prepare");
        let mut scrub = Scrubber::new(Arc::new(store), Arc::new(disk));
        for _ in 0..steps {
            let step = scrub.step(1 << 20);
            assert!(
                matches!(step, ScrubStep::More | ScrubStep::Done(_)),
                "{step:?}"
            );
        }

        for index in 2..12 {
            append(&mut log, index, 5000);
        }

        loop {
            match scrub.step(1 << 20) {
                ScrubStep::More => {}
                ScrubStep::Done(_) => break,
                other => panic!("after {steps} steps: {other:?}"),
            }
        }
    }
}

#[test]
fn concurrent_writes_are_not_corruption() {
    let state = MemDisk::new();
    let log_disk = MemDisk::new();
    let (store, _) = StateStore::open(Arc::new(state), OPTIONS).expect("open");
    let store = Arc::new(store);
    let (mut log, _) = RaftLog::open(Arc::new(log_disk.clone()), LOG_OPTIONS).expect("open");
    let done = AtomicBool::new(false);

    std::thread::scope(|scope| {
        let shared_store = &store;
        let done = &done;
        let scrubs = scope.spawn(move || {
            let mut count = 0;
            while !done.load(Ordering::Relaxed) || count < 5 {
                let mut scrub = Scrubber::new(shared_store.clone(), Arc::new(log_disk.clone()));
                loop {
                    match scrub.step(3000) {
                        ScrubStep::More => {}
                        ScrubStep::Done(_) => break,
                        other => panic!("round {count}: {other:?}"),
                    }
                }
                count += 1;
            }

            count
        });

        for index in 1..3000_u64 {
            append(&mut log, index, (index * 37 % 9000) as usize);
            log.release(index.saturating_sub(10));
            log.preallocate_segment().expect("prepare");
            if index % 10 == 0 {
                let main = index as i64;
                let metadata = FlushMetadata {
                    applied: Index(index),
                    term: Term(1),
                    writes: Vec::new(),
                };

                let records = (main..main + 10).map(record);
                store.flush(records, &metadata).expect("flush");
                let removed: Vec<Revision> =
                    (main - 500..main - 490).map(Revision::first_of).collect();
                store.remove(&removed).expect("remove");
            }
        }

        done.store(true, Ordering::Relaxed);
        assert!(scrubs.join().expect("scrubs") >= 5);
    });
}
