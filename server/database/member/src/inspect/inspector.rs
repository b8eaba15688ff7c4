//! The console's view of a member, separate from the request API in [`MemberHandle`].

use kvorum_admin_api::LeaderChange;
use kvorum_admin_api::applications::Denial;
use kvorum_core::Error;
use kvorum_core::auth::{AuthInfo, RequiredPermission};

use crate::handle::MemberHandle;
use crate::kv::history::{KeyVersion, StoreHistory};

/// Reports and administrative operations that only the console needs. Cheap to create and clone.
#[derive(Clone, Debug)]
pub struct Inspector {
    pub(super) handle: MemberHandle,
}

impl MemberHandle {
    /// Returns the API for the console.
    #[must_use]
    pub fn inspector(&self) -> Inspector {
        Inspector {
            handle: self.clone(),
        }
    }
}

impl Inspector {
    /// Returns the leader changes that this member has recorded, oldest first.
    #[must_use]
    pub fn leader_changes(&self) -> Vec<LeaderChange> {
        self.handle
            .telemetry()
            .history()
            .leader_changes(&self.handle.members())
    }

    /// Returns the denials of the last day that would happen again.
    #[must_use]
    pub fn denials(&self) -> Vec<Denial> {
        let denials = self.handle.telemetry().denials();
        denials.current(&self.handle.auth().store(), self.handle.time().now_ms)
    }

    /// Returns the latest `limit` retained changes of a key, including deletions, oldest first.
    ///
    /// # Errors
    /// Returns an error if the caller may not read the key or the state store has failed.
    pub fn key_history(
        &self,
        caller: &AuthInfo,
        key: &[u8],
        limit: usize,
    ) -> Result<Vec<KeyVersion>, Error> {
        let required = || vec![RequiredPermission::read(key, &[])];
        let permit = self.handle.begin_read(caller, required)?;
        let versions = StoreHistory(&self.handle.shared).versions(key, limit);
        let versions = versions.map_err(|error| self.handle.storage_failed(error))?;
        self.handle.finish_read(caller, permit, required)?;
        Ok(versions)
    }
}
