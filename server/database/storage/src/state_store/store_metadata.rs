//! Store metadata: format version, applied index and term, and the base of the log.
//!
//! A state that was installed from a snapshot, or created for a new cluster, is durable before the log is reset to it.
//! The base field exists until `clear_base`; only during this time may the log end before the applied index.

use std::sync::atomic::Ordering;

use kvorum_core::backend::{FlushMetadata, Record};
use kvorum_core::feature_level::{FeatureLevelState, META_FEATURE_LEVEL};
use kvorum_core::types::{Index, Term};
use redb::{Durability, ReadTransaction, ReadableTable, TableHandle as _, WriteTransaction};

use super::panic_context::RedbCallGuard;
use super::{
    FlushStats, HEADER, HEADER_APPLIED, HEADER_BASE, HEADER_BASE_TERM, HEADER_FORMAT, HEADER_SAVED,
    HEADER_TERM, META, RecordFormat, StateStore, codec,
};
use crate::error::StorageError;

impl StateStore {
    /// Like `flush`, for the initial state of a new cluster, which is not in the log. The applied index becomes the
    /// base.
    ///
    /// # Errors
    /// Returns the same errors as `flush`.
    pub fn flush_base(
        &self,
        mut records: impl Iterator<Item = Record>,
        metadata: &FlushMetadata,
    ) -> Result<FlushStats, StorageError> {
        self.flush_with(&mut records, metadata, true)
    }

    /// Returns index and term of an installed state to which the log may not have been reset yet, for
    /// `RaftLogOptions::base`.
    ///
    /// # Errors
    /// Returns an error if the disk fails or the store's header is corrupt.
    pub fn base(&self) -> Result<Option<(Index, Term)>, StorageError> {
        let _guard = RedbCallGuard::enter();
        let txn = self.begin_read()?;
        let table = txn
            .open_table(HEADER)
            .map_err(|e| self.redb_error("open", e.into()))?;
        let Some(index) = self.header_field(&table, HEADER_BASE)? else {
            return Ok(None);
        };

        let term = self.header_field(&table, HEADER_BASE_TERM)?.unwrap_or(0);
        Ok(Some((Index(index), Term(term))))
    }

    /// Clears the base after the log was durably reset to `reset_index`. From then on the log must reach the applied
    /// index. A base above `reset_index` belongs to a state that was installed later, and is kept.
    ///
    /// # Errors
    /// Returns the errors of `base`, an error if the change cannot be written, and `Poisoned` if an earlier error has
    /// ended all writes.
    pub fn clear_base(&self, reset_index: Index) -> Result<(), StorageError> {
        if self.base()?.is_none_or(|(base, _)| base > reset_index) {
            return Ok(());
        }

        let _guard = RedbCallGuard::enter();
        let txn = self.begin_write(Durability::Immediate)?;
        let mut table = txn
            .open_table(HEADER)
            .map_err(|e| self.redb_error("open", e.into()))?;
        for name in [HEADER_BASE, HEADER_BASE_TERM] {
            table
                .remove(name)
                .map_err(|e| self.storage_error("write", e))?;
        }

        drop(table);
        txn.commit()
            .map_err(|e| self.redb_error("commit", e.into()))
    }

    pub(super) fn set_base(
        &self,
        txn: &WriteTransaction,
        metadata: &FlushMetadata,
    ) -> Result<(), StorageError> {
        let mut table = txn
            .open_table(HEADER)
            .map_err(|e| self.redb_error("open", e.into()))?;
        for (name, value) in [
            (HEADER_BASE, metadata.applied.0),
            (HEADER_BASE_TERM, metadata.term.0),
        ] {
            table
                .insert(name, codec::encode_header_field(name, value).as_slice())
                .map_err(|e| self.storage_error("write", e))?;
        }
        Ok(())
    }

    pub(super) fn update_applied(
        &self,
        txn: &WriteTransaction,
        metadata: &FlushMetadata,
    ) -> Result<(), StorageError> {
        let write = |e| self.storage_error("write", e);
        let mut table = txn
            .open_table(HEADER)
            .map_err(|e| self.redb_error("open", e.into()))?;
        let before = self.header_field(&table, HEADER_APPLIED)?.unwrap_or(0);
        if before > metadata.applied.0 {
            let reason = format!(
                "applied index {} is below the stored index {before}",
                metadata.applied
            );
            return Err(StorageError::OutOfOrder(reason));
        }

        for (name, value) in [
            (HEADER_APPLIED, metadata.applied.0),
            (HEADER_TERM, metadata.term.0),
        ] {
            table
                .insert(name, codec::encode_header_field(name, value).as_slice())
                .map_err(write)?;
        }

        Ok(())
    }

