//! Reasons for a member to stop on its own. The binary maps each to a log line and an exit code.

use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_core::MemberId;
use kvorum_core::backend::{BackendError, BackendErrorKind};
use kvorum_core::feature_level::Unsupported;
use kvorum_proto::etcdserverpb as pb;

/// Whether the cluster has another voter. A static, because panic hooks have no access to the member.
static HAS_OTHER_VOTERS: AtomicBool = AtomicBool::new(false);

/// Returns `true` if the peers can restore the state of the member that runs in this process.
#[must_use]
pub fn can_be_replaced() -> bool {
    HAS_OTHER_VOTERS.load(Ordering::SeqCst)
}

/// Updates the result of [`can_be_replaced`].
pub(crate) fn note_members(own: MemberId, members: &[pb::Member]) {
    let mut others = members.iter().filter(|m| m.id != own.0);
    HAS_OTHER_VOTERS.store(others.any(|m| !m.is_learner), Ordering::SeqCst);
}

/// Why a member stopped on its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExitReason {
    /// The disk failed. Nothing more is acknowledged.
    DiskFailed(String),
    /// The state is corrupt, and no peer has a copy.
    StateCorrupt(String),
    /// The cluster has removed this member. Its data directory is no longer usable.
    Removed,
    /// The data directory was wiped, is an older copy, or is in use by another process elsewhere. It is unchanged.
    Fenced(String),
    /// A majority of the declared hosts serve a cluster with another CA. The files are intact and unchanged.
    Outvoted,
    /// The log is corrupt. The next start repairs it.
    LogCorrupt(String),
    /// The state of this member is unreliable, so it must be replaced under a new ID.
    ReplacementRequired(String),
    /// The cluster uses a feature that this build does not support. The files are intact.
    Unsupported(Unsupported),
}

impl ExitReason {
    /// Returns the reason for a failed read or write. Peers can replace corrupt data, but not a failing disk.
    pub(crate) fn from_storage_error(error: BackendError, can_be_replaced: bool) -> Self {
        match error.kind {
            BackendErrorKind::Corrupt if can_be_replaced => {
                Self::ReplacementRequired(error.message)
            }
            BackendErrorKind::Corrupt => Self::StateCorrupt(error.message),
            BackendErrorKind::Io => Self::DiskFailed(error.message),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::PathBuf;
    use std::sync::Arc;

    use bytes::Bytes;
    use kvorum_core::Revision;
    use kvorum_core::backend::{FlushMetadata, Record, RecordReader as _};
    use kvorum_storage::data_dir::STATE;
    use kvorum_storage::{
        Disk as _, MemDisk, OpenMode, StateStore, StateStoreOptions, StorageError,
    };

    use super::*;

    const VALUE: &[u8] = b"a value that is easy to find in the file";

    fn open(disk: &MemDisk) -> StateStore {
        let options = StateStoreOptions { cache_bytes: 0 };
        let opened = StateStore::open(Arc::new(disk.clone()), options);
        opened.expect("the store opens").0
    }

    /// Returns the error from reading a record that was corrupted on disk.
    fn corrupt_record_error() -> BackendError {
        let disk = MemDisk::new();
        let revision = Revision::first_of(2);
        let record = Record {
            revision,
            tombstone: false,
            kv: Bytes::from_static(VALUE),
            stamp: Bytes::new(),
        };
        let flushed = open(&disk).flush([record].into_iter(), &FlushMetadata::default());
        flushed.expect("the record is written");

        let store = open(&disk);
        let files = disk.dump();
        let (_, content) = files.iter().find(|f| f.0 == STATE).expect("the file");
        let file = disk.open(STATE, OpenMode::Existing).expect("the file");
        for at in 0..content.len() {
            if content[at..].starts_with(VALUE) {
                file.write_at(at as u64, b"X").expect("a write");
            }
        }

        store.get(revision).expect_err("the checksum is wrong")
    }

    #[test]
    fn is_replaced_only_on_corruption_with_peers() {
        let corrupt = corrupt_record_error();
        let failed = StorageError::Io {
            path: PathBuf::from(STATE),
            op: "read",
            source: Arc::new(io::Error::other("bad sector")),
        };
        let failed = BackendError::from(failed);
        let reason =
            |error: &BackendError, peers| ExitReason::from_storage_error(error.clone(), peers);
        let corruption = corrupt.message.clone();
        let failure = failed.message.clone();
        assert_eq!(
            reason(&corrupt, true),
            ExitReason::ReplacementRequired(corruption.clone())
        );
        assert_eq!(
            reason(&corrupt, false),
            ExitReason::StateCorrupt(corruption)
        );
        assert_eq!(reason(&failed, true), ExitReason::DiskFailed(failure));
    }
}
