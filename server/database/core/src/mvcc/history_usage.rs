//! How the usage of a store divides between its live keys and its history, and how far a compaction has to go.

use std::ops::{Bound, RangeInclusive};

use super::range::PAGE_KEYS;
use super::store::MvccStore;
use super::usage::{Tally, Usage};

/// Number of parts into which a [`HistoryScan`] divides its revisions.
const PARTS: u64 = 1024;

impl MvccStore {
    /// Returns what the latest versions of the existing keys take. No compaction can free that.
    #[must_use]
    pub fn live_usage(&self) -> Usage {
        self.live.usage()
    }

    /// Returns what one page of the live keys in `[from, end)` takes, and the first key of the next page.
    #[must_use]
    pub fn live_usage_page(&self, from: &[u8], end: Option<&[u8]>) -> (Usage, Option<Vec<u8>>) {
        let keys = (
            Bound::Included(from),
            end.map_or(Bound::Unbounded, Bound::Excluded),
        );
        let mut entries = self.index.range(keys);

        let page = entries.by_ref().take(PAGE_KEYS);
        let live: Tally = page
            .filter(|(_, entry)| entry.latest().is_some())
            .map(|(key, entry)| Tally::of_key(key.len()) + Tally::of_record(entry.kv_bytes()))
            .sum();
        (live.usage(), entries.next().map(|(key, _)| key.to_vec()))
    }

    /// Returns what earlier versions and deleted keys take, including those that a running compaction has yet to remove.
    #[must_use]
    pub fn history_usage(&self) -> Usage {
        let total = Tally {
            keys: self.index.len(),
            key_bytes: self.key_bytes,
            records: self.size.count(),
            kv_bytes: self.size.kv_bytes(),
        };
        total.usage_beyond(self.live)
    }

    /// Returns `true` if a further compaction may free something.
    #[must_use]
    pub fn has_removable_history(&self) -> bool {
        self.compacted() < self.current() && self.size.count() > self.live.records
    }
}

/// Paged scan of the index that finds how far a compaction has to go. It reads no record.
#[derive(Debug)]
pub(crate) struct HistoryScan {
    /// The compact revisions that are considered.
    revisions: RangeInclusive<i64>,
    /// Distance between the revisions at which the history is measured.
    stride: u64,
    /// What a compaction at each of those revisions removes beyond the one before. The last one has the rest.
    removed: Vec<Tally>,
    live: Tally,
    /// First key of the next page.
    from: Vec<u8>,
}

impl HistoryScan {
    /// Starts a scan for a compaction at one of `revisions`, which must not be empty.
    pub(crate) fn new(revisions: RangeInclusive<i64>) -> Self {
        let span = revisions.end().abs_diff(*revisions.start());
        let mut scan = Self {
            stride: span.div_ceil(PARTS).max(1),
            revisions,
            removed: Vec::new(),
            live: Tally::default(),
            from: Vec::new(),
        };
        scan.removed = vec![Tally::default(); scan.position(i64::MAX) + 1];
        scan
    }

    /// Returns the position of the first measured compaction that is at least at `revision`.
    fn position(&self, revision: i64) -> usize {
        let (first, last) = (*self.revisions.start(), *self.revisions.end());
        let offset = revision.clamp(first, last).abs_diff(first);
        let position = offset.div_ceil(self.stride) + u64::from(revision > last);
        usize::try_from(position).expect("at most PARTS + 1")
    }

    fn revision(&self, position: usize) -> i64 {
        let offset = self.stride * position as u64;
        let revision = self.revisions.start().saturating_add_unsigned(offset);
        revision.min(*self.revisions.end())
    }

    /// Visits up to `PAGE_KEYS` keys. Returns `true` if more remain.
    pub(crate) fn page(&mut self, store: &MvccStore) -> bool {
        self.live = store.live;

        let from = std::mem::take(&mut self.from);
        let keys = (Bound::Included(&from[..]), Bound::Unbounded);
        for (visited, (key, entry)) in store.index.range(keys).enumerate() {
            if visited == PAGE_KEYS {
                self.from = key.to_vec();
                return true;
            }

            for (at, kv_bytes) in entry.removals() {
                let position = self.position(at);
                self.removed[position] += Tally::of_record(kv_bytes);
            }
            if entry.latest().is_none() {
                let position = self.position(entry.mod_revision().main + 1);
                self.removed[position] += Tally::of_key(key.len());
            }
        }

        false
    }

    /// Returns revisions among which is the lowest compaction that leaves a history of at most `target`, and the history
    /// that the last of them leaves. If no compaction suffices, returns only the highest.
    pub(crate) fn finish(self, target: Usage) -> (RangeInclusive<i64>, Usage) {
        let last_position = self.position(*self.revisions.end());
        let mut kept = self.live + self.removed.iter().copied().sum();

        let mut first = *self.revisions.start();
        for position in 0..=last_position {
            kept -= self.removed[position];
            let history = kept.usage_beyond(self.live);
            if history.fits(target) {
                return (first..=self.revision(position), history);
            }
            first = self.revision(position) + 1;
        }

        let last = *self.revisions.end();
        (last..=last, kept.usage_beyond(self.live))
    }
}
