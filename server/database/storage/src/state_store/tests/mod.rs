//! Tests of the state store: flushed data and its applied index survive crashes, and corruption is detected.

mod defrag;
mod full_disk;
mod installed_state;
mod lookup;
mod packed;
mod salvage;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::panic::{self, UnwindSafe};
use std::sync::{Arc, Once};

use bytes::Bytes;
use kvorum_core::backend::{
    FlushMetadata, MetadataWrite, Record, RecordReader, RecoveredState, stored_bytes_max,
};
use kvorum_core::feature_level::META_FEATURE_LEVEL;
use kvorum_core::types::{Index, LeaseId, Revision, Term};
use kvorum_test_support::{Rng, TempDir, scaled, seeded_rng, seeds};
use redb::{Builder, TableDefinition};

use super::backend::DiskBackend;
use super::codec::encode_header_field;
use super::{FILE, HEADER, HEADER_FORMAT, NEW_FILE, RecordFormat, StateStore, StateStoreOptions};
use crate::disk::{Disk, MemDisk, OpenMode, RealDisk};
use crate::error::StorageError;

fn open(disk: &MemDisk) -> Result<(StateStore, RecoveredState), StorageError> {
    StateStore::open(
        Arc::new(disk.clone()),
        StateStoreOptions {
            cache_bytes: 4 << 20,
        },
    )
}

fn record(main: i64, sub: u32, len: usize) -> Record {
    let byte = (main % 251) as u8;
    let revision = Revision { main, sub };
    Record {
        revision,
        tombstone: main % 7 == 0,
        kv: Bytes::from(vec![byte; len]),
        stamp: Bytes::new(),
    }
}

fn metadata(applied: u64) -> FlushMetadata {
    FlushMetadata {
        applied: Index(applied),
        term: Term(applied / 10),
        writes: Vec::new(),
    }
}

fn all(store: &StateStore) -> Vec<Record> {
    let mut records = Vec::new();
    let scanned = store.scan_all(|revision, tombstone, kv| {
        records.push(Record {
            revision,
            tombstone,
            kv: Bytes::copy_from_slice(kv),
            stamp: Bytes::new(),
        });
    });
    scanned.expect("scan");
    records
}

#[test]
fn empty_disk_yields_empty_store() {
    let (store, restored) = open(&MemDisk::new()).expect("open");
    assert_eq!((restored.applied, restored.term), (Index(0), Term(0)));
    assert!(restored.leases.is_empty() && restored.meta.is_empty());
    assert!(all(&store).is_empty());
    assert_eq!(store.get(Revision::first_of(2)).expect("get"), None);
    assert!(store.file_bytes().expect("length") > 0);
}

#[test]
fn records_round_trip_in_order() {
    let disk = MemDisk::new();
    let (store, _) = open(&disk).expect("open");
    let records: Vec<Record> = (2..200)
        .flat_map(|main| (0..3).map(move |sub| record(main, sub, 40)))
        .collect();
    let stats = store
        .flush(records.iter().cloned(), &metadata(5))
        .expect("flush");
    assert_eq!(stats.records, records.len() as u64);
    assert_eq!(all(&store), records);

    for expected in &records {
        assert_eq!(
            store.get(expected.revision).expect("get").as_ref(),
            Some(expected)
        );
    }

    let from = Revision { main: 10, sub: 1 };
    let to = Revision::last_of(11);
    let some = store.scan(from, to, 100).expect("scan");
    assert_eq!(some, records[25..30]);
    assert_eq!(store.scan(from, to, 2).expect("scan"), records[25..27]);
    assert!(store.scan(to, from, 2).expect("scan").is_empty());

    drop(store);
    let (store, restored) = open(&disk).expect("reopen");
    assert_eq!((restored.applied, restored.term), (Index(5), Term(0)));
    assert_eq!(all(&store), records);
}

