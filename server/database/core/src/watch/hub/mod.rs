//! Watch hub: all watchers of one I/O thread.

mod catch_up;
mod ended;
mod publish;
mod status;
mod transfers;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use kvorum_proto::etcdserverpb as pb;
use prost::Message;

use super::blocked::BlockedWatchers;
use super::event_buffer::EncodedEvents;
use super::group::{WatchSelector, WatcherGroups, WatcherKey};
use super::stream::{BufferedEvents, StreamBuffer, StreamId, WatchFrame};
use crate::auth::AuthInfo;
use crate::buffers::BufferAccount;
use crate::mvcc::Event;
use crate::types::{ClusterId, MemberId, Term, WatchId};

pub use status::{HubStatus, StreamStatus, WatcherLag, WatcherStatus};

/// Fields of response headers besides the revision.
#[derive(Clone, Copy, Debug, Default)]
pub struct WatchResponseHeader {
    /// ID of the cluster.
    pub cluster_id: ClusterId,
    /// ID of the member that responds.
    pub member_id: MemberId,
    /// Current Raft term.
    pub term: Term,
}

/// Events of one apply pass: all changes of the revisions `first` to `last`, in order.
#[derive(Clone, Debug, Default)]
pub struct EventBatch {
    /// First main revision in the batch.
    pub first: i64,
    /// Last main revision in the batch.
    pub last: i64,
    /// Term in which the events were applied.
    pub term: Term,
    /// Changes in revision order.
    pub events: Vec<Event>,
}

#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) stream: StreamId,
    pub(super) id: WatchId,
    /// User that created the watcher.
    pub(super) owner: AuthInfo,
    pub(super) selector: WatchSelector,
    /// All events before this main revision are sent.
    pub(super) next_revision: i64,
    /// Requested start revision; 0 for the current one.
    pub(super) start_revision: i64,
    /// First main revision that the watcher receives.
    pub(super) first_revision: i64,
    /// Creation time, in milliseconds.
    pub(super) created_ms: u64,
    /// Number of events queued for its client so far.
    pub(super) events: u64,
    /// Main revision of the last event that was queued for its client.
    pub(super) last_queued_revision: i64,
    pub(super) fragment: bool,
    pub(super) progress_notify: bool,
    /// True if nothing was sent since the last progress tick.
    pub(super) is_idle: bool,
    pub(super) synced: bool,
    /// True if the key index could not list the changes that this unsynced watcher has missed.
    pub(super) needs_scan: bool,
}

/// Watch response without events: created, canceled or progress notification.
#[derive(Debug, Default)]
pub(super) struct ControlResponse {
    pub(super) revision: i64,
    pub(super) id: WatchId,
    pub(super) created: bool,
    pub(super) canceled: bool,
    pub(super) compacted: i64,
    pub(super) reason: String,
}

/// Estimates the memory of a watcher with this key and range end, in bytes. Most is for its entry in the groups.
#[must_use]
pub const fn watcher_bytes(key: &[u8], range_end: &[u8]) -> usize {
    2048 + 2 * (key.len() + range_end.len())
}

/// Watchers of one I/O thread (etcd: `watchableStore`).
#[derive(Debug, Default)]
pub struct WatchHub {
    header: WatchResponseHeader,
    /// Revision up to which synced watchers have received all events.
    revision: i64,
    streams: BTreeMap<StreamId, StreamBuffer>,
    watchers: BTreeMap<WatcherKey, Watcher>,
    groups: WatcherGroups,
    unsynced: BTreeSet<(i64, WatcherKey)>,
    /// Unsynced watchers whose streams are full.
    blocked: BlockedWatchers,
    /// Streams whose transfer can continue, in the order of their turns.
    transfers: VecDeque<StreamId>,
    last_stream: u64,
    last_watcher: u64,
    /// Time of the current request, in milliseconds.
    pub(super) now_ms: u64,
    /// Revisions at the last two calls to `tick_lag`, newest first.
    lag_marks: [i64; 2],
    /// Streams with new responses since the last call to `take_ready_streams`.
    ready_streams: BTreeSet<StreamId>,
    /// Watchers that have ended since the last call to `take_ended`.
    ended: Vec<WatcherStatus>,
    /// Pending progress requests. Each is answered once the hub has reached the revision.
    pub(super) progress_requests: BTreeMap<StreamId, i64>,
}

impl WatchHub {
    /// Creates a hub without watchers.
    #[must_use]
    pub fn new(header: WatchResponseHeader) -> Self {
        Self {
            header,
            ..Self::default()
        }
    }

