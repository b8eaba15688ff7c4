//! Errors for invalid Raft state.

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
