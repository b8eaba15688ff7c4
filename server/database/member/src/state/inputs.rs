//! Messages to the threads of a member.

use std::time::Instant;

use kvorum_core::raft_log::{Entry, HardState, LogBatch, LogRead, LogRetention};
use kvorum_core::replica::{ReplicaRequest, SnapshotRequest};
use kvorum_core::{Index, StateMachine, Term};
use kvorum_peer::PeerEvent;
use kvorum_storage::{RecordFormat, StagedDatabase, StoredMember};

/// Input of the replica thread.
#[derive(Debug)]
pub(crate) enum ReplicaInput {
    /// Requests collected by one I/O thread, and the time at which it passed them on.
    Requests(Vec<ReplicaRequest>, Instant),
    /// Log batches up to this number are durable.
    Persisted(u64),
    /// The state store contains everything up to this entry.
    Flushed(Index),
    /// The log no longer has the entries up to this one.
    LogReleased(Index),
    /// Result of `StoreInput::ReadLog`.
    LogRead(LogRead, Vec<Entry>),
    /// Message from a peer, or another event of the peer transport.
    Peer(Box<PeerEvent>),
    /// The staged snapshot has replaced the state.
    Installed(Box<StateMachine>, Index),
    /// Finish pending work and stop.
    Stop,
}

/// Input of the log thread.
#[derive(Debug)]
pub(crate) enum LogInput {
    Append(LogBatch),
    Release(LogRelease),
    /// Restart the log after a snapshot.
    Reset(Index, Term, HardState),
    /// The loss with which the log was opened is settled.
    ClearLoss,
    /// The state store has this format durably.
    FollowFormat(RecordFormat),
    Stop,
}

/// Specifies which log segments are no longer needed.
#[derive(Debug)]
pub(crate) struct LogRelease {
    pub(crate) flushed: Index,
    pub(crate) needed: LogRetention,
    /// Budgets for disconnected and for connected peers, in bytes.
    pub(crate) absent_bytes: u64,
    pub(crate) connected_bytes: u64,
}

/// Input of the store thread.
#[derive(Debug)]
pub(crate) enum StoreInput {
    /// Check for data to flush and other due work.
    Wake,
    /// Replace the state with a staged snapshot.
    Install(Box<StagedDatabase>),
    /// Save the member list.
    SaveMembers(Vec<StoredMember>),
    /// Send the complete state to a peer.
    SendSnapshot(Box<SnapshotRequest>),
    /// Read entries from the log for a peer.
    ReadLog(LogRead),
    /// The log has been reset to start after the installed snapshot.
    LogReset(Index),
}
