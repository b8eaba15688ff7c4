//! Watch streams of core and model. Events for stream 0 are published and read after every operation, so each response
//! is known in advance. The other streams belong to a hub that gets events late, in batches or not at all, and are
//! read occasionally. For them, the order of responses and the nine guarantees of a watch are checked.

use std::collections::{BTreeMap, VecDeque};

use kvorum_core::mvcc::{Event, MvccStore};
use kvorum_core::watch::{EventBatch, StreamId, WatchHub, WatchResponseHeader};
use kvorum_core::{ApplyResult, Term};
use kvorum_oracle::generate::STREAMS;
use kvorum_oracle::model::{Model, WatchStream};
use kvorum_oracle::watch_guarantees::{self, WatcherLog};
use kvorum_proto::etcdserverpb::watch_request::RequestUnion;
use kvorum_proto::etcdserverpb::{ResponseHeader, WatchRequest, WatchResponse};
use prost::Message as _;

use crate::run::difference;

struct Client {
    hub: usize,
    stream: StreamId,
    /// Expected responses to create and cancel requests, in order.
    expected_responses: VecDeque<WatchResponse>,
    /// Create requests that await their response, in order.
    creating: VecDeque<kvorum_proto::etcdserverpb::WatchCreateRequest>,
    received: BTreeMap<i64, WatcherLog>,
}

/// All clients, and the hubs that serve them.
pub(crate) struct Streams {
    hubs: [WatchHub; 2],
    /// Events that have not been published to the late hub.
    backlog: Vec<Event>,
    first: i64,
    clients: Vec<Client>,
    pub(crate) model: Vec<WatchStream>,
    /// Corrupts one response, to verify that the checks detect it.
    pub(crate) tamper: Option<fn(&mut WatchResponse) -> bool>,
}

const PROMPT: usize = 0;
const LATE: usize = 1;
/// The late hub's clients allow small responses only, so that fragments occur.
const FRAGMENT_BYTES: [usize; 2] = [1 << 20, 60];

type Verdict = Result<(), String>;

impl Streams {
    pub(crate) fn new() -> Self {
        let mut streams = Self {
            hubs: [
                WatchHub::new(WatchResponseHeader::default()),
                WatchHub::new(WatchResponseHeader::default()),
            ],
            backlog: Vec::new(),
            first: 0,
            clients: Vec::new(),
            model: vec![WatchStream::new(true); STREAMS],
            tamper: None,
        };
        for index in 0..STREAMS {
            let hub = if index == 0 { PROMPT } else { LATE };
            let stream = streams.hubs[hub].open_stream(FRAGMENT_BYTES[hub]);
            streams.clients.push(Client::new(hub, stream));
        }

        streams
    }

    /// Drops all streams, as a server restart does.
    pub(crate) fn restart(&mut self, model: &Model) -> Verdict {
        for client in &self.clients {
            client.check(model)?;
        }
        let tamper = self.tamper;
        *self = Self {
            tamper,
            ..Self::new()
        };
        Ok(())
    }

    /// Replaces one client's stream with a new one.
    pub(crate) fn reconnect(&mut self, index: usize, model: &Model) -> Verdict {
        let client = &self.clients[index];
        client.check(model)?;
        let hub = client.hub;
        self.hubs[hub].close_stream(client.stream);
        self.clients[index] = Client::new(hub, self.hubs[hub].open_stream(FRAGMENT_BYTES[hub]));
        self.model[index] = WatchStream::new(true);
        Ok(())
    }

    /// Sends a request on one stream.
    pub(crate) fn request(
        &mut self,
        index: usize,
        request: &WatchRequest,
        store: &MvccStore,
        model: &Model,
    ) -> Verdict {
        let client = &mut self.clients[index];
        self.hubs[client.hub].handle_internal_request(
            client.stream,
            request.clone(),
            store.current(),
        );

        let expected = match &request.request_union {
            Some(RequestUnion::CreateRequest(create)) => {
                client.creating.push_back(create.clone());
                Some(self.model[index].create(model, create))
            }
            Some(RequestUnion::CancelRequest(cancel)) => {
                self.model[index].cancel(model, cancel.watch_id)
            }
            Some(RequestUnion::ProgressRequest(_)) if client.hub == PROMPT => {
                return self.check_prompt_stream(
                    self.model[index].progress(model).into_iter().collect(),
                    store,
                    model,
                );
            }
            _ => None,
        };
        let Some(expected) = expected else {
            return Ok(());
        };

        client.expected_responses.push_back(expected.clone());
        if client.hub == PROMPT {
            let mut all = vec![expected];
            all.extend(self.due(model));
            return self.check_prompt_stream(all, store, model);
        }

        Ok(())
    }

