//! Watches the source for changes.

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::ReadyChunks;
use kvorum_ctl::extension::ZERO;
use kvorum_ctl::{Client, Failure};
use kvorum_proto::etcdserverpb::watch_request::RequestUnion;
use kvorum_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use kvorum_proto::mvccpb::Event;
use kvorum_proto::mvccpb::event::EventType;
use tonic::Streaming;

use crate::call::{Interruption, OLD_TOKEN, call};

/// Maximum number of buffered responses to process as one batch.
const MAX_BATCH_RESPONSES: usize = 256;

/// Watch on the entire keyspace.
pub(crate) struct Changes {
    responses: ReadyChunks<Streaming<WatchResponse>>,
    events: Vec<Event>,
    /// Number of leading `events` that belong to responses whose last fragment has arrived.
    complete: usize,
}

impl Changes {
    /// Starts watching after `revision`.
    pub(crate) async fn after(revision: i64, source: &Client) -> Result<Self, Interruption> {
        let create = WatchCreateRequest {
            key: ZERO,
            range_end: ZERO,
            start_revision: revision + 1,
            progress_notify: true,
            fragment: true,
            ..Default::default()
        };
        let request = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };

        // Keep the request stream open for the lifetime of the watch.
        let requests =
            tokio_stream::StreamExt::chain(tokio_stream::once(request), tokio_stream::pending());
        Ok(Self {
            responses: call(source.watch().watch(requests))
                .await?
                .ready_chunks(MAX_BATCH_RESPONSES),
            events: Vec::new(),
            complete: 0,
        })
    }

    /// Waits for changes and returns all complete revisions received so far. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Vec<Event>, Interruption> {
        let Some(responses) = self.responses.next().await else {
            return Err(Interruption::Connection(
                "the source closed the watch".to_owned(),
            ));
        };

        for response in responses {
            self.add(response.map_err(|status| Interruption::of(&status))?)?;
        }
        let rest = self.events.split_off(self.complete);
        self.complete = 0;
        Ok(std::mem::replace(&mut self.events, rest))
    }

    fn add(&mut self, response: WatchResponse) -> Result<(), Interruption> {
        if response.compact_revision != 0 {
            return Err(Interruption::Compacted);
        }
        if response.canceled {
            return Err(if response.cancel_reason.ends_with(OLD_TOKEN) {
                Interruption::Connection(response.cancel_reason)
            } else {
                Failure::error(response.cancel_reason).into()
            });
        }

        self.events.extend(response.events);
        if !response.fragment {
            self.complete = self.events.len();
        }

        Ok(())
    }
}

pub(crate) fn mod_revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

pub(crate) fn lease(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.lease)
}

pub(crate) fn key(event: &Event) -> Bytes {
    event
        .kv
        .as_ref()
        .map(|kv| kv.key.clone())
        .unwrap_or_default()
}

pub(crate) fn is_deletion(event: &Event) -> bool {
    event.r#type() == EventType::Delete
}
