//! Catch-up of unsynced watchers, which read history because they start in the past or their clients read too slowly.
//!
//! Most watchers have few keys, which few changes concern. The key index lists those changes, so the rest of the history
//! is never read. The other watchers scan the history together, one page at a time.

use bytes::Bytes;

use super::{ControlResponse, WatchHub, Watcher, WatcherKey};
use crate::backend::{BackendError, Record};
use crate::mutants::{self, Mutant};
use crate::mvcc::encoding::key_of;
use crate::types::{Revision, WatchId};
use crate::watch::event_buffer::EventEncoder;
use crate::watch::event_encoding::EventParts;
use crate::watch::group::WatchSelector;
use crate::watch::history::{HistoryPage, HistoryReader};
use crate::watch::stream::{StreamBuffer, StreamId};

/// Maximum number of records per page of history, and of watchers that share a page.
pub(super) const PAGE_RECORDS: usize = 1000;
pub(super) const PAGE_WATCHERS: usize = 512;
/// Maximum number of records that are looked up for one watcher. Each costs as much as scanning about ten, and other
/// watchers of the same keys cannot share it.
const LOOKUP_RECORDS: usize = 32;
/// Maximum size of the events encoded in one call, in bytes, so that other tasks on the thread can run.
pub(super) const ENCODED_BYTES_MAX: usize = 1 << 20;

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
            // An earlier watcher may have filled the stream.
            if !(self.streams.get(&watcher.stream)).is_some_and(StreamBuffer::has_capacity) {
                continue;
            }

            // Read only up to the hub's revision, not the store's. Later events arrive through `publish` once the
            // watcher is synced, so none is delivered twice.
            if next > self.revision {
                self.advance(watcher_key, next);
            } else if watcher.needs_scan {
                scanning.push((next, watcher_key));
            } else if loaded_records >= PAGE_RECORDS || encoded >= ENCODED_BYTES_MAX {
                continue;
            } else if let Some(page) = look_up(
                &watcher.selector,
                (next, self.revision),
                LOOKUP_RECORDS,
                history,
            )? {
                loaded_records += page.records.len();
                encoded +=
                    self.replay(watcher_key, &[], &page.records, page.complete_to, history)?;
            } else {
                watcher.needs_scan = true;
                scanning.push((next, watcher_key));
            }
        }

        self.scan_page(&scanning, encoded, history)?;
        self.continue_transfers(history)?;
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
        let page = history.scan(Revision::first_of(*from), self.revision, PAGE_RECORDS)?;
        self.cancel_compacted(history);
        if page.complete_to < *from && !page.records.is_empty() {
            return self.pass_large_revision(*from, watchers, history);
        }
        let page = page.whole_revisions();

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
            let Some(watcher) = self.runnable(*watcher_key) else {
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

    /// Takes watchers past the revision `main`, which is larger than a page.
    fn pass_large_revision(
        &mut self,
        main: i64,
        watchers: &[(i64, WatcherKey)],
        history: &dyn HistoryReader,
    ) -> Result<(), BackendError> {
        let (mut loaded_records, mut encoded) = (0, 0);
        for (_, watcher_key) in watchers.iter().take_while(|(next, _)| *next == main) {
            let Some(watcher) = self.runnable(*watcher_key) else {
                continue;
            };

            match look_up(&watcher.selector, (main, main), PAGE_RECORDS, history)? {
                Some(page) => {
                    loaded_records += page.records.len();
                    encoded += self.replay(*watcher_key, &[], &page.records, main, history)?;
                }
                None => self.start_transfer(*watcher_key, main),
            }
            if loaded_records >= PAGE_RECORDS || encoded >= ENCODED_BYTES_MAX {
                break;
            }
        }

        Ok(())
    }

    /// Returns a watcher if its stream can take more events.
    fn runnable(&self, watcher_key: WatcherKey) -> Option<&Watcher> {
        let watcher = self.watchers.get(&watcher_key)?;
        (self.streams.get(&watcher.stream)?.has_capacity()).then_some(watcher)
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
                Some(stream) if stream.has_capacity() => runnable.push(*position),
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

    pub(super) fn advance(&mut self, watcher_key: WatcherKey, next: i64) {
        if let Some(watcher) = self.watchers.get(&watcher_key) {
            self.unsynced.remove(&(watcher.next_revision, watcher_key));
            self.set_next_revision(watcher_key, next);
        }
    }

    /// Queues a watcher's events up to the main revision `complete_to`, and advances it. Returns their size in bytes.
    /// Stops at an earlier revision if its client may not have them all.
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

        let Some(stream) = self.streams.get(&watcher.stream) else {
            return Ok(0);
        };

        let mut encoder = EventEncoder::new(stream, watcher.fragment);
        let mut is_cut_short = false;
        for record in records {
            // The size of the page says nothing about that of the previous values.
            let main = record.revision.main;
            is_cut_short = encoder.is_full_before(main, ENCODED_BYTES_MAX)
                || !encoder.push(&EventParts::replayed(
                    record,
                    watcher.selector.prev_kv,
                    history,
                )?);
            if is_cut_short {
                complete_to = main - 1;
                break;
            }
        }

        let mut encoded = encoder.finish();
        let Some(first) = encoded.fragments.first().map(|fragment| fragment.first) else {
            if is_cut_short {
                self.start_transfer(watcher_key, complete_to + 1);
                // What was encoded in vain took time too.
                return Ok(ENCODED_BYTES_MAX);
            }
            self.advance(watcher_key, complete_to + 1);
            return Ok(0);
        };

        let revision = Some(history.current());
        if self.send(watcher_key, &mut encoded, revision) {
            self.advance(watcher_key, complete_to + 1);
        }

        let is_shared = encoded.len() >= ENCODED_BYTES_MAX;
        for (next, other) in others.iter().filter(|_| is_shared) {
            if *next <= first
                && self.runnable(*other).is_some()
                && self.has_same_responses(watcher_key, *other)
                && self.send(*other, &mut encoded, revision)
            {
                self.advance(*other, complete_to + 1);
            }
        }

        Ok(encoded.len())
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
        self.end_watcher(watcher_key);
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

            self.cancel_as_compacted(watcher_key, (watcher.stream, watcher.id), compacted);
        }
    }

    /// Removes a watcher, and sends the compact revision to its client.
    pub(super) fn cancel_as_compacted(
        &mut self,
        watcher_key: WatcherKey,
        (stream, id): (StreamId, WatchId),
        compacted: i64,
    ) {
        self.end_watcher(watcher_key);
        let response = ControlResponse {
            id,
            canceled: true,
            compacted,
            ..ControlResponse::default()
        };
        self.push_control_response(stream, &response);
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
    (from, to): (i64, i64),
    limit: usize,
    history: &dyn HistoryReader,
) -> Result<Option<HistoryPage>, BackendError> {
    let Some(mut changes) = history.changes(selector.interval(), from, to, limit) else {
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
            // Only a scan can read a revision in parts.
            if bytes > 2 * ENCODED_BYTES_MAX {
                return Ok(None);
            }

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
