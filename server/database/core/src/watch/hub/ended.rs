//! The last state of the watchers that end, for administrators.

use super::{WatchHub, WatcherKey, WatcherStatus};
use crate::watch::stream::{StreamId, UnreadEvents};

/// Number of ended watchers that are kept until they are taken. One stream may have many more.
const ENDED_MAX: usize = 256;

impl WatchHub {
    /// Returns the last state of the watchers that have ended since the last call.
    pub fn take_ended(&mut self) -> Vec<WatcherStatus> {
        std::mem::take(&mut self.ended)
    }

    /// Removes a watcher of a stream that stays open, so that its queued events are still sent.
    pub(in crate::watch) fn end_watcher(&mut self, key: WatcherKey) {
        self.end_with_unread(key, None);
    }

    /// `unread` are the queued events that will not be sent.
    fn end_with_unread(&mut self, key: WatcherKey, unread: Option<&UnreadEvents>) {
        if let Some(watcher) = self.watchers.get(&key)
            && self.ended.len() < ENDED_MAX
        {
            let status = self.watcher_status(key, watcher, self.lag(watcher, unread));
            self.ended.push(status);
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
            self.end_with_unread(key, unread.get(&key));
        }
    }
}
