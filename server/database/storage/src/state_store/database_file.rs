//! Opens and creates redb files, and removes leftovers of a crash.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use redb::{Builder, Database, DatabaseError, Durability, WriteTransaction};

use super::backend::{DiskBackend, convert_error, convert_open_error};
use super::full_disk::DeferringFile;
use super::panic_context::GuardedDatabase;
use super::{
    FILE, HEADER, HEADER_FORMAT, LEASES, META, NEW_FILE, RECORDS, RecordFormat, StateStore,
    StateStoreOptions, codec,
};
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::StorageError;
use crate::file_names::is_incoming;

/// Open redb file. Remains usable after another file has replaced it.
#[derive(Debug)]
pub(super) struct OpenDatabase {
    pub(super) db: GuardedDatabase,
    pub(super) file: Arc<DeferringFile>,
    /// See [`DiskBackend::pads_reads`].
    pub(super) pads_reads: Arc<AtomicBool>,
}

impl OpenDatabase {
    /// Opens an existing file.
    pub(super) fn open(
        disk: &dyn Disk,
        name: &str,
        options: StateStoreOptions,
    ) -> Result<Self, StorageError> {
        let path = disk.path(name);
        let io_error = |op, e| StorageError::io(&path, op, e);
        let file = disk
            .open(name, OpenMode::Existing)
            .map_err(|e| io_error("open", e))?;
        let file_bytes = file.len().map_err(|e| io_error("read the length of", e))?;
        if file_bytes == 0 {
            let reason = "the file is empty";
            return Err(StorageError::corrupt(&path, 0, reason));
        }

        Self::from_file(file, &builder(options, file_bytes))
            .map_err(|e| convert_open_error(&path, e))
    }

    /// Creates a file that must not exist.
    pub(super) fn create_new(
        disk: &dyn Disk,
        name: &str,
        options: StateStoreOptions,
    ) -> Result<Self, StorageError> {
        let path = disk.path(name);
        let file = disk
            .open(name, OpenMode::New)
            .map_err(|e| StorageError::io(&path, "create", e))?;
        Self::from_file(file, &builder(options, 0)).map_err(|e| convert_open_error(&path, e))
    }

    fn from_file(file: Arc<dyn DiskFile>, builder: &Builder) -> Result<Self, DatabaseError> {
        let file = Arc::new(DeferringFile::new(file));
        let access_blocked = Arc::new(AtomicBool::new(false));
        let backend = DiskBackend::new(file.clone(), access_blocked.clone());
        let pads_reads = backend.pads_reads.clone();

        let db = GuardedDatabase::new(builder.create_with_backend(backend)?, access_blocked);
        Ok(Self {
            db,
            file,
            pads_reads,
        })
    }
}

impl StateStore {
    /// Verifies redb's page checksums from the root down. redb may write meanwhile, so `disk` should be a temporary
    /// overlay.
    pub(crate) fn check_pages(
        disk: &dyn Disk,
        options: StateStoreOptions,
    ) -> Result<(), StorageError> {
        let path = disk.path(FILE);
        let mut opened = OpenDatabase::open(disk, FILE, options)?;
        let clean = opened.db.check_integrity();
        if clean.map_err(|e| convert_open_error(&path, e))? {
            return Ok(());
        }
        let reason = "redb's allocator state does not match its trees";
        Err(StorageError::corrupt_file(&path, reason))
    }
}

/// Creates the tables of an empty store and sets its format version.
pub(super) fn create_tables(txn: &WriteTransaction) -> Result<(), redb::Error> {
    let format = codec::encode_header_field(HEADER_FORMAT, RecordFormat::Plain as u64);
    txn.open_table(HEADER)?
        .insert(HEADER_FORMAT, format.as_slice())?;
    txn.open_table(RECORDS)?;
    txn.open_table(LEASES)?;
    txn.open_table(META)?;
    Ok(())
}

/// Removes leftovers of a crash: files that were to replace the state store.
pub(super) fn remove_incoming(disk: &dyn Disk) -> Result<(), StorageError> {
    let names = disk
        .list()
        .map_err(|e| StorageError::io(disk.path(""), "list", e))?;
    for name in names.iter().filter(|name| is_incoming(name)) {
        disk.remove(name)
            .map_err(|e| StorageError::io(disk.path(name), "remove", e))?;
    }
    Ok(())
}

/// redb fills its cache with every page that it reads or writes, live or not, and cannot resize it. So the cache is
/// sized by the file when it is opened. A miss usually costs no more than a read from the kernel's page cache.
///
/// Most of an old cluster's file is history, which only starts, scrubs and backups read, so the cache is a small part of it.
/// A small store gets the minimum, which has room for the branches of its tree.
fn builder(options: StateStoreOptions, file_bytes: u64) -> Builder {
    const CACHE_BYTES_MIN: usize = 1 << 20;
    const SMALL_FILE_BYTES: u64 = 128 << 20;

    let share = file_bytes.saturating_sub(SMALL_FILE_BYTES) / 16;
    let share = usize::try_from(share).unwrap_or(usize::MAX);
    let mut builder = Builder::new();
    builder.set_cache_size(share.max(CACHE_BYTES_MIN).min(options.cache_bytes));
    builder
}

pub(super) fn begin_write(
    db: &Database,
    durability: Durability,
) -> Result<WriteTransaction, redb::Error> {
    let mut txn = db.begin_write()?;
    txn.set_durability(durability)?;
    txn.set_two_phase_commit(true);
    txn.set_quick_repair(true);
    Ok(txn)
}

/// Creates an empty store. Writes it under a temporary name first, so that a crash leaves no incomplete file.
pub(super) fn create(disk: &dyn Disk, options: StateStoreOptions) -> Result<(), StorageError> {
    let path = disk.path(NEW_FILE);
    let io_error = |op, e| StorageError::io(&path, op, e);
    if disk.exists(NEW_FILE).map_err(|e| io_error("stat", e))? {
        disk.remove(NEW_FILE).map_err(|e| io_error("remove", e))?;
    }

    let OpenDatabase { db, file, .. } = OpenDatabase::create_new(disk, NEW_FILE, options)?;
    let initialize = || -> Result<(), redb::Error> {
        let txn = begin_write(&db, Durability::Immediate)?;
        create_tables(&txn)?;
        txn.commit()?;
        Ok(())
    };
    initialize().map_err(|e| convert_error(&path, "create", e))?;
    drop(db);
    file.sync().map_err(|e| io_error("sync", e))?;
    disk.rename(NEW_FILE, FILE)
        .map_err(|e| io_error("rename", e))?;
    disk.sync_dir()
        .map_err(|e| io_error("sync the directory of", e))
}
