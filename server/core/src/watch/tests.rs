//! Tests of the watch hub.

use std::sync::Arc;

use kvorum_proto::etcdserverpb as pb;
use pb::watch_request::RequestUnion;
use prost::Message;

use super::event_encoding::EncodedEvents;
use super::{EventBatch, StreamId, WatchHub, WatchResponseHeader};
use crate::backend::{BackendError, Record, RecordReader};
use crate::mvcc::MvccStore;
use crate::types::{Revision, Term};

struct Empty;

impl RecordReader for Empty {
    fn get(&self, _: Revision) -> Result<Option<Record>, BackendError> {
        Ok(None)
    }

    fn scan(&self, _: Revision, _: Revision, _: usize) -> Result<Vec<Record>, BackendError> {
        Ok(Vec::new())
    }
}

struct World {
    store: MvccStore,
    hub: WatchHub,
    stream: StreamId,
}

impl World {
    fn new() -> Self {
        let mut hub = WatchHub::new(WatchResponseHeader::default());
        let stream = hub.open_stream(1 << 20);
        Self {
            store: MvccStore::new(Arc::new(Empty), 1 << 30),
            hub,
            stream,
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
            .expect("memory does not fail");
    }

    fn watch(&mut self, key: &str, start_revision: i64) {
        let create = pb::WatchCreateRequest {
            key: key.as_bytes().to_vec().into(),
            start_revision,
            ..Default::default()
        };
        self.ask(RequestUnion::CreateRequest(create));
    }

    fn ask(&mut self, union: RequestUnion) {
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
            .expect("memory does not fail")
        {}
    }

    fn told(&mut self) -> Vec<pb::WatchResponse> {
        let frames = std::iter::from_fn(|| self.hub.take_response(self.stream));
        let whole = frames.map(|f| [f.head.as_ref(), f.body.as_ref()].concat());
        whole
            .map(|m| pb::WatchResponse::decode(m.as_slice()).expect("a response"))
            .collect()
    }

    fn revisions(&mut self) -> Vec<i64> {
        let events = self.told().into_iter().flat_map(|r| r.events);
        events
            .filter_map(|e| e.kv)
            .map(|kv| kv.mod_revision)
            .collect()
    }
}

#[test]
fn a_watcher_receives_events_after_its_creation() {
    let mut w = World::new();
    let before = w.put("a", b"1");
    w.watch("a", 0);
    w.publish(&before);
    let after = w.put("a", b"2");
    w.publish(&after);
    assert_eq!(w.revisions(), [3]);
}

#[test]
fn a_lost_batch_is_read_from_history() {
    let mut w = World::new();
    w.watch("a", 0);
    let lost = w.put("a", b"1");
    let heard = w.put("a", b"2");
    w.publish(&heard);
    w.catch_up();
    w.publish(&lost);
    assert_eq!(w.revisions(), [2, 3]);
}

#[test]
fn a_client_that_does_not_read_loses_nothing() {
    let mut w = World::new();
    w.watch("a", 0);
    let value = vec![7; 64 << 10];
    for _ in 0..200 {
        let batch = w.put("a", &value);
        w.publish(&batch);
    }

    let mut seen = Vec::new();
    while seen.len() < 200 {
        let more = w.revisions();
        assert!(!more.is_empty(), "it stands still after {}", seen.len());
        seen.extend(more);
        w.catch_up();
    }

    assert_eq!(seen, (2..202).collect::<Vec<_>>());
}

#[test]
fn progress_waits_for_unpublished_revisions() {
    let mut w = World::new();
    w.watch("a", 0);
    let batch = w.put("b", b"1");
    w.ask(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
    assert_eq!(w.told().len(), 1, "only the creation");

    w.publish(&batch);
    let told = w.told();
    assert_eq!(told.len(), 1);
    assert_eq!(told[0].watch_id, -1);
    assert_eq!(told[0].header.as_ref().map(|h| h.revision), Some(2));
}

#[test]
fn a_long_revision_is_split_only_where_that_is_allowed() {
    let body = || {
        let mut body = EncodedEvents::default();
        for _ in 0..4 {
            body.push(2, false, &[0; 100], None);
        }
        body.push(3, false, &[0; 100], None);
        body
    };
    assert_eq!(body().split(None).len(), 1);

    let pieces = body().split(Some(250));
    let flags: Vec<_> = pieces.iter().map(|p| (p.main, p.fragment)).collect();
    assert_eq!(flags, [(2, true), (2, false), (3, false)]);

    let joined: Vec<u8> = pieces.iter().flat_map(|p| p.bytes.to_vec()).collect();
    assert_eq!(joined, body().split(None)[0].bytes);
}

#[test]
fn the_client_that_does_not_read_stands_first_and_can_be_canceled() {
    let mut w = World::new();
    let reader = w.stream;
    w.watch("a", 0);
    let sleeper = w.hub.open_stream(1 << 20);
    w.stream = sleeper;
    w.hub.set_now_ms(70);
    w.watch("a", 0);
    w.stream = reader;

    // More than a stream buffers, so that the sleeper becomes unsynced.
    let value = vec![7; 64 << 10];
    for _ in 0..40 {
        let batch = w.put("a", &value);
        w.publish(&batch);
        assert_eq!(w.revisions().len(), 1);
        w.catch_up();
    }

    w.hub.tick_lag();
    assert!(!w.hub.status(1).watchers[0].is_late, "all of it is new");
    w.hub.tick_lag();
    let status = w.hub.status(1);
    let late: Vec<_> = status.streams.iter().map(|s| (s.id, s.late)).collect();
    assert_eq!(late, [(reader, 0), (sleeper, 1)]);

    let [slow] = &status.watchers[..] else {
        panic!("one was asked for")
    };

    assert_eq!((slow.stream, slow.created_ms), (sleeper, 70));
    assert_eq!((slow.lag.revisions, slow.is_late), (40, true));
    assert!((1 << 20..2 << 20).contains(&slow.lag.bytes), "{slow:?}");

    let current = w.store.current();
    let last = w.hub.cancel_watcher(slow.key, "enough", current);
    assert_eq!(last.as_ref(), Some(slow));
    assert_eq!(w.hub.cancel_watcher(slow.key, "enough", current), None);
    assert_eq!((w.hub.watchers(), w.hub.unsynced()), (1, 0));

    w.stream = sleeper;
    let told = w.told();
    let end = told.last().expect("a response");
    assert!(end.canceled && end.cancel_reason == "enough", "{end:?}");
    assert!(told.len() > 2, "what was sent before stays readable");
}