    /// Sets the term for response headers.
    pub fn set_term(&mut self, term: Term) {
        self.header.term = term;
    }

    /// Sets the time for subsequent requests, in milliseconds on an arbitrary clock.
    pub fn set_now_ms(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
    }

    /// Returns the total number of watchers created so far.
    #[must_use]
    pub fn created_watchers(&self) -> u64 {
        self.last_watcher
    }

    /// Returns the number of watchers.
    #[must_use]
    pub fn watchers(&self) -> usize {
        self.watchers.len()
    }

    /// Returns the number of watchers on one stream.
    #[must_use]
    pub fn stream_watchers(&self, stream: StreamId) -> usize {
        self.streams.get(&stream).map_or(0, |s| s.watchers.len())
    }

    /// Estimates the memory of the watchers on one stream, in bytes.
    #[must_use]
    pub fn stream_watcher_bytes(&self, stream: StreamId) -> usize {
        self.streams.get(&stream).map_or(0, |s| s.watcher_bytes)
    }

    /// Returns the number of streams.
    #[must_use]
    pub fn streams(&self) -> usize {
        self.streams.len()
    }

    /// Returns the number of watchers that are reading history or waiting for their client to read.
    #[must_use]
    pub fn unsynced(&self) -> usize {
        self.unsynced.len() + self.blocked.len()
    }

    /// Returns the number of buffered events.
    #[must_use]
    pub fn buffered_events(&self) -> usize {
        self.streams
            .values()
            .map(StreamBuffer::buffered_events)
            .sum()
    }

    /// Returns the main revision up to which synced watchers have received all events.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Opens a stream. For watchers that allow it, responses are split at `fragment_bytes`.
    pub fn open_stream(&mut self, fragment_bytes: usize) -> StreamId {
        self.last_stream += 1;
        let id = StreamId(self.last_stream);
        self.streams.insert(id, StreamBuffer::new(fragment_bytes));
        id
    }

    /// Charges the responses of a stream to a client. Until then, they are not limited by any budget.
    pub fn set_account(&mut self, stream: StreamId, account: &Arc<BufferAccount>) {
        if let Some(buffer) = self.streams.get_mut(&stream) {
            buffer.set_account(account);
        }
    }

    /// Returns `true` if a stream has so many responses that its next request should wait until its client reads.
    #[must_use]
    pub fn is_congested(&self, stream: StreamId) -> bool {
        (self.streams.get(&stream)).is_some_and(StreamBuffer::is_congested)
    }

    /// Closes a stream and cancels all its watchers.
    pub fn close_stream(&mut self, stream: StreamId) {
        self.remove_watchers(stream);
        self.streams.remove(&stream);
        self.ready_streams.remove(&stream);
        self.progress_requests.remove(&stream);
    }

    /// Takes the next response of a stream.
    pub fn take_response(&mut self, stream: StreamId) -> Option<WatchFrame> {
        let buffer = self.streams.get_mut(&stream)?;
        let frame = buffer.pop()?;
        if let Some(transfer) = &mut buffer.transfer
            && !std::mem::replace(&mut transfer.is_queued, true)
        {
            self.transfers.push_back(stream);
        }

        if buffer.has_capacity() {
            self.blocked.mark_ready(stream);
        }
        Some(frame)
    }

    /// Returns the streams with new responses since the last call.
    pub fn take_ready_streams(&mut self) -> BTreeSet<StreamId> {
        std::mem::take(&mut self.ready_streams)
    }

    /// Returns `true` if `sync_watchers` has work to do.
    #[must_use]
    pub fn has_unsynced(&self) -> bool {
        !self.unsynced.is_empty() || self.blocked.has_ready() || !self.transfers.is_empty()
    }

    fn push(&mut self, stream: StreamId, frame: WatchFrame, events: Option<BufferedEvents>) {
        if let Some(s) = self.streams.get_mut(&stream) {
            if !s.has_frames() {
                self.ready_streams.insert(stream);
            }
            s.push(frame, events);
        }
    }

    pub(super) fn watchers_mut(&mut self) -> &mut BTreeMap<WatcherKey, Watcher> {
        &mut self.watchers
    }

    pub(super) fn stream_mut(&mut self, stream: StreamId) -> Option<&mut StreamBuffer> {
        self.streams.get_mut(&stream)
    }

    /// Returns `true` if the watcher is synced and its requested start revision is reached.
    pub(super) fn is_caught_up(&self, key: WatcherKey) -> bool {
        let watcher = self.watchers.get(&key);
        watcher.is_some_and(|w| w.synced && w.start_revision <= self.revision)
    }

