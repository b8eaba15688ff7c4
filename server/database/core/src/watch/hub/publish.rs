//! Delivery of an apply pass to the synced watchers.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::{EventBatch, WatchHub, WatcherKey};
use crate::backend::BackendError;
use crate::mutants::{self, Mutant};
use crate::mvcc::Event;
use crate::mvcc::encoding::key_of;
use crate::watch::event_buffer::{EncodedEvents, EventEncoder, account_id};
use crate::watch::event_encoding::EventParts;
use crate::watch::group::WatchSelector;
use crate::watch::history::HistoryReader;

/// Size of the previous values above which an apply pass is not encoded at once, in bytes.
const PASS_PREVIOUS_BYTES_MAX: usize = 4 << 20;
/// Maximum number of runs that all groups together have besides their first.
const RUNS_MAX: usize = 1 << 15;

/// Events of an apply pass that one group receives.
#[derive(Debug, Default)]
struct Matched {
    /// Positions in the pass. A large delete is one run for each group, however many of them overlap.
    runs: Vec<Range<usize>>,
    /// True if the last run includes other events too.
    has_others: bool,
    /// Size of the events without previous pairs, in bytes.
    bytes: usize,
}

impl Matched {
    fn add(&mut self, position: usize, event: &Event, runs_left: &mut usize) {
        self.bytes += EventParts::new(&event.record, None).encoded_len();
        match self.runs.last_mut() {
            Some(run) if run.end == position => run.end += 1,
            Some(run) if *runs_left == 0 => {
                run.end = position + 1;
                self.has_others = true;
            }
            last => {
                *runs_left -= usize::from(last.is_some());
                self.runs.push(position..position + 1);
            }
        }
    }

    /// Encodes the events from the main revision `from` on. Returns `None` if the client may not have them, or if their
    /// previous values are too large, which a few small deletes can cause. The watcher then reads the pass from history, in
    /// parts.
    fn encode(
        &self,
        (selector, from): (&WatchSelector, i64),
        events: &[Event],
        mut encoder: EventEncoder<'_>,
        history: &dyn HistoryReader,
    ) -> Result<Option<EncodedEvents>, BackendError> {
        if !encoder.reserve(self.bytes) {
            return Ok(None);
        }

        for event in self.runs.iter().flat_map(|run| &events[run.clone()]) {
            let main = event.record.revision.main;
            if main < from || self.has_others && !selector.selects(&event.record) {
                continue;
            }

            if encoder.is_full_before(main, PASS_PREVIOUS_BYTES_MAX)
                || !encoder.push(&EventParts::published(event, selector.prev_kv, history)?)
            {
                return Ok(None);
            }
        }

        Ok(Some(encoder.finish()))
    }
}

impl WatchHub {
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

        let is_delivered = |event: &Event| event.record.revision.main <= self.revision;
        let events = &batch.events[batch.events.partition_point(is_delivered)..];

        let mut groups: BTreeMap<WatchSelector, Matched> = BTreeMap::new();
        let mut runs_left = RUNS_MAX;
        for (position, event) in events.iter().enumerate() {
            let key = key_of(&event.record.kv);
            for selector in self.groups.matching(key, event.record.tombstone) {
                let matched = match groups.get_mut(selector) {
                    Some(matched) => matched,
                    None => groups.entry(selector.clone()).or_default(),
                };
                matched.add(position, event, &mut runs_left);
            }
        }

        for (selector, matched) in groups {
            self.publish_group(&selector, &matched, events, history)?;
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
        matched: &Matched,
        events: &[Event],
        history: &dyn HistoryReader,
    ) -> Result<(), BackendError> {
        let first = (matched.runs.first()).map_or(0, |run| events[run.start].record.revision.main);
        let mut shared: BTreeMap<Option<usize>, EncodedEvents> = BTreeMap::new();
        let mut failed_accounts = BTreeSet::new();

        for key in self.groups.watchers(selector).collect::<Vec<_>>() {
            let Some(w) = self.watchers.get(&key) else {
                continue;
            };
            let Some(stream) = self.streams.get(&w.stream) else {
                continue;
            };
            // Do not buffer without bound for a slow client. The watcher resumes from history at this batch.
            let resume_at = w.next_revision.max(self.revision + 1);
            if stream.is_full() {
                self.unsync(key, resume_at);
                continue;
            }

            let mut encode = || {
                if failed_accounts.contains(&account_id(stream)) {
                    return Ok(None);
                }

                let encoder = EventEncoder::new(stream, w.fragment);
                let encoded =
                    matched.encode((selector, w.next_revision), events, encoder, history)?;
                if encoded.is_none() {
                    failed_accounts.insert(account_id(stream));
                }
                Ok::<_, BackendError>(encoded)
            };

            let mut own;
            let encoded = if w.next_revision <= first {
                match shared.entry(w.fragment.then_some(stream.fragment_bytes)) {
                    Entry::Occupied(cached) => Some(cached.into_mut()),
                    Entry::Vacant(new) => encode()?.map(|encoded| new.insert(encoded)),
                }
            } else {
                // The watcher starts inside or after this batch, so it cannot share the group's encoding.
                own = encode()?;
                own.as_mut()
            };

            if !encoded.is_some_and(|encoded| self.send(key, encoded, None)) {
                self.unsync(key, resume_at);
            }
        }

        Ok(())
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
}
