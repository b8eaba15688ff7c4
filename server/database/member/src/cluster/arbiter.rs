//! The arbiter role.
//!
//! The replicated member list decides the role, but listeners and caches depend on it before the state store is open.
//! A marker file in the data directory therefore repeats it, and the server corrects a marker that differs.

use std::io;
use std::path::Path;

use kvorum_core::MemberId;
use kvorum_storage::data_dir::Marker;

use crate::handle::MemberHandle;

/// Sets whether the member in this directory starts as an arbiter.
///
/// # Errors
/// Returns an error if the directory cannot be written.
pub fn set_marked(data_dir: &Path, is_arbiter: bool) -> io::Result<()> {
    if is_arbiter {
        Marker::Arbiter.set(data_dir, "")
    } else {
        Marker::Arbiter.clear(data_dir)
    }
}

impl MemberHandle {
    /// Returns `true` if the member is an arbiter.
    #[must_use]
    pub fn is_arbiter(&self, id: MemberId) -> bool {
        self.shared.replicated.view().arbiters.contains(&id)
    }

    /// Returns whether this member is an arbiter, or `None` if it is not in its own member list.
    #[must_use]
    pub fn is_self_arbiter(&self) -> Option<bool> {
        let own = self.shared.identity.member_id;
        let view = self.shared.replicated.view();
        let is_listed = view.members.iter().any(|member| member.id == own.0);
        is_listed.then(|| view.arbiters.contains(&own))
    }
}
