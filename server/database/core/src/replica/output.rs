//! Work that the replica returns to its caller.

use std::sync::Arc;

use kvorum_proto::kvorumpb::AuditEvent;
use kvorum_proto::kvorumpb::{Command, PeerMessage, RaftMessage};

use super::elections::LeaderElection;
use super::request::ReplicaResponse;
use crate::auth::{AuthEvent, AuthStore};
use crate::mvcc::MvccStore;
use crate::raft_log::{LogBatch, LogRead};
use crate::raft_node::{Leadership, SnapshotMetadata};
use crate::state_machine::ApplyResult;
use crate::types::{MemberId, RequestId};
use crate::watch::EventBatch;

/// How a loss of log entries was settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossOutcome {
    /// This member has every committed entry again.
    Recovered,
    /// No voter has the entries up to this index, which were synced here and may have been acknowledged.
    Lost(u64),
}

/// Class of the connection that a message is sent on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerChannel {
    /// Votes, heartbeats and acknowledgments: small messages that must not wait behind large ones.
    Control,
    /// Entries and forwarded requests.
    Append,
}

/// Message to a peer.
#[derive(Clone, Debug)]
pub struct OutgoingMessage {
    /// ID of the peer.
    pub to: MemberId,
    /// Connection class.
    pub channel: PeerChannel,
    /// Content of the message.
    pub message: PeerMessage,
}

/// Snapshot to send to a peer.
#[derive(Clone, Debug)]
pub struct SnapshotRequest {
    /// ID of the peer.
    pub to: MemberId,
    /// Raft message that accompanies the snapshot. Replace its metadata with that of the snapshot actually sent, which
    /// may be newer.
    pub raft: RaftMessage,
}

/// Difference between the states of the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Divergence {
    /// This member's state differs from the majority's.
    MinorityDiffers {
        /// Index of the entry before which the states were compared.
        index: u64,
    },
    /// The states differ, and no state has a majority.
    NoMajority {
        /// Index of the entry before which the states were compared.
        index: u64,
    },
}

/// Work to be done after a call, in the order of the fields. Drain it before the next call.
#[derive(Debug, Default)]
pub struct ReplicaOutput {
    /// Snapshot that replaces the state and starts a new log. Report it with `on_installed`; later log batches are
    /// returned only then.
    pub install: Option<SnapshotMetadata>,
    /// Log batches to write, in order. Report each with `on_persisted`.
    pub log_batches: Vec<LogBatch>,
    /// Entries to read from the log on disk. Report them with `on_log_read`.
    pub log_read: Option<LogRead>,
    /// Messages to send to peers.
    pub messages: Vec<OutgoingMessage>,
    /// Snapshots to send to peers.
    pub snapshots: Vec<SnapshotRequest>,
    /// Responses to clients of this member.
    pub responses: Vec<(RequestId, ReplicaResponse)>,
    /// Events for watchers, in whole revisions.
    pub events: EventBatch,
    /// New compact revision. Its removals may begin once a flush contains it.
    pub compacted: Option<i64>,
    /// New leader and term, if they changed.
    pub leadership: Option<Leadership>,
    /// Elections observed since the last call, each reported once.
    pub elections: Vec<LeaderElection>,
    /// True if members, alarms, the cluster version, the CA or the console tables changed.
    pub view_changed: bool,
    /// True if this member was removed from the cluster.
    pub removed: bool,
    /// The loss with which this member started is settled. Record that with the log.
    pub loss_outcome: Option<LossOutcome>,
    /// This peer has a later membership that this member's history lacks. This member must be fenced.
    pub forked_from: Option<MemberId>,
    /// Detected difference between the states of the members.
    pub divergence: Option<Divergence>,
}

impl ReplicaOutput {
    pub(super) fn respond(&mut self, id: RequestId, response: ReplicaResponse) {
        self.responses.push((id, response));
    }
}

/// Exclusive access to the store, which is shared with the readers of other threads.
pub trait StoreAccess {
    /// Runs `f` with exclusive access to the store.
    fn with<R>(&self, f: impl FnOnce(&mut MvccStore) -> R) -> R;
}

/// Callbacks for applied commands, used for metrics and auth caches.
pub trait ApplyObserver {
    /// Called before the commands of one entry are applied.
    fn begin(&mut self) {}
    /// Called after each command, while the store is locked. Must be short.
    fn applied(&mut self, _command: &Command, _applied: &ApplyResult) {}
    /// Called after a change of users or roles, while the store is locked, so that no read uses the old permissions.
    fn auth_changed(&mut self, _auth: &Arc<AuthStore>) {}
    /// Called when tokens were issued or revoked.
    fn auth_event(&mut self, _event: &AuthEvent) {}
    /// Called for each event that a log entry adds to the audit log, in order. Those in a snapshot are not reported.
    fn audit_event(&mut self, _event: &AuditEvent) {}
}

/// Observer that does nothing.
impl ApplyObserver for () {}
