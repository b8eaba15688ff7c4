//! Records where a member's log ended when it switched between etcd and kvorum.
//!
//! Converting to etcd raises the log indexes, which is safe only if all members are converted. A member that was
//! switched alone has not reached any peer since, so its log is unchanged, and it gets its previous files back instead.
//! With raised indexes, it would win the next election and roll back what the other members have written since.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use kvorum_core::ClusterId;
use kvorum_storage::StorageError;

/// File in the data directory that records the end of the log after a takeover.
pub(super) const TAKEN_OVER_AT: &str = "taken-over-at";
/// File in the data directory that records the end of the WAL written by a conversion.
pub(super) const CONVERTED_AT: &str = "converted-at";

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

    pub(super) fn save(self, path: &Path) -> Result<(), StorageError> {
        kvorum_durable::write(path, self.encode().as_bytes())
            .map_err(|error| StorageError::io(path, "write", error))
    }

    /// Returns `true` if the file exists and records this end.
    pub(super) fn is_saved_in(self, path: &Path) -> Result<bool, StorageError> {
        match fs::read(path) {
            Ok(saved) => Ok(saved == self.encode().as_bytes()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(StorageError::io(path, "read", error)),
        }
    }
}
