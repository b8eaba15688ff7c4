//! Access to past revisions for watchers.

use bytes::Bytes;

use crate::backend::{BackendError, Record, ScanSize};
use crate::mvcc::key_index::KeyRevision;
use crate::mvcc::{Interval, MvccStore};
use crate::types::Revision;

/// Consecutive records. Those of a [scan](HistoryReader::scan) may begin and end inside a revision.
#[derive(Debug, Default)]
pub struct HistoryPage {
    /// Records in revision order.
    pub records: Vec<Record>,
    /// Last main revision that the page covers completely.
    pub complete_to: i64,
}

impl HistoryPage {
    /// Finds the last complete revision of scanned records. `limit` and `to` are the parameters of the scan.
    #[must_use]
    pub fn from_scan(mut records: Vec<Record>, limit: usize, to: i64) -> Self {
        let mut size = ScanSize::default();
        if let Some(last) = records.iter().position(|record| size.is_last(record)) {
            records.truncate(last + 1);
        } else if records.len() < limit {
            return Self {
                records,
                complete_to: to,
            };
        }

        let last = records.last().map_or(to, |r| r.revision.main);
        Self {
            records,
            complete_to: last - 1,
        }
    }

    /// Returns the page of a history that cannot be read at the moment.
    #[must_use]
    pub const fn unavailable(from: i64) -> Self {
        Self {
            records: Vec::new(),
            complete_to: from - 1,
        }
    }

    /// Removes the records of an incomplete last revision.
    #[must_use]
    pub fn whole_revisions(mut self) -> Self {
        let is_complete = |record: &Record| record.revision.main <= self.complete_to;
        let len = self.records.partition_point(is_complete);
        self.records.truncate(len);
        self
    }

    /// Returns `true` if records are missing. After the compact revision, every main revision from `from` on has
    /// records, numbered by `sub` from 0. The first write has revision 2. A missing record at the end of a revision
    /// cannot be detected, as the number of records is not stored.
    #[must_use]
    pub fn has_gap(&self, from: Revision, compacted: i64) -> bool {
        let start = from.main.max(compacted.saturating_add(1)).max(2);
        let before = from.sub.checked_sub(1).filter(|_| from.main == start);

        let mut last = before.map(|sub| Revision { main: start, sub });
        for record in &self.records {
            let Revision { main, sub } = record.revision;
            if main < start {
                continue;
            }

            let follows = match last {
                None => (main, sub) == (start, 0),
                Some(last) if last.main == main => last.sub.checked_add(1) == Some(sub),
                Some(last) => (main, sub) == (last.main + 1, 0),
            };
            if !follows {
                return true;
            }

            last = Some(record.revision);
        }

        self.complete_to >= start && last.is_none_or(|last| last.main < self.complete_to)
    }
}

/// Read access to past revisions.
pub trait HistoryReader {
    /// Returns the latest revision.
    fn current(&self) -> i64;

    /// Returns the compact revision.
    fn compacted(&self) -> i64;

    /// Returns the compact revision up to which records may be gone. It trails [`Self::compacted`] while their removal waits.
    fn removed_to(&self) -> i64 {
        self.compacted()
    }

    /// Returns up to `limit` records or about 2 MiB, from `from` to the main revision `to`. If there are none and
    /// `complete_to` is less than `from`, the history cannot be read at the moment; try again later.
    ///
    /// # Errors
    /// Returns an error if the state store cannot be read or has lost records.
    fn scan(&self, from: Revision, to: i64, limit: usize) -> Result<HistoryPage, BackendError>;

    /// Like [`Self::scan`], but returns whole revisions, and at least one however large it is.
    ///
    /// # Errors
    /// Returns the errors of `scan`.
    fn page(&self, from: i64, to: i64, limit: usize) -> Result<HistoryPage, BackendError> {
        let mut page = self.scan(Revision::first_of(from), to, limit)?;
        while page.complete_to < from
            && let Some(last) = page.records.last()
        {
            let rest = self.scan(last.revision.successor(), from, limit)?;
            page.complete_to = rest.complete_to;
            if rest.records.is_empty() {
                break;
            }
            page.records.extend(rest.records);
        }

        Ok(page.whole_revisions())
    }

    /// Lists the changes of an interval without reading any record, as [`MvccStore::changes`] does.
    fn changes(
        &self,
        interval: Interval<'_>,
        from: i64,
        to: i64,
        limit: usize,
    ) -> Option<Vec<KeyRevision>>;

    /// Returns the encoded pair of `key` at main revision `at`; `None` if the key did not exist then, or the revision
    /// was compacted.
    ///
    /// # Errors
    /// Returns an error if the state store cannot be read, or has lost a record that was not compacted.
    fn pair_at(&self, key: &[u8], at: i64) -> Result<Option<Bytes>, BackendError>;

