//! Catch-up of unsynced watchers, which read history because they start in the past or their clients read too slowly.
//!
//! Most watchers have few keys, which few changes concern. The key index lists those changes, so the rest of the history
//! is never read. The other watchers scan the history together, one page at a time.

use bytes::Bytes;

use super::{ControlResponse, WatchHub, WatcherKey};
use crate::backend::{BackendError, Record};
use crate::mutants::{self, Mutant};
use crate::mvcc::encoding::key_of;
use crate::watch::event_encoding::{EncodedEvents, has_previous};
use crate::watch::group::WatchSelector;
use crate::watch::history::{HistoryPage, HistoryReader};

/// Maximum number of records per page of history, and of watchers that share a page.
const PAGE_RECORDS: usize = 1000;
const PAGE_WATCHERS: usize = 512;
/// Maximum number of records that are looked up for one watcher. Each costs as much as scanning about ten, and other
/// watchers of the same keys cannot share it.
const LOOKUP_RECORDS: usize = 32;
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
        self.cancel_compacted(history);

        let mut scanning = Vec::new();
        let (mut loaded_records, mut encoded) = (0, 0);
        for (next, watcher_key) in self.take_runnable() {
            let Some(watcher) = self.watchers.get_mut(&watcher_key) else {
                continue;
            };

            // Read only up to the hub's revision, not the store's. Later events arrive through `publish` once the
            // watcher is synced, so none is delivered twice.
            if next > self.revision {
                self.advance(watcher_key, next);
            } else if watcher.needs_scan {
                scanning.push((next, watcher_key));
            } else if loaded_records >= PAGE_RECORDS || encoded >= ENCODED_BYTES_MAX {
                continue;
            } else if let Some(page) = look_up(&watcher.selector, next, self.revision, history)? {
                loaded_records += page.records.len();
                encoded +=
                    self.replay(watcher_key, &[], &page.records, page.complete_to, history)?;
            } else {
                watcher.needs_scan = true;
                scanning.push((next, watcher_key));
            }
        }

        self.scan_page(&scanning, encoded, history)?;
        Ok(self.has_unsynced())
    }

    /// Reads the page that the first of these watchers needs, and replays it to those that have reached it. `encoded`
    /// is the size of the events that the current call has already encoded, in bytes.
    fn scan_page(
        &mut self,
        watchers: &[(i64, WatcherKey)],
        mut encoded: usize,
        history: &dyn HistoryReader,
    ) -> Result<(), BackendError> {
        let Some((from, _)) = watchers.first() else {
            return Ok(());
        };

        // A compaction on another thread may remove records while they are read.
        let page = history.page(*from, self.revision, PAGE_RECORDS)?;
        self.cancel_compacted(history);

        // In key order, the records of an interval are adjacent, so no watcher is compared with the others.
        let mut by_key = Vec::from_iter(
            page.records
                .iter()
                .map(|record| (key_of(&record.kv), record)),
        );
        by_key.sort_unstable_by_key(|(key, _)| *key);

        let reached = watchers
            .iter()
            .take_while(|(next, _)| *next <= page.complete_to);
        for (position, (next, watcher_key)) in reached.enumerate() {
            let Some(watcher) = self.watchers.get(watcher_key) else {
                continue;
            };
            let records = select(&watcher.selector, *next, &by_key);
            let others = &watchers[position + 1..];
            encoded += self.replay(*watcher_key, others, records, page.complete_to, history)?;

            // Checked last, so that the watcher that is furthest behind advances in every call.
            if encoded >= ENCODED_BYTES_MAX {
                break;
            }
        }

        Ok(())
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

    /// Queues a watcher's events up to the main revision `complete_to`, and advances it. Returns their size in bytes.
    ///
    /// One revision can be very large. If the events reach [`ENCODED_BYTES_MAX`], those of the `others` that need the same
    /// ones therefore share this copy. None of them may be further behind than this watcher.
    fn replay<'r>(
        &mut self,
        watcher_key: WatcherKey,
        others: &[(i64, WatcherKey)],
        records: impl IntoIterator<Item = &'r Record>,
        mut complete_to: i64,
        history: &dyn HistoryReader,
    ) -> Result<usize, BackendError> {
        let Some(watcher) = self.watchers.get(&watcher_key) else {
            return Ok(0);
        };

        let mut encoded_events = EncodedEvents::default();
        for record in records {
            let main = record.revision.main;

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
                history.pair_at(key_of(&record.kv), main - 1)?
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

            for (next, other) in others.iter().filter(|_| encoded >= ENCODED_BYTES_MAX) {
                if *next <= fragments[0].first && self.has_same_responses(watcher_key, *other) {
                    self.send(*other, &fragments, Some(history.current()));
                    self.advance(*other, complete_to + 1);
                }
            }
        }

        self.advance(watcher_key, complete_to + 1);
        Ok(encoded)
    }

    /// Returns `true` if two watchers select the same events, and split them in the same way.
    fn has_same_responses(&self, first: WatcherKey, second: WatcherKey) -> bool {
        let format = |key| {
            let watcher = self.watchers.get(&key)?;
            let fragment_bytes = self.streams.get(&watcher.stream)?.fragment_bytes;
            Some((
                &watcher.selector,
                watcher.fragment.then_some(fragment_bytes),
            ))
        };
        format(first).is_some() && format(first) == format(second)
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
    fn cancel_compacted(&mut self, history: &dyn HistoryReader) {
        if mutants::on(Mutant::SilentCompaction) {
            return;
        }

        let compacted = history.compacted();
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

/// Returns the records that `selector` receives from the main revision `from` on, in revision order. `by_key` is sorted by
/// key.
fn select<'r>(
    selector: &WatchSelector,
    from: i64,
    by_key: &[(&[u8], &'r Record)],
) -> Vec<&'r Record> {
    let interval = selector.interval();
    let start = by_key.partition_point(|(key, _)| *key < &selector.key[..]);

    let mut records: Vec<_> = by_key[start..]
        .iter()
        .take_while(|(key, _)| interval.contains(key))
        .map(|(_, record)| *record)
        .filter(|record| record.revision.main >= from && selector.accepts(record.tombstone))
        .collect();
    records.sort_unstable_by_key(|record| record.revision);
    records
}

/// Returns a page with only the records that `selector` receives, from the main revision `from` up to at most `to`.
/// Returns `None` if the history has to be scanned instead.
fn look_up(
    selector: &WatchSelector,
    from: i64,
    to: i64,
    history: &dyn HistoryReader,
) -> Result<Option<HistoryPage>, BackendError> {
    let Some(mut changes) = history.changes(selector.interval(), from, to, LOOKUP_RECORDS) else {
        return Ok(None);
    };
    changes.retain(|change| selector.accepts(change.tombstone));

    let mut records = Vec::new();
    let mut complete_to = to;
    let mut bytes = 0;
    for transaction in changes.chunk_by(|a, b| a.revision.main == b.revision.main) {
        if bytes >= ENCODED_BYTES_MAX {
            complete_to = transaction[0].revision.main - 1;
            break;
        }

        for change in transaction {
            // The scan can tell whether a missing record was compacted in the meantime, or lost.
            let Some(kv) = history.pair(change.revision)? else {
                return Ok(None);
            };
            bytes += kv.len();
            records.push(Record {
                revision: change.revision,
                tombstone: change.tombstone,
                kv,
                stamp: Bytes::new(),
            });
        }
    }

    Ok(Some(HistoryPage {
        records,
        complete_to,
    }))
}
