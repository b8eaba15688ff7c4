//! Tests of the watch hub.

mod catch_up;
mod memory;

use std::sync::Arc;

use kvorum_proto::etcdserverpb as pb;
use pb::watch_request::RequestUnion;
use prost::Message;

use super::event_encoding::Fragments;
use super::{EventBatch, HistoryReader as _, StreamId, WatchHub, WatchResponseHeader};
use crate::mvcc::MvccStore;
use crate::mvcc::tests::EmptyReader;
use crate::types::{Revision, Term};

struct Fixture {
    store: MvccStore,
    hub: WatchHub,
    stream: StreamId,
    /// Start of a response that continues in the next frame.
    incomplete: Vec<u8>,
}

impl Fixture {
    fn new() -> Self {
        let mut hub = WatchHub::new(WatchResponseHeader::default());
        let stream = hub.open_stream(1 << 20);
        Self {
            store: MvccStore::new(Arc::new(EmptyReader), 1 << 30),
            hub,
            stream,
            incomplete: Vec::new(),
        }
    }

    /// Writes without publishing, and returns the batch to publish.
    fn put(&mut self, key: &str, value: &[u8]) -> EventBatch {
        let first = self.store.current() + 1;
        let mut write = self.store.begin();
        self.store.put(&mut write, key.as_bytes(), value, 0);
        self.store.commit(&write);

        EventBatch {
            first,
            last: self.store.current(),
            term: Term(1),
            events: write.events,
        }
    }

    fn publish(&mut self, batch: &EventBatch) {
        self.hub
            .publish(batch, &self.store)
            .expect("no storage errors");
    }

    fn watch(&mut self, key: &str, start_revision: i64) {
        let create = pb::WatchCreateRequest {
            key: key.as_bytes().to_vec().into(),
            start_revision,
            ..Default::default()
        };
        self.request(RequestUnion::CreateRequest(create));
    }

    fn request(&mut self, union: RequestUnion) {
        let request = pb::WatchRequest {
            request_union: Some(union),
        };
        self.hub
            .handle_internal_request(self.stream, request, self.store.current());
    }

    fn catch_up(&mut self) {
        while self
            .hub
            .sync_watchers(&self.store)
            .expect("no storage errors")
        {}
    }

    fn responses(&mut self) -> Vec<pb::WatchResponse> {
        let mut responses = Vec::new();
        while let Some(frame) = self.hub.take_response(self.stream) {
            self.incomplete.extend([frame.head, frame.body].concat());
            if frame.rest_bytes == 0 {
                let message = std::mem::take(&mut self.incomplete);
                responses.push(pb::WatchResponse::decode(&message[..]).expect("a response"));
            }
        }
        responses
    }

    fn revisions(&mut self) -> Vec<i64> {
        let events = self.responses().into_iter().flat_map(|r| r.events);
        events
            .filter_map(|e| e.kv)
            .map(|kv| kv.mod_revision)
            .collect()
    }
}

#[test]
fn delivers_only_events_after_creation() {
    let mut fixture = Fixture::new();
    let before = fixture.put("a", b"1");
    fixture.watch("a", 0);
    fixture.publish(&before);
    let after = fixture.put("a", b"2");
    fixture.publish(&after);
    assert_eq!(fixture.revisions(), [3]);
}

#[test]
fn reads_missed_batch_from_history() {
    let mut fixture = Fixture::new();
    fixture.watch("a", 0);
    let lost = fixture.put("a", b"1");
    let delivered = fixture.put("a", b"2");
    fixture.publish(&delivered);
    fixture.catch_up();
    fixture.publish(&lost);
    assert_eq!(fixture.revisions(), [2, 3]);
}

#[test]
fn slow_client_loses_no_events() {
    let mut fixture = Fixture::new();
    fixture.watch("a", 0);
    let value = vec![7; 64 << 10];
    for _ in 0..200 {
        let batch = fixture.put("a", &value);
        fixture.publish(&batch);
    }

    let mut received = Vec::new();
    while received.len() < 200 {
        let more = fixture.revisions();
        assert!(!more.is_empty(), "no progress after {}", received.len());
        received.extend(more);
        fixture.catch_up();
    }

    assert_eq!(received, (2..202).collect::<Vec<_>>());
}