    /// Like [`Self::pair_at`], but also reads a compacted revision until its records [are removed](Self::removed_to).
    ///
    /// # Errors
    /// Returns the errors of `pair_at`.
    fn unremoved_pair_at(&self, key: &[u8], at: i64) -> Result<Option<Bytes>, BackendError> {
        self.pair_at(key, at)
    }

    /// Returns the encoded pair written at `revision`.
    ///
    /// # Errors
    /// Returns an error if the state store cannot be read.
    fn pair(&self, revision: Revision) -> Result<Option<Bytes>, BackendError>;
}

/// Returns the error for a state store with missing records.
#[must_use]
pub fn missing_history(from: i64, to: i64) -> BackendError {
    BackendError::corrupt(format!(
        "records between revisions {from} and {to} are missing; restore this member"
    ))
}

impl HistoryReader for MvccStore {
    fn current(&self) -> i64 {
        MvccStore::current(self)
    }

    fn compacted(&self) -> i64 {
        MvccStore::compacted(self)
    }

    fn scan(&self, from: Revision, to: i64, limit: usize) -> Result<HistoryPage, BackendError> {
        let to = match self.recent_page(from, to, limit) {
            Ok(page) => return Ok(page),
            Err(flushed) => to.min(flushed),
        };

        let records = self.records().scan(from, Revision::last_of(to), limit)?;
        let page = HistoryPage::from_scan(records, limit, to);
        if page.has_gap(from, MvccStore::compacted(self)) {
            return Err(missing_history(from.main, page.complete_to));
        }
        Ok(page)
    }

    fn changes(
        &self,
        interval: Interval<'_>,
        from: i64,
        to: i64,
        limit: usize,
    ) -> Option<Vec<KeyRevision>> {
        MvccStore::changes(self, interval, from, to, limit)
    }

    fn pair_at(&self, key: &[u8], at: i64) -> Result<Option<Bytes>, BackendError> {
        match self
            .revision_at(key, at)
            .filter(|_| at >= MvccStore::compacted(self))
        {
            Some(revision) => self.load_latest(revision).map(Some),
            None => Ok(None),
        }
    }

    fn pair(&self, revision: Revision) -> Result<Option<Bytes>, BackendError> {
        self.load(revision)
    }
}

impl MvccStore {
    /// Returns a page from the recent records in memory.
    ///
    /// # Errors
    /// Returns the latest flushed main revision if the page starts before the records in memory. The state store has
    /// all records up to there.
    pub fn recent_page(&self, from: Revision, to: i64, limit: usize) -> Result<HistoryPage, i64> {
        let flushed = self.recent.flushed_revision().main;
        if !self.recent.covers(from) && from.main <= flushed {
            return Err(flushed);
        }

        let records = self.recent.scan(from, Revision::last_of(to), limit);
        Ok(HistoryPage::from_scan(
            records.cloned().collect(),
            limit,
            to,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(revisions: &[(i64, u32)], complete_to: i64) -> HistoryPage {
        let record = |(main, sub): &(i64, u32)| Record {
            revision: Revision {
                main: *main,
                sub: *sub,
            },
            tombstone: false,
            kv: Bytes::new(),
            stamp: Bytes::new(),
        };
        HistoryPage {
            records: revisions.iter().map(record).collect(),
            complete_to,
        }
    }

    #[test]
    fn detects_missing_revision() {
        let complete = [(5, 0), (6, 0), (6, 1), (7, 0)];
        assert!(!page(&complete, 7).has_gap(Revision::first_of(5), 2));
        for omitted in [0, 1, 3] {
            let mut incomplete = complete.to_vec();
            incomplete.remove(omitted);
            assert!(
                page(&incomplete, 7).has_gap(Revision::first_of(5), 2),
                "{incomplete:?}"
            );
        }

        assert!(
            page(&complete, 8).has_gap(Revision::first_of(5), 2),
            "the end is missing"
        );
        assert!(page(&[], 5).has_gap(Revision::first_of(5), 2));
        assert!(
            !page(&[], 4).has_gap(Revision::first_of(5), 2),
            "the range is empty"
        );
    }

    #[test]
    fn detects_missing_record_inside_a_revision() {
        let from = Revision { main: 5, sub: 7 };
        assert!(!page(&[(5, 7), (5, 8)], 4).has_gap(from, 2));
        assert!(!page(&[], 5).has_gap(from, 2), "the revision has ended");
        assert!(page(&[(5, 8)], 4).has_gap(from, 2));
    }

    #[test]
    fn ignores_compacted_records() {
        let kept = [(2, 0), (5, 1), (8, 0), (9, 0)];
        assert!(!page(&kept, 9).has_gap(Revision::first_of(1), 7));
        assert!(!page(&kept, 9).has_gap(Revision::first_of(1), 100));
        assert!(page(&kept, 9).has_gap(Revision::first_of(1), 6));
    }

    #[test]
    fn history_starts_at_revision_two() {
        assert!(!page(&[(2, 0)], 2).has_gap(Revision::first_of(0), -1));
        assert!(page(&[(3, 0)], 3).has_gap(Revision::first_of(1), -1));
    }
}
