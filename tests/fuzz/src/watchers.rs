//! A watch stream on the core's hub that receives all applied changes and checks the responses.

use kvorum_core::ApplyResult;
use kvorum_core::Term;
use kvorum_core::mvcc::MvccStore;
use kvorum_core::watch::{EventBatch, StreamId, WatchHub, WatchResponseHeader};
use kvorum_proto::etcdserverpb::{WatchRequest, WatchResponse};
use prost::Message as _;

/// Small, so that fragments occur.
const FRAGMENT_BYTES: usize = 60;

pub(crate) struct Watchers {
    hub: WatchHub,
    stream: StreamId,
}

impl Watchers {
    pub(crate) fn new() -> Self {
        let mut hub = WatchHub::new(WatchResponseHeader::default());
        let stream = hub.open_stream(FRAGMENT_BYTES);
        Self { hub, stream }
    }

    pub(crate) fn request(&mut self, request: WatchRequest, store: &MvccStore) {
        self.hub
            .handle_internal_request(self.stream, request, store.current());
    }

    pub(crate) fn publish(&mut self, applied: &ApplyResult, store: &MvccStore) {
        if applied.events.is_empty() {
            return;
        }

        let batch = EventBatch {
            first: applied.revision,
            last: applied.revision,
            term: Term(0),
            events: applied.events.clone(),
        };
        self.hub.publish(&batch, store).expect("in-memory I/O");
    }

    /// Drains the stream, and checks that every response decodes and has no event above the current revision.
    pub(crate) fn read(&mut self, store: &MvccStore) {
        while self.hub.sync_watchers(store).expect("in-memory I/O") {}
        while let Some(frame) = self.hub.take_response(self.stream) {
            let encoded = [frame.head.as_ref(), frame.body.as_ref()].concat();
            let response = WatchResponse::decode(encoded.as_slice()).expect("valid response");
            let last = response
                .events
                .iter()
                .filter_map(|event| event.kv.as_ref())
                .map(|kv| kv.mod_revision)
                .max()
                .unwrap_or(0);
            assert!(last <= store.current(), "an event of revision {last}");
        }
    }
}
