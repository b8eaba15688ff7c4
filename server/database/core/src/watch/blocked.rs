//! Unsynced watchers whose client is not reading. They are set aside until their stream has buffer space again, so that
//! any number of them cannot slow down the other unsynced watchers.

use std::collections::{BTreeMap, BTreeSet};

use super::group::WatcherKey;
use super::stream::StreamId;

/// Next revision of a watcher, and the watcher.
type WatcherPosition = (i64, WatcherKey);

#[derive(Debug, Default)]
pub(super) struct BlockedWatchers {
    streams: BTreeMap<StreamId, BTreeSet<WatcherPosition>>,
    /// Streams that have buffer space again.
    ready: BTreeSet<StreamId>,
    count: usize,
}

impl BlockedWatchers {
    /// Returns the number of blocked watchers.
    pub(super) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn add(&mut self, stream: StreamId, position: WatcherPosition) {
        let positions = self.streams.entry(stream).or_default();
        self.count += usize::from(positions.insert(position));
    }

    /// Removes a watcher that was canceled.
    pub(super) fn remove(&mut self, stream: StreamId, position: WatcherPosition) {
        let Some(positions) = self.streams.get_mut(&stream) else {
            return;
        };
        self.count -= usize::from(positions.remove(&position));
        if positions.is_empty() {
            self.streams.remove(&stream);
            self.ready.remove(&stream);
        }
    }

    /// Records that a stream has buffer space again.
    pub(super) fn mark_ready(&mut self, stream: StreamId) {
        if self.streams.contains_key(&stream) {
            self.ready.insert(stream);
        }
    }

    /// Returns `true` if any watcher can continue.
    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Takes up to `count` watchers from streams with buffer space.
    pub(super) fn take_ready(&mut self, count: usize) -> Vec<WatcherPosition> {
        let mut taken = Vec::new();
        while taken.len() < count
            && let Some(stream) = self.ready.first().copied()
        {
            match self.streams.get_mut(&stream).and_then(BTreeSet::pop_first) {
                Some(position) => taken.push(position),
                None => {
                    self.ready.remove(&stream);
                    self.streams.remove(&stream);
                }
            }
        }

        self.count -= taken.len();
        taken
    }

    /// Records that a stream is full again. Its watchers remain blocked.
    pub(super) fn mark_full(&mut self, stream: StreamId) {
        self.ready.remove(&stream);
    }
}
