//! Files that will replace the state store: written separately, completed, then renamed.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kvorum_core::backend::StateSummary;
use redb::{Durability, WriteTransaction};

use super::header::SnapshotHeader;
use crate::disk::{Disk, DiskFile as _};
use crate::error::StorageError;
use crate::file_names::INCOMING_FILE;
use crate::state_store::backend::convert_error;
use crate::state_store::database_file::{OpenDatabase, create_tables};
use crate::state_store::panic_context::RedbCallGuard;
use crate::state_store::{FILE, StateStoreOptions};

/// Page cache of a file under construction in bytes.
const CACHE_BYTES: usize = 16 << 20;

static NUMBER: AtomicU64 = AtomicU64::new(0);

/// Complete file that can replace the state store. Removed when dropped.
#[derive(Debug)]
pub struct StagedDatabase {
    disk: Arc<dyn Disk>,
    /// File name; empty after the rename.
    name: String,
    header: Option<SnapshotHeader>,
    summary: StateSummary,
}

impl StagedDatabase {
    fn new(disk: Arc<dyn Disk>, name: String) -> Self {
        Self {
            disk,
            name,
            header: None,
            summary: StateSummary::default(),
        }
    }

    pub(crate) fn complete(&mut self, header: SnapshotHeader, summary: StateSummary) {
        self.header = Some(header);
        self.summary = summary;
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.disk.path(&self.name)
    }

    /// Returns the header of the snapshot that the file contains; `None` before it is complete.
    #[must_use]
    pub fn header(&self) -> Option<&SnapshotHeader> {
        self.header.as_ref()
    }

    /// Returns the revision and the feature level that the received rows contain.
    #[must_use]
    pub fn summary(&self) -> StateSummary {
        self.summary
    }

    /// Renames the file to the name of the state store, durably.
    pub(crate) fn rename(&mut self) -> Result<(), StorageError> {
        let io_error = |op, e| StorageError::io(self.disk.path(FILE), op, e);
        self.disk
            .rename(&self.name, FILE)
            .map_err(|e| io_error("rename", e))?;
        self.disk
            .sync_dir()
            .map_err(|e| io_error("sync the directory of", e))?;
        self.name.clear();
        Ok(())
    }
}

impl Drop for StagedDatabase {
    fn drop(&mut self) {
        if !self.name.is_empty() {
            // Best effort: the next start removes the file.
            let _ = self.disk.remove(&self.name);
        }
    }
}

/// File under construction. Removed when dropped.
#[derive(Debug)]
pub(crate) struct StagingDatabase {
    staged: Option<StagedDatabase>,
    db: Option<OpenDatabase>,
    txn: Option<Txn>,
    path: PathBuf,
    pending_bytes: usize,
}

struct Txn(WriteTransaction);

impl std::fmt::Debug for Txn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Txn")
    }
}

impl StagingDatabase {
    /// Creates a file with empty tables, under a name that is unique in this process.
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Result<Self, StorageError> {
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let name = format!("{INCOMING_FILE}{number}");
        let options = StateStoreOptions {
            cache_bytes: CACHE_BYTES,
        };
        let staged = StagedDatabase::new(disk.clone(), name);
        let db = OpenDatabase::create_new(&*disk, staged.name(), options)?;

        let mut staging = Self {
            path: staged.path(),
            staged: Some(staged),
            db: Some(db),
            txn: None,
            pending_bytes: 0,
        };
        let created = create_tables(staging.txn()?);
        created.map_err(|e| convert_error(&staging.path, "create", e))?;
        Ok(staging)
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.path.clone()
    }

    /// Returns the current write transaction.
    pub(crate) fn txn(&mut self) -> Result<&WriteTransaction, StorageError> {
        if self.txn.is_none() {
            let Some(opened) = &self.db else {
                return Err(StorageError::Poisoned(self.path()));
            };
            let txn = opened
                .db
                .begin_write()
                .map_err(|e| convert_error(&self.path, "start writing", e.into()))?;
            self.txn = Some(Txn(txn));
        }

        let txn = self.txn.as_ref().map(|txn| &txn.0);
        txn.ok_or_else(|| StorageError::Poisoned(self.path()))
    }

    /// Counts written bytes, and commits once `limit` is reached.
    pub(crate) fn count_written(&mut self, bytes: usize, limit: usize) -> Result<(), StorageError> {
        self.pending_bytes += bytes;
        if self.pending_bytes >= limit {
            self.commit(false)?;
        }
        Ok(())
    }

    /// Commits everything durably and closes the file.
    pub(crate) fn finish(&mut self) -> Result<StagedDatabase, StorageError> {
        self.commit(true)?;
        if let Some(OpenDatabase { db, file, .. }) = self.db.take() {
            drop(db);
            file.sync()
                .map_err(|e| StorageError::io(&self.path, "sync", e))?;
        }
        let staged = self.staged.take();
        staged.ok_or_else(|| StorageError::Poisoned(self.path()))
    }

    /// Commits the current transaction. Only the last commit includes the data for a fast open after a crash, as
    /// incomplete files are removed anyway.
    fn commit(&mut self, last: bool) -> Result<(), StorageError> {
        self.pending_bytes = 0;
        let Some(Txn(mut txn)) = self.txn.take() else {
            return Ok(());
        };

        let io_error = |e| convert_error(&self.path, "commit", e);
        txn.set_durability(Durability::Immediate)
            .map_err(|e| io_error(e.into()))?;
        txn.set_two_phase_commit(last);
        txn.set_quick_repair(last);
        txn.commit().map_err(|e| io_error(e.into()))
    }
}

impl Drop for StagingDatabase {
    fn drop(&mut self) {
        let _guard = RedbCallGuard::enter();
        // Close the database before the file is removed, because closing writes to it.
        drop(self.txn.take());
        drop(self.db.take());
    }
}