    pub(super) fn header_field(
        &self,
        table: &impl ReadableTable<&'static str, &'static [u8]>,
        name: &str,
    ) -> Result<Option<u64>, StorageError> {
        let value = table.get(name).map_err(|e| self.storage_error("read", e))?;
        let Some(value) = value else { return Ok(None) };
        let number = codec::decode_header_field(name, value.value());
        number
            .map(Some)
            .ok_or_else(|| self.bad_checksum(&format!("header field {name:?}")))
    }

    pub(super) fn load_saved_bytes(&self, txn: &ReadTransaction) -> Result<(), StorageError> {
        let header = txn
            .open_table(HEADER)
            .map_err(|e| self.redb_error("open", e.into()))?;
        let bytes = self.header_field(&header, HEADER_SAVED)?.unwrap_or(0);
        self.saved_bytes.store(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Records a new value of [`saved_bytes`](Self::saved_bytes) in the header.
    pub(super) fn write_saved_bytes(
        &self,
        txn: &WriteTransaction,
        bytes: u64,
    ) -> Result<(), StorageError> {
        if bytes == self.saved_bytes() {
            return Ok(());
        }

        let mut header = txn
            .open_table(HEADER)
            .map_err(|e| self.redb_error("open", e.into()))?;
        let field = codec::encode_header_field(HEADER_SAVED, bytes);
        header
            .insert(HEADER_SAVED, field.as_slice())
            .map_err(|e| self.storage_error("write", e))?;
        Ok(())
    }

    /// Returns the format for the feature level in this transaction, and records it in the header.
    ///
    /// The level, the header and the first packed record thus become durable together. A release that cannot read such
    /// records rejects the file by its header, before it reads or repairs anything.
    pub(super) fn update_format(
        &self,
        txn: &WriteTransaction,
    ) -> Result<RecordFormat, StorageError> {
        let open_error = |e: redb::TableError| self.redb_error("open", e.into());
        let mut header = txn.open_table(HEADER).map_err(open_error)?;
        if self.header_field(&header, HEADER_FORMAT)? == Some(RecordFormat::Packed as u64) {
            return Ok(RecordFormat::Packed);
        }

        let meta = txn.open_table(META).map_err(open_error)?;
        let row = meta.get(META_FEATURE_LEVEL);
        let Some(row) = row.map_err(|e| self.storage_error("read", e))? else {
            return Ok(RecordFormat::Plain);
        };
        let name = || format!("meta {META_FEATURE_LEVEL:?}");
        let row = self.decode_row(META_FEATURE_LEVEL.as_bytes(), row.value(), name)?;

        let format = RecordFormat::at(FeatureLevelState::decode(&row).level);
        if format == RecordFormat::Packed {
            let field = codec::encode_header_field(HEADER_FORMAT, format as u64);
            header
                .insert(HEADER_FORMAT, field.as_slice())
                .map_err(|e| self.storage_error("write", e))?;
        }
        Ok(format)
    }

    pub(super) fn check_format(&self, txn: &ReadTransaction) -> Result<(), StorageError> {
        let mut tables = txn
            .list_tables()
            .map_err(|e| self.storage_error("read", e))?;
        let foreign = || StorageError::Corrupt {
            file: self.path.clone(),
            offset: None,
            first_missing: None,
            reason: "this is a redb file, but not a kvorum state store".into(),
            action: "move it elsewhere or use another --data-dir".into(),
        };
        if !tables.any(|t| t.name() == HEADER.name()) {
            return Err(foreign());
        }

        let table = txn.open_table(HEADER).map_err(|_| foreign())?;
        let format = self
            .header_field(&table, HEADER_FORMAT)?
            .and_then(|f| u32::try_from(f).ok());
        let format = format.ok_or_else(foreign)?;
        if format == RecordFormat::Plain as u32 {
            return Ok(());
        }
        StorageError::check_format(&self.path, format, RecordFormat::Packed as u32)
    }
}
