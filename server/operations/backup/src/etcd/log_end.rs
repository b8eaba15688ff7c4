//! Records where a member's log ended when it switched between etcd and kvorum.
//!
//! Converting to etcd raises the log indexes, which is safe only if all members are converted. A member that was
//! switched alone has not reached any peer since, so its log is unchanged, and it gets its previous files back instead.
//! With raised indexes, it would win the next election and roll back what the other members have written since.

use std::path::Path;

use kvorum_core::ClusterId;
use kvorum_storage::StorageError;
use kvorum_storage::data_dir::Marker;

/// End of a member's log. It changes whenever the member votes in an election or receives an entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogEnd {
    pub(super) cluster_id: ClusterId,
    /// Term of the hard state.
    pub(super) term: u64,
    /// Index and term of the last entry.
    pub(super) last: (u64, u64),
}

impl LogEnd {
    fn encode(self) -> String {
        let (index, last_term) = self.last;
        format!(
            "{:x} {} {index} {last_term}\n",
            self.cluster_id.0, self.term
        )
    }

    pub(super) fn save(self, marker: Marker, dir: &Path) -> Result<(), StorageError> {
        let saved = marker.set(dir, &self.encode());
        saved.map_err(|error| StorageError::io(dir.join(marker.name()), "write", error))
    }

    /// Returns `true` if the marker is set and records this end.
    pub(super) fn is_saved_in(self, marker: Marker, dir: &Path) -> Result<bool, StorageError> {
        let saved = marker
            .read(dir)
            .map_err(|error| StorageError::io(dir.join(marker.name()), "read", error))?;
        Ok(saved == Some(self.encode()))
    }
}
