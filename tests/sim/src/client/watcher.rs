//! Watching clients: they resume on another member when theirs has stopped, and record all responses.

use kvorum_core::watch::{StreamId, WatchFrame};
use kvorum_oracle::generate::SeededRandom;
use kvorum_oracle::watch_guarantees::WatcherLog;
use kvorum_proto::etcdserverpb as pb;
use pb::watch_create_request::FilterType;
use pb::watch_request::RequestUnion;
use prost::Message as _;

use crate::check::{Checked, fail};
use crate::simulation::{Event, Simulation};

/// Maximum number of watches per stream.
const WATCHES_MAX: usize = 3;
/// Maximum number of history pages read per poll.
const PAGES: usize = 4;

#[derive(Debug)]
struct Watch {
    id: i64,
    created: bool,
    received: WatcherLog,
}

/// A client's current watch stream, and the responses it received on earlier streams.
#[derive(Debug)]
pub(crate) struct Watcher {
    /// Member ID, its incarnation, and the stream on that member.
    stream: Option<(u64, u64, StreamId)>,
    watches: Vec<Watch>,
    /// Watchers to create on the next stream.
    pending: Vec<pb::WatchCreateRequest>,
    next_id: i64,
    /// Responses of closed watchers.
    pub(crate) closed: Vec<WatcherLog>,
    /// Revision up to which all events were received. Set only after the workload has ended.
    pub(crate) complete_to: i64,
}

impl Watcher {
    pub(crate) fn new() -> Self {
        Self {
            stream: None,
            watches: Vec::new(),
            pending: Vec::new(),
            next_id: 1,
            closed: Vec::new(),
            complete_to: 0,
        }
    }

    /// Returns the recorded responses of all watchers.
    pub(crate) fn all(&self) -> impl Iterator<Item = &WatcherLog> {
        let open = self
            .watches
            .iter()
            .filter(|w| w.created)
            .map(|w| &w.received);
        self.closed.iter().chain(open)
    }

    /// Drops the stream. Its watches resume on the next one.
    fn disconnect(&mut self) {
        self.stream = None;
        for watch in std::mem::take(&mut self.watches) {
            self.pending.push(resumed(&watch));
            self.close(watch);
        }
    }

    fn close(&mut self, mut watch: Watch) {
        // A client that resumes discards an incomplete revision.
        while watch.received.responses.last().is_some_and(|r| r.fragment) {
            watch.received.responses.pop();
        }
        if watch.created {
            self.closed.push(watch.received);
        }
    }

    fn on_response(&mut self, response: pb::WatchResponse) -> Checked {
        let revision = response.header.as_ref().map_or(0, |h| h.revision);
        if response.watch_id == -1 && !response.created {
            for watch in self.watches.iter_mut().filter(|w| w.created) {
                watch.received.responses.push(response.clone());
            }
            return Ok(());
        }

        let index = self.watches.iter().position(|w| w.id == response.watch_id);
        let Some(index) = index else {
            return fail(format!("response for an unknown watch: {response:?}"));
        };

        let watch = &mut self.watches[index];
        if response.created {
            watch.created = true;
            watch.received.created_revision = revision;
            return Ok(());
        }

        if response.canceled {
            let watch = self.watches.remove(index);
            if response.compact_revision > 0 {
                let mut request = resumed(&watch);
                request.start_revision = request.start_revision.max(response.compact_revision);
                self.pending.push(request);
            }
            self.close(watch);
            return Ok(());
        }

        watch.received.responses.push(response);
        Ok(())
    }
}

/// Creates the request that resumes a watcher after its last response.
fn resumed(watch: &Watch) -> pb::WatchCreateRequest {
    let mut request = watch.received.request.clone();
    let mut trimmed = watch.received.clone();
    while trimmed.responses.last().is_some_and(|r| r.fragment) {
        trimmed.responses.pop();
    }

    let last_revision = trimmed.last_revision();
    if watch.created {
        request.start_revision = watch.received.first_revision().max(last_revision + 1);
    }

    request
}

