//! Cache of the latest records: all that are not flushed yet, and older ones while they are likely to be read.
//!
//! Used for point reads of recently written keys, for watchers that are catching up, and for flushes. Records are in
//! revision order, so a record's position can be estimated from its revision.

use std::collections::VecDeque;

use crate::backend::{Record, stored_bytes_max};
use crate::types::Revision;

/// Memory per record besides the encoded pair, in bytes: the slot and a part of the buffer header.
pub(super) const SLOT_BYTES: usize = size_of::<Record>() + 8;

/// Records from some revision to the latest.
#[derive(Debug)]
pub struct RecentRecords {
    records: VecDeque<Record>,
    bytes: usize,
    /// Memory of the records that no flush has started to write, in bytes.
    bytes_since_flush: usize,
    /// Upper bound on the disk space that those records need, in bytes.
    flush_bytes_max: usize,
    flushed_revision: Revision,
    budget_bytes: usize,
}

impl RecentRecords {
    /// Creates an empty cache. Everything up to `flushed` is in the state store.
    #[must_use]
    pub fn new(flushed: Revision, budget_bytes: usize) -> Self {
        Self {
            records: VecDeque::new(),
            bytes: 0,
            bytes_since_flush: 0,
            flush_bytes_max: 0,
            flushed_revision: flushed,
            budget_bytes,
        }
    }

    /// Allocates the slots for `count` more records.
    pub fn reserve(&mut self, count: usize) {
        self.records.reserve(count);
    }

    /// Appends a record. Call in revision order.
    pub fn push(&mut self, record: Record) {
        debug_assert!(
            record.revision > self.flushed_revision,
            "every new record is part of a later flush"
        );
        debug_assert!(
            self.records
                .back()
                .is_none_or(|last| last.revision < record.revision),
            "records are in revision order"
        );

        self.bytes += record.stored_len() + SLOT_BYTES;
        self.count_for_next_flush(record.stored_len());
        self.records.push_back(record);
    }

    fn count_for_next_flush(&mut self, stored_len: usize) {
        self.bytes_since_flush += stored_len + SLOT_BYTES;
        self.flush_bytes_max += stored_bytes_max(stored_len);
    }

    /// Returns the record at `revision`, if it is cached.
    #[must_use]
    pub fn get(&self, revision: Revision) -> Option<&Record> {
        let position = self.position(revision);
        self.records
            .get(position)
            .filter(|r| r.revision == revision)
    }

    /// Returns the index of the first record at or after `revision`. Each main revision has at least one record, so
    /// the distance in main revisions is a lower bound to start the search from.
    fn position(&self, revision: Revision) -> usize {
        let Some(front) = self.records.front() else {
            return 0;
        };

        let ahead = revision.main.saturating_sub(front.revision.main);
        let mut low = usize::try_from(ahead.max(0))
            .unwrap_or(0)
            .min(self.records.len());

        // The first transaction may be cached in part, so the bound can be too high by one transaction.
        while low > 0
            && self
                .records
                .get(low - 1)
                .is_some_and(|r| r.revision >= revision)
        {
            low -= 1;
        }

        // Exponential search for an upper bound, then binary search below it.
        let mut step = 1;
        let mut high = low;
        while self
            .records
            .get(high)
            .is_some_and(|r| r.revision < revision)
        {
            low = high + 1;
            high += step;
            step *= 2;
        }

        let high = high.min(self.records.len());
        let span = self.records.range(low.min(high)..high);
        let mut a = 0;
        let mut b = span.len();
        while a < b {
            let middle = usize::midpoint(a, b);
            if self
                .records
                .get(low + middle)
                .is_some_and(|r| r.revision < revision)
            {
                a = middle + 1;
            } else {
                b = middle;
            }
        }

        low + a
    }

    /// Returns `true` if all existing records from `from` on are cached.
    #[must_use]
    pub fn covers(&self, from: Revision) -> bool {
        self.records.front().is_some_and(|r| r.revision <= from)
    }

    /// Returns up to `limit` records with `from <= revision <= to`.
    pub fn scan(
        &self,
        from: Revision,
        to: Revision,
        limit: usize,
    ) -> impl Iterator<Item = &Record> {
        let start = self.position(from);
        self.records
            .range(start..)
            .take_while(move |r| r.revision <= to)
            .take(limit)
    }

    /// Returns the revision up to which all records are flushed.
    #[must_use]
    pub fn flushed_revision(&self) -> Revision {
        self.flushed_revision
    }

    /// Returns the memory of the records that the last `begin_flush` did not include, in bytes.
    #[must_use]
    pub fn bytes_since_flush(&self) -> usize {
        self.bytes_since_flush
    }

    /// Returns an upper bound on the disk space for the records that the last `begin_flush` did not include, in bytes.
    #[must_use]
    pub fn flush_bytes_max(&self) -> usize {
        self.flush_bytes_max
    }

    /// Marks the start of a flush of the records up to the main revision `last`.
    pub fn begin_flush(&mut self, last: i64) {
        self.bytes_since_flush = 0;
        self.flush_bytes_max = 0;

        // Later records belong to an entry that is being applied. They can be enough to pause all writes until the next
        // flush, so they must count toward starting it.
        for position in self.position(Revision::first_of(last + 1))..self.records.len() {
            self.count_for_next_flush(self.records[position].stored_len());
        }
    }

    /// Returns the memory budget, in bytes.
    #[must_use]
    pub fn budget_bytes(&self) -> usize {
        self.budget_bytes
    }

    /// Returns the memory in use, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records that everything up to `to` is in the state store, and evicts the oldest flushed records as long as they
    /// are superseded or the cache exceeds `live_bytes` or its budget. Evicts at most `limit` records per call, to keep
    /// writers from waiting. Returns `true` if more have to be evicted.
    pub fn finish_flush(
        &mut self,
        to: Revision,
        limit: usize,
        live_bytes: usize,
        is_superseded: impl Fn(&Record) -> bool,
    ) -> bool {
        self.flushed_revision = self.flushed_revision.max(to);
        let bytes_max = self.budget_bytes.min(live_bytes);

        for _ in 0..limit {
            let is_evictable = |record: &mut Record| {
                record.revision <= self.flushed_revision
                    && (self.bytes > bytes_max || is_superseded(record))
            };
            let Some(record) = self.records.pop_front_if(is_evictable) else {
                if self.records.capacity() > 4 * self.records.len() {
                    self.records.shrink_to(2 * self.records.len());
                }
                return false;
            };
            self.bytes -= record.stored_len() + SLOT_BYTES;
        }

        true
    }
}
