//! Watchers that end although their client has not canceled them.

use super::{WatchHub, WatcherKey, WatcherStatus};
use crate::watch::stream::{StreamId, UnreadEvents};

/// Number of lost watchers that are kept until they are taken. One stream may lose many more.
const LOST_MAX: usize = 256;

impl WatchHub {
    /// Returns the last state of the watchers that were lost since the last call.
    pub fn take_lost(&mut self) -> Vec<WatcherStatus> {
        std::mem::take(&mut self.lost)
    }

    /// Removes a watcher. `unread` are those of its queued events that will not be sent.
    pub(super) fn lose(&mut self, key: WatcherKey, unread: Option<&UnreadEvents>) {
        if let Some(watcher) = self.watchers.get(&key)
            && self.lost.len() < LOST_MAX
        {
            let status = self.watcher_status(key, watcher, self.lag(watcher, unread));
            self.lost.push(status);
        }
        self.remove(key);
    }

    /// Removes all watchers of a stream that ends.
    pub(super) fn remove_watchers(&mut self, stream: StreamId) {
        let Some(buffer) = self.streams.get(&stream) else {
            return;
        };

        let unread = buffer.unread_events();
        for key in Vec::from_iter(buffer.watchers.values().copied()) {
            self.lose(key, unread.get(&key));
        }
    }
}
