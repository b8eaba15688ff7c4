//! The arbiter role.
//!
//! The replicated member list decides the role, but listeners and caches depend on it before the state store is open.
//! A marker file in the data directory therefore repeats it, and the server corrects a marker that differs.

use std::fs;
use std::io;
use std::path::Path;

use kvorum_core::MemberId;
use kvorum_storage::data_dir::ARBITER;

use crate::handle::MemberHandle;

/// Returns `true` if the member in this directory starts as an arbiter.
#[must_use]
pub fn is_marked(data_dir: &Path) -> bool {
    data_dir.join(ARBITER).exists()
}

/// Sets whether the member in this directory starts as an arbiter.
///
/// # Errors
/// Returns an error if the directory cannot be written.
pub fn set_marked(data_dir: &Path, is_arbiter: bool) -> io::Result<()> {
    let marker = data_dir.join(ARBITER);
    match (is_marked(data_dir), is_arbiter) {
        (false, true) => kvorum_durable::write(&marker, b""),
        (true, false) => fs::remove_file(marker).and_then(|()| kvorum_durable::sync_dir(data_dir)),
        _ => Ok(()),
    }
}

impl MemberHandle {
    /// Returns `true` if the member is an arbiter.
    #[must_use]
    pub fn is_arbiter(&self, id: MemberId) -> bool {
        self.shared.view.read().arbiters.contains(&id)
    }

    /// Returns whether this member is an arbiter, or `None` if it is not in its own member list.
    #[must_use]
    pub fn is_self_arbiter(&self) -> Option<bool> {
        let own = self.shared.identity.member_id;
        let view = self.shared.view.read();
        let is_listed = view.members.iter().any(|member| member.id == own.0);
        is_listed.then(|| view.arbiters.contains(&own))
    }
}
