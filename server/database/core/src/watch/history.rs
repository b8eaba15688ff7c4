//! Access to past revisions for watchers.

use bytes::Bytes;

use crate::backend::{BackendError, Record, ScanSize};
use crate::mvcc::key_index::KeyRevision;
use crate::mvcc::{Interval, MvccStore};
use crate::types::Revision;

/// Records of consecutive whole revisions.
#[derive(Debug, Default)]
pub struct HistoryPage {
    /// Records in revision order.
    pub records: Vec<Record>,
    /// Last main revision that the page covers completely.
    pub complete_to: i64,
}

impl HistoryPage {
    /// Removes an incomplete last revision from scanned records. `limit` and `to` are the parameters of the scan.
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
        let complete_len = records.partition_point(|r| r.revision.main < last);
        records.truncate(complete_len);
        Self {
            records,
            complete_to: last - 1,
        }
    }

    /// Returns `true` if records are missing. After the compact revision, every main revision from `from` on has
    /// records, numbered by `sub` from 0. The first write has revision 2. A missing record at the end of a revision
    /// cannot be detected, as the number of records is not stored.
    #[must_use]
    pub fn has_gap(&self, from: i64, compacted: i64) -> bool {
        let start = from.max(compacted.saturating_add(1)).max(2);
        if self.complete_to < start {
            return false;
        }

        let mut last: Option<Revision> = None;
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

        last.is_none_or(|last| last.main < self.complete_to)
    }
}

/// Read access to past revisions.
pub trait HistoryReader {
    /// Returns the latest revision.
    fn current(&self) -> i64;

    /// Returns the compact revision.
    fn compacted(&self) -> i64;

    /// Returns about `limit` records or 1 MiB of the main revisions `from` to `to`, ending at a revision boundary. If
    /// `complete_to` is less than `from`, the history cannot be read at the moment; try again later.
    ///
    /// # Errors
    /// Returns an error if the state store cannot be read or has lost records.
    fn page(&self, from: i64, to: i64, limit: usize) -> Result<HistoryPage, BackendError>;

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

/// Returns a page that ends at a revision boundary. Repeats the scan with a higher limit if one revision has more
/// records than `limit`.
///
/// # Errors
/// Returns the first error of `scan`.
pub fn read_whole_revisions(
    from: i64,
    to: i64,
    mut limit: usize,
    mut scan: impl FnMut(Revision, Revision, usize) -> Result<Vec<Record>, BackendError>,
) -> Result<HistoryPage, BackendError> {
    loop {
        let records = scan(Revision::first_of(from), Revision::last_of(to), limit)?;
        let page = HistoryPage::from_scan(records, limit, to);
        if page.complete_to >= from || limit > usize::MAX / 2 {
            return Ok(page);
        }
        limit *= 2;
    }
}

impl HistoryReader for MvccStore {
    fn current(&self) -> i64 {
        MvccStore::current(self)
    }

    fn compacted(&self) -> i64 {
        MvccStore::compacted(self)
    }

    fn page(&self, from: i64, to: i64, limit: usize) -> Result<HistoryPage, BackendError> {
        match self.recent_page(from, to, limit) {
            Ok(page) => Ok(page),
            Err(flushed) => {
                let records = self.records().clone();
                let page = read_whole_revisions(from, to.min(flushed), limit, |a, b, n| {
                    records.scan(a, b, n)
                })?;
                if page.has_gap(from, MvccStore::compacted(self)) {
                    Err(missing_history(from, page.complete_to))
                } else {
                    Ok(page)
                }
            }
        }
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
    pub fn recent_page(&self, from: i64, to: i64, limit: usize) -> Result<HistoryPage, i64> {
        if !self.recent.covers(Revision::first_of(from))
            && from <= self.recent.flushed_revision().main
        {
            return Err(self.recent.flushed_revision().main);
        }
        let scan = |a, b, n| Ok(self.recent.scan(a, b, n).cloned().collect());
        read_whole_revisions(from, to, limit, scan).map_err(|_| self.recent.flushed_revision().main)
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
        assert!(!page(&complete, 7).has_gap(5, 2));
        for omitted in [0, 1, 3] {
            let mut incomplete = complete.to_vec();
            incomplete.remove(omitted);
            assert!(page(&incomplete, 7).has_gap(5, 2), "{incomplete:?}");
        }

        assert!(page(&complete, 8).has_gap(5, 2), "the end is missing");
        assert!(page(&[], 5).has_gap(5, 2));
        assert!(!page(&[], 4).has_gap(5, 2), "the range is empty");
    }

    #[test]
    fn ignores_compacted_records() {
        let kept = [(2, 0), (5, 1), (8, 0), (9, 0)];
        assert!(!page(&kept, 9).has_gap(1, 7));
        assert!(!page(&kept, 9).has_gap(1, 100));
        assert!(page(&kept, 9).has_gap(1, 6));
    }

    #[test]
    fn history_starts_at_revision_two() {
        assert!(!page(&[(2, 0)], 2).has_gap(0, -1));
        assert!(page(&[(3, 0)], 3).has_gap(1, -1));
    }
}
