//! Requests of the local client connections and their responses.

use std::sync::Arc;

use kvorum_proto::kvorumpb::{Command, MemberChange};

use crate::auth::AuthInfo;
use crate::command_result::CommandResult;
use crate::error::Error;
use crate::lease::{LeaseReport, LeaseTimeToLive};
use crate::types::{LeaseId, MemberId, RequestId};

/// Request of a client of this member.
#[derive(Clone, Debug)]
pub enum ReplicaRequest {
    /// Command to append to the log. The response goes to its `request_id`.
    Propose(Command),
    /// Renews a lease.
    KeepAlive(RequestId, LeaseId, AuthInfo),
    /// Returns the remaining TTL of a lease, and its keys if the flag is set.
    LeaseTimeToLive(RequestId, LeaseId, bool, AuthInfo),
    /// Returns all leases known to this member.
    Leases(RequestId, AuthInfo),
    /// Returns those of these leases that have no keys on this member.
    UnusedLeases(RequestId, Vec<LeaseId>),
    /// Returns the leases that have an owner on this member.
    LeaseOwners(RequestId),
    /// Returns the leases with these IDs, or those that expire first, limited to leases whose keys the caller may read.
    /// Rejected unless this member is the leader.
    LeaseReport(RequestId, Option<Vec<LeaseId>>, AuthInfo),
    /// Responds once everything acknowledged before the request is visible on this member.
    ReadIndex(RequestId),
    /// Change of the membership. The response goes to its `request_id`.
    ChangeMembership(MemberChange),
    /// Transfers leadership to another member.
    TransferLeader {
        /// ID of the request.
        id: RequestId,
        /// Member that should become leader.
        to: MemberId,
        /// Requesting user; empty for an anonymous client.
        by: String,
    },
    /// Starts a leadership transfer to the voter with the most entries, if there is one. Responds immediately.
    ResignLeadership(RequestId),
    /// Raises the feature level to the highest one that all members support. Rejected unless all are connected.
    RaiseFeatureLevel(RequestId, AuthInfo),
}

/// Response to a `ReplicaRequest`.
#[derive(Clone, Debug)]
pub enum ReplicaResponse {
    /// The command was applied.
    Applied(Result<CommandResult, Error>),
    /// The lease was renewed for this number of seconds; 0 if it does not exist.
    Renewed(i64),
    /// Remaining TTL of a lease.
    LeaseTimeToLive(Option<LeaseTimeToLive>),
    /// IDs of leases.
    Leases(Vec<LeaseId>),
    /// Leases and their owners, by ID.
    LeaseOwners(Vec<(LeaseId, Arc<str>)>),
    /// Overview of the leases.
    LeaseReport(LeaseReport),
    /// Everything acknowledged before the request is visible.
    ReadReady,
    /// The leadership transfer completed or, for `ResignLeadership`, was started.
    LeaderTransferred,
    /// The request was rejected before it was proposed.
    Rejected(Error),
}
