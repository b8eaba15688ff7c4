//! History of one member on a disk, with a client that watches it.

use std::sync::Arc;

use kvorum_core::backend::Record;
use kvorum_core::command_result::CommandResult;
use kvorum_core::mvcc::{CompactionCursor, MvccStore};
use kvorum_core::watch::{EventBatch, StreamId, WatchHub, WatchResponseHeader};
use kvorum_core::{ApplyContext, Error, Index, StateMachine, Term};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::command::Op;
use kvorum_storage::{MemDisk, StateStore};
use pb::watch_request::RequestUnion;
use prost::Message as _;

use super::{command, flush, machine, open, put};

/// Applied state of a member.
pub(crate) struct AppliedHistory {
    machine: StateMachine,
    pub(crate) store: MvccStore,
    state: Arc<StateStore>,
    applied: Index,
    flushed: Index,
}

impl AppliedHistory {
    /// Creates an empty history that keeps only unflushed records in memory.
    pub(crate) fn new() -> Self {
        let (state, _) = open(&MemDisk::new());
        Self {
            machine: machine(),
            store: MvccStore::new(state.clone(), 0),
            state,
            applied: Index(0),
            flushed: Index(0),
        }
    }

    /// Applies an entry and returns its result and its watch events.
    pub(crate) fn apply(&mut self, op: Op) -> (Result<CommandResult, Error>, EventBatch) {
        let first = self.store.current() + 1;
        self.applied.0 += 1;
        let context = ApplyContext {
            index: self.applied.0,
            term: 1,
            now_ms: 0,
            unix_ms: None,
            response_bytes_max: Some(usize::MAX),
        };

        let applied = self
            .machine
            .apply(&mut self.store, context, &command(0, op))
            .expect("the disk is intact");
        self.store.set_applied(self.applied, Term(1));

        let batch = EventBatch {
            first,
            last: applied.revision,
            term: Term(1),
            events: applied.events,
        };
        (applied.result, batch)
    }

    /// Compacts at `revision` and removes the obsolete records.
    pub(crate) fn compact(&mut self, revision: i64) {
        let request = pb::CompactionRequest {
            revision,
            ..Default::default()
        };
        let (result, _) = self.apply(Op::Compaction(request));
        result.expect("within the history");
        self.flush();

        let mut removed = Vec::new();
        let mut cursor = CompactionCursor::new(revision);
        while self.store.compact_slice(&mut cursor, 1, &mut removed) {}
        self.state.remove(&removed).expect("the disk is intact");
        self.store.finish_compaction(revision);
    }

    fn flush(&mut self) {
        self.flushed = flush(&mut self.store, &self.state, self.flushed);
    }

    /// Returns the records that remain on disk.
    pub(crate) fn records(&self) -> Vec<Record> {
        use kvorum_core::Revision;
        let from = Revision::first_of(0);
        let to = Revision::last_of(i64::MAX - 1);
        let records = self.store.records().scan(from, to, 10_000);
        records.expect("the disk is intact")
    }
}

/// A member with one watching client.
pub(crate) struct WatchedMember {
    pub(crate) history: AppliedHistory,
    hub: WatchHub,
    stream: StreamId,
}

impl WatchedMember {
    pub(crate) fn new() -> Self {
        let mut hub = WatchHub::new(WatchResponseHeader::default());
        let stream = hub.open_stream(1 << 20);
        Self {
            history: AppliedHistory::new(),
            hub,
            stream,
        }
    }

    pub(crate) fn put(&mut self, key: &str, value: &str) {
        let (_, batch) = self.history.apply(put(key, value));
        self.publish(&batch);
    }

    pub(crate) fn delete(&mut self, key: &str) {
        let request = pb::DeleteRangeRequest {
            key: key.to_owned().into(),
            ..Default::default()
        };
        let (_, batch) = self.history.apply(Op::DeleteRange(request));
        self.publish(&batch);
    }

    fn publish(&mut self, batch: &EventBatch) {
        self.hub
            .publish(batch, &self.history.store)
            .expect("the disk is intact");
    }

    /// Replaces the state with that of another member, as installing a snapshot does.
    pub(crate) fn install(&mut self, history: AppliedHistory) {
        self.history = history;
    }

    pub(crate) fn watch(&mut self, key: &str, start_revision: i64) {
        self.send(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: key.to_owned().into(),
            start_revision,
            ..Default::default()
        }));
    }

    pub(crate) fn request_progress(&mut self) {
        self.send(RequestUnion::ProgressRequest(
            pb::WatchProgressRequest::default(),
        ));
    }

    fn send(&mut self, union: RequestUnion) {
        let request = pb::WatchRequest {
            request_union: Some(union),
        };
        let current = self.history.store.current();
        self.hub
            .handle_internal_request(self.stream, request, current);
    }

    /// Lets unsynced watchers catch up as far as they can.
    pub(crate) fn catch_up(&mut self) {
        while self
            .hub
            .sync_watchers(&self.history.store)
            .expect("the disk is intact")
        {}
    }

    /// Reads all available responses of the client.
    pub(crate) fn responses(&mut self) -> Vec<pb::WatchResponse> {
        let frames = std::iter::from_fn(|| self.hub.take_response(self.stream));
        let messages = frames.map(|f| [f.head.as_ref(), f.body.as_ref()].concat());
        messages
            .map(|m| pb::WatchResponse::decode(m.as_slice()).expect("a response"))
            .collect()
    }
}

/// Returns the revisions of all events in order of arrival.
pub(crate) fn revisions(responses: &[pb::WatchResponse]) -> Vec<i64> {
    let events = responses.iter().flat_map(|r| &r.events);
    events
        .filter_map(|e| e.kv.as_ref())
        .map(|kv| kv.mod_revision)
        .collect()
}
