//! Defragmentation during flushes, removals, reads, full disks and crashes, without loss of data.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::backend::{FlushMetadata, MetadataWrite};
use kvorum_core::types::{LeaseId, Revision};
use kvorum_test_support::{Rng, scaled, seeds};

use super::{all, metadata, open, record};
use crate::disk::{Disk as _, MemDisk};
use crate::error::StorageError;
use crate::state_store::snapshot::{SnapshotReader, SnapshotWriter};
use crate::state_store::{DefragStep, Defragmenter, StateStore, is_incoming};

/// Returns a store whose file is mostly free: of 4000 records, every tenth remains.
fn sparse() -> (MemDisk, Arc<StateStore>) {
    let disk = MemDisk::new();
    let (store, _) = open(&disk).expect("open");
    let writes = vec![
        MetadataWrite::LeasePut(LeaseId(7), Bytes::from_static(b"seven")),
        MetadataWrite::MetaPut("m".into(), Bytes::from_static(b"x")),
    ];
    let metadata = FlushMetadata {
        writes,
        ..metadata(40)
    };
    store
        .flush((2..4002).map(|m| record(m, 0, 900)), &metadata)
        .expect("flush");

    let removed: Vec<Revision> = (2..4002)
        .filter(|m| m % 10 != 0)
        .map(Revision::first_of)
        .collect();
    store.remove(&removed).expect("remove");
    store
        .flush(std::iter::empty(), &super::metadata(41))
        .expect("flush");
    (disk, Arc::new(store))
}

fn leftovers(disk: &MemDisk) -> Vec<String> {
    let mut names = disk.list().expect("list");
    names.retain(|name| is_incoming(name));
    names
}

fn run(defrag: &mut Defragmenter, bytes: usize) -> Result<DefragStep, StorageError> {
    loop {
        match defrag.step(bytes)? {
            DefragStep::More => {}
            end => return Ok(end),
        }
    }
}

#[test]
fn shrinks_file_during_concurrent_use() {
    let (disk, store) = sparse();
    let view = store.view().expect("view");
    let mut defrag = Defragmenter::new(store.clone()).expect("begin");
    assert_eq!(defrag.step(20_000).expect("step"), DefragStep::More);

    // One record that was copied and one that was not.
    let removed = [Revision::first_of(10), Revision::first_of(4000)];
    store.remove(&removed).expect("remove");
    let writes = vec![MetadataWrite::MetaPut("m".into(), Bytes::from_static(b"y"))];
    store
        .flush(
            [record(5000, 0, 10)].into_iter(),
            &FlushMetadata {
                writes,
                ..metadata(50)
            },
        )
        .expect("flush");

    let expected = all(&store);
    let DefragStep::Done { before, after } = run(&mut defrag, 20_000).expect("shrink") else {
        panic!("superseded")
    };

    drop(defrag);
    assert!(after * 3 < before, "{before} to {after}");
    assert_eq!(store.file_bytes().expect("length"), after);
    assert_eq!(all(&store), expected);
    assert_eq!(view.record_count().expect("count"), 400);

    drop(view);
    store
        .flush([record(5001, 0, 10)].into_iter(), &metadata(51))
        .expect("flush");
    store.remove(&[Revision::first_of(20)]).expect("remove");
    drop(store);

    let (store, restored) = open(&disk.crash(1)).expect("reopen");
    assert_eq!((restored.applied.0, restored.leases.len()), (51, 1));
    assert_eq!(restored.meta[0].1, Bytes::from_static(b"y"));
    assert_eq!(all(&store).len(), expected.len());
    assert!(leftovers(&disk).is_empty());
}

#[test]
fn canceled_or_superseded_copy_leaves_no_files() {
    let (disk, store) = sparse();
    let mut defrag = Defragmenter::new(store.clone()).expect("begin");
    defrag.step(20_000).expect("step");
    assert_eq!(leftovers(&disk).len(), 1);

    drop(defrag);
    assert!(leftovers(&disk).is_empty());
    let mut defrag = Defragmenter::new(store.clone()).expect("begin");
    defrag.step(20_000).expect("step");

    let mut reader = SnapshotReader::new(store.clone(), 1).expect("reader");
    let mut writer = SnapshotWriter::new(Arc::new(disk.clone())).expect("writer");
    while let Some(chunk) = reader.next_chunk().expect("read") {
        writer.write_chunk(&chunk).expect("write chunk");
    }

    store
        .install(writer.finish().expect("finish"))
        .expect("install");
    assert_eq!(defrag.step(20_000).expect("step"), DefragStep::Superseded);

    drop(defrag);
    assert_eq!(all(&store).len(), 400);
    assert!(leftovers(&disk).is_empty());
}

