//! State store: all revisions, leases and metadata of the state machine in one redb file.
//!
//! Each flush is one transaction that appends the new records and stores the applied index, so that a crash leaves
//! both or neither. redb verifies the checksums of its pages only during a repair; therefore each value has its own
//! checksum, which includes the key and is verified by each read.
//!
//! Only cursor appends, inserts, removals and range reads are used. Commits are two-phase and include the allocator
//! state, so that opening after a crash does not scan the file.
//!
//! This file has the flush path. `lookup` and `view` read records, `codec` defines the row format, `tails` splits large
//! rows, and `snapshot` and `defrag` replace the whole file through `snapshot::staging`.

mod backend;
mod catch_panic;
mod codec;
mod database_file;
mod defrag;
mod full_disk;
mod lookup;
mod panic_context;
mod read_guard;
mod record_decoder;
mod salvage;
pub mod snapshot;
mod store_metadata;
mod tails;
mod view;

#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_core::backend::{
    BackendError, FlushMetadata, MetadataWrite, Record, RecordReader, RecoveredState,
};
use kvorum_core::types::{Index, LeaseId, Revision, Term};
use redb::{
    Durability, ReadTransaction, ReadableDatabase, ReadableTable, ReadableTableMetadata,
    TableDefinition, WriteTransaction,
};

use crate::compression::Compressor;
use crate::disk::{Disk, DiskFile as _};
use crate::error::StorageError;
use backend::convert_storage_error;
use codec::{RecordRow, RevisionKey};
use database_file::{OpenDatabase, create, remove_incoming};
use panic_context::RedbCallGuard;
use read_guard::ReadTxnGuard;
use tails::TailWriter;

#[cfg(test)]
use crate::file_names::is_incoming;
pub use catch_panic::catch_panic;
pub use codec::{RecordFormat, RecordRef};
pub use defrag::{DefragStep, Defragmenter};
pub use full_disk::FullDiskWait;
pub use panic_context::panic_as_corruption;
pub use salvage::{LostRecords, salvage};
pub use view::StateView;

pub(crate) const FILE: &str = crate::file_names::STATE;
/// Name of a new file until it is complete.
const NEW_FILE: &str = "state.redb.new";

const RECORDS: TableDefinition<RevisionKey, &[u8]> = TableDefinition::new("records");
const LEASES: TableDefinition<i64, &[u8]> = TableDefinition::new("leases");
const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");
/// Store metadata: format version, applied index and term, and the base of the log.
const HEADER: TableDefinition<&str, &[u8]> = TableDefinition::new("header");

const HEADER_FORMAT: &str = "format";
const HEADER_APPLIED: &str = "applied";
const HEADER_TERM: &str = "term";
/// Bytes that compression has saved in all records. Missing until it has saved any.
const HEADER_SAVED: &str = "saved";
/// Index of a state that was installed from a snapshot, until the log was reset to it.
const HEADER_BASE: &str = "base";
const HEADER_BASE_TERM: &str = "base_term";

/// Options of [`StateStore::open`].
#[derive(Clone, Copy, Debug)]
pub struct StateStoreOptions {
    /// Maximum size of the cache for clean and dirty pages, in bytes. A small file gets a smaller cache.
    pub cache_bytes: usize,
}

impl Default for StateStoreOptions {
    fn default() -> Self {
        Self {
            cache_bytes: 64 << 20,
        }
    }
}

/// Statistics of one flush.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlushStats {
    /// Records appended.
    pub records: u64,
    /// Bytes of keys and values appended, without the overhead of the tree.
    pub bytes: u64,
    /// Bytes of those records that compression has saved.
    pub saved_bytes: u64,
    /// Format of the file after the flush.
    pub format: RecordFormat,
    /// Time spent updating the tree.
    pub changing: Duration,
    /// Time spent committing.
    pub committing: Duration,
}