#[test]
fn leases_and_metadata_round_trip() {
    let disk = MemDisk::new();
    let (store, _) = open(&disk).expect("open");
    let writes = vec![
        MetadataWrite::LeasePut(LeaseId(7), Bytes::from_static(b"seven")),
        MetadataWrite::LeasePut(LeaseId(-1), Bytes::from_static(b"")),
        MetadataWrite::LeasePut(LeaseId(8), Bytes::from_static(b"eight")),
        MetadataWrite::LeaseDelete(LeaseId(8)),
        MetadataWrite::LeaseDelete(LeaseId(9)),
        MetadataWrite::MetaPut("compact".into(), Bytes::from_static(b"5")),
        MetadataWrite::MetaPut("compact".into(), Bytes::from_static(b"6")),
        MetadataWrite::MetaPut("gone".into(), Bytes::from_static(b"x")),
        MetadataWrite::MetaDelete("gone".into()),
    ];
    store
        .flush(
            std::iter::empty(),
            &FlushMetadata {
                writes,
                ..metadata(9)
            },
        )
        .expect("flush");
    drop(store);

    let (_, restored) = open(&disk).expect("reopen");
    assert_eq!(
        restored.leases,
        [
            (LeaseId(-1), Bytes::new()),
            (LeaseId(7), Bytes::from_static(b"seven"))
        ]
    );

    assert_eq!(
        restored.meta,
        [("compact".to_owned(), Bytes::from_static(b"6"))]
    );
}

#[test]
fn rejects_out_of_order_flush() {
    let disk = MemDisk::new();
    let (store, _) = open(&disk).expect("open");
    store
        .flush((2..10).map(|m| record(m, 0, 9)), &metadata(5))
        .expect("flush");

    let before = all(&store);
    let writes = vec![MetadataWrite::MetaPut("x".into(), Bytes::new())];
    let results = [
        store.flush([record(9, 0, 1)].into_iter(), &metadata(6)),
        store.flush(
            [record(12, 0, 1), record(11, 0, 1)].into_iter(),
            &metadata(6),
        ),
        store.flush(
            [record(13, 0, 1)].into_iter(),
            &FlushMetadata {
                writes,
                ..metadata(4)
            },
        ),
    ];
    for result in results {
        assert!(
            matches!(result, Err(StorageError::OutOfOrder(_))),
            "{result:?}"
        );
    }

    assert_eq!(all(&store), before);
    drop(store);
    let (store, restored) = open(&disk).expect("reopen");
    assert_eq!((restored.applied, restored.meta.len()), (Index(5), 0));

    store
        .flush([record(10, 0, 1)].into_iter(), &metadata(6))
        .expect("the store still works");
}

#[test]
fn removal_is_durable_after_next_flush() {
    let disk = MemDisk::new();
    let (store, _) = open(&disk).expect("open");
    store
        .flush((2..1000).map(|m| record(m, 0, 100)), &metadata(5))
        .expect("flush");

    let removed: Vec<Revision> = (2..900).map(Revision::first_of).collect();
    store.remove(&removed).expect("remove");
    store.remove(&removed).expect("removing twice is harmless");
    assert_eq!(all(&store).len(), 100);

    store
        .flush(std::iter::empty(), &metadata(6))
        .expect("flush");
    let (store, _) = open(&disk.crash(1)).expect("reopen");
    assert_eq!(all(&store).len(), 100);
}

#[test]
fn concurrent_readers_see_only_complete_flushes() {
    let (store, _) = open(&MemDisk::new()).expect("open");
    std::thread::scope(|scope| {
        let store = &store;
        let readers: Vec<_> = (0..2)
            .map(|_| {
                scope.spawn(move || {
                    let mut seen = 0;
                    while seen < 2000 {
                        let records = all(store);
                        assert_eq!(records.len() % 100, 0, "half a flush was visible");
                        assert!(records.len() >= seen);
                        seen = records.len();
                    }
                })
            })
            .collect();
        for batch in 0..20 {
            let first = 2 + batch * 100;
            let records = (first..first + 100).map(|m| record(m, 0, 50));
            store
                .flush(records, &metadata(first as u64))
                .expect("flush");
        }

        readers.into_iter().for_each(|r| r.join().expect("reader"));
    });
}

/// Expected content per applied index.
#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    applied: u64,
    records: BTreeMap<Revision, Record>,
    meta: BTreeMap<String, Bytes>,
}

impl Model {
    fn of(store: &StateStore, restored: RecoveredState) -> Self {
        let records = all(store).into_iter().map(|r| (r.revision, r)).collect();
        Self {
            applied: restored.applied.0,
            records,
            meta: restored.meta.into_iter().collect(),
        }
    }
}

