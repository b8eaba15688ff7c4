//! Verification changes no files and finds all corruption.

mod scrub;

use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::backend::{FlushMetadata, MetadataWrite, Record};
use kvorum_core::mvcc::encoding::{KeyValueRef, encode};
use kvorum_core::raft_log::{Entry, EntryKind, HardState, LogBatch};
use kvorum_core::raft_node::encode_conf_state;
use kvorum_core::types::{ClusterId, Index, LeaseId, MemberId, Revision, Term};
use kvorum_proto::leasepb::Lease;
use kvorum_test_support::{TempDir, seeded_rng};
use prost::Message as _;

use super::{VerifyReport, verify, verify_disks};
use crate::data_dir::{DataDir, DataDirError, StoredIdentity};
use crate::disk::{Disk as _, MemDisk};
use crate::raft_log::{RaftLog, RaftLogOptions};
use crate::state_store::{StateStore, StateStoreOptions};

const OPTIONS: StateStoreOptions = StateStoreOptions {
    cache_bytes: 4 << 20,
};
const LOG_OPTIONS: RaftLogOptions = RaftLogOptions {
    segment_bytes: 8 * 4096,
    seed: 3,
    applied: None,
    base: None,
};

fn record(main: i64) -> Record {
    let value = vec![main as u8; 200];
    let pair = KeyValueRef {
        key: b"key",
        value: &value,
        create_revision: 2,
        mod_revision: main,
        version: main - 1,
        lease: 0,
    };

    Record {
        revision: Revision::first_of(main),
        tombstone: false,
        kv: encode(&mut bytes::BytesMut::new(), &pair),
        stamp: Bytes::new(),
    }
}

fn lease(id: i64, encoded_id: i64) -> MetadataWrite {
    let lease = Lease {
        id: encoded_id,
        ttl: 60,
        ..Lease::default()
    };
    MetadataWrite::LeasePut(LeaseId(id), lease.encode_to_vec().into())
}

fn metadata_writes() -> Vec<MetadataWrite> {
    let mut metadata_writes = vec![MetadataWrite::MetaPut(
        "conf_state".into(),
        encode_conf_state(&[7]),
    )];
    metadata_writes.extend((1..40).map(|id| lease(id, id)));
    metadata_writes
}

fn fill(store: &StateStore, log: &mut RaftLog, records: i64) {
    let records = (2..2 + records).map(record);
    let metadata = FlushMetadata {
        applied: Index(20),
        term: Term(1),
        writes: metadata_writes(),
    };
    store.flush(records, &metadata).expect("flush");

    for index in 1..=60 {
        let entry = Entry {
            term: 1,
            index,
            kind: EntryKind::Normal,
            data: Bytes::new(),
        };

        let padding = Entry {
            kind: EntryKind::ConfChange,
            index: index + 1,
            data: Bytes::from(vec![1; 3000]),
            ..entry.clone()
        };

        if index % 2 == 1 {
            let batch = LogBatch {
                number: 0,
                entries: vec![entry, padding],
                hard_state: Some(HardState {
                    term: 1,
                    vote: 7,
                    commit: index,
                }),
            };
            log.append(&[batch]).expect("append");
        }
    }

    log.write_sync_marker().expect("write");
}

fn member(records: i64) -> (MemDisk, MemDisk) {
    let state = MemDisk::new();
    let log_disk = MemDisk::new();
    let (store, _) = StateStore::open(Arc::new(state.clone()), OPTIONS).expect("open");
    let (mut log, _) = RaftLog::open(Arc::new(log_disk.clone()), LOG_OPTIONS).expect("open");
    fill(&store, &mut log, records);
    drop(store);
    (state.killed(), log_disk.killed())
}

fn run_verify(state: &MemDisk, log: &MemDisk) -> VerifyReport {
    verify_disks(Arc::new(state.clone()), Arc::new(log.clone()))
}

fn segments(log: &MemDisk) -> Vec<String> {
    let mut names = log.list().expect("list");
    names.retain(|name| name.ends_with(".log"));
    names.sort();
    names
}

#[test]
fn reports_healthy_member_without_changes() {
    let (state, log) = member(500);
    let before = (state.dump(), log.dump(), state.ops(), log.ops());
    let report = run_verify(&state, &log);
    assert!(report.is_clean(), "{report}");

    let found = report.state.expect("state");
    assert_eq!((found.records, found.leases, found.meta), (500, 39, 1));
    assert_eq!((found.revision, found.applied.0), (501, 20));

    let found = report.log.expect("log");
    assert_eq!((found.entries, found.hard_state.commit), ((1, 60), 59));

    // Reading a log syncs its segments and changes nothing else.
    let syncs = segments(&log).len() as u64;
    let after = (state.dump(), log.dump(), state.ops(), log.ops() - syncs);
    assert!(before == after, "something was changed");
}

