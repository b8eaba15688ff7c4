//! Online defragmentation: copies the live data to a new, smaller file that then replaces the old one.
//!
//! redb reuses free pages, so a file never grows beyond its peak usage, but after a large compaction most of it may
//! stay free. The copy runs in steps between flushes. Records never change, so each step copies the records after the
//! last copied one from the current state. The store tracks records that are removed after they were copied, and the
//! next step removes them from the copy. The last step copies the remaining tables, with no flush in between. A crash
//! leaves either complete file, and the next start removes the other.

use std::ops::Bound;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard, PoisonError};

use kvorum_core::types::Revision;
use redb::{Key, ReadableTable, ReadableTableMetadata as _, TableDefinition};

use super::backend::{convert_error, convert_storage_error};
use super::database_file::OpenDatabase;
use super::panic_context::RedbCallGuard;
use super::record_decoder::RecordDecoder;
use super::snapshot::staging::{StagedDatabase, StagingDatabase};
use super::tails::{self, TailWriter};
use super::{HEADER, LEASES, META, RECORDS, StateStore, codec};
use crate::error::StorageError;

/// Progress of a defragmentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefragStep {
    /// More data remains to be copied.
    More,
    /// The new file is in use.
    Done {
        /// Length of the old file in bytes.
        before: u64,
        /// Length of the new file in bytes.
        after: u64,
    },
    /// Another file was installed meanwhile, for example from a snapshot.
    Superseded,
}

/// Running defragmentation; dropping it cancels it. Only one may exist at a time, on the thread that flushes.
#[derive(Debug)]
pub struct Defragmenter {
    store: Arc<StateStore>,
    staging: StagingDatabase,
    /// Revision of the last copied record.
    copied: Option<Revision>,
    /// Value of `StateStore::replacements` at the start of the copy.
    replacements: u64,
}

impl Defragmenter {
    /// Starts a defragmentation, which copies the store to a new file.
    ///
    /// # Errors
    /// Returns an I/O error if the file for the copy cannot be created. The store is then unchanged.
    pub fn new(store: Arc<StateStore>) -> Result<Self, StorageError> {
        let _guard = RedbCallGuard::enter();
        let staging = StagingDatabase::new(store.disk.clone())?;
        *store.removed() = Some(Vec::new());
        Ok(Self {
            staging,
            copied: None,
            replacements: store.replacements.load(Ordering::SeqCst),
            store,
        })
    }

    /// Copies about `bytes` more bytes. The last step also installs the copy.
    ///
    /// # Errors
    /// Returns an I/O error, or `Corrupt` if the store is corrupt. The store is then unchanged and this copy must be
    /// dropped. The exception is a failure of the final rename: both files are complete, but it is unknown which one
    /// the next start would open, so the store rejects further writes.
    pub fn step(&mut self, bytes: usize) -> Result<DefragStep, StorageError> {
        let _guard = RedbCallGuard::enter();
        if self.replacements != self.store.replacements.load(Ordering::SeqCst) {
            return Ok(DefragStep::Superseded);
        }

        self.apply_removals()?;
        if self.copy_records(bytes)? {
            return Ok(DefragStep::More);
        }

        self.copy_table(LEASES, |key| key.to_be_bytes().to_vec())?;
        self.copy_table(META, |key| key.as_bytes().to_vec())?;
        self.copy_table(HEADER, |key| key.as_bytes().to_vec())?;
        self.check_count()?;

        let staged = self.staging.finish()?;
        let before = self.store.file_bytes()?;
        self.store.install_copy(staged)?;
        let after = self.store.file_bytes()?;
        Ok(DefragStep::Done { before, after })
    }

    /// Removes records from the copy that the store has removed. Later records were never copied.
    fn apply_removals(&mut self) -> Result<(), StorageError> {
        let removed = self
            .store
            .removed()
            .replace(Vec::new())
            .expect("removals are tracked until the only `Defragmenter` is dropped");
        if removed.is_empty() {
            return Ok(());
        }

        let path = self.staging.path();
        let txn = self.staging.txn()?;
        let mut table = txn
            .open_table(RECORDS)
            .map_err(|e| convert_error(&path, "open", e.into()))?;
        for revision in removed.iter().filter(|r| Some(**r) <= self.copied) {
            let head = table
                .remove(revision)
                .map_err(|e| convert_storage_error(&path, "remove", e))?;
            if let Some(head) = head {
                tails::remove(txn, *revision, head.value())
                    .map_err(|e| convert_error(&path, "remove", e))?;
            }
        }

        Ok(())
    }

