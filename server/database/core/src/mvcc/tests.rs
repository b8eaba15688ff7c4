//! Unit tests of the store's components.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kvorum_proto::etcdserverpb::{self as pb, request_op::Request as Op};

use super::encoding::{self, KeyValueRef, decode_meta, key_of};
use super::flush::CompactionCursor;
use super::hash::KvHasher;
use super::key_index::{KeyIndex, REMOVALS_PER_STEP};
use super::recent_records::RecentRecords;
use super::txn::is_serializable;
use super::{IndexBuilder, Interval, MvccStore};
use crate::backend::{BackendError, Record, RecordReader};
use crate::types::{Index, Revision, Term};

/// State store without records.
#[derive(Debug)]
pub(crate) struct EmptyReader;

impl RecordReader for EmptyReader {
    fn get(&self, _: Revision) -> Result<Option<Record>, BackendError> {
        Ok(None)
    }

    fn scan(&self, _: Revision, _: Revision, _: usize) -> Result<Vec<Record>, BackendError> {
        Ok(Vec::new())
    }
}

fn rev(main: i64) -> Revision {
    Revision::first_of(main)
}

fn record(main: i64, sub: u32) -> Record {
    Record {
        revision: Revision { main, sub },
        tombstone: false,
        kv: Bytes::from_static(b"x"),
        stamp: Bytes::new(),
    }
}

#[test]
fn interval_interprets_range_end_like_etcd() {
    assert_eq!(Interval::new(b"a", b""), Interval::Key(b"a"));
    assert_eq!(Interval::new(b"a", b"\0"), Interval::FromKey(b"a"));
    assert!(Interval::new(b"\0", b"\0").contains(b"\xff\xff"));
    assert!(!Interval::new(b"a", b"c").contains(b"c"));
    assert_eq!(Interval::new(b"c", b"a").bounds(), None);
}

#[test]
fn key_index_resolves_each_revision() {
    let mut key = KeyIndex::default();
    key.put(rev(2), 0);
    key.put(rev(5), 7);
    key.tombstone(rev(6));

    let recreated = key.put(rev(9), 0);
    assert_eq!((recreated.create_revision, recreated.version), (9, 1));
    let visible: Vec<_> = (1..=9)
        .map(|at| key.revision_at(at).map(|r| r.main))
        .collect();
    let expected = [
        None,
        Some(2),
        Some(2),
        Some(2),
        Some(5),
        None,
        None,
        None,
        Some(9),
    ];
    assert_eq!(visible, expected);
}

#[test]
fn compaction_keeps_records_visible_at_its_revision() {
    let history = || {
        let mut key = KeyIndex::default();
        key.put(rev(2), 0);
        key.put(rev(4), 0);
        key.tombstone(rev(6));
        key.put(rev(8), 0);
        key
    };
    let compact = |at: i64| {
        let mut key = history();
        let mut removed = Vec::new();
        let predicted = key.unneeded_changes(at);
        assert!(!key.compact(at, &mut removed));
        assert_eq!(predicted, removed.len(), "at {at}");
        removed.iter().map(|r| r.main).collect::<Vec<_>>()
    };
    assert_eq!(compact(3), [0; 0]);
    assert_eq!(compact(4), [2]);
    assert_eq!(compact(5), [2]);
    assert_eq!(
        compact(6),
        [2, 4],
        "the tombstone is kept for watches (etcd #18089)"
    );
    assert_eq!(compact(7), [2, 4, 6]);
    assert_eq!(compact(20), [2, 4, 6]);
}

#[test]
fn compaction_after_delete_removes_key() {
    let mut key = KeyIndex::default();
    key.put(rev(2), 0);
    key.tombstone(rev(3));
    let mut removed = Vec::new();
    assert_eq!([3, 4].map(|at| key.unneeded_changes(at)), [1, 2]);
    assert!(!key.compact(3, &mut removed));
    assert_eq!(removed, [rev(2)]);
    assert!(key.compact(4, &mut removed));
    assert_eq!(removed, [rev(2), rev(3)]);
}

