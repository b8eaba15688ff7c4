//! Work on the files of a stopped member: restoring snapshots, inspecting files, forcing a new cluster,
//! converting from and to the files of etcd.
//!
//! Every operation locks the data directory first.

mod access_control;
mod ca;
mod etcd;
mod initial_cluster;
mod initial_state;
mod inspect;
mod recover;
mod replay;
mod restore;
mod snapshot_hash;
mod status;

pub use kvorum_etcd_files::wal::FIRST_WAL_FILE;
pub use kvorum_storage::data_dir::RESTORING;
pub use kvorum_storage::temp_file::new_path as temp_file;
pub use kvorum_storage::verify::{VerifyReport, verify};

pub use access_control::{AccessRows, LaterAccess};
pub use ca::has_cluster_ca;
pub use etcd::{ConvertedMember, StoppedEtcd, convert_to_etcd};
pub use initial_cluster::{InitialCluster, parse_initial_cluster};
pub use initial_state::initial_metadata;
pub use inspect::{LogPosition, MemberFilesSummary, inspect};
pub use recover::{ForceNewClusterOptions, ForcedCluster, force_new_cluster, remove_other_members};
pub use restore::{
    LaterChanges, NextChanges, RestoreOptions, RestoredMember, abandon_restore, begin_restore,
    check_empty, restore, restore_with,
};
pub use snapshot_hash::{StoreHash, file_hash, snapshot_hash};
pub(crate) use status::read_status;
pub use status::{PLACEHOLDER, SnapshotStatus, check_snapshot, is_placeholder, snapshot_status};

use kvorum_storage::{DataDirError, StorageError};

/// Reason for which an offline operation failed.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    /// The data was written by a version that this build cannot replace.
    #[error(transparent)]
    Unsupported(#[from] kvorum_core::feature_level::Unsupported),
    /// The data directory is unusable.
    #[error(transparent)]
    Directory(#[from] DataDirError),
    /// The disk failed or its data is damaged.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The request is invalid or would lose data.
    #[error("{0}")]
    Refused(String),
    /// The directory contains no state.
    #[error("the state store contains no voters: this member has never been part of its cluster")]
    NeverStarted,
}

fn refused(why: impl Into<String>) -> OfflineError {
    OfflineError::Refused(why.into())
}

fn random() -> Result<u64, OfflineError> {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes)
        .map_err(|e| refused(format!("the system provides no random numbers: {e}")))?;
    Ok(u64::from_be_bytes(bytes))
}