/// Runs one flush or removal. `next` receives the expected result.
fn step(store: &StateStore, rng: &mut Rng, next: &mut Model) -> Result<(), StorageError> {
    if rng.u64(..5) == 0 {
        let removed: Vec<Revision> = next
            .records
            .keys()
            .filter(|_| rng.u64(..2) == 0)
            .copied()
            .collect();
        store.remove(&removed)?;
        removed.iter().for_each(|r| drop(next.records.remove(r)));
        return Ok(());
    }

    let last = next
        .records
        .keys()
        .next_back()
        .map_or(1, |r| r.main)
        .max(next.applied as i64);
    let count = rng.u64(..40) as i64;
    let records: Vec<Record> = (1..=count)
        .map(|i| packed::random_record(rng, last + i))
        .collect();
    next.applied = (last + count) as u64;

    let value = Bytes::from(next.applied.to_string());
    let mut writes = vec![MetadataWrite::MetaPut("applied".into(), value.clone())];
    next.meta.insert("applied".into(), value);
    if rng.u64(..8) == 0 {
        writes.push(packed::level_write(3));
        next.meta
            .insert(META_FEATURE_LEVEL.into(), packed::level_row(3));
    }
    next.records
        .extend(records.iter().map(|r| (r.revision, r.clone())));
    store.flush(
        records.into_iter(),
        &FlushMetadata {
            writes,
            ..metadata(next.applied)
        },
    )?;
    Ok(())
}

fn history(seed: u64) -> usize {
    let mut rng = Rng::with_seed(seed);
    let mut disk = MemDisk::new();

    // Possible states after a crash: the last flush, the flush in progress, or removals that were not flushed.
    let mut allowed = vec![Model::default()];
    let mut seen = 0;
    for round in 0..3 {
        let (store, restored) = loop {
            if rng.u64(..3) == 0 {
                disk.cut_power_at(rng.u64(..20));
            }
            match open(&disk) {
                Ok(opened) => break opened,
                Err(StorageError::Io { .. } | StorageError::Poisoned(_)) => {
                    disk = if rng.u64(..3) == 0 {
                        disk.killed()
                    } else {
                        disk.crash(rng.u64(..))
                    };
                }
                Err(error) => panic!("seed {seed}, round {round}: {error}"),
            }
        };

        let mut model = Model::of(&store, restored);
        assert!(
            allowed.contains(&model),
            "seed {seed}, round {round}: applied {}, {} records; allowed {:?}",
            model.applied,
            model.records.len(),
            allowed
                .iter()
                .map(|m| (m.applied, m.records.len()))
                .collect::<Vec<_>>()
        );

        // A build of level 2 opens a file exactly as long as it has no packed record.
        let has_level = model.meta.contains_key(META_FEATURE_LEVEL);
        assert_eq!(packed::has_packed_header(&store), has_level, "seed {seed}");

        seen += model.records.len();
        disk.cut_power_at(rng.u64(..80));
        allowed = vec![model.clone()];
        for _ in 0..rng.u64(..12) {
            let mut next = model.clone();
            let done = step(&store, &mut rng, &mut next);
            let flushed = next.applied > model.applied;
            allowed.push(next.clone());
            if done.is_err() {
                break;
            }

            if flushed {
                allowed = vec![next.clone()];
            }
            model = next;
        }

        // Take the image while the store is open, so that the commit on close is not part of it.
        disk = if rng.u64(..4) == 0 {
            disk.killed()
        } else {
            disk.crash(rng.u64(..))
        };
    }

    seen
}

#[test]
fn crash_keeps_records_and_applied_index_consistent() {
    let seen: usize = seeds(1500).map(history).sum();
    assert!(
        seen as u64 > scaled(20_000),
        "only {seen} records were recovered"
    );
}

#[test]
fn disk_error_loses_no_completed_flush() {
    let mut failures = 0;
    for n in 0..40 {
        for full in [true, false] {
            let disk = MemDisk::new();
            let (store, _) = open(&disk).expect("open");
            store
                .flush((2..50).map(|m| record(m, 0, 100)), &metadata(5))
                .expect("flush");
            if full {
                disk.fill_at_write(n);
            } else {
                disk.fail_sync_at(n);
            }

            let result = store.flush((50..400).map(|m| record(m, 0, 1000)), &metadata(6));
            failures += u32::from(result.is_err());
            drop(store);
            disk.clear_faults();

            let (store, restored) = open(&disk.crash(n)).expect("reopen");
            match (result.is_ok(), restored.applied.0) {
                (_, 6) => assert_eq!(all(&store).len(), 398),
                (false, 5) => assert_eq!(all(&store).len(), 48),
                other => panic!("n {n}, full {full}: {other:?}"),
            }
        }
    }

    assert!(failures > 10, "{failures}");
}

