//! Watch stream on the core's hub: gets all applied changes, is read to the end, and its guarantees are checked.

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
        self.hub
            .publish(&batch, store)
            .expect("memory does not fail");
    }

    /// Reads all there is: every response decodes, and none is about the future.
    pub(crate) fn read(&mut self, store: &MvccStore) {
        while self.hub.sync_watchers(store).expect("memory does not fail") {}
        while let Some(frame) = self.hub.take_response(self.stream) {
            let whole = [frame.head.as_ref(), frame.body.as_ref()].concat();
            let response = WatchResponse::decode(whole.as_slice()).expect("the core wrote it");
            let last = response.events.iter().filter_map(|event| event.kv.as_ref());
            let last = last.map(|kv| kv.mod_revision).max().unwrap_or(0);
            assert!(last <= store.current(), "an event of revision {last}");
        }
    }
}