#[test]
fn recent_records_are_found_by_revision() {
    let mut recent = RecentRecords::new(Revision::last_of(1), 0);
    let mut all = Vec::new();
    for main in 2..60 {
        for sub in 0..u32::try_from(main % 5 + 1).expect("fits in u32") {
            all.push(record(main, sub));
        }
    }

    all.iter().for_each(|r| recent.push(r.clone()));
    // Evicts a part of a transaction as well.
    let cut = all.len() / 3;
    recent.finish_flush(all[cut].revision, cut, usize::MAX, |_| false);
    for (i, r) in all.iter().enumerate() {
        assert_eq!(
            recent.get(r.revision).is_some(),
            i >= cut,
            "{:?}",
            r.revision
        );
    }

    assert_eq!(recent.get(Revision { main: 30, sub: 77 }), None);
    assert_eq!(recent.get(rev(99)), None);
    let scanned: Vec<_> = recent
        .scan(rev(40), Revision::last_of(41), 100)
        .cloned()
        .collect();
    let expected: Vec<_> = all
        .iter()
        .filter(|r| (40..=41).contains(&r.revision.main))
        .cloned()
        .collect();
    assert_eq!(scanned, expected);
}

#[test]
fn unflushed_records_are_never_evicted() {
    let mut recent = RecentRecords::new(Revision::last_of(1), 0);
    (2..10).for_each(|main| recent.push(record(main, 0)));
    assert!(!recent.finish_flush(rev(5), 100, 0, |_| true));
    assert!(recent.get(rev(5)).is_none());
    assert!(recent.get(rev(6)).is_some());
}

#[test]
fn encodes_canonically_and_decodes_meta() {
    let pair = KeyValueRef {
        key: b"k",
        create_revision: 2,
        mod_revision: 300,
        version: 0,
        value: b"",
        lease: 5,
    };
    let kv = encoding::encode(&mut BytesMut::new(), &pair);
    assert_eq!(kv.as_ref(), b"\x0a\x01k\x10\x02\x18\xac\x02\x30\x05");

    let meta = decode_meta(&kv).expect("valid key-value pair");
    assert_eq!(
        (meta.key, meta.create_revision, meta.lease),
        (b"k".as_slice(), 2, 5)
    );
    assert_eq!(key_of(&kv), b"k");

    for cut in 1..kv.len() {
        assert!(
            decode_meta(&kv[..cut]).is_none_or(|n| n.lease == 0),
            "cut at {cut}"
        );
    }

    assert_eq!(key_of(b"\x0a\xff\xff\xff\xff\xff\xff\xff\xff\x7f"), b"");
}

#[test]
fn rebuilt_index_matches_original() {
    let mut store = MvccStore::new(Arc::new(EmptyReader), 1 << 20);
    let mut log = Vec::new();
    for (key, delete) in [
        ("b", false),
        ("a", false),
        ("b", false),
        ("a", true),
        ("c", false),
    ] {
        let mut write = store.begin();
        if delete {
            store.delete(&mut write, key.as_bytes());
        } else {
            store.put(&mut write, key.as_bytes(), b"v", 0);
        }
        store.commit(&write);
        log.extend(write.events.into_iter().map(|e| e.record));
    }

    let mut builder = IndexBuilder::default();
    for r in &log {
        let meta = decode_meta(&r.kv).expect("valid key-value pair");
        builder.add(r.revision, r.tombstone, &meta, r.kv.len());
    }

    let rebuilt = builder.finish(Arc::new(EmptyReader), 0, None, (Index(5), Term(1)));
    assert_eq!(
        (rebuilt.current(), rebuilt.key_count(), rebuilt.size()),
        (6, 2, store.size())
    );

    for key in [b"a", b"b", b"c"] {
        assert_eq!(rebuilt.history(key), store.history(key));
        assert_eq!(rebuilt.latest(key), store.latest(key));
    }
}

#[test]
fn empty_store_hash_covers_bucket_name() {
    // CRC-32C of "key".
    assert_eq!(KvHasher::new(-1, 1).finish(), crc32c_of(b"key"));
}

