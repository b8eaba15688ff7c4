//! Leases, and the locks and elections built on them.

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
    /// ID, 16 hexadecimal digits.
    pub id: String,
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
    /// ID, in hexadecimal. If it is empty, the member chooses one.
    #[cfg_attr(
        feature = "openapi",
        schema(pattern = "^(0*[1-9a-fA-F][0-9a-fA-F]{0,15})?$")
    )]
    #[serde(default)]
    pub id: String,
}

/// Reference to a lease: the result of a grant, or the target of a renewal or revocation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct LeaseRef {
    /// ID, in hexadecimal.
    #[cfg_attr(
        feature = "openapi",
        schema(pattern = "^0*[1-9a-fA-F][0-9a-fA-F]{0,15}$")
    )]
    pub id: String,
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
    /// Lease of the key, 16 hexadecimal digits.
    pub lease_id: String,
    /// The lease; `None` if it has just expired or has keys that the user may not read.
    pub lease: Option<LeaseSummary>,
}

/// Formats a lease ID as etcdctl does.
#[must_use]
pub fn lease_id_text(id: i64) -> String {
    format!("{id:016x}")
}

/// Parses the ID of a member or a lease; `None` if it is not hexadecimal, or too long.
#[must_use]
pub fn parse_hex_id(text: &str) -> Option<u64> {
    // A sign would be accepted otherwise.
    let is_hex = text.bytes().all(|byte| byte.is_ascii_hexdigit());
    u64::from_str_radix(text, 16).ok().filter(|_| is_hex)
}

/// Parses a lease ID; `None` if it is not hexadecimal, too long, or 0, which means no lease.
#[must_use]
pub fn parse_lease_id(text: &str) -> Option<i64> {
    let id = parse_hex_id(text.trim())?.cast_signed();
    (id != 0).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_id_round_trips() {
        for id in [1, 0x694d_7c85_52fa_d10f, -5] {
            assert_eq!(parse_lease_id(&lease_id_text(id)), Some(id));
        }
        assert_eq!(parse_lease_id(" 7a1B "), Some(0x7a1b));
        for invalid in ["", "0", "+7", "-7", "x", "1694d7c8552fad10f"] {
            assert_eq!(parse_lease_id(invalid), None, "{invalid}");
        }
    }
}
