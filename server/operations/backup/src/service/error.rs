//! Errors of the backup service. They are logged and shown in the backup status, and the step is retried.

use kvorum_member::{SnapshotError, StoreHash};
use tokio::task::JoinError;

use crate::backup_target::TargetError;
use crate::format::EncryptionError;
use crate::offline::OfflineError;

/// Failure of a step of the backup service.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Find(#[from] crate::finder::FindError),
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Encryption(#[from] EncryptionError),
    #[error(transparent)]
    Member(#[from] kvorum_member::Error),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Task(#[from] JoinError),
    #[error(transparent)]
    Record(#[from] kvorum_member::RecordError),
    #[error(transparent)]
    Setting(#[from] super::InvalidSetting),
    #[error(transparent)]
    Pki(#[from] kvorum_pki::PkiError),
    #[error("failed to replace the cluster key: {0}")]
    ClusterKey(#[from] kvorum_trust::CaRequestError),
    #[error("the cluster has not saved a backup yet")]
    UnknownFolder,
    #[error("this member has not received the cluster key yet")]
    NoClusterKey,
    #[error(
        "waiting for member {member}, which may have the only copy of unsaved changes: {reason}"
    )]
    AwaitsMember { member: String, reason: String },
    #[error("this member keeps no changes for the backups")]
    NotKeeping,
    #[error("the backup key has changed")]
    KeyChanged,
    #[error("{0}: the content read back differs from what was written")]
    ContentMismatch(String),
    #[error("the snapshot stream ended unexpectedly")]
    EmptySnapshot,
    #[error("failed to hash the store: {0}")]
    StoreHash(kvorum_member::Error),
    #[error("the data disk has no space for a temporary copy of the store; free some space")]
    NoSpace,
    #[error("failed to read back the snapshot: {0}")]
    ReadBack(OfflineError),
    #[error(
        "{location} has hash {hash:08x}, but the store had {:08x} at revision {}: the snapshot was deleted",
        store.hash,
        store.revision
    )]
    HashMismatch {
        location: String,
        hash: u32,
        store: StoreHash,
    },
}

impl BackupError {
    /// Returns `true` if the step was not done because the store needs the disk space.
    pub(super) const fn is_out_of_space(&self) -> bool {
        matches!(self, Self::Target(TargetError::StoreNeedsSpace(_)))
    }
}