#[test]
fn txn_is_serializable_if_all_ranges_are() {
    let range = |serializable| pb::RequestOp {
        request: Some(Op::RequestRange(pb::RangeRequest {
            serializable,
            ..Default::default()
        })),
    };

    let txn = |success: Vec<_>, failure: Vec<_>| pb::TxnRequest {
        success,
        failure,
        ..Default::default()
    };
    let local = range(true);
    assert!(is_serializable(&txn(vec![local.clone()], vec![])));
    assert!(is_serializable(&txn(vec![], vec![local.clone()])));
    assert!(!is_serializable(&txn(vec![local], vec![range(false)])));
    assert!(!is_serializable(&txn(vec![], vec![])), "no ranges");
}

/// Bitwise CRC-32C, independent of the library.
fn crc32c_of(bytes: &[u8]) -> u32 {
    let mut crc = u32::MAX;
    for byte in bytes {
        crc ^= u32::from(*byte);
        for _ in 0..8 {
            crc = if crc & 1 == 1 {
                crc >> 1 ^ 0x82f6_3b78
            } else {
                crc >> 1
            };
        }
    }

    !crc
}

#[test]
fn first_corruption_check_resets_imported_digest() {
    use kvorum_proto::kvorumpb::{Command, CorruptionCheck, command::Op};

    use crate::backend::RecoveredState;
    use crate::state_machine::META_IMPORTED;
    use crate::{ApplyContext, StateMachine, StateMachineOptions};

    let digest_after_check = |state_machine: &mut StateMachine, digest| {
        let mut store = MvccStore::new(Arc::new(EmptyReader), 1 << 20);
        store.set_digest(digest);
        let check = Command {
            op: Some(Op::DigestCheck(CorruptionCheck {})),
            ..Command::default()
        };
        let index = 9;
        let term = 1;
        let now_ms = 0;
        state_machine
            .apply(
                &mut store,
                ApplyContext {
                    index,
                    term,
                    now_ms,
                    unix_ms: None,
                    response_bytes_max: Some(usize::MAX),
                },
                &check,
            )
            .expect("applies");
        store.digest()
    };

    let [mut first, mut second] = [(); 2].map(|()| {
        let mut state_machine = StateMachine::new(StateMachineOptions {
            quota_bytes: i64::MAX,
            lease_ttl_min_s: 1,
        });
        state_machine.restore_tables(&RecoveredState {
            meta: vec![(META_IMPORTED.to_owned(), bytes::Bytes::new())],
            ..RecoveredState::default()
        });
        state_machine
    });

    assert_eq!(
        digest_after_check(&mut first, 1),
        digest_after_check(&mut second, 2)
    );

    assert_ne!(
        digest_after_check(&mut first, 1),
        digest_after_check(&mut second, 2)
    );
}

/// Puts each key in a transaction of its own, flushes, and returns the records.
fn put_and_flush(store: &mut MvccStore, keys: impl Iterator<Item = usize>) -> Vec<Record> {
    let mut records = Vec::new();
    for key in keys {
        let mut write = store.begin();
        store.put(&mut write, format!("key{key}").as_bytes(), &[0; 100], 0);
        store.commit(&write);
        records.extend(write.events.into_iter().map(|event| event.record));
    }

    while store.finish_flush(Revision::last_of(store.current())) {}
    records
}

#[test]
fn cache_follows_live_data() {
    let mut store = MvccStore::new(Arc::new(EmptyReader), usize::MAX);
    let live = put_and_flush(&mut store, 0..1000);
    assert!(
        live.iter()
            .all(|record| store.recent_kv(record.revision).is_some())
    );
    let live_bytes = store.recent.bytes();

    // Old versions behind a live record count against the limit.
    put_and_flush(&mut store, (0..500).map(|n| n % 8));
    assert!(store.recent.bytes() <= live_bytes * 13 / 10);

    let hot = put_and_flush(&mut store, (0..20_000).map(|n| n % 8));
    let cached = hot
        .iter()
        .filter(|record| store.recent_kv(record.revision).is_some());
    assert_eq!(cached.count(), 8);
}

