//! Consistent read-only view of the store. Does not block writers; the pages that they replace are kept until the view
//! is dropped.

use std::ops::Bound;

use kvorum_core::backend::RecoveredState;
use kvorum_core::types::Revision;
use redb::ReadableTable as _;

use super::panic_context::RedbCallGuard;
use super::read_guard::ReadTxnGuard;
use super::record_decoder::RecordDecoder;
use super::{RECORDS, StateStore};
use crate::error::StorageError;

/// State of the store at one applied index.
#[derive(Debug)]
pub struct StateView<'a> {
    store: &'a StateStore,
    txn: ReadTxnGuard,
}

impl StateStore {
    /// Returns a view of the last flushed state.
    ///
    /// # Errors
    /// Returns an error if redb cannot start a read transaction, as after an I/O error.
    pub fn view(&self) -> Result<StateView<'_>, StorageError> {
        let _guard = RedbCallGuard::enter();
        Ok(StateView {
            store: self,
            txn: self.begin_read()?,
        })
    }
}

impl StateView<'_> {
    /// Returns the leases, the metadata, and the applied index and term.
    ///
    /// # Errors
    /// Returns an error if the disk fails, or a row is corrupt or missing.
    pub fn tables(&self) -> Result<RecoveredState, StorageError> {
        let _guard = RedbCallGuard::enter();
        self.store.read_tables(&self.txn)
    }

    /// Returns the number of records.
    #[cfg(test)]
    pub(crate) fn record_count(&self) -> Result<u64, StorageError> {
        use redb::ReadableTableMetadata as _;

        let _guard = RedbCallGuard::enter();
        let table = self
            .txn
            .open_table(RECORDS)
            .map_err(|e| self.store.redb_error("open", e.into()))?;
        table.len().map_err(|e| self.store.storage_error("read", e))
    }

    /// Returns the revision of the last record, if there is one.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    pub fn last_revision(&self) -> Result<Option<Revision>, StorageError> {
        let _guard = RedbCallGuard::enter();
        let table = self
            .txn
            .open_table(RECORDS)
            .map_err(|e| self.store.redb_error("open", e.into()))?;
        let last = table
            .last()
            .map_err(|e| self.store.storage_error("read", e))?;
        Ok(last.map(|(key, _)| key.value()))
    }

    /// Passes all records to `f` in revision order.
    ///
    /// # Errors
    /// Returns the error of `f`, or an error if the disk fails, a checksum does not match or records are missing.
    /// Corruption inside redb's tree can hide intact records, so their order and number are checked too.
    pub fn records(
        &self,
        f: impl FnMut(super::RecordRef<'_>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.try_records(f)
    }

    /// Like [`records`](Self::records), for a caller with its own error type.
    ///
    /// # Errors
    /// Returns the first error of `f`, or the storage errors of `records` converted to `E`.
    pub fn try_records<E: From<StorageError>>(
        &self,
        mut f: impl FnMut(super::RecordRef<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let _guard = RedbCallGuard::enter();
        let store = self.store;
        let table = self
            .txn
            .open_table(RECORDS)
            .map_err(|e| store.redb_error("open", e.into()))?;
        let range = table
            .range(..)
            .map_err(|e| store.storage_error("read", e))?;
        let mut decoder = RecordDecoder::new(store, &self.txn);
        let mut seen = 0;
        let mut last = None;

        for item in range {
            let (key, value) = item.map_err(|e| store.storage_error("read", e))?;
            let revision = key.value();
            if last >= Some(revision) {
                return Err(store.out_of_order().into());
            }

            last = Some(revision);
            seen += 1;
            decoder.lend(revision, value.value(), &mut f)??;
        }

        store.check_count("records", seen, &table).map_err(E::from)
    }
}

/// Progress of a checksum verification.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CheckedRecords {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    /// Last verified revision, if more records follow.
    pub(crate) last: Option<Revision>,
}

impl StateStore {
    /// Verifies the checksums of about `bytes` bytes of records after `after`.
    pub(crate) fn check_records(
        &self,
        after: Option<Revision>,
        bytes: u64,
    ) -> Result<CheckedRecords, StorageError> {
        let _guard = RedbCallGuard::enter();
        let txn = self.begin_read()?;
        let table = txn
            .open_table(RECORDS)
            .map_err(|e| self.redb_error("open", e.into()))?;
        if let Some(after) = after {
            self.check_before(&table, after)?;
        }

        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let range = table
            .range((from, Bound::Unbounded))
            .map_err(|e| self.storage_error("read", e))?;
        let mut decoder = RecordDecoder::new(self, &txn);
        let mut seen = CheckedRecords::default();
        let mut last = after;

        for item in range {
            let (key, value) = item.map_err(|e| self.storage_error("read", e))?;
            let revision = key.value();
            let kv_len = decoder.lend(revision, value.value(), |record| record.kv.len())?;

            // A lookup must find each record that the scan returns.
            let found = table
                .get(&revision)
                .map_err(|e| self.storage_error("read", e))?;
            if last >= Some(revision) || found.is_none() {
                return Err(self.out_of_order());
            }

            last = Some(revision);
            seen.records += 1;
            seen.bytes += kv_len as u64;
            if seen.bytes >= bytes {
                seen.last = last;
                break;
            }
        }

        Ok(seen)
    }
}
