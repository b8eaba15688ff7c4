//! The console's view of a member, separate from the request API in [`MemberHandle`].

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
    /// Returns all retained changes of a key, including deletions, oldest first.
    ///
    /// # Errors
    /// Returns an error if the caller may not read the key or the state store has failed.
    pub fn key_history(&self, caller: &AuthInfo, key: &[u8]) -> Result<Vec<KeyVersion>, Error> {
        let required = || vec![RequiredPermission::read(key, &[])];
        let permit = self.handle.begin_read(caller, required)?;
        let versions = StoreHistory(&self.handle.shared).versions(key);
        let versions = versions.map_err(|error| self.handle.storage_failed(error))?;
        self.handle.finish_read(caller, permit, required)?;
        Ok(versions)
    }
}