#[test]
fn all_reads_detect_corrupt_record() {
    let disk = MemDisk::new();
    let (store, _) = open(&disk).expect("open");
    store
        .flush((2..400).map(|m| record(m, 0, 900)), &metadata(5))
        .expect("flush");
    drop(store);

    let bytes = disk
        .dump()
        .into_iter()
        .find(|(n, _)| n == FILE)
        .expect("file")
        .1;

    let expected = record(200, 0, 900);
    let at = bytes
        .windows(900)
        .position(|w| w == expected.kv)
        .expect("the value is in the file");
    disk.flip_bit(FILE, at as u64 + 450, 2).expect("flip");

    let (store, _) = open(&disk).expect("the tree is intact");
    let error = store.get(expected.revision).expect_err("get").to_string();
    assert!(
        error.contains("the record of revision 200.0") && error.contains(FILE),
        "{error}"
    );
    assert!(
        store
            .get(Revision::first_of(201))
            .expect("the next record is intact")
            .is_some()
    );

    store
        .scan(Revision::first_of(190), Revision::last_of(210), 100)
        .expect_err("scan");
    store
        .scan_all(|_, _, _| ())
        .expect_err("scan of everything");
}

/// Runs `work`, and returns the source file in which it has panicked, if it has.
fn catch_panic_location<T>(work: impl FnOnce() -> T + UnwindSafe) -> Result<T, String> {
    static HOOK: Once = Once::new();
    thread_local!(static LOCATION: Cell<String> = const { Cell::new(String::new()) });

    HOOK.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            LOCATION.set(panic.location().map_or("", |at| at.file()).to_owned());
            previous_hook(panic);
        }));
    });
    panic::catch_unwind(work).map_err(|_| LOCATION.take())
}

/// A flipped bit must be harmless or be reported as corruption, because only that makes a member replace itself. redb
/// does not verify the pages that it reads and panics on some, which a member reports in the same way. Our own code
/// must not panic.
#[test]
fn bit_flip_never_changes_recovered_state() {
    let disk = MemDisk::new();
    let (store, _) = open(&disk).expect("open");
    let writes = (1..20)
        .map(|i| MetadataWrite::LeasePut(LeaseId(i), Bytes::from(vec![1; 50])))
        .collect();
    let metadata = FlushMetadata {
        writes,
        ..metadata(77)
    };
    store
        .flush((2..3000).map(|m| record(m, 0, 60)), &metadata)
        .expect("flush");

    let expected = all(&store);
    drop(store);
    let (store, restored) = open(&disk).expect("reopen");
    drop(store);

    let len = disk
        .dump()
        .iter()
        .find(|(n, _)| n == FILE)
        .expect("file")
        .1
        .len() as u64;

    let mut rng = seeded_rng();
    let mut rejected = 0;
    let mut harmless = 0;
    for _ in 0..600 {
        let offset = rng.u64(..len.min(400_000));
        let bit = rng.u64(..8) as u8;
        let copy = disk.killed();
        copy.flip_bit(FILE, offset, bit).expect("flip");

        let read = catch_panic_location(|| {
            let (store, restored) = open(&copy)?;
            let mut records = Vec::new();
            store.scan_all(|revision, tombstone, kv| {
                records.push(Record {
                    revision,
                    tombstone,
                    kv: Bytes::copy_from_slice(kv),
                    stamp: Bytes::new(),
                });
            })?;
            Ok::<_, StorageError>((restored, records))
        });
        match read {
            Ok(Ok((found, records))) => {
                harmless += 1;
                let same = (found.applied, found.term) == (restored.applied, restored.term)
                    && (found.leases, found.meta)
                        == (restored.leases.clone(), restored.meta.clone())
                    && records == expected;
                assert!(same, "byte {offset} bit {bit} went unnoticed");
            }
            Ok(Err(error)) => {
                rejected += 1;
                assert!(error.is_corruption(), "byte {offset} bit {bit}: {error}");
            }
            Err(file) => assert!(
                file.contains("/redb-"),
                "byte {offset} bit {bit} causes a panic in {file}"
            ),
        }
    }

    assert!(
        rejected > 100 && harmless > 10,
        "{rejected} rejected, {harmless} harmless"
    );
}

