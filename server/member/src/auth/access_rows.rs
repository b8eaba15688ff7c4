//! Export of the access control state for backups.

use bytes::Bytes;
use kvorum_core::backend::MetadataWrite;

use crate::handle::AuthHandle;

/// Rows of the meta table that hold users, roles and the CA state.
pub type AccessRows = Vec<(String, Bytes)>;

impl AuthHandle<'_> {
    /// Returns the current users and roles, and the part of the CA state that a restored cluster keeps.
    #[must_use]
    pub fn access_rows(self) -> AccessRows {
        let ca = self.handle.shared.ca_state.borrow().clone();
        let mut writes = self.store().to_metadata_writes();
        writes.extend(ca.for_restored_cluster().to_metadata_writes());

        let row = |write| match write {
            MetadataWrite::MetaPut(key, value) => Some((key, value)),
            _ => None,
        };
        writes.into_iter().filter_map(row).collect()
    }
}
