//! Errors for invalid Raft state and for rejected peer messages.

/// Invalid stored Raft state, configuration change or node options.
#[derive(Debug, thiserror::Error)]
pub enum RaftStateError {
    /// A configuration or configuration change is not valid protobuf.
    #[error("failed to decode Raft configuration: {0}")]
    Decode(prost::DecodeError),
    /// A configuration change has an unknown type.
    #[error("unknown Raft configuration change type {0}")]
    UnknownChangeType(i32),
    /// A joint configuration change has an unknown transition.
    #[error("unknown Raft configuration change transition {0}")]
    UnknownTransition(i32),
    /// The log does not continue where the state store ends.
    #[error(
        "the log starts at entry {first} but the state store ends at {applied}: the entries in between are missing"
    )]
    LogGap {
        /// Index of the first entry in the log.
        first: u64,
        /// Applied index of the state store.
        applied: u64,
    },
    /// An unapplied entry has a lower term than the last applied one.
    #[error(
        "log entry {index} has term {term}, but the state store has applied term {applied_term}: they belong to \
         different members"
    )]
    TermMismatch {
        /// Index of the entry.
        index: u64,
        /// Term of the entry.
        term: u64,
        /// Applied term of the state store.
        applied_term: u64,
    },
    /// The Raft library rejected the options, the state or the change.
    #[error(transparent)]
    Raft(#[from] raft::Error),
}

/// Reason to reject a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The message is invalid; a correct peer would never send it.
    #[error("{0}")]
    Malformed(String),
    /// The leader relies on entries that this member has acknowledged but no longer has.
    #[error(
        "the leader expects {expected} log entries on this member, but the log ends at {last}: the data directory was \
         wiped or replaced by an older one"
    )]
    LostEntries {
        /// Commit index sent by the leader.
        expected: u64,
        /// Index of the last entry in this member's log.
        last: u64,
    },
    /// The leader has a different entry at an index that is committed here.
    #[error(
        "the leader has a conflicting entry at committed index {index}: the data directory belongs to another history \
         of this cluster"
    )]
    Conflict {
        /// Index of the entry.
        index: u64,
    },
    /// A peer has recorded a different incarnation for this member.
    #[error(
        "member {by:x} reports that this member has lost its data: the data directory was emptied or replaced"
    )]
    OwnDataLost {
        /// ID of the peer.
        by: u64,
    },
    /// The sender has lost its data since it last ran. It is notified.
    #[error("the sender has lost its data and must be replaced")]
    SenderDataLost,
    /// A snapshot has a feature level that this build does not support.
    #[error(transparent)]
    Unsupported(#[from] crate::feature_level::Unsupported),
    /// A snapshot is being installed. The peer will resend the message.
    #[error("a snapshot is being installed")]
    InstallingSnapshot,
}

pub(super) fn malformed(reason: impl Into<String>) -> MessageError {
    MessageError::Malformed(reason.into())
}