#[test]
fn rejects_newer_format() {
    let disk = MemDisk::new();
    drop(open(&disk).expect("open"));
    edit(&disk, |txn| {
        let format = encode_header_field(HEADER_FORMAT, RecordFormat::Packed as u64 + 2);
        txn.open_table(HEADER)
            .expect("table")
            .insert(HEADER_FORMAT, format.as_slice())
            .expect("insert");
    });

    let error = open(&disk).map(|_| ()).expect_err("newer").to_string();
    assert!(
        error.contains("has format 5, and this version of kvorum reads only format 3"),
        "{error}"
    );
}

fn edit(disk: &MemDisk, f: impl FnOnce(&redb::WriteTransaction)) {
    let file = disk.open(FILE, OpenMode::Existing).expect("open");
    let db = Builder::new()
        .create_with_backend(DiskBackend::new(file, Arc::default()))
        .expect("database");
    let txn = db.begin_write().expect("begin");
    f(&txn);
    txn.commit().expect("commit");
}

#[test]
fn rejects_foreign_files() {
    for bytes in [
        Vec::new(),
        vec![0; 4096],
        vec![b'x'; 100_000],
        b"SQLite format 3".to_vec(),
    ] {
        let disk = MemDisk::new();
        let file = disk.open(FILE, OpenMode::New).expect("create");
        file.write_at(0, &bytes).expect("write");
        let error = open(&disk).map(|_| ()).expect_err("should be rejected");
        assert!(matches!(error, StorageError::Corrupt { .. }), "{error}");
        assert!(error.to_string().contains(FILE), "{error}");
    }

    let disk = MemDisk::new();
    disk.open(FILE, OpenMode::New).expect("create");
    edit(&disk, |txn| {
        let table: TableDefinition<u64, u64> = TableDefinition::new("theirs");
        txn.open_table(table)
            .expect("table")
            .insert(1, 1)
            .expect("insert");
    });

    let error = open(&disk)
        .map(|_| ())
        .expect_err("should be rejected")
        .to_string();
    assert!(
        error.contains("not a kvorum state store") && error.contains("--data-dir"),
        "{error}"
    );
}

#[test]
fn replaces_incomplete_new_store() {
    let disk = MemDisk::new();
    let file = disk.open(NEW_FILE, OpenMode::New).expect("create");
    file.write_at(0, b"half").expect("write");
    let (_, restored) = open(&disk).expect("open");
    assert_eq!(restored.applied, Index(0));
    assert!(!disk.exists(NEW_FILE).expect("exists"));
}

#[test]
fn store_persists_on_real_disk() {
    let dir = TempDir::new();
    let disk = || Arc::new(RealDisk::new(dir.path()));
    let (store, _) = StateStore::open(disk(), StateStoreOptions::default()).expect("open");
    store
        .flush((2..5000).map(|m| record(m, 0, 300)), &metadata(44))
        .expect("flush");
    drop(store);

    let (store, restored) = StateStore::open(disk(), StateStoreOptions::default()).expect("reopen");
    assert_eq!(restored.applied, Index(44));
    assert_eq!(all(&store).len(), 4998);
}

/// A member starts a flush only if this estimate fits on the disk, as redb does not survive a write that fails.
#[test]
fn size_estimate_is_upper_bound() {
    let mixes: [&[usize]; 9] = [
        &[10],
        &[100],
        &[1350],
        &[2016],
        &[2017],
        &[10, 4100],
        &[10, 2016, 2060],
        &[700, 1400, 2000, 30],
        &[10, 66_000],
    ];
    for sizes in mixes {
        let (store, _) = open(&MemDisk::new()).expect("open");
        let allocated = || {
            let txn = store.begin_write(redb::Durability::None).expect("begin");
            let stats = txn.stats().expect("stats");
            stats.allocated_pages() as usize * stats.page_size()
        };

        let count = (4 << 20) / (sizes.iter().sum::<usize>() + 32) * sizes.len();
        let lengths = sizes.iter().copied().cycle().take(count);
        let estimate: usize = lengths.clone().map(stored_bytes_max).sum();
        let before = allocated();
        let records = (2..).zip(lengths).map(|(main, len)| record(main, 0, len));
        store.flush(records, &metadata(1)).expect("flush");

        let used = allocated() - before;
        // Each flush also uses a few pages for redb's table lists, which members account for separately.
        let allowed = estimate + (64 << 10);
        assert!(used <= allowed, "{sizes:?}: {used} of {allowed}");
    }
}
