//! Operations on snapshot files and on the files of a stopped member: inspection, hashing, and recovery from the loss
//! of quorum.
//!
//! Every operation on a member locks its data directory first. Start reading at [`OfflineMember`] in `inspect`;
//! `replay` applies its log in memory, and `recover` forces a new cluster.

mod ca;
mod former_cluster;
mod initial_state;
mod inspect;
mod old_files;
mod recover;
mod recovered_access;
mod replaced_clusters;
mod replay;
mod revision_bump;
mod snapshot_hash;
mod status;
mod summary;

pub use kvorum_storage::temp_file::new_path as temp_file;
pub use kvorum_storage::verify::{VerifyReport, verify};

pub use ca::has_cluster_ca;
pub(crate) use former_cluster::former_cluster_writes;
pub(crate) use initial_state::conf_state;
pub use initial_state::initial_metadata;
pub(crate) use inspect::OfflineMember;
pub use inspect::{MemberFilesSummary, inspect};
pub use kvorum_core::raft_log::LogPosition;
pub use old_files::keep_ended_access;
pub(crate) use old_files::{OldFiles, left_state_path};
pub use recover::{
    ForceNewClusterOptions, ForcedCluster, RECOVERY_RECORD, force_new_cluster, remove_other_members,
};
pub(crate) use replaced_clusters::{REPLACED_CLUSTERS_RECORD, ReplacedCluster};
pub(crate) use replay::Replay;
pub(crate) use revision_bump::bump_above;
pub(crate) use snapshot_hash::canonical_record;
pub use snapshot_hash::{file_hash, snapshot_hash};
pub use status::{PLACEHOLDER, check_snapshot, is_database_copy, is_placeholder};
pub(crate) use status::{open, reject_database_copy};
pub use summary::{SnapshotStatus, snapshot_status};

use kvorum_storage::{DataDirError, StorageError};

/// Error of an offline operation.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    /// The data requires a feature level that this build does not support.
    #[error(transparent)]
    Unsupported(#[from] kvorum_core::feature_level::Unsupported),
    /// The data directory is unusable.
    #[error(transparent)]
    Directory(#[from] DataDirError),
    /// An I/O error occurred, or the data is corrupt.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The request is invalid or would lose data.
    #[error("{0}")]
    Rejected(String),
    /// Reading the changes after a snapshot failed.
    #[error(transparent)]
    Changes(Box<dyn std::error::Error + Send + Sync>),
    /// The directory contains no state.
    #[error(
        "the state store contains no voters: this member has never joined its cluster, or has lost state.redb"
    )]
    NeverStarted,
}

pub(crate) fn rejected(reason: impl Into<String>) -> OfflineError {
    OfflineError::Rejected(reason.into())
}

pub(crate) fn random() -> Result<u64, OfflineError> {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes)
        .map_err(|e| rejected(format!("failed to generate random bytes: {e}")))?;
    Ok(u64::from_be_bytes(bytes))
}