#[test]
fn index_builder_respects_limit() {
    let mut store = MvccStore::new(Arc::new(EmptyReader), 0);
    let records = put_and_flush(&mut store, (0..6000).map(|n| n * 7 % 2000));
    let builder = |bytes_max| {
        let mut builder = IndexBuilder::with_limit(bytes_max);
        for record in &records {
            let meta = decode_meta(&record.kv).expect("valid key-value pair");
            builder.add(record.revision, record.tombstone, &meta, record.kv.len());
        }
        builder
    };

    // With this limit, the index is built in several batches.
    let bytes = store.index_bytes();
    let rebuilt = builder(bytes).finish(Arc::new(EmptyReader), 0, None, (Index(1), Term(1)));
    let entries = |store: &MvccStore| -> Vec<_> {
        let entries = store.index.iter();
        entries
            .map(|(key, entry)| (key.to_vec(), entry.clone()))
            .collect()
    };
    assert_eq!(entries(&rebuilt), entries(&store));
    assert_eq!(rebuilt.index_bytes(), bytes);

    for bytes_max in [bytes - 1, bytes / 10] {
        let error = builder(bytes_max).check_limit().expect_err("too large");
        assert!(
            (bytes..2 * bytes).contains(&error.needed_bytes),
            "{error:?}"
        );
    }
}

#[test]
fn deletions_add_nothing_to_the_index() {
    let mut store = MvccStore::new(Arc::new(EmptyReader), 0);
    let keys = Vec::from_iter((0..100_u32).map(u32::to_be_bytes));
    let mut write = store.begin();
    for key in &keys {
        store.put(&mut write, key, b"v", 0);
    }
    store.commit(&write);
    let bytes = store.index_bytes();

    let mut write = store.begin();
    for key in &keys {
        store.delete(&mut write, key);
    }
    store.commit(&write);

    assert_eq!(store.index_bytes(), bytes);
    assert_eq!(store.history_usage().index_bytes, bytes as u64);
    assert_eq!(store.revision_at(&keys[0], 2), Some(rev(2)));
}

#[test]
fn long_history_of_one_key_is_compacted_in_steps() {
    let versions = 2 * REMOVALS_PER_STEP + 1;
    let mut store = MvccStore::new(Arc::new(EmptyReader), 0);
    for _ in 0..versions {
        let mut write = store.begin();
        store.put(&mut write, b"key", b"", 0);
        store.commit(&write);
    }

    let mut cursor = CompactionCursor::new(store.current());
    let mut has_more = true;
    while has_more {
        let mut removed = Vec::new();
        has_more = store.compact_slice(&mut cursor, 1000, &mut removed);
        assert!(removed.len() <= REMOVALS_PER_STEP);
    }
    assert_eq!(store.history(b"key").len(), 1);
}

/// The store's lock is released between the commands of an entry and its end, so a flush can begin there.
#[test]
fn records_that_a_flush_leaves_out_count_toward_the_next_one() {
    let mut store = MvccStore::new(Arc::new(EmptyReader), 0);
    let put = |store: &mut MvccStore, keys: u8| {
        let mut write = store.begin();
        for key in 0..keys {
            store.put(&mut write, &[key], b"value", 0);
        }
        store.commit(&write);
    };
    put(&mut store, 1);
    store.set_applied(Index(1), Term(1));
    let first_entry_bytes_max = store.flush_bytes_max();

    put(&mut store, 100);
    let second_entry_bytes_max = store.flush_bytes_max() - first_entry_bytes_max;
    let plan = store.begin_flush(Index(0)).expect("an entry is applied");
    while store.finish_flush(plan.to) {}
    store.set_applied(Index(2), Term(1));

    assert!(store.unflushed_bytes() > 0);
    assert_eq!(store.bytes_since_flush(), store.unflushed_bytes());
    assert_eq!(store.flush_bytes_max(), second_entry_bytes_max);

    store.begin_flush(Index(1)).expect("another one is applied");
    assert_eq!((store.bytes_since_flush(), store.flush_bytes_max()), (0, 0));
}
