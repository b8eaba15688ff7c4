//! Status of a member.

use kvorum_proto::etcdserverpb as pb;

/// Local status of a member; needs no quorum.
#[derive(Clone, Debug, Default)]
pub struct MemberStatus {
    /// Current leader, 0 for none.
    pub leader: u64,
    /// Current term.
    pub term: u64,
    /// Committed index.
    pub committed: u64,
    /// Applied index.
    pub applied: u64,
    /// Index of the last log entry.
    pub last_index: u64,
    /// Term of the last log entry.
    pub last_term: u64,
    /// Current revision.
    pub revision: i64,
    /// Compact revision, or -1 if never compacted.
    pub compact_revision: i64,
    /// Number of existing keys.
    pub keys: u64,
    /// Logical size, in bytes.
    pub db_size: i64,
    /// Logical size in bytes, excluding space freed by compaction.
    pub db_size_in_use: i64,
    /// Effective quota, in bytes; `i64::MAX` if there is none.
    pub quota: i64,
    /// Raised alarms.
    pub alarms: Vec<pb::AlarmMember>,
    /// Whether the cluster version is known.
    pub capable: bool,
    /// Cluster version.
    pub cluster_version: Option<String>,
    /// Open watchers on this member.
    pub watchers: u64,
    /// Number of existing leases.
    pub leases: u64,
    /// Leader changes seen since the member started.
    pub leader_changes: u64,
    /// Seconds since the member started.
    pub uptime_s: u64,
}