    pub(super) fn push_control_response(&mut self, stream: StreamId, response: &ControlResponse) {
        let head = self.head(response, false);
        let frame = WatchFrame {
            head,
            ..WatchFrame::default()
        };
        self.push(stream, frame, None);
    }

    fn head(&self, control: &ControlResponse, fragment: bool) -> bytes::Bytes {
        let response = pb::WatchResponse {
            header: Some(pb::ResponseHeader {
                cluster_id: self.header.cluster_id.0,
                member_id: self.header.member_id.0,
                revision: control.revision,
                raft_term: self.header.term.0,
            }),
            watch_id: control.id.0,
            created: control.created,
            canceled: control.canceled,
            compact_revision: control.compacted,
            cancel_reason: control.reason.clone(),
            fragment,
            events: Vec::new(),
        };
        response.encode_to_vec().into()
    }

    /// Adds a watcher. `current` is the revision of the store.
    pub(super) fn add(&mut self, watcher: Watcher, current: i64) {
        if self.watchers.is_empty() {
            // Without watchers no events were published, so everything in the store counts as history.
            self.revision = self.revision.max(current);
        }

        self.last_watcher += 1;
        let key = WatcherKey(self.last_watcher);
        if let Some(s) = self.streams.get_mut(&watcher.stream) {
            s.watchers.insert(watcher.id, key);
            s.watcher_bytes += watcher_bytes(&watcher.selector.key, &watcher.selector.range_end);
            let next = watcher.next_revision;
            self.watchers.insert(key, watcher);
            self.set_next_revision(key, next);
        }
    }

    /// Sets a watcher's next revision and files it as synced or unsynced accordingly.
    fn set_next_revision(&mut self, key: WatcherKey, next: i64) {
        let Some(w) = self.watchers.get_mut(&key) else {
            return;
        };

        w.next_revision = next;
        w.synced = next > self.revision;
        if w.synced {
            self.groups.insert(&w.selector, key);
        } else {
            self.unsynced.insert((next, key));
        }
    }

    pub(super) fn remove(&mut self, key: WatcherKey) {
        let Some(w) = self.watchers.remove(&key) else {
            return;
        };

        if w.synced {
            self.groups.remove(&w.selector, key);
        } else if !self.unsynced.remove(&(w.next_revision, key)) {
            self.blocked.remove(w.stream, (w.next_revision, key));
        }

        if let Some(s) = self.streams.get_mut(&w.stream) {
            s.watchers.remove(&w.id);
            s.watcher_bytes -= watcher_bytes(&w.selector.key, &w.selector.range_end);
        }
    }

    /// Queues responses. Their header has `revision`, or the latest revision in each response. Returns `false` if the
    /// watcher's client may not have them.
    fn send(
        &mut self,
        key: WatcherKey,
        encoded: &mut EncodedEvents,
        revision: Option<i64>,
    ) -> bool {
        let Some(w) = self.watchers.get_mut(&key) else {
            return false;
        };
        let Some(mut body) =
            (self.streams.get(&w.stream)).and_then(|stream| encoded.body_for(stream))
        else {
            return false;
        };

        w.is_idle = false;
        w.last_queued_revision = encoded.fragments.last().map_or(0, |last| last.main);
        w.events += (encoded.fragments.iter())
            .map(|f| f.events as u64)
            .sum::<u64>();
        let stream = w.stream;
        let id = w.id;
        for fragment in &encoded.fragments {
            let response = ControlResponse {
                revision: revision.unwrap_or(fragment.main),
                id,
                ..ControlResponse::default()
            };
            let frame = WatchFrame {
                head: self.head(&response, fragment.fragment),
                body: body.split_to(fragment.range.len()),
                events: fragment.events,
                rest_bytes: 0,
            };

            let events = BufferedEvents {
                watcher: key,
                first: fragment.first,
            };
            self.push(stream, frame, Some(events));
        }

        true
    }

    /// Notifies watchers that requested progress, are synced, and received nothing since the last tick.
    pub fn tick_progress(&mut self) {
        let revision = self.revision;
        let mut due = Vec::new();
        for w in self.watchers.values_mut().filter(|w| w.progress_notify) {
            if w.is_idle && w.synced && revision >= w.start_revision {
                due.push((w.stream, w.id));
            }
            w.is_idle = true;
        }

        for (stream, id) in due {
            // Notifications would pile up for a client that does not read.
            if !self
                .streams
                .get(&stream)
                .is_some_and(StreamBuffer::takes_notifications)
            {
                continue;
            }

            self.push_control_response(
                stream,
                &ControlResponse {
                    revision,
                    id,
                    ..ControlResponse::default()
                },
            );
        }
    }
}
