//! Turns the values of the record table into records: joins a split row, verifies it, and decompresses it.

use std::borrow::Cow;

use bytes::Bytes;
use kvorum_core::backend::Record;
use kvorum_core::types::Revision;
use redb::ReadTransaction;

use super::StateStore;
use super::codec::{RecordRef, RecordRow};
use super::tails::TailReader;
use crate::error::StorageError;

/// Decodes the records of one read transaction. Each method fails if the disk does, or if the row is corrupt.
pub(super) struct RecordDecoder<'a> {
    store: &'a StateStore,
    tails: TailReader<'a>,
}

impl<'a> RecordDecoder<'a> {
    pub(super) const fn new(store: &'a StateStore, txn: &'a ReadTransaction) -> Self {
        Self {
            store,
            tails: TailReader::new(txn),
        }
    }

    /// Returns the whole row after verifying it, without decompressing it.
    pub(super) fn row<'r>(
        &mut self,
        revision: Revision,
        value: &'r [u8],
    ) -> Result<Cow<'r, [u8]>, StorageError> {
        let row = self.join(revision, value)?;
        self.verify(revision, &row)?;
        Ok(row)
    }

    /// Returns a copy of the record.
    pub(super) fn record(
        &mut self,
        revision: Revision,
        value: &[u8],
    ) -> Result<Record, StorageError> {
        let row = self.join(revision, value)?;
        let row = self.verify(revision, &row)?;

        Ok(Record {
            revision,
            tombstone: row.tombstone,
            kv: self.kv(revision, row)?.into_owned().into(),
            stamp: Bytes::copy_from_slice(row.stamp),
        })
    }

    /// Lends the record to `f`. A row that is neither split nor compressed is not copied.
    pub(super) fn lend<T>(
        &mut self,
        revision: Revision,
        value: &[u8],
        f: impl FnOnce(RecordRef<'_>) -> T,
    ) -> Result<T, StorageError> {
        let row = self.join(revision, value)?;
        let row = self.verify(revision, &row)?;

        Ok(f(RecordRef {
            revision,
            tombstone: row.tombstone,
            kv: &self.kv(revision, row)?,
            stamp: row.stamp,
        }))
    }

    fn join<'r>(
        &mut self,
        revision: Revision,
        value: &'r [u8],
    ) -> Result<Cow<'r, [u8]>, StorageError> {
        let row = self.tails.join(revision, value);
        row.map_err(|error| self.store.redb_error("read", error))
    }

    fn verify<'r>(&self, revision: Revision, row: &'r [u8]) -> Result<RecordRow<'r>, StorageError> {
        RecordRow::verify(revision, row).ok_or_else(|| {
            let Revision { main, sub } = revision;
            self.store
                .bad_checksum(&format!("the record of revision {main}.{sub}"))
        })
    }

    fn kv<'r>(
        &self,
        revision: Revision,
        row: RecordRow<'r>,
    ) -> Result<Cow<'r, [u8]>, StorageError> {
        row.kv().ok_or_else(|| {
            self.store
                .corrupt_record(revision, "cannot be decompressed")
        })
    }
}