    /// Copies records. Returns `true` if there may be more.
    fn copy_records(&mut self, bytes: usize) -> Result<bool, StorageError> {
        let store = self.store.clone();
        let txn = store.begin_read()?;
        let from = txn
            .open_table(RECORDS)
            .map_err(|e| store.redb_error("open", e.into()))?;
        let start = self.copied.map_or(Bound::Unbounded, Bound::Excluded);
        let range = from
            .range((start, Bound::Unbounded))
            .map_err(|e| store.storage_error("read", e))?;
        let path = self.staging.path();
        let copy = self.staging.txn()?;
        let mut to = copy
            .open_table(RECORDS)
            .map_err(|e| convert_error(&path, "open", e.into()))?;

        let mut decoder = RecordDecoder::new(&store, &txn);
        let mut tails = TailWriter::new(copy);
        let write_error = |e| convert_error(&path, "write", e);
        let mut cursor = to
            .upper_bound_mut(Bound::<Revision>::Unbounded)
            .map_err(|e| convert_storage_error(&path, "read", e))?;
        let mut written = 0;
        for item in range {
            let (key, value) = item.map_err(|e| store.storage_error("read", e))?;
            let revision = key.value();
            let row = decoder.row(revision, value.value())?;
            let head = tails.split(revision, &row).map_err(write_error)?;
            cursor.insert_before(revision, head).map_err(|e| match e {
                redb::CursorError::Storage(e) => convert_storage_error(&path, "write", e),
                _ => StorageError::corrupt_file(&store.path, "records are out of order"),
            })?;
            self.copied = Some(revision);
            written += codec::KEY_LEN + row.len();
            if written >= bytes {
                break;
            }
        }

        cursor
            .close()
            .map_err(|e| convert_storage_error(&path, "write", e))?;
        tails.flush().map_err(write_error)?;
        drop(to);

        // Sync after each step, so that appends to the log never wait for a large flush.
        self.staging.count_written(written, 1)?;
        Ok(written >= bytes)
    }

    fn copy_table<K: Key + 'static>(
        &mut self,
        table: TableDefinition<K, &'static [u8]>,
        encode_key: impl Fn(K::SelfType<'_>) -> Vec<u8>,
    ) -> Result<(), StorageError> {
        let store = &*self.store;
        let txn = store.begin_read()?;
        let from = txn
            .open_table(table)
            .map_err(|e| store.redb_error("open", e.into()))?;
        let path = self.staging.path();
        let mut to = self
            .staging
            .txn()?
            .open_table(table)
            .map_err(|e| convert_error(&path, "open", e.into()))?;

        for item in from.iter().map_err(|e| store.storage_error("read", e))? {
            let (key, value) = item.map_err(|e| store.storage_error("read", e))?;
            if codec::decode_row(&encode_key(key.value()), value.value()).is_none() {
                return Err(store.bad_checksum(&"a metadata row"));
            }
            to.insert(key.value(), value.value())
                .map_err(|e| convert_storage_error(&path, "write", e))?;
        }

        Ok(())
    }

    /// Checks the number of copied records, because corruption in the old tree may hide some, which would be lost with
    /// the old file.
    fn check_count(&mut self) -> Result<(), StorageError> {
        let path = self.staging.path();
        let txn = self.staging.txn()?;
        let copied = txn
            .open_table(RECORDS)
            .map_err(|e| convert_error(&path, "open", e.into()))?
            .len()
            .map_err(|e| convert_storage_error(&path, "read", e))?;

        let txn = self.store.begin_read()?;
        let table = txn
            .open_table(RECORDS)
            .map_err(|e| self.store.redb_error("open", e.into()))?;
        self.store.check_count("records", copied, &table)
    }
}

impl Drop for Defragmenter {
    fn drop(&mut self) {
        *self.store.removed() = None;
    }
}

impl StateStore {
    fn removed(&self) -> MutexGuard<'_, Option<Vec<Revision>>> {
        self.removed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tracks removed records for a running defragmentation.
    pub(super) fn track_removed(&self, revisions: &[Revision]) {
        if let Some(removed) = self.removed().as_mut() {
            removed.extend_from_slice(revisions);
        }
    }

    /// Installs a complete copy. Opens it first, so that an unreadable file never replaces the current one.
    fn install_copy(&self, mut staged: StagedDatabase) -> Result<(), StorageError> {
        let opened = OpenDatabase::open(&*self.disk, staged.name(), self.options)?;
        let renamed = staged.rename();
        // The next start may open either file, so reject writes that only one of them would contain.
        if renamed.is_err() {
            self.poisoned.store(true, Ordering::SeqCst);
        }
        renamed?;
        self.replace_database(opened);
        Ok(())
    }
}
