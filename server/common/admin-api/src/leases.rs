//! Leases, and the locks and elections built on them.

use kvorum_types::LeaseId;
use serde::{Deserialize, Serialize};

use crate::{ByteString, ClientOrigin};

/// Leases of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LeaseReport {
    /// Total number of leases.
    pub total: u64,
    /// Number of leases not renewed for more than half their TTL. For users who may not read all keys, this and `keys`
    /// cover only the listed leases.
    pub overdue: u64,
    /// Number of keys that are attached to any lease.
    pub keys: u64,
    /// The requested leases, or those closest to expiry. Leases with keys that the user may not read are omitted.
    pub leases: Vec<LeaseSummary>,
    /// True if there may be more leases to list.
    pub is_truncated: bool,
    /// Members that did not respond. Renewals through them are unknown.
    pub unreachable_members: Vec<String>,
}

/// One lease.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LeaseSummary {
    /// ID of the lease.
    pub id: LeaseId,
    /// Granted TTL, in seconds.
    pub ttl_s: u64,
    /// Remaining TTL, in milliseconds.
    pub remaining_ms: u64,
    /// True if the lease has not been renewed for more than half its TTL. Clients renew after a third.
    pub is_overdue: bool,
    /// Number of attached keys, which are deleted with the lease.
    pub key_count: u64,
    /// The first few attached keys, omitting very long ones.
    pub keys: Vec<ByteString>,
    /// Latest renewal; `None` if no member has recorded one.
    pub renewal: Option<LeaseRenewal>,
}

/// Renewal of a lease.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LeaseRenewal {
    /// Client that renewed it.
    pub client: ClientOrigin,
    /// True if `client` is empty, because it is another user's and this user may not read all keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_client_hidden: bool,
    /// Name of the member that the client was connected to.
    pub member_name: String,
    /// Time since the renewal, in milliseconds.
    pub age_ms: u64,
}

/// Request to grant a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct GrantLeaseRequest {
    /// TTL in seconds. Very short TTLs are raised to the cluster's minimum.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 9_000_000_000i64))]
    pub ttl_s: i64,
    /// ID of the lease. By default, the member chooses one.
    #[serde(default)]
    pub id: Option<LeaseId>,
}

/// Reference to a lease: the result of a grant, or the target of a renewal or revocation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct LeaseRef {
    /// ID of the lease.
    pub id: LeaseId,
}

/// Locks and elections of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LockReport {
    /// Locks and elections, contended ones first, then by name.
    pub locks: Vec<LockSummary>,
    /// True if there are more.
    pub is_truncated: bool,
    /// Members that did not respond. Renewals through them are unknown.
    pub unreachable_members: Vec<String>,
}

/// Lock or election: a queue of keys named `NAME/LEASE`, in which the oldest key is the holder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LockSummary {
    /// Name, as given to `etcdctl lock` or `etcdctl elect`.
    pub name: ByteString,
    /// True for an election: its keys have values.
    pub is_election: bool,
    /// Number of keys in the queue, including the holder's.
    pub queue_length: u64,
    /// Head of the queue: the holder, then the waiters in order.
    pub queue: Vec<LockEntry>,
}

/// Entry in the queue of a lock or election.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LockEntry {
    /// Key of the entry.
    pub key: ByteString,
    /// Start of the value, which is a candidate's proclamation.
    pub value: ByteString,
    /// True if the value is withheld because the key is masked.
    pub is_masked: bool,
    /// Time since the key was created, in seconds; `None` if it is unknown.
    pub age_s: Option<u64>,
    /// Lease of the key.
    pub lease_id: LeaseId,
    /// The lease; `None` if it has just expired or has keys that the user may not read.
    pub lease: Option<LeaseSummary>,
}