#[test]
#[ignore = "slow tier: long"]
fn disk_error_fails_only_defragmentation() {
    let mut failures = 0;
    let mut poisoned = 0;
    for fault in 0..3 {
        for n in 0.. {
            // The directory is synced last, after a number of syncs that depends on redb.
            let awaits_dir_sync = fault == 1 && poisoned == 0;
            if n >= 20 && !awaits_dir_sync {
                break;
            }

            let (disk, store) = sparse();
            match fault {
                0 => disk.fill_at_write(n),
                1 => disk.fail_sync_at(n),
                _ => disk.fail_write_at(n),
            }

            let done = Defragmenter::new(store.clone()).and_then(|mut s| run(&mut s, 60_000));
            disk.clear_faults();
            let dir_sync_failed = matches!(
                &done,
                Err(StorageError::Io { op, .. }) if op.contains("directory")
            );
            assert!(n < 20 || done.is_err(), "the directory was never synced");
            failures += u32::from(done.is_err());
            assert_eq!(all(&store).len(), 400, "n {n} fault {fault}");
            assert!(leftovers(&disk).is_empty(), "n {n} fault {fault}");

            let more = store.flush([record(5000, 0, 10)].into_iter(), &metadata(50));
            if dir_sync_failed {
                poisoned += 1;
                more.expect_err("either file may be found");
                assert_eq!(all(&open(&disk.crash(n)).expect("reopen").0).len(), 400);
                continue;
            }

            more.expect("the store is usable");
            drop(store);
            let (store, restored) = open(&disk.crash(n)).expect("reopen");
            assert_eq!((all(&store).len(), restored.applied.0), (401, 50));
        }
    }

    assert!(failures > 25, "{failures}");
}

#[test]
fn does_not_copy_corrupt_records() {
    let (disk, store) = sparse();
    drop(store);
    let bytes = disk.dump().remove(0).1;
    let expected = record(2000, 0, 900);
    let windows = bytes.windows(900).enumerate();
    for (at, _) in windows
        .filter(|(_, w)| *w == expected.kv)
        .collect::<Vec<_>>()
    {
        disk.flip_bit("state.redb", at as u64 + 450, 2)
            .expect("flip");
    }

    let (store, _) = open(&disk).expect("open");
    let store = Arc::new(store);
    let mut defrag = Defragmenter::new(store).expect("begin");
    let error = run(&mut defrag, 20_000).expect_err("corruption");
    assert!(error.is_corruption(), "{error}");
}

type Model = BTreeMap<Revision, Bytes>;

fn model_of(store: &StateStore) -> Model {
    all(store).into_iter().map(|r| (r.revision, r.kv)).collect()
}

/// Runs one step of a defragmentation and starts it if necessary. Returns `true` if the copy was installed, `None` if
/// the step failed.
fn copy_step(store: &Arc<StateStore>, defrag: &mut Option<Defragmenter>) -> Option<bool> {
    let mut copy = match defrag.take() {
        Some(copy) => copy,
        None => Defragmenter::new(store.clone()).ok()?,
    };
    let more = copy.step(12_000).ok()? == DefragStep::More;
    *defrag = Some(copy).filter(|_| more);
    Some(!more)
}

/// Mixes defragmentation steps with flushes and removals until the power is cut. Returns `true` if a copy was
/// installed.
fn history(seed: u64) -> bool {
    let mut rng = Rng::with_seed(seed);
    let disk = MemDisk::new();
    let (store, _) = open(&disk).expect("open");
    let store = Arc::new(store);
    store
        .flush((2..200).map(|m| record(m, 0, 300)), &metadata(2))
        .expect("flush");
    disk.cut_power_at(rng.u64(..400));

    let mut model = model_of(&store);
    // Possible states after a crash: the last flush, with or without later removals.
    let mut allowed = vec![model.clone()];
    let mut next = 200;
    let mut replaced = false;
    let mut defrag = None;

    for turn in 3..80 {
        let mut after = model.clone();
        let (done, durable) = match rng.u64(..6) {
            0 => {
                let removed: Vec<Revision> = after
                    .keys()
                    .filter(|_| rng.u64(..4) == 0)
                    .copied()
                    .collect();
                removed.iter().for_each(|r| drop(after.remove(r)));
                (store.remove(&removed).is_ok(), false)
            }
            1 | 2 => {
                let new = record(next, 0, rng.u64(..900) as usize);
                next += 1;
                after.insert(new.revision, new.kv.clone());
                (
                    store.flush([new].into_iter(), &metadata(turn)).is_ok(),
                    true,
                )
            }
            _ => {
                let stepped = copy_step(&store, &mut defrag);
                replaced |= stepped == Some(true);
                (stepped.is_some(), stepped == Some(true))
            }
        };
        allowed.push(after.clone());
        if !done {
            break;
        }

        if durable {
            allowed = vec![after.clone()];
        }
        model = after;
    }

    let image = if rng.u64(..4) == 0 {
        disk.killed()
    } else {
        disk.crash(rng.u64(..))
    };
    let (found, _) = open(&image).unwrap_or_else(|e| panic!("seed {seed}: {e}"));
    let found = model_of(&found);
    assert!(allowed.contains(&found), "seed {seed}: {}", found.len());
    assert!(leftovers(&image).is_empty(), "seed {seed}");
    replaced
}

#[test]
fn crash_loses_no_flushed_data() {
    let replaced = seeds(400).filter(|seed| history(*seed)).count();
    assert!(
        replaced as u64 > scaled(40),
        "only {replaced} copies were installed"
    );
}

#[test]
fn churn_reuses_free_pages() {
    let disk = MemDisk::new();
    let (store, _) = open(&disk).expect("open");
    let mut sizes = Vec::new();
    for round in 0..60_i64 {
        let first = 2 + round * 500;
        let records = (first..first + 500).map(|m| record(m, 0, 900));
        store
            .flush(records, &metadata(round as u64 + 1))
            .expect("flush");

        // Keep five rounds.
        let old = first - 2500;
        let removed: Vec<Revision> = (old.max(2)..(old + 500).max(2))
            .map(Revision::first_of)
            .collect();
        store.remove(&removed).expect("remove");
        sizes.push(store.file_bytes().expect("length"));
    }

    let settled = sizes[20];
    let last = sizes[59];
    assert!(last <= settled + settled / 8, "{settled} grew to {last}");
}
