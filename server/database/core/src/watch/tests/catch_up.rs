//! Tests of the two ways to catch up, by the key index and by a scan: their results, and how much they read.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::prefix_range_end;
use kvorum_test_support::{Rng, seeds};
use pb::watch_create_request::FilterType;
use pb::watch_request::RequestUnion;

use super::Fixture;
use crate::backend::{BackendError, Record};
use crate::mvcc::encoding::{decode_meta, key_of};
use crate::mvcc::key_index::KeyRevision;
use crate::mvcc::tests::EmptyReader;
use crate::mvcc::{IndexBuilder, Interval, MvccStore};
use crate::types::{Index, Revision, Term};
use crate::watch::{EventBatch, HistoryPage, HistoryReader};

/// History of a store that counts the records read from it, and can imitate other circumstances.
struct Probe<'a> {
    store: &'a MvccStore,
    records_read: Cell<usize>,
    /// Makes the index fail and pages end early at random, as they do in a large store.
    rng: Option<RefCell<Rng>>,
    /// Compacts the whole history when the first record is read.
    is_compacting: bool,
}

impl<'a> Probe<'a> {
    fn new(store: &'a MvccStore) -> Self {
        Self {
            store,
            records_read: Cell::new(0),
            rng: None,
            is_compacting: false,
        }
    }

    fn count(&self, records: usize) {
        self.records_read.set(self.records_read.get() + records);
    }
}

impl HistoryReader for Probe<'_> {
    fn current(&self) -> i64 {
        self.store.current()
    }

    fn compacted(&self) -> i64 {
        if self.is_compacting && self.records_read.get() > 0 {
            self.store.current()
        } else {
            self.store.compacted()
        }
    }

    fn scan(&self, from: Revision, to: i64, limit: usize) -> Result<HistoryPage, BackendError> {
        let limit = (self.rng.as_ref()).map_or(limit, |rng| rng.borrow_mut().usize(1..20));
        let mut page = self.store.scan(from, to, limit)?;
        self.count(page.records.len());

        page.records
            .retain(|record| record.revision.main >= self.compacted());
        Ok(page)
    }

    fn changes(
        &self,
        interval: Interval<'_>,
        from: i64,
        to: i64,
        limit: usize,
    ) -> Option<Vec<KeyRevision>> {
        let limit = (self.rng.as_ref()).map_or(limit, |rng| rng.borrow_mut().usize(..20));
        self.store.changes(interval, from, to, limit)
    }

    fn pair_at(&self, key: &[u8], at: i64) -> Result<Option<Bytes>, BackendError> {
        self.store.pair_at(key, at)
    }

    fn pair(&self, revision: Revision) -> Result<Option<Bytes>, BackendError> {
        self.count(1);
        let pair = self.store.pair(revision)?;
        Ok(pair.filter(|_| revision.main >= self.compacted()))
    }
}

impl Fixture {
    /// Watches a prefix from the first revision, on a stream of its own.
    fn resume(&mut self, prefix: &str) {
        self.stream = self.hub.open_stream(1 << 20);
        self.request(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: prefix.to_owned().into(),
            range_end: prefix_range_end(prefix.as_bytes())
                .expect("it has an end")
                .into(),
            start_revision: 1,
            ..Default::default()
        }));
    }

    /// Lets all watchers catch up, and returns the number of records that this has read.
    fn count_catch_up(&mut self) -> usize {
        let probe = Probe::new(&self.store);
        while self.hub.sync_watchers(&probe).expect("no storage errors") {}

        assert_eq!(self.hub.unsynced(), 0);
        probe.records_read.get()
    }
}

/// Returns a short key from a small alphabet, so that keys are often prefixes and neighbors of each other.
fn random_key(rng: &mut Rng) -> Vec<u8> {
    let len = rng.usize(1..4);
    Vec::from_iter((0..len).map(|_| [0, 1, 0xfe, 0xff][rng.usize(..4)]))
}

