//! Changes of the source, as its watch tells them.

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::ReadyChunks;
use kvorum_proto::etcdserverpb::watch_request::RequestUnion;
use kvorum_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use kvorum_proto::mvccpb::Event;
use kvorum_proto::mvccpb::event::EventType;
use tonic::Streaming;

use super::call::{Interruption, OLD_TOKEN, call};
use crate::commands::keys::ZERO;
use crate::failure::Failure;
use crate::session::Client;

/// Responses that are taken at once, if so many have arrived.
const RESPONSES_AT_ONCE: usize = 256;

/// Watch of all keys.
pub(super) struct Changes {
    responses: ReadyChunks<Streaming<WatchResponse>>,
    /// Changes that have arrived, and how many of them belong to responses whose last part has, too.
    events: Vec<Event>,
    complete: usize,
}

impl Changes {
    /// Watches from the revision after this one on.
    pub(super) async fn after(revision: i64, source: &Client) -> Result<Self, Interruption> {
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

        // The request stream stays open as long as the watch.
        let requests =
            tokio_stream::StreamExt::chain(tokio_stream::once(request), tokio_stream::pending());
        Ok(Self {
            responses: call(source.watch().watch(requests))
                .await?
                .ready_chunks(RESPONSES_AT_ONCE),
            events: Vec::new(),
            complete: 0,
        })
    }

    /// Waits for changes, and returns all that have arrived. Whole revisions only. No change is lost if this is canceled.
    pub(super) async fn next(&mut self) -> Result<Vec<Event>, Interruption> {
        let Some(responses) = self.responses.next().await else {
            return Err(Interruption::Connection(
                "the source has ended the watch".to_owned(),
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

pub(super) fn mod_revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

pub(super) fn lease(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.lease)
}

pub(super) fn key(event: &Event) -> Bytes {
    event
        .kv
        .as_ref()
        .map(|kv| kv.key.clone())
        .unwrap_or_default()
}

pub(super) fn is_deletion(event: &Event) -> bool {
    event.r#type() == EventType::Delete
}
