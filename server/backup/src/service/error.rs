//! Errors of the backup service. They are logged and shown in the backup status, and the step is retried.

use std::io;

use kvorum_member::{SnapshotError, StoreHash};
use tokio::task::JoinError;

use crate::format::EncryptionError;
use crate::offline::OfflineError;
use crate::target::TargetError;

#[derive(Debug, thiserror::Error)]
pub(super) enum BackupError {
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
    #[error("the backup target timed out")]
    Timeout,
    #[error("this member does not know the cluster's backup folder yet")]
    UnknownFolder,
    #[error(
        "the backup target already has revision {archived}, but this member is at {revision}: its data directory may \
         be an old copy"
    )]
    TargetAhead { archived: i64, revision: i64 },
    #[error("{0}: the content read back differs from what was written")]
    ContentMismatch(String),
    #[error("the snapshot stream ended unexpectedly")]
    EmptySnapshot,
    #[error("failed to hash the store: {0}")]
    StoreHash(kvorum_member::Error),
    #[error("cannot verify a snapshot: {0}")]
    NoSpace(io::Error),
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
