//! History reads that do not block writers: the store is locked only for data in memory, never during disk access.

use bytes::Bytes;
use kvorum_core::Revision;
use kvorum_core::backend::{BackendError, Record};
use kvorum_core::mvcc::Interval;
use kvorum_core::mvcc::key_index::KeyRevision;
use kvorum_core::mvcc::stamp;
use kvorum_core::watch::{HistoryPage, HistoryReader, missing_history};
use kvorum_types::Timestamp;

use super::SharedStore;

/// [`HistoryReader`] over the shared store.
#[derive(Clone, Copy)]
pub(crate) struct StoreHistory<'a>(pub(crate) &'a SharedStore);

impl StoreHistory<'_> {
    fn load(&self, revision: Revision) -> Result<Option<Bytes>, BackendError> {
        let store = self.0.read();
        if let Some(kv) = store.recent_kv(revision) {
            return Ok(Some(kv));
        }
        let records = store.records().clone();
        drop(store);
        Ok(records.get(revision)?.map(|r| r.kv))
    }

    /// Returns the pair of `key` at the main revision `at`, unless that is below `floor`, which may rise meanwhile.
    fn pair_above(
        &self,
        key: &[u8],
        at: i64,
        floor: impl Fn() -> i64,
    ) -> Result<Option<Bytes>, BackendError> {
        let revision = self.0.read().revision_at(key, at);
        let Some(revision) = revision.filter(|_| at >= floor()) else {
            return Ok(None);
        };

        let pair = self.load(revision)?;
        if pair.is_none() && floor() <= at && !self.0.was_recently_replaced() {
            return Err(missing_history(revision.main, at));
        }

        Ok(pair)
    }

    /// Checks that no records are missing from the page. A gap is an error, except just after a snapshot has replaced
    /// the state file but not yet the in-memory store; in that case, returns an empty page.
    fn check_gap(&self, from: Revision, page: HistoryPage) -> Result<HistoryPage, BackendError> {
        // Compaction updates this revision before it removes records.
        if !page.has_gap(from, self.compacted()) {
            return Ok(page);
        }
        if self.0.was_recently_replaced() {
            return Ok(HistoryPage::unavailable(from.main));
        }

        Err(missing_history(from.main, page.complete_to))
    }

    /// Returns a retained record with `from <= revision <= to`.
    pub(crate) fn any_record(
        &self,
        from: Revision,
        to: Revision,
    ) -> Result<Option<Record>, BackendError> {
        let store = self.0.read();
        if let Some(record) = store.recent_record(from, to) {
            return Ok(Some(record));
        }
        let records = store.records().clone();
        drop(store);
        Ok(records.scan(from, to, 1)?.pop())
    }

    /// Returns one change of a main revision, or `None` if none is left. All its changes have the same stamp.
    pub(crate) fn any_change(&self, main: i64) -> Result<Option<Record>, BackendError> {
        self.any_record(Revision::first_of(main), Revision::last_of(main))
    }

    /// Returns the time of a main revision, or `None` if it has none or no change of it is left.
    pub(crate) fn time_of(&self, main: i64) -> Result<Option<Timestamp>, BackendError> {
        let record = self.any_change(main)?;
        let unix_ms = record.and_then(|record| stamp::unix_ms(&record.stamp));
        Ok(unix_ms.map(Timestamp::from_unix_ms))
    }
}

impl HistoryReader for StoreHistory<'_> {
    fn current(&self) -> i64 {
        self.0.read().current()
    }

    fn compacted(&self) -> i64 {
        self.0.read().compacted()
    }

    fn removed_to(&self) -> i64 {
        let removed_to = self.0.compactions().removed_to();
        removed_to.unwrap_or_else(|| self.compacted())
    }

    fn scan(&self, from: Revision, to: i64, limit: usize) -> Result<HistoryPage, BackendError> {
        let store = self.0.read();
        let to = match store.recent_page(from, to, limit) {
            Ok(page) => return Ok(page),
            Err(flushed) => to.min(flushed),
        };
        let records = store.records().clone();
        drop(store);

        let records = records.scan(from, Revision::last_of(to), limit)?;
        // If a snapshot lacks the last changes of a revision, that would look like its end.
        if self.0.compactions().removed_to().is_none() {
            return Ok(HistoryPage::unavailable(from.main));
        }
        self.check_gap(from, HistoryPage::from_scan(records, limit, to))
    }

    fn changes(
        &self,
        interval: Interval<'_>,
        from: i64,
        to: i64,
        limit: usize,
    ) -> Option<Vec<KeyRevision>> {
        self.0.read().changes(interval, from, to, limit)
    }

    fn pair_at(&self, key: &[u8], at: i64) -> Result<Option<Bytes>, BackendError> {
        self.pair_above(key, at, || self.compacted())
    }

    fn unremoved_pair_at(&self, key: &[u8], at: i64) -> Result<Option<Bytes>, BackendError> {
        self.pair_above(key, at, || self.removed_to())
    }

    fn pair(&self, revision: Revision) -> Result<Option<Bytes>, BackendError> {
        self.load(revision)
    }
}