    /// Publishes the events of a command to the prompt hub, queues them for the late hub, and checks stream 0.
    pub(crate) fn publish(
        &mut self,
        applied: &ApplyResult,
        store: &MvccStore,
        model: &Model,
    ) -> Verdict {
        if !applied.events.is_empty() {
            let revision = applied.revision;
            let events = applied.events.clone();
            if self.backlog.is_empty() {
                self.first = revision;
            }

            self.backlog.extend(events.clone());
            let batch = EventBatch {
                first: revision,
                last: revision,
                term: Term(0),
                events,
            };
            self.hubs[PROMPT]
                .publish(&batch, store)
                .map_err(|error| error.to_string())?;
        }

        let due = self.due(model);
        self.check_prompt_stream(due, store, model)
    }

    /// Returns the expected responses on stream 0.
    fn due(&mut self, model: &Model) -> Vec<WatchResponse> {
        let stream = &mut self.model[0];
        let mut due = stream.cancel_compacted(model);
        for (id, watcher) in &mut stream.watchers {
            let from = watcher.next_revision;
            let revisions = model.events(&watcher.selection, from, model.revision());
            watcher.next_revision = from.max(model.revision() + 1);
            let events: Vec<_> = revisions
                .into_iter()
                .flat_map(|(_, events)| events)
                .collect();
            if !events.is_empty() {
                let header = Some(ResponseHeader {
                    revision: model.revision(),
                    ..Default::default()
                });
                due.push(WatchResponse {
                    header,
                    watch_id: *id,
                    events,
                    ..Default::default()
                });
            }
        }

        due
    }

    /// Reads stream 0 and compares it with the expected responses, ignoring the order between watchers.
    fn check_prompt_stream(
        &mut self,
        mut due: Vec<WatchResponse>,
        store: &MvccStore,
        model: &Model,
    ) -> Verdict {
        self.catch_up(PROMPT, store)?;
        let mut got = self.read(0);
        let order = |response: &WatchResponse| (!response.created, response.watch_id);
        due.sort_by_key(order);
        got.sort_by_key(order);

        let merged = coalesced(&got);
        if merged != due {
            return Err(format!("stream 0: {}", difference(&merged, &due)));
        }

        self.clients[0].on_responses(got, model)
    }

    /// Publishes the backlog to the late hub or drops it, then reads that hub's streams.
    pub(crate) fn deliver(
        &mut self,
        publish_backlog: bool,
        store: &MvccStore,
        model: &Model,
    ) -> Verdict {
        if let Some(last) = self.backlog.last() {
            let last = last.record.revision.main;
            let events = std::mem::take(&mut self.backlog);
            let batch = EventBatch {
                first: self.first,
                last,
                term: Term(0),
                events,
            };

            if publish_backlog {
                self.hubs[LATE]
                    .publish(&batch, store)
                    .map_err(|error| error.to_string())?;
            }
        }

        self.catch_up(LATE, store)?;
        for index in 0..self.clients.len() {
            if self.clients[index].hub == LATE {
                let got = self.read(index);
                for canceled in got.iter().filter(|response| response.compact_revision != 0) {
                    self.model[index].watchers.remove(&canceled.watch_id);
                }
                self.clients[index]
                    .on_responses(got, model)
                    .map_err(|error| format!("stream {index}: {error}"))?;
            }
        }

        Ok(())
    }

    /// Publishes all remaining events and checks that each watcher has received all of its events.
    pub(crate) fn finish(&mut self, store: &MvccStore, model: &Model) -> Verdict {
        self.deliver(true, store, model)?;
        for (index, client) in self.clients.iter_mut().enumerate() {
            if let Some(response) = client.expected_responses.front() {
                return Err(format!("stream {index}: missing response {response:?}"));
            }
            for received in client.received.values_mut() {
                received.responses.push(progress(model.revision()));
            }
            client
                .check(model)
                .map_err(|error| format!("stream {index} at the end: {error}"))?;
        }

        Ok(())
    }

    fn catch_up(&mut self, hub: usize, store: &MvccStore) -> Verdict {
        while self.hubs[hub]
            .sync_watchers(store)
            .map_err(|error| error.to_string())?
        {}
        Ok(())
    }