#[test]
fn reports_all_defects() {
    let (state, log) = member(500);
    let names = segments(&log);
    assert!(names.len() > 3, "{names:?}");

    log.flip_bit(&names[0], 2 * 4096 + 100, 1).expect("flip");
    log.flip_bit(&names[2], 4096 + 100, 1).expect("flip");
    let (store, _) = StateStore::open(Arc::new(state.clone()), OPTIONS).expect("open");
    let mut invalid = record(900);
    invalid.kv = Bytes::from_static(b"no pair");

    let metadata = FlushMetadata {
        applied: Index(21),
        term: Term(1),
        writes: vec![
            lease(3, 4),
            MetadataWrite::LeasePut(LeaseId(5), Bytes::from_static(b"\xff")),
            MetadataWrite::MetaPut("conf_state".into(), Bytes::from_static(b"\xff")),
        ],
    };
    store
        .flush([invalid].into_iter(), &metadata)
        .expect("flush");
    drop(store);

    let text = run_verify(&state, &log).to_string();
    for expected in [
        &format!("{} at byte 8192", names[0]),
        "so entries from index 3 are unreadable",
        &names[2],
        "revision 900.0 is not a key-value pair",
        "lease 3 has mismatched ID 4",
        "failed to decode lease 5",
        "failed to decode the Raft configuration",
        "6 findings",
    ] {
        assert!(text.contains(expected), "{expected} is not in\n{text}");
    }
}

#[test]
fn reports_log_ending_before_applied_index() {
    let (state, log) = member(5);
    let report = run_verify(&state, &MemDisk::new());
    assert!(!report.is_clean());
    assert_eq!(report.findings[0].first_missing_index(), Some(1));

    let names = segments(&log);
    let copy = log.killed();
    copy.remove(&names[1]).expect("remove");
    assert!(!run_verify(&state, &copy).is_clean());

    log.remove(&names[0]).expect("remove");
    log.remove(&names[1]).expect("remove");
    assert!(!run_verify(&state, &log).is_clean());
}

/// Returns the recovered records and entries, if a start succeeds.
fn start(state: &MemDisk, log: &MemDisk) -> Option<(Vec<Record>, Vec<Entry>)> {
    let state = state.killed();
    let log = log.killed();
    let (store, restored) = StateStore::open(Arc::new(state), OPTIONS).ok()?;
    let mut records = Vec::new();
    let scanned = store.scan_all(|revision, tombstone, kv| {
        records.push(Record {
            revision,
            tombstone,
            kv: Bytes::copy_from_slice(kv),
            stamp: Bytes::new(),
        });
    });
    scanned.ok()?;

    let options = RaftLogOptions {
        applied: Some(restored.applied.0),
        ..LOG_OPTIONS
    };
    let (_, recovered) = RaftLog::open(Arc::new(log), options).ok()?;
    Some((records, recovered.entries))
}

#[test]
fn detects_every_harmful_bit_flip() {
    let (state, log) = member(900);
    let expected = start(&state, &log).expect("start");
    let mut rng = seeded_rng();
    let mut seen = 0;
    let mut harmless = 0;

    for round in 0..400 {
        let state = state.killed();
        let log = log.killed();
        let disk = if round % 2 == 0 { &state } else { &log };
        let synced = disk.crash(0);
        let flipped = synced.flip_random_bits(rng.u64(..), 1).remove(0);
        disk.flip_bit(&flipped.name, flipped.offset, flipped.bit)
            .expect("flip");

        let report = run_verify(&state, &log);
        if report.is_clean() {
            harmless += 1;
            assert_eq!(start(&state, &log).as_ref(), Some(&expected), "{flipped:?}");
        } else {
            seen += 1;
        }
    }

    assert!(
        seen > 50 && harmless > 20,
        "{seen} seen, {harmless} harmless"
    );
}

#[test]
fn takes_lock_and_writes_nothing() {
    let dir = TempDir::new();
    let path = dir.path().join("member");
    let mut data = DataDir::open(&path).expect("open");
    data.set_identity(StoredIdentity {
        cluster_id: ClusterId(9),
        member_id: MemberId(7),
        name: "one".into(),
        ..StoredIdentity::default()
    })
    .expect("identity");

    let (store, _) = StateStore::open(data.state_disk(), OPTIONS).expect("open");
    let (mut log, _) = RaftLog::open(data.log_disk(), LOG_OPTIONS).expect("open");
    fill(&store, &mut log, 50);
    drop((store, log));
    assert!(matches!(verify(&path), Err(DataDirError::InUse { .. })));

    drop(data);
    let files = || {
        let mut files: Vec<_> = [path.clone(), path.join("log")]
            .iter()
            .flat_map(|dir| std::fs::read_dir(dir).expect("list"))
            .map(|entry| entry.expect("entry").path())
            .filter(|path| path.is_file())
            .map(|path| (path.clone(), std::fs::read(path).expect("read")))
            .collect();
        files.sort();
        files
    };
    let before = files();

    let report = verify(&path).expect("verify");
    assert!(report.is_clean(), "{report}");
    assert!(report.to_string().contains("member 0000000000000007 (one)"));
    assert!(before == files(), "something was changed");

    std::fs::remove_file(path.join("member.json")).expect("remove");
    assert_eq!(verify(&path).expect("verify").findings.len(), 1);
    assert!(verify(&path.join("nowhere")).is_err());
}
