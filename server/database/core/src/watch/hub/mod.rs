//! Watch hub: all watchers of one I/O thread.

mod catch_up;
mod status;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use kvorum_proto::etcdserverpb as pb;
use prost::Message;

use super::blocked::BlockedWatchers;
use super::event_encoding::{EventFragment, encode_events};
use super::group::{WatchSelector, WatcherGroups};
use super::history::HistoryReader;
use super::stream::{BufferUsage, BufferedEvents, StreamBuffer, StreamId, WatchFrame, WatcherKey};
use crate::auth::AuthInfo;
use crate::backend::BackendError;
use crate::mutants::{self, Mutant};
use crate::mvcc::Event;
use crate::mvcc::encoding::key_of;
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

/// Default limit for buffered responses on all streams of a hub, in bytes.
const BUFFERED_BYTES_MAX: usize = 32 << 20;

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
    buffer_usage: BufferUsage,
    previous_bytes_max: usize,
    last_stream: u64,
    last_watcher: u64,
    /// Time of the current request, in milliseconds.
    pub(super) now_ms: u64,
    /// Revisions at the last two calls to `tick_lag`, newest first.
    lag_marks: [i64; 2],
    /// Streams with new responses since the last call to `take_ready_streams`.
    ready_streams: BTreeSet<StreamId>,
    /// Pending progress requests. Each is answered once the hub has reached the revision.
    pub(super) progress_requests: BTreeMap<StreamId, i64>,
}

impl WatchHub {
    /// Creates a hub without watchers.
    #[must_use]
    pub fn new(header: WatchResponseHeader) -> Self {
        Self {
            header,
            buffer_usage: BufferUsage::new(BUFFERED_BYTES_MAX),
            previous_bytes_max: usize::MAX,
            ..Self::default()
        }
    }

    /// Limits the buffered responses of all streams. Above the limit, each stream gets a much smaller buffer.
    pub fn set_buffered_bytes_max(&mut self, bytes: usize) {
        self.buffer_usage = BufferUsage::new(bytes);
    }