/// State store. Reads are concurrent and never wait for the writer; all writes must come from one thread.
#[derive(Debug)]
pub struct StateStore {
    disk: Arc<dyn Disk>,
    options: StateStoreOptions,
    path: PathBuf,
    /// Current database file. Replaced as a whole by an installed snapshot or a defragmented copy.
    opened: RwLock<Arc<OpenDatabase>>,
    readers: Arc<AtomicUsize>,
    /// Records removed since the last step of a defragmentation; `None` if none is running.
    removed: Mutex<Option<Vec<Revision>>>,
    /// Number of times the database file was replaced.
    replacements: AtomicU64,
    /// Copy of [`HEADER_SAVED`].
    saved_bytes: AtomicU64,
    /// Set by a failed rename, after which it is unknown which file the next start would open. Blocks all writes.
    poisoned: AtomicBool,
}

impl StateStore {
    /// Opens the store in `disk`, or creates an empty one.
    ///
    /// # Errors
    /// Returns an error if the disk fails, or the file is corrupt, not a state store or written by a newer version.
    pub fn open(
        disk: Arc<dyn Disk>,
        options: StateStoreOptions,
    ) -> Result<(Self, RecoveredState), StorageError> {
        let path = disk.path(FILE);
        panic_context::set_file(&path);
        let _guard = RedbCallGuard::enter();
        remove_incoming(&*disk)?;

        let exists = disk.exists(FILE);
        if !exists.map_err(|e| StorageError::io(&path, "stat", e))? {
            create(&*disk, options)?;
        }

        let store = Self::open_existing(disk, options)?;
        let restored = store.read_state()?;
        Ok((store, restored))
    }

    /// Opens an existing store without changing other files.
    pub(crate) fn open_existing(
        disk: Arc<dyn Disk>,
        options: StateStoreOptions,
    ) -> Result<Self, StorageError> {
        let path = disk.path(FILE);
        let opened = OpenDatabase::open(&*disk, FILE, options)?;
        let store = Self {
            disk,
            options,
            path,
            opened: RwLock::new(Arc::new(opened)),
            readers: Arc::default(),
            removed: Mutex::default(),
            replacements: AtomicU64::new(0),
            saved_bytes: AtomicU64::new(0),
            poisoned: AtomicBool::new(false),
        };
        let txn = store.begin_read()?;
        store.check_format(&txn)?;
        drop(txn);
        Ok(store)
    }

