//! Crashes at each operation between the installation of a state and the reset of the log.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::backend::{FlushMetadata, MetadataWrite};
use kvorum_core::raft_log::{Entry, EntryKind, HardState, LogBatch};
use kvorum_core::types::{Index, Term};
use kvorum_test_support::seeds;

use super::{all, open, record};
use crate::disk::MemDisk;
use crate::error::StorageError;
use crate::raft_log::{RaftLog, RaftLogOptions, RecoveredLog};
use crate::state_store::StateStore;

/// Both disks of a member.
struct Disks {
    state: MemDisk,
    log: MemDisk,
}

impl Disks {
    fn new() -> Self {
        Self {
            state: MemDisk::new(),
            log: MemDisk::new(),
        }
    }

    fn crash(&self, seed: u64) -> Self {
        Self {
            state: self.state.crash(seed),
            log: self.log.crash(seed.wrapping_mul(7)),
        }
    }

    fn copy(&self) -> Self {
        Self {
            state: self.state.killed(),
            log: self.log.killed(),
        }
    }

    /// Opens store and log like a starting member.
    fn start(&self) -> Result<(StateStore, RaftLog, RecoveredLog), StorageError> {
        let (store, restored) = open(&self.state)?;
        let base = store.base()?.map(|(index, term)| (index.0, term.0));
        let (log, recovered) = RaftLog::open(
            Arc::new(self.log.clone()),
            RaftLogOptions {
                segment_bytes: 8 * 4096,
                seed: 5,
                applied: Some(restored.applied.0),
                base,
            },
        )?;
        store.clear_base(restored.applied)?;
        Ok((store, log, recovered))
    }
}

fn initial_state() -> FlushMetadata {
    FlushMetadata {
        applied: Index(1),
        term: Term(1),
        writes: vec![MetadataWrite::MetaPut(
            "conf_state".into(),
            Bytes::from_static(b"c"),
        )],
    }
}

fn batch(first: u64, count: u64, term: u64, vote: u64, commit: u64) -> LogBatch {
    let entries = (first..first + count).map(|index| Entry {
        term,
        index,
        kind: EntryKind::Normal,
        data: Bytes::from(vec![7; 900]),
    });
    LogBatch {
        number: 0,
        entries: entries.collect(),
        hard_state: Some(HardState { term, vote, commit }),
    }
}

#[test]
fn bootstrap_survives_any_crash() {
    let bootstrap = |disks: &Disks| -> Result<(), StorageError> {
        let (store, restored) = open(&disks.state)?;
        if restored.applied == Index(0) {
            store.flush_base(std::iter::empty(), &initial_state())?;
        }
        drop(store);
        let (_, mut log, _) = disks.start()?;
        log.append(&[batch(2, 1, 1, 9, 2)])?;
        Ok(())
    };

    let reference = Disks::new();
    bootstrap(&reference).expect("no faults");
    let ops = reference.state.ops().max(reference.log.ops());
    for op in 0..ops {
        for seed in seeds(6) {
            for cut_log in [true, false] {
                let disks = Disks::new();
                let cut = if cut_log { &disks.log } else { &disks.state };
                cut.cut_power_at(op);
                let done = bootstrap(&disks).is_ok();
                let after = disks.crash(seed);
                if open(&after.state).expect("state").1.applied == Index(0) {
                    assert!(!done, "op {op} seed {seed}");
                    bootstrap(&after).expect("bootstrap again");
                }

                let (store, _, recovered) = after
                    .start()
                    .unwrap_or_else(|e| panic!("op {op} seed {seed} log {cut_log}: {e}"));
                assert_eq!(store.base().expect("base"), None);
                assert_eq!(recovered.base, (1, 1), "op {op} seed {seed}");
                assert!(recovered.hard_state.commit >= 1);

                if done {
                    assert_eq!(recovered.hard_state.vote, 9);
                    assert_eq!(recovered.entries.len(), 1);
                }
            }
        }
    }
}

/// Moves a member with 30 entries of term 3, 10 of them applied, to term 6 with a vote for 4, and installs the state
/// at index 20 of term 5.
fn install_over_conflicting_log(store: &StateStore, log: &mut RaftLog) -> Result<(), StorageError> {
    for index in (1..=30).step_by(3) {
        log.append(&[batch(index, 3, 3, 2, 10.min(index))])?;
        if index % 2 == 0 {
            log.preallocate_segment()?;
        }
    }

    let metadata = |applied, term| FlushMetadata {
        applied: Index(applied),
        term: Term(term),
        writes: Vec::new(),
    };
    store.flush((2..10).map(|m| record(m, 0, 50)), &metadata(10, 3))?;

    let vote = LogBatch {
        number: 0,
        entries: Vec::new(),
        hard_state: Some(HardState {
            term: 6,
            vote: 4,
            commit: 10,
        }),
    };
    log.append(&[vote])?;
    store.flush_base((10..40).map(|m| record(m, 0, 50)), &metadata(20, 5))?;
    Ok(())
}

