//! The slot for a member's bulk operation, and the status of that operation.

use std::sync::Arc;

use kvorum_admin_api::{BulkChange, BulkChangeKind, BulkChangeState};
use parking_lot::Mutex;

use crate::error::StoreError;

/// Slot for the latest bulk operation of this member.
#[derive(Debug, Default)]
pub(crate) struct BulkChanges(Mutex<Option<Arc<Mutex<Operation>>>>);

#[derive(Debug)]
pub(crate) struct Operation {
    pub(crate) change: BulkChange,
    /// User who started the operation.
    pub(crate) author: String,
    pub(crate) is_by_root: bool,
    pub(crate) is_stopping: bool,
    /// True once it has submitted a transaction.
    pub(crate) has_written: bool,
    /// The first few changed keys, for the audit log.
    pub(crate) changed: Vec<String>,
}

impl Operation {
    /// A client sets the pace of its upload, so it could otherwise keep an administrator from rolling back.
    fn yields_to(&self, other: &Self) -> bool {
        let is_upload = matches!(
            self.change.kind,
            BulkChangeKind::Compare | BulkChangeKind::Import
        );
        other.is_by_root && !self.is_by_root && is_upload && !self.has_written
    }
}

impl BulkChanges {
    pub(crate) fn latest(&self) -> Option<Arc<Mutex<Operation>>> {
        self.0.lock().clone()
    }

    /// Numbers an operation, and makes it the latest. Fails if another one is running and does not yield to it.
    pub(crate) fn start(
        &self,
        mut operation: Operation,
    ) -> Result<Arc<Mutex<Operation>>, StoreError> {
        let mut slot = self.0.lock();

        if let Some(mut previous) = slot.as_deref().map(Mutex::lock) {
            if previous.change.state == BulkChangeState::Running && !previous.yields_to(&operation)
            {
                let message =
                    "another bulk operation is in progress; wait for it to finish, or stop it";
                return Err(StoreError::NotReady(message.to_owned()));
            }
            previous.is_stopping = true;
            operation.change.number = previous.change.number + 1;
        }

        Ok(Arc::clone(slot.insert(Arc::new(Mutex::new(operation)))))
    }
}
