//! Names of etcd's buckets and the encoding of their keys and values.

use bytes::Bytes;
use kvorum_core::types::Revision;
use kvorum_proto::authpb::{Role, User};
use kvorum_storage::StorageError;
use serde::{Deserialize, Serialize};

pub(super) const ALARM: &[u8] = b"alarm";
pub(super) const AUTH: &[u8] = b"auth";
pub(super) const AUTH_ROLES: &[u8] = b"authRoles";
pub(super) const AUTH_USERS: &[u8] = b"authUsers";
pub(super) const CLUSTER: &[u8] = b"cluster";
pub(super) const KEY: &[u8] = b"key";
pub(super) const LEASE: &[u8] = b"lease";
pub(super) const MEMBERS: &[u8] = b"members";
pub(super) const MEMBERS_REMOVED: &[u8] = b"members_removed";
pub(super) const META: &[u8] = b"meta";
/// Bucket with the cluster CA. Specific to kvorum; etcd ignores it.
pub(super) const CA: &[u8] = b"kvorumCa";
/// Bucket with the times and users of the revisions. Specific to kvorum, too.
pub(super) const STAMPS: &[u8] = b"kvorumStamps";

pub(super) const AUTH_REVISION: &[u8] = b"authRevision";
pub(super) const AUTH_ENABLED: &[u8] = b"authEnabled";
pub(super) const CLUSTER_VERSION: &[u8] = b"clusterVersion";
pub(super) const CONF_STATE: &[u8] = b"confState";
pub(super) const CONSISTENT_INDEX: &[u8] = b"consistent_index";
pub(super) const FINISHED_COMPACT: &[u8] = b"finishedCompactRev";
pub(super) const SCHEDULED_COMPACT: &[u8] = b"scheduledCompactRev";
pub(super) const STORAGE_VERSION: &[u8] = b"storageVersion";
pub(super) const TERM: &[u8] = b"term";

const REVISION_BYTES: usize = 17;
const SEPARATOR: u8 = b'_';
const TOMBSTONE: u8 = b't';

/// Raft configuration, with the field names of etcd's JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfState {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub voters: Vec<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub learners: Vec<u64>,
    /// Voters of the outgoing configuration during a joint consensus.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub voters_outgoing: Vec<u64>,
    /// Voters that become learners when the joint consensus ends.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub learners_next: Vec<u64>,
    /// True if Raft leaves the joint consensus automatically.
    #[serde(default)]
    pub auto_leave: bool,
}

/// Cluster member, with the field names of etcd's JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdMember {
    pub id: u64,
    #[serde(rename = "peerURLs", default)]
    pub peer_urls: Vec<String>,
    #[serde(
        rename = "isLearner",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub is_learner: bool,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(rename = "clientURLs", default, skip_serializing_if = "Vec::is_empty")]
    pub client_urls: Vec<String>,
}

/// Tables of a snapshot other than keys and leases.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SnapshotTables {
    /// Index of the last applied entry.
    pub consistent_index: u64,
    /// Term of the last applied entry.
    pub term: u64,
    pub conf_state: Option<ConfState>,
    /// Revision of the last requested compaction.
    pub scheduled_compact: Option<i64>,
    /// Revision of the last completed compaction.
    pub finished_compact: Option<i64>,
    /// Version of the storage schema, such as `3.6.0`; `None` before etcd 3.6.
    pub storage_version: Option<String>,
    /// Cluster version, such as `3.6.0`.
    pub cluster_version: Option<String>,
    pub members: Vec<EtcdMember>,
    /// IDs of removed members, which must not be reused.
    pub members_removed: Vec<u64>,
    /// Active alarms: member ID and alarm type.
    pub alarms: Vec<(u64, i32)>,
    /// Auth revision: incremented by each change of users, roles or permissions; 1 initially.
    pub auth_revision: u64,
    pub auth_enabled: bool,
    /// Users. [`super::read_snapshot`] passes them to its callback instead.
    pub users: Vec<User>,
    /// Roles. Treated like `users`.
    pub roles: Vec<Role>,
    /// kvorum's own metadata rows: the cluster CA and the cluster settings, with encrypted secrets.
    pub native_rows: Vec<(String, Bytes)>,
}

/// Encodes a revision as a key: main, `_`, sub, and `t` for a tombstone.
pub(super) fn revision_key(revision: Revision, tombstone: bool) -> Vec<u8> {
    let mut key = Vec::with_capacity(REVISION_BYTES + 1);
    key.extend_from_slice(&revision.main.to_be_bytes());
    key.push(SEPARATOR);
    key.extend_from_slice(&u64::from(revision.sub).to_be_bytes());
    if tombstone {
        key.push(TOMBSTONE);
    }
    key
}

/// Decodes the revision in a key; the flag is true for a tombstone. Revision 0 is valid: a compaction at revision 0 is
/// allowed.
pub(super) fn read_revision(key: &[u8]) -> Option<(Revision, bool)> {
    let (fixed, mark) = key.split_at_checked(REVISION_BYTES)?;
    let tombstone = match mark {
        [] => false,
        [TOMBSTONE] => true,
        _ => return None,
    };

    let (main, rest) = fixed.split_at_checked(8)?;
    let (separator, sub) = rest.split_first()?;
    if *separator != SEPARATOR {
        return None;
    }

    let main = i64::from_be_bytes(main.try_into().ok()?);
    let sub = u32::try_from(u64::from_be_bytes(sub.try_into().ok()?)).ok()?;
    (main >= 0).then_some((Revision { main, sub }, tombstone))
}

/// Encodes as JSON. Escapes `<`, `>` and `&`, as Go does.
pub(super) fn json(value: &impl Serialize) -> Result<Vec<u8>, StorageError> {
    let text = serde_json::to_string(value)
        .map_err(|e| {
            StorageError::OutOfOrder(format!("failed to encode snapshot metadata as JSON: {e}"))
        })?
        .replace('<', "\\u003c")
        .replace('>', "\\u003e");
    Ok(text.replace('&', "\\u0026").into_bytes())
}