    /// Sets the size of the previous values in one revision above which a watcher that requests them is canceled. A
    /// revision is encoded as a whole, and deleting one prefix can make the entire store its previous values.
    pub const fn set_previous_bytes_max(&mut self, bytes: usize) {
        self.previous_bytes_max = bytes;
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

    /// Closes a stream and cancels all its watchers.
    pub fn close_stream(&mut self, stream: StreamId) {
        if let Some(s) = self.streams.get(&stream) {
            for key in s.watchers.values().copied().collect::<Vec<_>>() {
                self.remove(key);
            }
        }

        if let Some(mut canceled) = self.streams.remove(&stream) {
            while let Some(frame) = canceled.pop() {
                self.buffer_usage.subtract(&frame);
            }
        }

        self.ready_streams.remove(&stream);
        self.progress_requests.remove(&stream);
    }

    /// Takes the next response of a stream.
    pub fn take_response(&mut self, stream: StreamId) -> Option<WatchFrame> {
        let buffer = self.streams.get_mut(&stream)?;
        let frame = buffer.pop()?;
        self.buffer_usage.subtract(&frame);
        if buffer.has_capacity(&self.buffer_usage) {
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
        !self.unsynced.is_empty() || self.blocked.has_ready()
    }

    fn push(&mut self, stream: StreamId, frame: WatchFrame, events: Option<BufferedEvents>) {
        if let Some(s) = self.streams.get_mut(&stream) {
            if !s.has_frames() {
                self.ready_streams.insert(stream);
            }
            self.buffer_usage.add(&frame);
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

    /// Delivers the events of an apply pass to the synced watchers. Reads previous pairs from `history`.
    ///
    /// # Errors
    /// Returns an error if a watcher has requested previous pairs, and one cannot be read from `history`.
    pub fn publish(
        &mut self,
        batch: &EventBatch,
        history: &dyn HistoryReader,
    ) -> Result<(), BackendError> {
        if batch.last <= self.revision {
            return Ok(());
        }

        self.header.term = batch.term;
        // The hub missed some revisions. Its watchers read them from history, so that no event is skipped.
        if batch.first > self.revision + 1 {
            self.unsync_all(self.revision + 1);
            self.revision = batch.first - 1;
        }

        let delivered = self.revision;
        let new_events = batch
            .events
            .iter()
            .filter(|e| e.record.revision.main > delivered);
        let mut matched: BTreeMap<WatchSelector, Vec<&Event>> = BTreeMap::new();

        for event in new_events {
            let key = key_of(&event.record.kv);
            for selector in self.groups.matching(key, event.record.tombstone) {
                match matched.get_mut(selector) {
                    Some(events) => events.push(event),
                    None => drop(matched.insert(selector.clone(), vec![event])),
                }
            }
        }

        for (selector, events) in matched {
            self.publish_group(&selector, &events, history)?;
        }

        self.revision = batch.last;
        for stream in Vec::from_iter(self.progress_requests.keys().copied()) {
            self.send_due_progress(stream);
        }

        Ok(())
    }

    fn publish_group(
        &mut self,
        selector: &WatchSelector,
        events: &[&Event],
        history: &dyn HistoryReader,
    ) -> Result<(), BackendError> {
        let first = events.first().map_or(0, |e| e.record.revision.main);
        let mut shared: BTreeMap<Option<usize>, Option<Vec<EventFragment>>> = BTreeMap::new();
        for key in self.groups.watchers(selector).collect::<Vec<_>>() {
            let Some(w) = self.watchers.get(&key) else {
                continue;
            };
            let Some(stream) = self.streams.get(&w.stream) else {
                continue;
            };
            // Do not buffer without bound for a slow client. The watcher resumes from history at this batch.
            let resume_at = w.next_revision.max(self.revision + 1);
            if stream.is_full(&self.buffer_usage) {
                self.unsync(key, resume_at);
                continue;
            }

            let fragment = w.fragment.then_some(stream.fragment_bytes);
            let encode = |events: &[&Event]| {
                let encoded = encode_events(selector, events, history);
                encoded.map(|encoded| encoded.map(|encoded| encoded.split(fragment)))
            };

            let own;
            let fragments = if w.next_revision <= first {
                match shared.entry(fragment) {
                    Entry::Occupied(cached) => &*cached.into_mut(),
                    Entry::Vacant(new) => &*new.insert(encode(events)?),
                }
            } else {
                // The watcher starts inside or after this batch, so it cannot share the group's encoding.
                let start = events
                    .iter()
                    .position(|e| e.record.revision.main >= w.next_revision);
                own = encode(&events[start.unwrap_or(events.len())..])?;
                &own
            };

            match fragments {
                Some(fragments) => self.send(key, fragments, None),
                None => self.unsync(key, resume_at),
            }
        }

        Ok(())
    }

    /// Queues responses. Their header has `revision`, or the latest revision in each response.
    fn send(&mut self, key: WatcherKey, fragments: &[EventFragment], revision: Option<i64>) {
        let Some(w) = self.watchers.get_mut(&key) else {
            return;
        };

        w.is_idle = false;
        w.events += fragments.iter().map(|f| f.events as u64).sum::<u64>();
        let stream = w.stream;
        let id = w.id;
        for fragment in fragments {
            let response = ControlResponse {
                revision: revision.unwrap_or(fragment.main),
                id,
                ..ControlResponse::default()
            };
            let head = self.head(&response, fragment.fragment);
            let frame = WatchFrame {
                head,
                body: fragment.bytes.clone(),
                events: fragment.events,
            };

            let events = BufferedEvents {
                watcher: key,
                first: fragment.first,
            };
            self.push(stream, frame, Some(events));
        }
    }

    fn unsync(&mut self, key: WatcherKey, next: i64) {
        if let Some(w) = self.watchers.get_mut(&key)
            && w.synced
        {
            self.groups.remove(&w.selector, key);
            w.synced = false;
            w.needs_scan = false;
            w.next_revision = next;
            self.unsynced.insert((next, key));
        }
    }

    /// Makes all synced watchers unsynced after a missing batch, so that they read it from history.
    fn unsync_all(&mut self, from: i64) {
        let from = if mutants::on(Mutant::OldMinimum) {
            0
        } else {
            from
        };
        let synced = self.watchers.iter().filter(|(_, w)| w.synced);
        let list: Vec<_> = synced
            .map(|(k, w)| (*k, w.next_revision.max(from)))
            .collect();
        for (key, next) in list {
            self.unsync(key, next);
        }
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