    fn read(&mut self, index: usize) -> Vec<WatchResponse> {
        let Client { hub, stream, .. } = self.clients[index];
        let mut responses = Vec::new();
        while let Some(frame) = self.hubs[hub].take_response(stream) {
            let bytes = [frame.head.as_ref(), frame.body.as_ref()].concat();
            let mut response = WatchResponse::decode(bytes.as_slice()).expect("the core wrote it");
            let tampered = self.tamper.is_some_and(|tamper| tamper(&mut response));
            if tampered {
                self.tamper = None;
            }
            responses.push(response);
        }

        responses
    }
}

/// Merges consecutive event responses of a watcher, because history may arrive in several pages.
fn coalesced(responses: &[WatchResponse]) -> Vec<WatchResponse> {
    let mut merged: Vec<WatchResponse> = Vec::new();
    for response in responses {
        match merged.last_mut() {
            Some(last)
                if last.watch_id == response.watch_id
                    && last.header == response.header
                    && !last.events.is_empty()
                    && !response.events.is_empty() =>
            {
                last.events.extend(response.events.clone());
            }
            _ => merged.push(response.clone()),
        }
    }

    merged
}

/// Returns a progress notification for `revision`.
fn progress(revision: i64) -> WatchResponse {
    let header = Some(ResponseHeader {
        revision,
        ..Default::default()
    });
    WatchResponse {
        header,
        watch_id: NO_WATCHER,
        ..Default::default()
    }
}

const NO_WATCHER: i64 = -1;

impl Client {
    fn new(hub: usize, stream: StreamId) -> Self {
        Self {
            hub,
            stream,
            expected_responses: VecDeque::new(),
            creating: VecDeque::new(),
            received: BTreeMap::new(),
        }
    }

    /// Checks the watch guarantees for every watcher.
    fn check(&self, model: &Model) -> Verdict {
        self.received
            .values()
            .try_for_each(|received| check_one(received, model))
    }

    /// Validates responses and records them by watcher.
    fn on_responses(&mut self, responses: Vec<WatchResponse>, model: &Model) -> Verdict {
        for response in responses {
            if response.compact_revision != 0 {
                self.cancel_compacted(&response, model)?;
            } else if response.created || response.canceled {
                self.on_control_response(response, model)?;
            } else if response.watch_id == NO_WATCHER {
                self.received
                    .values_mut()
                    .for_each(|received| received.responses.push(response.clone()));
            } else {
                let unknown = format!("response for an unknown watcher: {response:?}");
                self.received
                    .get_mut(&response.watch_id)
                    .ok_or(unknown)?
                    .responses
                    .push(response);
            }
        }
        Ok(())
    }

    fn on_control_response(&mut self, response: WatchResponse, model: &Model) -> Verdict {
        let expected = self.expected_responses.pop_front();
        if expected.as_ref() != Some(&response) {
            return Err(difference(&Some(response), &expected));
        }

        if response.created {
            let request = self
                .creating
                .pop_front()
                .ok_or("created without a request")?;
            if !response.canceled {
                let created_revision = response.header.map_or(0, |header| header.revision);
                let received = WatcherLog {
                    request,
                    created_revision,
                    responses: Vec::new(),
                };
                self.received.insert(response.watch_id, received);
            }

            return Ok(());
        }

        let received = self
            .received
            .remove(&response.watch_id)
            .ok_or("cancellation of an unknown watcher")?;
        check_one(&received, model)
    }

    /// Compaction may cancel a watcher only if it removed a revision that the watcher has not received.
    fn cancel_compacted(&mut self, response: &WatchResponse, model: &Model) -> Verdict {
        let received = self
            .received
            .remove(&response.watch_id)
            .ok_or("compaction of an unknown watcher")?;
        check_one(&received, model)?;

        let next = received.first_revision().max(received.last_revision() + 1);
        let is_behind = next < response.compact_revision
            && response.compact_revision <= model.compact_revision();
        let expected = WatchResponse {
            header: Some(ResponseHeader::default()),
            watch_id: response.watch_id,
            canceled: true,
            compact_revision: response.compact_revision,
            ..WatchResponse::default()
        };
        if is_behind && *response == expected {
            return Ok(());
        }

        Err(format!(
            "unexpected compaction response {response:?}; the watcher's next revision is {next}"
        ))
    }
}

fn check_one(received: &WatcherLog, model: &Model) -> Verdict {
    watch_guarantees::check(received, model)
        .map_err(|violation| format!("{violation}\n  {:?}", received.request))
}
