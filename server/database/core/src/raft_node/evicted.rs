//! Entries that were evicted from memory but are still in the log on disk. Only their terms are kept; the entries are
//! read back when a peer needs them.

use std::cell::Cell;
use std::collections::VecDeque;

use raft::eraftpb::Entry;

use crate::raft_log::LogRead;

#[derive(Debug)]
pub(super) struct EvictedEntries {
    /// First index and term of each run of entries with one term. Never empty: the first index is that of the entry
    /// before the oldest available one.
    terms: VecDeque<(u64, u64)>,
    /// Index of the latest evicted entry.
    last: u64,
    /// Result of the last read.
    pub(super) cached: Vec<Entry>,
    /// First entry that Raft requested and that was not cached. A `Cell`, because `Storage::entries` takes `&self`.
    requested: Cell<Option<u64>>,
}

impl EvictedEntries {
    /// Creates an empty range after this entry.
    pub(super) fn after(index: u64, term: u64) -> Self {
        Self {
            terms: [(index, term)].into(),
            last: index,
            cached: Vec::new(),
            requested: Cell::new(None),
        }
    }

    /// Returns the index of the oldest available entry.
    pub(super) fn first(&self) -> u64 {
        self.terms[0].0 + 1
    }

    pub(super) fn last(&self) -> u64 {
        self.last
    }

    pub(super) fn push(&mut self, entry: &Entry) {
        assert_eq!(entry.index, self.last + 1, "entries are evicted in order");
        if self.term(self.last) != Some(entry.term) {
            self.terms.push_back((entry.index, entry.term));
        }
        self.last = entry.index;
    }

    /// Drops the entries up to `index`, which the log on disk no longer has.
    pub(super) fn release(&mut self, index: u64) {
        let index = index.min(self.last);
        if let Some(run) = self.run_of(index) {
            self.terms.drain(..run);
            self.terms[0].0 = index;
        }
    }

    fn run_of(&self, index: u64) -> Option<usize> {
        let after = self.terms.partition_point(|(first, _)| *first <= index);
        after.checked_sub(1).filter(|_| index <= self.last)
    }

    pub(super) fn term(&self, index: u64) -> Option<u64> {
        Some(self.terms[self.run_of(index)?].1)
    }

    /// Returns the cached entries from `index` on. If there are none, they are requested.
    pub(super) fn entries_from(&self, index: u64) -> Option<&[Entry]> {
        match self
            .cached
            .binary_search_by_key(&index, |entry| entry.index)
        {
            Ok(position) => Some(&self.cached[position..]),
            Err(_) => {
                self.requested.set(self.requested.get().or(Some(index)));
                None
            }
        }
    }

    /// Takes the request for entries that are not cached.
    pub(super) fn take_request(&self) -> Option<LogRead> {
        let first = self
            .requested
            .take()
            .filter(|index| *index >= self.first())?;
        let run = self.run_of(first)?;
        let last = self
            .terms
            .get(run + 1)
            .map_or(self.last, |(next, _)| next - 1);

        Some(LogRead {
            first,
            last,
            term: self.terms[run].1,
        })
    }
}