fn random_watch(rng: &mut SeededRandom, revision: i64) -> pb::WatchCreateRequest {
    let mut request = pb::WatchCreateRequest {
        key: "k".into(),
        range_end: "l".into(),
        prev_kv: rng.one_in(2),
        fragment: rng.one_in(3),
        progress_notify: rng.one_in(2),
        ..Default::default()
    };
    if rng.one_in(3) {
        request.key = format!("k{}", rng.below(5)).into();
        request.range_end = bytes::Bytes::new();
    }

    match rng.below(6) {
        0 => request.filters.push(FilterType::Noput as i32),
        1 => request.filters.push(FilterType::Nodelete as i32),
        _ => {}
    }

    request.start_revision = match rng.below(6) {
        0 | 1 => 0,
        2 => 1,
        3 | 4 => (revision - rng.up_to(200)).max(1),
        _ => revision + rng.up_to(20),
    };
    request
}

impl Simulation {
    /// Polls the stream of a watching client.
    pub(crate) fn watch(&mut self, watcher_id: usize) -> Checked {
        let pause = if self.quiet {
            20_000
        } else {
            1_000 + self.rng.below(100_000)
        };
        self.queue.after(pause, Event::Watch(watcher_id));
        let Some((member, incarnation, stream)) = self.watchers[watcher_id].stream else {
            self.connect(watcher_id);
            return Ok(());
        };
        if self.healing && self.rng.one_in(10) {
            self.start_new_members();
            // A member that is unaware of its removal receives no new events.
            if !self.member_ids().contains(&member) {
                self.close_stream(watcher_id, member, stream);
                return Ok(());
            }
        }

        let alive = self
            .members
            .get(&member)
            .is_some_and(|m| m.incarnation == incarnation && m.running.is_some());
        if !alive {
            self.watchers[watcher_id].disconnect();
            return Ok(());
        }
        if self.members.get(&member).is_some_and(|m| m.paused) {
            // The client of a paused member eventually reconnects to another one.
            if self.rng.one_in(10) || self.quiet {
                self.watchers[watcher_id].disconnect();
            }
            return Ok(());
        }

        if !self.quiet && self.rng.one_in(4) {
            return Ok(());
        }
        self.poll_stream(watcher_id, member, stream)?;
        if self.watchers[watcher_id].stream.is_some() {
            self.random_action(watcher_id, member, stream);
        }

        Ok(())
    }

    fn connect(&mut self, watcher_id: usize) {
        let mut up = self.up();
        if self.healing {
            let member_ids = self.member_ids();
            up.retain(|id| member_ids.contains(id));
        }

        let revision = self.clients.iter().map(|c| c.revision).max().unwrap_or(1);
        if up.is_empty() {
            return;
        }

        let member = self.rng.pick(&up);
        let fragment_bytes = self.rng.pick(&[60, 1 << 20]);
        let mut pending = std::mem::take(&mut self.watchers[watcher_id].pending);
        if pending.is_empty() && !self.quiet {
            pending.push(random_watch(&mut self.rng, revision));
        }

        let incarnation = self.members.get(&member).map_or(0, |m| m.incarnation);
        let now_us = self.now_us();
        let Some((running, _)) = self.running(member, now_us) else {
            return;
        };

        let stream = running.hub.open_stream(fragment_bytes);
        self.watchers[watcher_id].stream = Some((member, incarnation, stream));
        self.trace_line(format!("watcher {watcher_id}"), || {
            format!("connects to {member}")
        });
        for request in pending {
            self.create(watcher_id, member, stream, request);
        }
    }

    fn create(
        &mut self,
        watcher_id: usize,
        member: u64,
        stream: StreamId,
        mut request: pb::WatchCreateRequest,
    ) {
        let watcher = &mut self.watchers[watcher_id];
        let id = watcher.next_id;
        watcher.next_id += 1;
        request.watch_id = id;
        watcher.watches.push(Watch {
            id,
            created: false,
            received: WatcherLog {
                request: request.clone(),
                ..WatcherLog::default()
            },
        });
        self.send_to_hub(member, stream, RequestUnion::CreateRequest(request));
    }

    fn send_to_hub(&mut self, member: u64, stream: StreamId, request: RequestUnion) {
        let now_us = self.now_us();
        let Some((running, _)) = self.running(member, now_us) else {
            return;
        };

        let current = running.store.0.borrow().current();
        let request = pb::WatchRequest {
            request_union: Some(request),
        };
        running
            .hub
            .handle_internal_request(stream, request, current);
    }