#[test]
fn progress_waits_for_unpublished_revisions() {
    let mut fixture = Fixture::new();
    fixture.watch("a", 0);
    let batch = fixture.put("b", b"1");
    fixture.request(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
    assert_eq!(fixture.responses().len(), 1, "only the created response");

    fixture.publish(&batch);
    let responses = fixture.responses();
    assert_eq!(responses.len(), 1);
    assert_eq!(responses[0].watch_id, -1);
    assert_eq!(responses[0].header.as_ref().map(|h| h.revision), Some(2));
}

#[test]
fn splits_revision_only_with_fragmentation() {
    let split = |fragment_bytes| {
        let mut fragments = Fragments::new(fragment_bytes);
        for main in [2, 2, 2, 2, 3] {
            fragments.push(main, 100);
        }
        Vec::from_iter(
            (fragments.list.into_iter()).map(|part| (part.range, part.main, part.fragment)),
        )
    };

    assert_eq!(split(None), [(0..500, 3, false)]);
    assert_eq!(
        split(Some(250)),
        [
            (0..200, 2, true),
            (200..400, 2, false),
            (400..500, 3, false)
        ]
    );
}

#[test]
fn reports_and_cancels_lagging_watcher() {
    let mut fixture = Fixture::new();
    let reader = fixture.stream;
    fixture.watch("a", 0);
    let stalled = fixture.hub.open_stream(1 << 20);
    fixture.stream = stalled;
    fixture.hub.set_now_ms(70);
    fixture.watch("a", 0);
    fixture.stream = reader;

    // More than a stream buffers, so that the stalled watcher becomes unsynced.
    let value = vec![7; 64 << 10];
    for _ in 0..40 {
        let batch = fixture.put("a", &value);
        fixture.publish(&batch);
        assert_eq!(fixture.revisions().len(), 1);
        fixture.catch_up();
    }

    fixture.hub.tick_lag();
    assert!(
        !fixture.hub.status(1).watchers[0].is_lagging,
        "not late after one tick"
    );
    fixture.hub.tick_lag();
    let status = fixture.hub.status(1);
    let lagging: Vec<_> = status.streams.iter().map(|s| (s.id, s.lagging)).collect();
    assert_eq!(lagging, [(reader, 0), (stalled, 1)]);

    let [slow] = &status.watchers[..] else {
        panic!("expected one watcher")
    };

    assert_eq!((slow.stream, slow.created_ms), (stalled, 70));
    assert_eq!((slow.lag.revisions, slow.is_lagging), (40, true));
    assert!((1 << 20..2 << 20).contains(&slow.lag.bytes), "{slow:?}");

    let current = fixture.store.current();
    let last = fixture.hub.cancel_watcher(slow.key, "enough", current);
    assert_eq!(last.as_ref(), Some(slow));
    assert_eq!(
        fixture.hub.cancel_watcher(slow.key, "enough", current),
        None
    );
    assert_eq!((fixture.hub.watchers(), fixture.hub.unsynced()), (1, 0));

    fixture.stream = stalled;
    let responses = fixture.responses();
    let end = responses.last().expect("a response");
    assert!(end.canceled && end.cancel_reason == "enough", "{end:?}");
    assert!(responses.len() > 2, "earlier responses remain readable");
}

#[test]
fn large_previous_values_arrive_in_parts() {
    let mut fixture = Fixture::new();
    let keys: Vec<String> = (10..30).map(|number| format!("k{number}")).collect();
    for key in &keys {
        let batch = fixture.put(key, &vec![0; 600_000]);
        fixture.publish(&batch);
    }
    fixture.request(RequestUnion::CreateRequest(pb::WatchCreateRequest {
        key: "k".into(),
        range_end: "l".into(),
        prev_kv: true,
        ..Default::default()
    }));

    // One apply pass overwrites ten keys one by one, and then the other ten in one revision.
    let first = fixture.store.current() + 1;
    let mut events = Vec::new();
    for keys in keys[..10].chunks(1).chain([&keys[10..]]) {
        let mut write = fixture.store.begin();
        for key in keys {
            fixture.store.put(&mut write, key.as_bytes(), b"", 0);
        }
        fixture.store.commit(&write);
        events.extend(write.events);
    }
    fixture.publish(&EventBatch {
        first,
        last: fixture.store.current(),
        term: Term(1),
        events,
    });

    let mut responses = fixture.responses();
    while fixture.hub.has_unsynced() {
        fixture.hub.sync_watchers(&fixture.store).expect("reads");
        let part = fixture.responses();
        let events = part.iter().flat_map(|response| &response.events);
        let mut revisions = Vec::from_iter(events.flat_map(|e| &e.kv).map(|kv| kv.mod_revision));
        revisions.dedup();
        assert!(revisions.len() <= 2);
        responses.extend(part);
    }

    let events = responses.iter().flat_map(|response| &response.events);
    let previous = events.map(|event| event.prev_kv.as_ref().expect("it has one").key.clone());
    assert_eq!(previous.collect::<Vec<_>>(), keys);
}

#[test]
fn history_page_has_a_whole_revision_of_any_size() {
    let mut fixture = Fixture::new();
    let mut write = fixture.store.begin();
    for key in 0..10 {
        fixture.store.put(&mut write, &[key], &vec![0; 600_000], 0);
    }
    fixture.store.commit(&write);
    fixture.put("a", b"");

    let part = fixture
        .store
        .scan(Revision::first_of(2), 3, 1000)
        .expect("reads");
    assert_eq!((part.records.len(), part.complete_to), (5, 1));
    for limit in [2, 1000] {
        let page = fixture.store.page(2, 3, limit).expect("reads");
        assert_eq!((page.records.len(), page.complete_to), (10, 2));
    }
}

#[test]
fn history_page_ends_by_size_after_a_whole_revision() {
    let mut fixture = Fixture::new();
    for _ in 0..5 {
        fixture.put("a", &vec![0; 600_000]);
    }

    let page = fixture.store.page(2, 6, 1000).expect("reads");
    assert_eq!((page.records.len(), page.complete_to), (2, 3));
}
