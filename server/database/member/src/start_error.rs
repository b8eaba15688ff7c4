//! Startup errors.

use kvorum_core::feature_level::Unsupported;
use kvorum_storage::{DataDirError, StorageError};

/// Error that prevents a member from starting.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory is unusable.
    #[error(transparent)]
    Directory(#[from] DataDirError),
    /// The disk failed or its data is corrupt.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// This build cannot run at the feature level of the data directory.
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    /// Log and state store contradict each other.
    #[error("{0}")]
    Recovery(String),
    /// The settings or the cluster do not permit this start.
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    /// The files are corrupt, for this reason, and the member must be replaced under a new ID.
    #[error("{0}")]
    NeedsReplacement(String),
    /// This declared host cannot run on its files, for this reason, and must be readmitted to its cluster.
    #[error("{0}")]
    Unusable(String),
    /// The files of this declared host may be intact, but it has been another host of this or another site. It must be readmitted.
    #[error("they belong to a member with another name or address")]
    OtherHost,
    /// The system denied a required resource.
    #[error("{context}: {source}")]
    System {
        /// Failed operation.
        context: &'static str,
        /// Underlying I/O error.
        source: std::io::Error,
    },
}

impl StartError {
    /// Returns `true` if files of the member are corrupt, as opposed to unreadable at the moment.
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        matches!(self, Self::Storage(error) | Self::Directory(DataDirError::Storage(error)) if error.is_corruption())
    }
}

/// Reason why the settings or the cluster do not permit a start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapError {
    /// The settings contradict each other or the cluster. Uses etcd's message where there is one.
    #[error("{0}")]
    InvalidConfig(String),
    /// No member of the cluster to join has responded. etcd speaks another protocol on its peer port, so it looks like a
    /// member that is down. The first sentence is etcd's.
    #[error(
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs. \
         Check that the other members are running and reachable. If they run etcd, this member cannot join them, \
         because kvorum and etcd use different protocols between members: remove it with `etcdctl member remove`, \
         and switch all members together (see Replace etcd in the manual)"
    )]
    Unreachable,
    /// The member has run before, or the data belongs to another member. The message includes recovery steps.
    #[error("{0}")]
    AlreadyStarted(String),
    /// The cluster has removed this member.
    #[error("{0}")]
    Removed(String),
}