    /// Lets unsynced watchers catch up, and reads all pending responses.
    fn poll_stream(&mut self, watcher_id: usize, member: u64, stream: StreamId) -> Checked {
        let now_us = self.now_us();
        let ticks = self.rng.one_in(20);
        self.publish_now(member)?;
        let Some((running, _)) = self.running(member, now_us) else {
            return Ok(());
        };

        if ticks {
            running.hub.tick_progress();
        }

        let mut frames: Vec<WatchFrame> = Vec::new();
        let mut error = None;
        for _ in 0..PAGES {
            let store = running.store.0.borrow();
            match running.hub.sync_watchers(&*store) {
                Ok(true) => {}
                Ok(false) => break,
                Err(e) => {
                    error = Some(e.to_string());
                    break;
                }
            }
        }

        while let Some(frame) = running.hub.take_response(stream) {
            frames.push(frame);
        }

        if let Some(reason) = error {
            return self.failed(member, &reason);
        }

        for frame in frames {
            let bytes = [frame.head.as_ref(), frame.body.as_ref()].concat();
            let response = match pb::WatchResponse::decode(bytes.as_slice()) {
                Ok(response) => response,
                Err(e) => return fail(format!("failed to decode a watch response: {e}")),
            };
            self.stats.watched += response.events.len() as u64;
            self.watchers[watcher_id].on_response(response)?;
        }

        Ok(())
    }

    /// Randomly requests progress, cancels or creates a watch, or reconnects. After the workload, it only catches up.
    fn random_action(&mut self, watcher_id: usize, member: u64, stream: StreamId) {
        if self.quiet {
            return self.catch_up(watcher_id, member, stream);
        }

        let revision = self.clients.iter().map(|c| c.revision).max().unwrap_or(1);
        let pending = std::mem::take(&mut self.watchers[watcher_id].pending);
        for request in pending {
            self.create(watcher_id, member, stream, request);
        }

        match self.rng.below(40) {
            0..4 => self.send_to_hub(
                member,
                stream,
                RequestUnion::ProgressRequest(pb::WatchProgressRequest {}),
            ),
            4 => {
                let ids: Vec<i64> = self.watchers[watcher_id]
                    .watches
                    .iter()
                    .map(|w| w.id)
                    .collect();
                if !ids.is_empty() {
                    let watch_id = self.rng.pick(&ids);
                    self.send_to_hub(
                        member,
                        stream,
                        RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }),
                    );
                }
            }
            5 | 6 if self.watchers[watcher_id].watches.len() < WATCHES_MAX => {
                let request = random_watch(&mut self.rng, revision);
                self.create(watcher_id, member, stream, request);
            }
            7 => self.close_stream(watcher_id, member, stream),
            _ => {}
        }
    }

    fn close_stream(&mut self, watcher_id: usize, member: u64, stream: StreamId) {
        if let Some((running, _)) = self.running(member, self.now_us()) {
            running.hub.close_stream(stream);
        }
        self.watchers[watcher_id].disconnect();
    }

    fn catch_up(&mut self, watcher_id: usize, member: u64, stream: StreamId) {
        let now_us = self.now_us();
        let Some((running, _)) = self.running(member, now_us) else {
            return;
        };

        let current = running.store.0.borrow().current();
        let watcher = &mut self.watchers[watcher_id];
        let pending = std::mem::take(&mut watcher.pending);
        watcher.pending = pending
            .into_iter()
            .filter(|w| w.start_revision <= current)
            .collect();

        let pending = std::mem::take(&mut watcher.pending);
        let future: Vec<i64> = watcher
            .watches
            .iter()
            .filter(|w| w.created && w.received.first_revision() > current)
            .map(|w| w.id)
            .collect();

        // A watch is complete once it has reached the current revision. One that starts later expects nothing.
        let is_behind = |w: &Watch| {
            w.received.last_revision() < current && w.received.first_revision() <= current
        };
        let waiting =
            !pending.is_empty() || watcher.watches.iter().any(|w| !w.created || is_behind(w));
        watcher.complete_to = if waiting { 0 } else { current };
        for request in pending {
            self.create(watcher_id, member, stream, request);
        }

        for watch_id in future {
            self.send_to_hub(
                member,
                stream,
                RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }),
            );
        }

        if waiting {
            self.send_to_hub(
                member,
                stream,
                RequestUnion::ProgressRequest(pb::WatchProgressRequest {}),
            );
        }
    }
}
