//! Watcher status and lag for administrators, and forced cancellation.

use std::cmp::Reverse;

use bytes::Bytes;

use super::{ControlResponse, WatchHub, Watcher, WatcherKey};
use crate::watch::stream::{StreamId, UnreadEvents};

/// How far a client is behind the latest revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatcherLag {
    /// Number of revisions that the client has not read yet, including those without a matching event.
    pub revisions: u64,
    /// Size of the buffered responses, in bytes. Excludes events that have yet to be read from history.
    pub bytes: u64,
}

/// State of a watcher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatcherStatus {
    /// ID of the watcher.
    pub key: WatcherKey,
    /// Stream that the watcher belongs to.
    pub stream: StreamId,
    /// Start of the watched interval.
    pub first_key: Bytes,
    /// End of the interval, exclusive: empty for a single key, one zero byte for all keys from `first_key` on.
    pub range_end: Bytes,
    /// First main revision that the watcher receives.
    pub first_revision: i64,
    /// Creation time on the clock of `set_now_ms`.
    pub created_ms: u64,
    /// Number of events queued for its client so far.
    pub events: u64,
    /// Main revision up to which all events have left the member.
    pub sent_revision: i64,
    /// How far the client is behind the latest revision.
    pub lag: WatcherLag,
    /// True if the client has not read the revision marked by the second-to-last `tick_lag`.
    pub is_lagging: bool,
}

/// State of a stream with watchers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamStatus {
    /// ID of the stream.
    pub id: StreamId,
    /// Number of watchers on the stream.
    pub watchers: u64,
    /// Number of watchers that are late.
    pub lagging: u64,
    /// Lag of the watcher that is furthest behind, with the size of all buffered responses.
    pub lag: WatcherLag,
}

/// State of a hub.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HubStatus {
    /// All streams with watchers.
    pub streams: Vec<StreamStatus>,
    /// Watchers, those furthest behind first.
    pub watchers: Vec<WatcherStatus>,
}

impl WatchHub {
    /// Marks the current revision. Call at a fixed interval. A watcher is late if its client has not read the revision
    /// marked by the second-to-last call, so events that are merely in flight never make it late.
    pub fn tick_lag(&mut self) {
        let [previous, _] = self.lag_marks;
        self.lag_marks = [self.revision, previous];
    }

    /// Returns the oldest main revision in the response that `take_response` returns next; `None` if it has no events.
    #[must_use]
    pub fn next_revision(&self, stream: StreamId) -> Option<i64> {
        self.streams.get(&stream)?.next_revision()
    }

    /// Counts a stream's events from a main revision on as unread, although they were taken. `None` ends that.
    pub fn set_unread_from(&mut self, stream: StreamId, revision: Option<i64>) {
        if let Some(buffer) = self.streams.get_mut(&stream) {
            buffer.unread_from = revision;
        }
    }

    /// Returns the state of all streams, and of the `limit` watchers that are furthest behind.
    #[must_use]
    pub fn status(&self, limit: usize) -> HubStatus {
        let mut streams = Vec::new();
        let mut ranked = Vec::with_capacity(self.watchers.len());
        for (id, stream) in &self.streams {
            if stream.watchers.is_empty() {
                continue;
            }

            let unread = stream.unread_events();
            let mut status = StreamStatus {
                id: *id,
                watchers: stream.watchers.len() as u64,
                lagging: 0,
                lag: WatcherLag::default(),
            };

            for key in stream.watchers.values() {
                let Some(w) = self.watchers.get(key) else {
                    continue;
                };
                let lag = self.lag(w, unread.get(key));
                status.lagging += u64::from(self.is_lagging(lag));
                status.lag.revisions = status.lag.revisions.max(lag.revisions);
                status.lag.bytes += lag.bytes;
                ranked.push((Reverse(lag), *key));
            }

            streams.push(status);
        }

        if ranked.len() > limit {
            ranked.select_nth_unstable(limit);
            ranked.truncate(limit);
        }

        ranked.sort_unstable();
        let watchers = ranked.into_iter().filter_map(|(Reverse(lag), key)| {
            let w = self.watchers.get(&key)?;
            Some(self.watcher_status(key, w, lag))
        });
        HubStatus {
            watchers: watchers.collect(),
            streams,
        }
    }

    /// Cancels a watcher, with `reason` in the response to its client. `current` is the revision of the store. Returns
    /// the last state of the watcher, or `None` if it does not exist.
    pub fn cancel_watcher(
        &mut self,
        key: WatcherKey,
        reason: &str,
        current: i64,
    ) -> Option<WatcherStatus> {
        let w = self.watchers.get(&key)?;
        let unread = self.streams.get(&w.stream)?.unread_events();
        let last = self.watcher_status(key, w, self.lag(w, unread.get(&key)));
        let response = ControlResponse {
            revision: current,
            id: w.id,
            canceled: true,
            reason: reason.to_owned(),
            ..ControlResponse::default()
        };
        self.end_watcher(key);
        self.push_control_response(last.stream, &response);
        Some(last)
    }

    pub(super) fn watcher_status(
        &self,
        key: WatcherKey,
        w: &Watcher,
        lag: WatcherLag,
    ) -> WatcherStatus {
        WatcherStatus {
            key,
            stream: w.stream,
            first_key: w.selector.key.clone(),
            range_end: w.selector.range_end.clone(),
            first_revision: w.first_revision,
            created_ms: w.created_ms,
            events: w.events,
            sent_revision: self.revision.saturating_sub_unsigned(lag.revisions),
            lag,
            is_lagging: self.is_lagging(lag),
        }
    }

    pub(super) fn lag(&self, w: &Watcher, unread: Option<&UnreadEvents>) -> WatcherLag {
        let end = self.revision + 1;
        let queued = if w.synced { end } else { w.next_revision };
        let buffered = unread.map_or(queued, |unread| unread.first.min(queued));

        let taken = self.streams.get(&w.stream).and_then(|s| s.unread_from);
        let next = taken
            .filter(|first| *first <= w.last_queued_revision)
            .map_or(buffered, |first| first.max(w.first_revision).min(buffered));
        WatcherLag {
            // A watcher may start at a future revision, and is then not behind.
            revisions: u64::try_from(end - next).unwrap_or(0),
            bytes: unread.map_or(0, |unread| unread.bytes),
        }
    }

    /// Returns `true` if the client has not read the revision marked by the second-to-last `tick_lag`.
    fn is_lagging(&self, lag: WatcherLag) -> bool {
        let [_, mark] = self.lag_marks;
        lag.revisions > u64::try_from(self.revision - mark).unwrap_or(0)
    }
}