    /// Makes commits wait for space on a full disk instead of failing. Reads continue meanwhile. Only the first call
    /// has an effect.
    pub fn set_full_disk_wait(&self, wait: FullDiskWait) {
        self.opened().file.wait.get_or_init(|| wait);
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes the records, the metadata changes and the applied index in one durable transaction. Records must be in
    /// revision order and above all stored revisions.
    ///
    /// # Errors
    /// Returns `OutOfOrder` if the records violate that order, or an error if the disk fails. A failed flush has no
    /// effect.
    pub fn flush(
        &self,
        mut records: impl Iterator<Item = Record>,
        metadata: &FlushMetadata,
    ) -> Result<FlushStats, StorageError> {
        self.flush_with(&mut records, metadata, false)
    }

    /// Not generic, so that it is compiled once, and for speed even if the caller's crate is optimized for size.
    fn flush_with(
        &self,
        records: &mut dyn Iterator<Item = Record>,
        metadata: &FlushMetadata,
        is_base: bool,
    ) -> Result<FlushStats, StorageError> {
        let _guard = RedbCallGuard::enter();
        let start = Instant::now();
        let txn = self.begin_write(Durability::Immediate)?;
        self.write_metadata(&txn, &metadata.writes)?;
        let format = self.update_format(&txn)?;
        let mut stats = self.append_records(&txn, records, format)?;
        let saved_bytes = self.saved_bytes() + stats.saved_bytes;
        self.write_saved_bytes(&txn, saved_bytes)?;
        self.update_applied(&txn, metadata)?;
        if is_base {
            self.set_base(&txn, metadata)?;
        }

        let changed = Instant::now();
        // Without a reader, redb frees the replaced pages in a second, buffered commit. Until the next flush, each cache
        // miss then searches all 131 stripes of the write buffer. With a reader, the next flush frees those pages.
        let reader = self.begin_read()?;
        txn.commit()
            .map_err(|e| self.redb_error("commit", e.into()))?;
        drop(reader);
        self.saved_bytes.store(saved_bytes, Ordering::Relaxed);

        stats.changing = changed - start;
        stats.committing = changed.elapsed();
        Ok(stats)
    }

    /// Removes records after a compaction and returns the lengths of their encoded key-value pairs. Unknown revisions
    /// are skipped.
    ///
    /// Durable only after the next flush. A crash before it restores the records, which is harmless if the finished
    /// compact revision is part of that flush or a later one: the compaction then runs again. Remove at most a few
    /// thousand records per call, because flushes wait for it.
    ///
    /// # Errors
    /// Returns an error if the disk fails or the file is corrupt, and `Poisoned` if an earlier error has ended all
    /// writes.
    pub fn remove(&self, revisions: &[Revision]) -> Result<Vec<usize>, StorageError> {
        let _guard = RedbCallGuard::enter();
        let txn = self.begin_write(Durability::None)?;
        let mut lengths = Vec::with_capacity(revisions.len());
        let mut saved_bytes = self.saved_bytes();
        {
            let mut table = txn
                .open_table(RECORDS)
                .map_err(|e| self.redb_error("open", e.into()))?;
            for revision in revisions {
                let removed = table
                    .remove(revision)
                    .map_err(|e| self.storage_error("remove", e))?;
                let Some(old) = removed else {
                    drop(removed);
                    self.check_absence(&table, *revision)?;
                    continue;
                };

                let row = tails::remove(&txn, *revision, old.value())
                    .map_err(|e| self.redb_error("remove", e))?;
                // A corrupt record is removed like any other, but its length is unknown.
                let row = RecordRow::verify(*revision, &row);
                lengths.push(row.map_or(0, |row| row.kv_len));
                saved_bytes = saved_bytes.saturating_sub(row.map_or(0, RecordRow::saved_bytes));
            }
        }

        self.write_saved_bytes(&txn, saved_bytes)?;
        txn.commit()
            .map_err(|e| self.redb_error("commit", e.into()))?;
        self.saved_bytes.store(saved_bytes, Ordering::Relaxed);
        self.track_removed(revisions);
        Ok(lengths)
    }

    /// Makes all removals durable. redb can reuse their pages only then.
    ///
    /// # Errors
    /// Returns an error if the disk fails, and `Poisoned` if an earlier error has ended all writes.
    pub fn sync_removals(&self) -> Result<(), StorageError> {
        let _guard = RedbCallGuard::enter();
        let txn = self.begin_write(Durability::Immediate)?;
        txn.commit()
            .map_err(|e| self.redb_error("commit", e.into()))
    }

    /// Passes all records to `f` in revision order: revision, tombstone flag, encoded `KeyValue`.
    ///
    /// # Errors
    /// Returns an error if the disk fails, a checksum does not match or records are missing. Corruption inside redb's
    /// tree can hide intact records, so their order and number are checked too.
    pub fn scan_all(&self, mut f: impl FnMut(Revision, bool, &[u8])) -> Result<(), StorageError> {
        self.view()?.records(|record| {
            f(record.revision, record.tombstone, record.kv);
            Ok(())
        })
    }

    /// Returns the length of the file in bytes. Quotas use the logical size instead.
    ///
    /// # Errors
    /// Returns an I/O error if the file's metadata cannot be read.
    pub fn file_bytes(&self) -> Result<u64, StorageError> {
        let opened = self.opened();
        let len = opened.file.len();
        len.map_err(|e| StorageError::io(&self.path, "read the length of", e))
    }

    /// Returns `true` if another file has taken the open one's name. That also holds for a moment while the store installs
    /// a snapshot or a defragmented copy. Blocks on the disk.
    #[must_use]
    pub fn is_replaced(&self) -> bool {
        self.opened().file.differs_from(&self.path)
    }

    /// Returns `true` if a full disk rejects writes even to the file's own blocks. A defragmentation ends that.
    #[must_use]
    pub fn is_copy_on_write(&self) -> bool {
        self.opened().file.is_copy_on_write()
    }

    /// Returns the bytes by which compression has shortened the records that the store has now.
    #[must_use]
    pub fn saved_bytes(&self) -> u64 {
        self.saved_bytes.load(Ordering::Relaxed)
    }

    /// Creates the error for a corrupt record of this store.
    #[must_use]
    pub fn corrupt_record(&self, revision: Revision, reason: &str) -> StorageError {
        let Revision { main, sub } = revision;
        StorageError::corrupt_file(
            &self.path,
            format!("the record at revision {main}.{sub} {reason}"),
        )
    }

    fn read_state(&self) -> Result<RecoveredState, StorageError> {
        let txn = self.begin_read()?;
        self.check_format(&txn)?;
        self.load_saved_bytes(&txn)?;
        self.read_tables(&txn)
    }

    fn read_tables(&self, txn: &ReadTransaction) -> Result<RecoveredState, StorageError> {
        let table = txn
            .open_table(HEADER)
            .map_err(|e| self.redb_error("open", e.into()))?;
        let mut restored = RecoveredState {
            applied: Index(self.header_field(&table, HEADER_APPLIED)?.unwrap_or(0)),
            term: Term(self.header_field(&table, HEADER_TERM)?.unwrap_or(0)),
            ..RecoveredState::default()
        };

        let leases = txn
            .open_table(LEASES)
            .map_err(|e| self.redb_error("open", e.into()))?;
        for item in leases.iter().map_err(|e| self.storage_error("read", e))? {
            let (key, value) = item.map_err(|e| self.storage_error("read", e))?;
            let id = key.value();
            let bytes =
                self.decode_row(&id.to_be_bytes(), value.value(), || format!("lease {id:x}"))?;
            restored.leases.push((LeaseId(id), bytes));
        }

        let meta = txn
            .open_table(META)
            .map_err(|e| self.redb_error("open", e.into()))?;
        for item in meta.iter().map_err(|e| self.storage_error("read", e))? {
            let (key, value) = item.map_err(|e| self.storage_error("read", e))?;
            let name = key.value();
            let bytes =
                self.decode_row(name.as_bytes(), value.value(), || format!("meta {name:?}"))?;
            restored.meta.push((name.to_owned(), bytes));
        }

        self.check_count("leases", restored.leases.len() as u64, &leases)?;
        self.check_count("meta entries", restored.meta.len() as u64, &meta)?;
        Ok(restored)
    }

    fn check_count(
        &self,
        rows: &str,
        seen: u64,
        table: &impl ReadableTableMetadata,
    ) -> Result<(), StorageError> {
        let stored = table.len().map_err(|e| self.storage_error("read", e))?;
        if seen == stored {
            return Ok(());
        }
        let reason = format!("found {seen} {rows}, expected {stored}");
        Err(StorageError::corrupt_file(&self.path, reason))
    }

    fn opened(&self) -> Arc<OpenDatabase> {
        let opened = self.opened.read().unwrap_or_else(PoisonError::into_inner);
        opened.clone()
    }

    /// Switches reads and writes to another file. The old one is closed when its last reader is dropped.
    fn replace_database(&self, opened: OpenDatabase) {
        let mut current = self.opened.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(wait) = current.file.wait.get() {
            opened.file.wait.get_or_init(|| wait.clone());
        }
        let old = std::mem::replace(&mut *current, Arc::new(opened));
        drop(current);
        old.db.mark_replaced();
        self.replacements.fetch_add(1, Ordering::SeqCst);
        drop(old);
    }

    fn begin_read(&self) -> Result<ReadTxnGuard, StorageError> {
        let opened = self.opened();
        let txn = opened
            .db
            .begin_read()
            .map_err(|e| self.redb_error("start reading", e.into()))?;
        Ok(ReadTxnGuard::new(txn, opened, self.readers.clone()))
    }

    fn begin_write(&self, durability: Durability) -> Result<WriteTransaction, StorageError> {
        if self.poisoned.load(Ordering::SeqCst) {
            return Err(StorageError::Poisoned(self.path.clone()));
        }
        database_file::begin_write(&self.opened().db, durability)
            .map_err(|e| self.redb_error("start writing", e))
    }

    fn append_records(
        &self,
        txn: &WriteTransaction,
        records: impl Iterator<Item = Record>,
        format: RecordFormat,
    ) -> Result<FlushStats, StorageError> {
        let mut stats = FlushStats {
            format,
            ..FlushStats::default()
        };
        let mut table = txn
            .open_table(RECORDS)
            .map_err(|e| self.redb_error("open", e.into()))?;
        let end = Bound::<Revision>::Unbounded;
        let mut cursor = table
            .upper_bound_mut(end)
            .map_err(|e| self.storage_error("read", e))?;
        let mut tails = TailWriter::new(txn);

        let mut row = Vec::new();
        let mut compressor = Compressor::default();
        for record in records {
            codec::encode_record(&mut row, &record, format, &mut compressor);
            let head = tails
                .split(record.revision, &row)
                .map_err(|e| self.redb_error("write", e))?;
            cursor
                .insert_before(record.revision, head)
                .map_err(|e| match e {
                    redb::CursorError::Storage(e) => self.storage_error("write", e),
                    _ => StorageError::OutOfOrder(format!(
                        "revision {}.{} is not greater than the last stored revision",
                        record.revision.main, record.revision.sub
                    )),
                })?;
            let plain_len = codec::RECORD_HEAD_LEN + record.stamp.len() + record.kv.len();
            stats.saved_bytes += (plain_len - row.len()) as u64;
            stats.records += 1;
            stats.bytes += (codec::KEY_LEN + row.len()) as u64;
        }

        cursor.close().map_err(|e| self.storage_error("write", e))?;
        tails.flush().map_err(|e| self.redb_error("write", e))?;
        Ok(stats)
    }

    fn write_metadata(
        &self,
        txn: &WriteTransaction,
        changes: &[MetadataWrite],
    ) -> Result<(), StorageError> {
        if changes.is_empty() {
            return Ok(());
        }

        let write = |e| self.storage_error("write", e);
        let mut leases = txn
            .open_table(LEASES)
            .map_err(|e| self.redb_error("open", e.into()))?;
        let mut meta = txn
            .open_table(META)
            .map_err(|e| self.redb_error("open", e.into()))?;
        let mut value = Vec::new();

        for change in changes {
            match change {
                MetadataWrite::LeasePut(id, lease) => {
                    codec::encode_row(&mut value, &id.0.to_be_bytes(), lease);
                    leases.insert(id.0, value.as_slice()).map_err(write)?;
                }
                MetadataWrite::LeaseDelete(id) => {
                    leases.remove(id.0).map_err(write)?;
                }
                MetadataWrite::MetaPut(name, bytes) => {
                    codec::encode_row(&mut value, name.as_bytes(), bytes);
                    meta.insert(name.as_str(), value.as_slice())
                        .map_err(write)?;
                }
                MetadataWrite::MetaDelete(name) => {
                    meta.remove(name.as_str()).map_err(write)?;
                }
            }
        }

        Ok(())
    }

    fn decode_row(
        &self,
        key: &[u8],
        value: &[u8],
        name: impl FnOnce() -> String,
    ) -> Result<Bytes, StorageError> {
        let bytes = codec::decode_row(key, value).map(Bytes::copy_from_slice);
        bytes.ok_or_else(|| self.bad_checksum(&name()))
    }

    fn bad_checksum(&self, row: &dyn Display) -> StorageError {
        StorageError::corrupt_file(&self.path, format!("checksum mismatch in {row}"))
    }

    fn redb_error(&self, op: &'static str, error: redb::Error) -> StorageError {
        backend::convert_error(&self.path, op, error)
    }

    fn storage_error(&self, op: &'static str, error: redb::StorageError) -> StorageError {
        convert_storage_error(&self.path, op, error)
    }
}

impl RecordReader for StateStore {
    fn get(&self, revision: Revision) -> Result<Option<Record>, BackendError> {
        Ok(self.record(revision)?)
    }

    fn get_many(
        &self,
        revisions: &[Revision],
        bytes_max: usize,
    ) -> Result<Vec<Option<Record>>, BackendError> {
        Ok(self.record_list(revisions, bytes_max)?)
    }

    fn scan(
        &self,
        from: Revision,
        to: Revision,
        limit: usize,
    ) -> Result<Vec<Record>, BackendError> {
        Ok(self.records(from, to, limit)?)
    }
}
