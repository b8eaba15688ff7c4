//! Installation of a received snapshot as the new state store.

use kvorum_core::backend::RecoveredState;

use crate::error::StorageError;
use crate::state_store::database_file::OpenDatabase;
use crate::state_store::panic_context::RedbCallGuard;
use crate::state_store::staging::StagedDatabase;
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
        let _inside = RedbCallGuard::enter();
        let Some(head) = staged.head().cloned() else {
            return Err(StorageError::OutOfOrder(
                "a snapshot is not complete".into(),
            ));
        };

        let applied = self.restore()?.applied;
        if head.index < applied {
            let what = format!(
                "a snapshot of entry {} behind applied entry {applied}",
                head.index
            );
            return Err(StorageError::OutOfOrder(what));
        }

        staged.rename()?;
        let opened = OpenDatabase::open(&*self.disk, FILE, self.options)?;
        self.replace_database(opened);
        self.restore()
    }
}