fn random_watch(rng: &mut Rng, watch_id: i64, current: i64) -> pb::WatchCreateRequest {
    let (a, b) = (random_key(rng), random_key(rng));
    let (key, range_end) = match rng.usize(..4) {
        0 => (a, vec![0]),
        1 => (a.clone(), prefix_range_end(&a).unwrap_or(vec![0])),
        2 if a < b => (a, b),
        _ => (a, Vec::new()),
    };

    let filters = [FilterType::Noput, FilterType::Nodelete].map(i32::from);
    pb::WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        start_revision: rng.i64(1..current + 3),
        filters: filters
            .into_iter()
            .filter(|_| rng.usize(..6) == 0)
            .collect(),
        watch_id,
        ..Default::default()
    }
}

fn random_write(rng: &mut Rng, store: &mut MvccStore) -> EventBatch {
    let first = store.current() + 1;
    let mut write = store.begin();
    for _ in 0..rng.usize(1..4) {
        let key = random_key(rng);
        if rng.bool() || store.delete(&mut write, &key).is_none() {
            store.put(&mut write, &key, b"", 0);
        }
    }
    store.commit(&write);

    EventBatch {
        first,
        last: store.current(),
        term: Term(1),
        events: write.events,
    }
}

#[test]
fn index_scan_and_publication_deliver_the_same_events() {
    for seed in seeds(100) {
        let mut rng = Rng::with_seed(seed);
        let mut fixture = Fixture::new();
        let mut watches = Vec::new();
        let mut records = Vec::new();
        let mut responses = Vec::new();

        for step in 1..300 {
            if rng.usize(..8) == 0 {
                let create = random_watch(&mut rng, step, fixture.store.current());
                fixture.request(RequestUnion::CreateRequest(create.clone()));
                watches.push(create);
            }
            if rng.bool() {
                let probe = Probe {
                    rng: Some(RefCell::new(rng.fork())),
                    ..Probe::new(&fixture.store)
                };
                fixture
                    .hub
                    .sync_watchers(&probe)
                    .expect("no storage errors");
            }

            let batch = random_write(&mut rng, &mut fixture.store);
            fixture.publish(&batch);
            records.extend(batch.events.into_iter().map(|event| event.record));
            responses.extend(fixture.responses());
        }
        fixture.catch_up();
        responses.extend(fixture.responses());

        for watch in watches {
            let is_wanted = |record: &&Record| {
                let filter = if record.tombstone {
                    FilterType::Nodelete
                } else {
                    FilterType::Noput
                };
                record.revision.main >= watch.start_revision
                    && Interval::new(&watch.key, &watch.range_end).contains(key_of(&record.kv))
                    && !watch.filters.contains(&filter.into())
            };
            let expected = records.iter().filter(is_wanted);
            let expected = expected.map(|record| (record.revision.main, key_of(&record.kv)));

            let own = responses.iter().filter(|r| r.watch_id == watch.watch_id);
            let received = own.flat_map(|r| &r.events).filter_map(|e| e.kv.as_ref());
            let received = received.map(|kv| (kv.mod_revision, &kv.key[..]));
            assert_eq!(
                Vec::from_iter(received),
                Vec::from_iter(expected),
                "seed {seed}: {watch:?}"
            );
        }
    }
}

#[test]
fn watchers_of_few_keys_read_only_their_own_changes() {
    let mut fixture = Fixture::new();
    for number in 0..10_000 {
        fixture.put(&format!("{number:04}"), b"");
    }

    // One at a time, as etcd's Go client resumes them.
    for number in 0..100 {
        fixture.resume(&format!("{:03}", number * 7));
        assert_eq!(fixture.count_catch_up(), 10);
        assert_eq!(fixture.revisions().len(), 10);
    }
}

#[test]
fn watchers_of_many_keys_share_one_scan() {
    let mut fixture = Fixture::new();
    for number in 0..10_000 {
        fixture.put(&format!("{}/{number}", number / 2000), b"");
    }
    for prefix in ["0/", "1/", "2/", "3/", "4/"] {
        fixture.resume(prefix);
    }

    // The last record of a page is read again, because its revision may be incomplete.
    assert!((10_000..10_100).contains(&fixture.count_catch_up()));
    assert_eq!(fixture.revisions().len(), 2000);
}

