//! Power cuts at each operation, from the first chunk to the reset of the log.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::raft_log::{Entry, EntryKind, HardState, LogBatch};
use kvorum_test_support::seeds;

use super::{
    OPTIONS, SnapshotReader, chunks, content, incoming, metadata, record, stage, store_with,
};
use crate::disk::{Disk as _, MemDisk};
use crate::error::StorageError;
use crate::raft_log::{RaftLog, RaftLogOptions, RecoveredLog};
use crate::state_store::StateStore;
use crate::state_store::snapshot::{SnapshotChunkError, SnapshotWriter};

fn start(
    state: &MemDisk,
    log: &MemDisk,
) -> Result<(StateStore, RaftLog, RecoveredLog), StorageError> {
    let (store, restored) = StateStore::open(Arc::new(state.clone()), OPTIONS)?;
    let options = RaftLogOptions {
        segment_bytes: 8 * 4096,
        seed: 3,
        applied: Some(restored.applied.0),
        base: store.base()?.map(|(index, term)| (index.0, term.0)),
    };
    let (log, recovered) = RaftLog::open(Arc::new(log.clone()), options)?;
    store.clear_base(restored.applied)?;
    Ok((store, log, recovered))
}

fn hard_state(commit: u64) -> HardState {
    HardState {
        term: 4,
        vote: 2,
        commit,
    }
}

/// Returns a member that has applied 8 of its 60 entries. The last 40 entries are not in the leader's log.
fn lagging_member() -> (MemDisk, MemDisk) {
    let state = MemDisk::new();
    let log_disk = MemDisk::new();
    let (store, mut log, _) = start(&state, &log_disk).expect("start");
    for first in (1..=60).step_by(4) {
        let entry = |index| Entry {
            term: 2,
            index,
            kind: EntryKind::Normal,
            data: Bytes::from(vec![1; 500]),
        };

        let batch = LogBatch {
            number: 0,
            entries: (first..first + 4).map(entry).collect(),
            hard_state: Some(hard_state(first.min(8))),
        };
        log.append(&[batch]).expect("append");
    }

    store
        .flush((2..7).map(|m| record(m, 20)), &metadata(8, Vec::new()))
        .expect("flush");
    drop(store);
    (state.killed(), log_disk.killed())
}

/// Installs the snapshot and continues after it.
fn catch_up(
    state: &MemDisk,
    store: &StateStore,
    log: &mut RaftLog,
    sent: &[Bytes],
) -> Result<(), SnapshotChunkError> {
    let mut writer = SnapshotWriter::new(Arc::new(state.clone()))?;
    for chunk in sent {
        writer.write_chunk(chunk)?;
    }

    let staged = writer.finish()?;
    let restored = store.install(staged)?;
    log.reset(restored.applied.0, restored.term.0, hard_state(50))?;
    store.clear_base(restored.applied)?;
    log.recycler().run(true)?;

    let next = Entry {
        term: 4,
        index: 51,
        kind: EntryKind::Normal,
        data: Bytes::new(),
    };

    let batch = LogBatch {
        number: 1,
        entries: vec![next],
        hard_state: None,
    };
    log.append(&[batch])?;
    Ok(())
}

#[test]
fn install_is_atomic_across_crashes() {
    let (_, sender) = store_with(400, 300);
    let sent = chunks(&mut SnapshotReader::new(sender, 7).expect("reader"));
    let (state, log_disk) = lagging_member();
    let reference_state = state.killed();
    let reference_log = log_disk.killed();
    let (store, mut log, _) = start(&reference_state, &reference_log).expect("start");
    let before = reference_state.ops();
    let before_log = reference_log.ops();
    catch_up(&reference_state, &store, &mut log, &sent).expect("no faults");

    let expected = content(&store).1;
    let ops = (reference_state.ops() - before).max(reference_log.ops() - before_log);
    assert!(ops > 15, "{ops}");

    let mut old = 0;
    let mut new = 0;
    for op in 0..ops + 1 {
        for seed in seeds(6) {
            for cut_log in [false, true] {
                let context = format!("op {op} seed {seed} log {cut_log}");
                let state = state.killed();
                let log_disk = log_disk.killed();
                let (store, mut log, _) = start(&state, &log_disk).expect("start");
                let cut = if cut_log { &log_disk } else { &state };
                cut.cut_power_at(op);

                let done = catch_up(&state, &store, &mut log, &sent).is_ok();
                let state = state.crash(seed);
                let log_disk = log_disk.crash(seed + 77);
                let (store, log, recovered) =
                    start(&state, &log_disk).unwrap_or_else(|e| panic!("{context}: {e}"));
                assert!(incoming(&state).is_empty(), "{context}");
                assert_eq!(recovered.hard_state.vote, 2, "{context}");

                let (restored, records) = content(&store);
                if restored.applied.0 == 8 {
                    old += 1;
                    assert!(!done, "{context}");
                    assert_eq!((records.len(), log.last_index()), (5, 60), "{context}");
                    continue;
                }

                new += 1;
                assert_eq!(records, expected, "{context}");
                assert_eq!(recovered.base, (50, 3), "{context}");
                assert_eq!(log.last_index(), if done { 51 } else { log.last_index() });
                assert!(recovered.entries.iter().all(|e| e.term == 4), "{context}");
            }
        }
    }

    assert!(old > 20 && new > 20, "{old} old, {new} new");
}

#[test]
fn open_removes_incomplete_snapshot() {
    let (_, sender) = store_with(40, 300);
    let sent = chunks(&mut SnapshotReader::new(sender, 7).expect("reader"));
    let (state, log_disk) = lagging_member();
    let staged = stage(&state, &sent);
    let after = state.killed();
    drop(staged);
    assert_eq!(incoming(&after).len(), 1);
    assert!(after.exists("state.redb").expect("exists"));

    start(&after, &log_disk).map(drop).expect("start");
    assert!(incoming(&after).is_empty());
}
