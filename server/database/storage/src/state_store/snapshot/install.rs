//! Installation of a received snapshot as the new state store.

use kvorum_core::backend::RecoveredState;

use super::staging::StagedDatabase;
use crate::error::StorageError;
use crate::state_store::database_file::OpenDatabase;
use crate::state_store::panic_context::RedbCallGuard;
use crate::state_store::{FILE, StateStore};

impl StateStore {
    /// Replaces the stored state by a complete snapshot, durably, and returns its tables. Reads in progress finish on
    /// the old state. The log must be reset afterwards; see `RaftLog::reset`.
    ///
    /// Must be called on the thread that flushes.
    ///
    /// # Errors
    /// Returns `OutOfOrder` if the snapshot is incomplete or older than the stored state; nothing changed. After any
    /// other error it is unknown which of the two files the next start will open; both are complete.
    pub fn install(&self, mut staged: StagedDatabase) -> Result<RecoveredState, StorageError> {
        let _guard = RedbCallGuard::enter();
        let Some(header) = staged.header().cloned() else {
            return Err(StorageError::OutOfOrder(
                "the snapshot is incomplete".into(),
            ));
        };

        let applied = self.read_state()?.applied;
        if header.index < applied {
            let reason = format!(
                "snapshot index {} is below applied index {applied}",
                header.index
            );
            return Err(StorageError::OutOfOrder(reason));
        }

        staged.rename()?;
        let opened = OpenDatabase::open(&*self.disk, FILE, self.options)?;
        self.replace_database(opened);
        self.read_state()
    }
}
