//! Lookup of records by revision, with checks that none was missed.
//!
//! redb follows the keys in its branch pages without verification. After a flipped bit there, or after a page was
//! reused too early, a lookup can miss intact records. In the order of the tree these are still next to the searched
//! position, so the neighbors are checked.

use std::ops::Bound;

use kvorum_core::backend::{Record, ScanSize, read_up_to};
use kvorum_core::types::Revision;
use redb::ReadableTable;

use super::codec::RevisionKey;
use super::panic_context::RedbCallGuard;
use super::record_decoder::RecordDecoder;
use super::{RECORDS, StateStore};
use crate::error::StorageError;

impl StateStore {
    /// Returns the record at `revision`; see `RecordReader::get`.
    ///
    /// # Errors
    /// Returns an error if the disk fails, a checksum does not match, or the record is at a wrong position in the
    /// file.
    pub fn record(&self, revision: Revision) -> Result<Option<Record>, StorageError> {
        let mut found = self.record_list(&[revision], usize::MAX)?;
        Ok(found.pop().flatten())
    }

    /// Returns the records at `revisions`, all from the same state of the store; see `RecordReader::get_many`.
    ///
    /// # Errors
    /// Returns the same errors as `record`.
    pub fn record_list(
        &self,
        revisions: &[Revision],
        bytes_max: usize,
    ) -> Result<Vec<Option<Record>>, StorageError> {
        let _guard = RedbCallGuard::enter();
        let txn = self.begin_read()?;
        let table = txn
            .open_table(RECORDS)
            .map_err(|e| self.redb_error("open", e.into()))?;
        let mut decoder = RecordDecoder::new(self, &txn);
        let mut following = revisions.iter().skip(1);
        let mut run = None;

        let look_up = |revision: Revision| {
            // Keys that were written together have adjacent records. One descent through the tree then finds them all.
            let continues = following
                .next()
                .is_some_and(|next| is_adjacent(revision, *next));
            if continues && run.is_none() {
                run = Some(
                    table
                        .range(revision..)
                        .map_err(|e| self.storage_error("read", e))?,
                );
            }

            if let Some(mut rows) = run.take()
                && let Some(row) = rows.next()
            {
                let (key, value) = row.map_err(|e| self.storage_error("read", e))?;
                if key.value() == revision {
                    run = continues.then_some(rows);
                    return decoder.record(revision, value.value()).map(Some);
                }
            }

            let value = table
                .get(revision)
                .map_err(|e| self.storage_error("read", e))?;
            match value {
                Some(value) => decoder.record(revision, value.value()).map(Some),
                None => self.check_absence(&table, revision).map(|()| None),
            }
        };
        read_up_to(revisions, bytes_max, look_up)
    }

    /// Returns up to `limit` records with `from <= revision <= to`; see `RecordReader::scan`.
    ///
    /// # Errors
    /// Returns the same errors as `record`.
    pub fn records(
        &self,
        from: Revision,
        to: Revision,
        limit: usize,
    ) -> Result<Vec<Record>, StorageError> {
        if from > to {
            return Ok(Vec::new());
        }

        let _guard = RedbCallGuard::enter();
        let txn = self.begin_read()?;
        let table = txn
            .open_table(RECORDS)
            .map_err(|e| self.redb_error("open", e.into()))?;
        self.check_before(&table, from)?;

        let range = table
            .range(from..=to)
            .map_err(|e| self.storage_error("read", e))?;
        let mut decoder = RecordDecoder::new(self, &txn);
        let mut records: Vec<Record> = Vec::new();
        let mut size = ScanSize::default();
        for item in range.take(limit) {
            let (key, value) = item.map_err(|e| self.storage_error("read", e))?;
            let record = decoder.record(key.value(), value.value())?;
            let last = records.last().map(|last| last.revision);
            if last >= Some(record.revision) || record.revision < from || record.revision > to {
                return Err(self.out_of_order());
            }

            let is_last = size.is_last(&record);
            records.push(record);
            if is_last {
                return Ok(records);
            }
        }

        if records.len() < limit {
            self.check_after(&table, to)?;
        }
        Ok(records)
    }

    /// Fails if corruption in the tree may hide a record at `revision`.
    pub(super) fn check_absence(
        &self,
        table: &impl ReadableTable<RevisionKey, &'static [u8]>,
        revision: Revision,
    ) -> Result<(), StorageError> {
        self.check_before(table, revision)?;
        self.check_after(table, revision)
    }

    /// Fails if the record before the position of `revision` is out of order.
    pub(super) fn check_before(
        &self,
        table: &impl ReadableTable<RevisionKey, &'static [u8]>,
        revision: Revision,
    ) -> Result<(), StorageError> {
        let mut before = table
            .range(..revision)
            .map_err(|e| self.storage_error("read", e))?;
        match before.next_back() {
            Some(Err(e)) => Err(self.storage_error("read", e)),
            Some(Ok((key, _))) if key.value() >= revision => Err(self.out_of_order()),
            Some(Ok(_)) | None => Ok(()),
        }
    }

    /// Fails if the record after the position of `revision` is out of order.
    fn check_after(
        &self,
        table: &impl ReadableTable<RevisionKey, &'static [u8]>,
        revision: Revision,
    ) -> Result<(), StorageError> {
        let after = (Bound::Excluded(revision), Bound::Unbounded);
        let mut after = table
            .range(after)
            .map_err(|e| self.storage_error("read", e))?;
        match after.next() {
            Some(Err(e)) => Err(self.storage_error("read", e)),
            Some(Ok((key, _))) if key.value() <= revision => Err(self.out_of_order()),
            Some(Ok(_)) | None => Ok(()),
        }
    }

    pub(super) fn out_of_order(&self) -> StorageError {
        StorageError::corrupt_file(&self.path, "records are out of order")
    }
}

/// Returns `true` if `next` is the next change of the same transaction, or the first of the next transaction.
fn is_adjacent(revision: Revision, next: Revision) -> bool {
    match next.sub.checked_sub(1) {
        Some(sub) => revision == Revision { sub, ..next },
        None => next.main.checked_sub(1) == Some(revision.main),
    }
}
