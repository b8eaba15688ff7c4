//! Catch-up of unsynced watchers, which read history because they start in the past or their clients read too slowly.

use super::{ControlResponse, WatchHub, WatcherKey};
use crate::backend::BackendError;
use crate::mutants::{self, Mutant};
use crate::mvcc::encoding::key_of;
use crate::watch::event_encoding::{EncodedEvents, has_previous};
use crate::watch::history::{HistoryPage, HistoryReader};

/// Maximum number of records per page of history, and of watchers that share a page.
const PAGE_RECORDS: usize = 1000;
const PAGE_WATCHERS: usize = 512;
/// Maximum size of the events encoded in one call, in bytes, so that other tasks on the thread can run.
const ENCODED_BYTES_MAX: usize = 1 << 20;

/// Reason for canceling a watcher whose next response cannot be built.
const PREVIOUS_TOO_LARGE: &str = "kvorum: the previous values of one revision do not fit into memory-limit; watch \
                                  without prev_kv, or from a later revision";

impl WatchHub {
    /// Sends the next page of history to unsynced watchers. Returns `true` if there is more to do.
    ///
    /// # Errors
    /// Returns an error if `history` cannot be read or has lost records.
    pub fn sync_watchers(&mut self, history: &dyn HistoryReader) -> Result<bool, BackendError> {
        self.unsynced.extend(self.blocked.take_ready(PAGE_WATCHERS));
        if !mutants::on(Mutant::SilentCompaction) {
            self.cancel_compacted(history.compacted());
        }

        let runnable = self.take_runnable();
        let Some((from, _)) = runnable.first().copied() else {
            return Ok(self.has_unsynced());
        };

        // Read only up to the hub's revision, not the store's. Later events arrive through `publish` once the watcher
        // is synced, so none is delivered twice.
        let to = self.revision;
        if from > to {
            runnable
                .into_iter()
                .for_each(|(next, watcher_key)| self.advance(watcher_key, next));
            return Ok(self.has_unsynced());
        }

        let page = history.page(from, to, PAGE_RECORDS)?;
        let mut encoded = 0;
        for (next, watcher_key) in runnable {
            if next <= page.complete_to && encoded < ENCODED_BYTES_MAX {
                encoded += self.replay(watcher_key, next, &page, history)?;
            }
        }

        Ok(self.has_unsynced())
    }

    /// Returns the next watchers that can continue, those furthest behind first. Blocks those of full streams.
    fn take_runnable(&mut self) -> Vec<(i64, WatcherKey)> {
        let mut runnable = Vec::new();
        let mut blocked = Vec::new();
        for position in &self.unsynced {
            if runnable.len() == PAGE_WATCHERS {
                break;
            }
            let Some(id) = self.watchers.get(&position.1).map(|watcher| watcher.stream) else {
                continue;
            };

            match self.streams.get(&id) {
                Some(stream) if stream.has_capacity(&self.buffer_usage) => runnable.push(*position),
                _ => blocked.push((id, *position)),
            }
        }

        for (stream, position) in blocked {
            self.unsynced.remove(&position);
            self.blocked.add(stream, position);
            self.blocked.mark_full(stream);
        }

        runnable
    }

    fn advance(&mut self, watcher_key: WatcherKey, next: i64) {
        if let Some(watcher) = self.watchers.get(&watcher_key) {
            self.unsynced.remove(&(watcher.next_revision, watcher_key));
            self.set_next_revision(watcher_key, next);
        }
    }

    /// Queues the events of a page that match a watcher, and advances it. Returns their size in bytes.
    fn replay(
        &mut self,
        watcher_key: WatcherKey,
        next: i64,
        page: &HistoryPage,
        history: &dyn HistoryReader,
    ) -> Result<usize, BackendError> {
        let Some(watcher) = self.watchers.get(&watcher_key) else {
            return Ok(0);
        };

        let interval = watcher.selector.interval();
        let mut encoded_events = EncodedEvents::default();
        let mut complete_to = page.complete_to;
        for record in page
            .records
            .iter()
            .filter(|record| record.revision.main >= next)
        {
            let key = key_of(&record.kv);
            let main = record.revision.main;
            if !interval.contains(key) || !watcher.selector.accepts(record.tombstone) {
                continue;
            }

            // The size of the page says nothing about that of the previous values.
            if encoded_events.previous_bytes() > ENCODED_BYTES_MAX
                && encoded_events.ends_before(main)
            {
                complete_to = main - 1;
                break;
            }
            if encoded_events.previous_bytes() > self.previous_bytes_max {
                self.cancel_with_reason(watcher_key, history.current(), PREVIOUS_TOO_LARGE);
                return Ok(encoded_events.previous_bytes());
            }

            let prev = if watcher.selector.prev_kv && has_previous(record) {
                history.pair_at(key, main - 1)?
            } else {
                None
            };
            encoded_events.push(main, record.tombstone, &record.kv, prev.as_deref());
        }

        let mut encoded = 0;
        if !encoded_events.is_empty() {
            let size = self
                .streams
                .get(&watcher.stream)
                .map_or(usize::MAX, |stream| stream.fragment_bytes);
            let fragments = encoded_events.split(watcher.fragment.then_some(size));
            encoded = fragments.iter().map(|fragment| fragment.bytes.len()).sum();
            self.send(watcher_key, &fragments, Some(history.current()));
        }

        self.advance(watcher_key, complete_to + 1);
        Ok(encoded)
    }

    /// Removes a watcher, and sends the reason to its client.
    pub(in crate::watch) fn cancel_with_reason(
        &mut self,
        watcher_key: WatcherKey,
        revision: i64,
        reason: &str,
    ) {
        let Some(watcher) = self.watchers.get(&watcher_key) else {
            return;
        };

        let stream = watcher.stream;
        let id = watcher.id;
        self.remove(watcher_key);
        let response = ControlResponse {
            revision,
            id,
            canceled: true,
            reason: reason.to_owned(),
            ..ControlResponse::default()
        };
        self.push_control_response(stream, &response);
    }

    /// Cancels watchers whose next revision is compacted. In etcd, they stay registered and block progress
    /// notifications.
    fn cancel_compacted(&mut self, compacted: i64) {
        let canceled: Vec<_> = self
            .unsynced
            .iter()
            .take_while(|(next, _)| *next < compacted)
            .copied()
            .collect();
        for (_, watcher_key) in canceled {
            let Some(watcher) = self.watchers.get(&watcher_key) else {
                continue;
            };

            let stream = watcher.stream;
            let id = watcher.id;
            self.remove(watcher_key);
            self.push_control_response(
                stream,
                &ControlResponse {
                    id,
                    canceled: true,
                    compacted,
                    ..ControlResponse::default()
                },
            );
        }
    }
}