#[test]
fn watchers_of_a_busy_key_share_one_scan() {
    let mut fixture = Fixture::new();
    for _ in 0..900 {
        fixture.put("a", b"");
    }
    for _ in 0..20 {
        fixture.resume("a");
    }

    assert_eq!(fixture.count_catch_up(), 900);
}

#[test]
fn scan_advances_while_other_watchers_use_up_each_call() {
    let mut fixture = Fixture::new();
    fixture.put("large", &vec![0; 1 << 20]);
    for _ in 0..100 {
        fixture.put("busy", b"");
    }
    fixture.resume("busy");
    let scanning = fixture.stream;

    // The first page ends after the large value.
    for _ in 0..3 {
        fixture.resume("large");
        fixture
            .hub
            .sync_watchers(&fixture.store)
            .expect("no storage errors");
    }

    fixture.stream = scanning;
    assert_eq!(fixture.revisions().len(), 100);
}

#[test]
fn large_values_are_looked_up_in_parts() {
    let mut fixture = Fixture::new();
    for _ in 0..6 {
        fixture.put("a", &vec![0; 600_000]);
    }
    fixture.resume("a");

    for revisions in [[2, 3], [4, 5], [6, 7]] {
        let probe = Probe::new(&fixture.store);
        fixture
            .hub
            .sync_watchers(&probe)
            .expect("no storage errors");
        assert_eq!(probe.records_read.get(), 2);
        assert_eq!(fixture.revisions(), revisions);
    }
}

#[test]
fn compaction_during_a_read_cancels_the_watcher() {
    let mut fixture = Fixture::new();
    for _ in 0..3 {
        fixture.put("a", b"");
    }
    fixture.resume("a");

    let probe = Probe {
        is_compacting: true,
        ..Probe::new(&fixture.store)
    };
    while fixture
        .hub
        .sync_watchers(&probe)
        .expect("no storage errors")
    {}

    let responses = fixture.responses();
    let [_created, last] = &responses[..] else {
        panic!("{responses:?}")
    };
    assert_eq!(
        (last.canceled, last.compact_revision),
        (true, 4),
        "{last:?}"
    );
}

#[test]
fn record_that_the_state_store_has_lost_is_an_error() {
    let mut fixture = Fixture::new();
    let record = fixture.put("a", b"").events.remove(0).record;

    let mut builder = IndexBuilder::default();
    let meta = decode_meta(&record.kv).expect("the store has encoded it");
    builder.add(record.revision, false, &meta, record.kv.len());
    fixture.store = builder.finish(Arc::new(EmptyReader), 1 << 20, None, (Index(1), Term(1)));

    fixture.resume("a");
    assert!(fixture.hub.sync_watchers(&fixture.store).is_err());
}

#[test]
fn watchers_share_one_copy_of_a_large_revision() {
    let mut fixture = Fixture::new();
    let mut write = fixture.store.begin();
    for number in 0..100 {
        let key = format!("a/{number}");
        fixture
            .store
            .put(&mut write, key.as_bytes(), &[0; 20_000], 0);
    }
    fixture.store.commit(&write);

    let streams = [("a/", 1), ("a/", 2), ("a", 2)].map(|(prefix, start_revision)| {
        fixture.stream = fixture.hub.open_stream(1 << 20);
        fixture.request(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: prefix.into(),
            range_end: "b".into(),
            start_revision,
            ..Default::default()
        }));
        fixture.stream
    });
    fixture.catch_up();

    let [first, second, other_range] = streams.map(|stream| {
        let frames = std::iter::from_fn(|| fixture.hub.take_response(stream));
        let mut frames = Vec::from_iter(frames.filter(|frame| frame.events > 0));
        assert_eq!(
            Vec::from_iter(frames.iter().map(|frame| frame.events)),
            [100]
        );
        frames.remove(0).body
    });
    assert_eq!(first.as_ptr(), second.as_ptr());
    assert_eq!(first, other_range);
}
