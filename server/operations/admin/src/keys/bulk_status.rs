//! Status of the latest bulk operation.

use std::sync::{Mutex, MutexGuard, PoisonError};

use kvorum_admin_api::{BulkChange, BulkChangeState};

/// Slot for the latest bulk operation of this member.
#[derive(Debug, Default)]
pub(crate) struct BulkChanges(Mutex<LatestChange>);

#[derive(Debug, Default)]
pub(crate) struct LatestChange {
    pub(crate) change: Option<BulkChange>,
    /// User who started the operation.
    pub(crate) author: String,
    pub(crate) is_stopping: bool,
    /// The first few changed keys, for the audit log.
    pub(crate) changed: Vec<String>,
}

impl BulkChanges {
    pub(crate) fn latest(&self) -> MutexGuard<'_, LatestChange> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops operation `number` before its next transaction. Returns `None` if it is not running.
    pub(crate) fn stop(&self, number: i64) -> Option<BulkChange> {
        let mut latest = self.latest();
        let is_match = |change: &&BulkChange| {
            change.number == number && change.state == BulkChangeState::Running
        };
        let change = latest.change.as_ref().filter(is_match).cloned()?;
        latest.is_stopping = true;
        Some(change)
    }
}