/// Resets the log after the installation of a state, as a member does.
fn reset_log(store: &StateStore, log: &mut RaftLog) -> Result<(), StorageError> {
    let hard_state = HardState {
        term: 6,
        vote: 4,
        commit: 20,
    };
    log.reset(20, 5, hard_state)?;
    log.recycler().run(true)?;
    store.clear_base(Index(20))?;
    log.append(&[batch(21, 1, 6, 4, 20)])?;
    Ok(())
}

#[test]
fn conflicting_log_is_reset_after_any_crash() {
    let prepared = Disks::new();
    {
        let (store, mut log, _) = prepared.start().expect("start");
        install_over_conflicting_log(&store, &mut log).expect("no faults");
    }

    let reference = prepared.copy();
    {
        let (store, mut log, recovered) = reference.start().expect("start");
        assert!(recovered.was_reset && recovered.entries.is_empty());
        assert_eq!(recovered.hard_state.vote, 4);
        assert_eq!(all(&store).len(), 38);
        reset_log(&store, &mut log).expect("no faults");
    }

    let ops = reference.log.ops().max(reference.state.ops());
    assert!(ops > 8, "{ops}");
    for op in 0..ops {
        for seed in seeds(8) {
            for cut_log in [true, false] {
                let disks = prepared.copy();
                let cut = if cut_log { &disks.log } else { &disks.state };
                cut.cut_power_at(op);
                let done = disks
                    .start()
                    .and_then(|(store, mut log, _)| reset_log(&store, &mut log))
                    .is_ok();

                let (_, log, recovered) = disks
                    .crash(seed)
                    .start()
                    .unwrap_or_else(|e| panic!("op {op} seed {seed} log {cut_log}: {e}"));
                let context = format!("op {op} seed {seed} log {cut_log}");
                assert_eq!(recovered.base, (20, 5), "{context}");
                assert_eq!(
                    (recovered.hard_state.term, recovered.hard_state.vote),
                    (6, 4),
                    "{context}"
                );
                assert!(recovered.entries.iter().all(|e| e.term == 6), "{context}");
                assert!(!done || log.last_index() == 21, "{context}");
            }
        }
    }
}

#[test]
fn log_containing_base_keeps_later_entries() {
    let disks = Disks::new();
    let (store, mut log, _) = disks.start().expect("start");
    log.append(&[batch(1, 9, 3, 2, 4)]).expect("append");
    let metadata = FlushMetadata {
        applied: Index(5),
        term: Term(3),
        writes: Vec::new(),
    };
    store
        .flush_base(std::iter::empty(), &metadata)
        .expect("flush");

    let (store, _, recovered) = disks.copy().start().expect("start");
    assert!(!recovered.was_reset);
    assert_eq!(recovered.entries.len(), 9);
    assert_eq!(store.base().expect("base"), None);
}

#[test]
fn rejects_missing_log_after_first_start() {
    let disks = Disks::new();
    let (store, _) = open(&disks.state).expect("open");
    store
        .flush_base(std::iter::empty(), &initial_state())
        .expect("flush");
    drop(store);
    drop(disks.start().expect("start"));

    let without = Disks {
        state: disks.state.killed(),
        log: MemDisk::new(),
    };
    let error = without.start().map(|_| ()).expect_err("the log is gone");
    assert!(error.to_string().contains("has applied entry 1"), "{error}");
}

#[test]
fn rejects_committed_entry_conflicting_with_base() {
    let disks = Disks::new();
    let (store, mut log, _) = disks.start().expect("start");
    log.append(&[batch(1, 9, 3, 2, 9)]).expect("append");
    let metadata = FlushMetadata {
        applied: Index(5),
        term: Term(4),
        writes: Vec::new(),
    };
    store
        .flush_base(std::iter::empty(), &metadata)
        .expect("flush");

    let error = disks
        .copy()
        .start()
        .map(|_| ())
        .expect_err("should be rejected");
    assert!(
        error.to_string().contains("committed entry 5 differs"),
        "{error}"
    );
    let hard_state = HardState {
        term: 4,
        vote: 0,
        commit: 9,
    };
    let error = log
        .reset(5, 4, hard_state)
        .expect_err("commit index is beyond the reset");
    assert!(matches!(error, StorageError::OutOfOrder(_)), "{error}");
}

#[test]
fn clear_base_keeps_later_base() {
    let disks = Disks::new();
    let (store, mut log, _) = disks.start().expect("start");
    for index in [20, 30] {
        let metadata = FlushMetadata {
            applied: Index(index),
            term: Term(5),
            writes: Vec::new(),
        };
        store
            .flush_base(std::iter::empty(), &metadata)
            .expect("flush");
    }

    let hard_state = HardState {
        term: 5,
        vote: 0,
        commit: 20,
    };
    log.reset(20, 5, hard_state)
        .expect("reset to the first base");
    store.clear_base(Index(20)).expect("write");
    assert_eq!(store.base().expect("base"), Some((Index(30), Term(5))));

    // The crash came before the log was reset to the second state.
    let after = disks.copy();
    drop((store, log));
    let (store, _, recovered) = after.start().expect("start");
    assert_eq!((recovered.base, recovered.entries.len()), ((30, 5), 0));
    assert_eq!(store.base().expect("base"), None);
}
