//! Status of one member: identity, Raft state, storage and load.

use kvorum_types::{ClusterId, MemberId};
use serde::{Deserialize, Serialize};

use crate::health_check::HealthCheck;
use crate::health_summary::Severity;
use crate::{Alarm, ErrorRate, LatencyQuantiles, RequestRates};

/// Data of the Overview page, without the history of the charts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Overview {
    /// Identity of the responding member.
    pub identity: MemberIdentity,
    /// Raft status.
    pub raft: RaftStatus,
    /// Members of the cluster, sorted by name.
    pub members: Vec<MemberStatus>,
    /// Feature level of the cluster.
    pub feature_level: FeatureLevelStatus,
    /// Active alarms.
    pub alarms: Vec<Alarm>,
    /// Health checks of the cluster that are failing or unknown, most urgent first. Some are visible only to root.
    pub checks: Vec<HealthCheck>,
    /// Worst severity among the warnings and critical checks that the caller may not see; `None` if there are none.
    #[serde(default)]
    pub hidden_severity: Option<Severity>,
    /// Metrics of this second.
    pub now: MetricsSample,
}

/// Identity of the responding member. Constant while the process runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MemberIdentity {
    /// Configured name of the cluster, or one that is derived from its CA or, without one, from its ID.
    pub cluster_name: String,
    /// True if the configuration lists the hosts of a declared cluster, so that an empty host replaces its member by itself.
    #[serde(rename = "is_in_fleet")]
    pub is_declared: bool,
    /// Cluster ID.
    pub cluster_id: ClusterId,
    /// Member ID.
    pub member_id: MemberId,
    /// Configured name of the member.
    pub member_name: String,
    /// Version of the server.
    pub version: String,
    /// Start time of the process, in Unix milliseconds.
    pub started_unix_ms: u64,
}

/// Raft status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RaftStatus {
    /// ID of the leader; `None` if there is none.
    pub leader_id: Option<MemberId>,
    /// Name of the leader; empty if there is none.
    pub leader_name: String,
    /// True if the responding member is the leader.
    pub is_leader: bool,
    /// Current term.
    pub term: u64,
    /// Number of voters.
    pub voters: u32,
    /// Number of learners.
    pub learners: u32,
    /// Effective election timeout of the responding member, in milliseconds. A slow disk or link lengthens it.
    pub election_timeout_ms: u64,
    /// Election timeout in the member's settings, in milliseconds.
    pub configured_election_timeout_ms: u64,
}

/// Status of a cluster member, as seen by the responding member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MemberStatus {
    /// Member ID.
    pub id: MemberId,
    /// Name of the member; empty until its first start.
    pub name: String,
    /// Role in the cluster.
    pub role: MemberRole,
    /// True for an arbiter, which serves no clients. Like any voter it starts as a learner, and may lead briefly.
    pub is_arbiter: bool,
    /// True for the responding member.
    pub is_self: bool,
    /// Time since which the member has not been online, in Unix milliseconds: its last message, the start of the
    /// responding member if there was none, or the start of its stalled write. `None` while the member responds, follows
    /// the same leader, and completes its log writes.
    pub unreachable_since_unix_ms: Option<u64>,
    /// True if the member responds, but is not online because a write to its log has been pending for 10 seconds.
    #[serde(default)]
    pub is_disk_stalled: bool,
    /// True if `is_disk_stalled` is, and the member has reported a lack of space as the reason.
    #[serde(default)]
    pub is_disk_full: bool,
    /// True if the member responds, but is not online because it does not follow the responding member's leader.
    #[serde(default)]
    pub is_cut_off: bool,
    /// Leader that the member follows; `None` if it has none, or does not respond.
    #[serde(default)]
    pub leader_id: Option<MemberId>,
    /// True if the member has corrupt files, and waits until a quorum of the others replaces it.
    #[serde(default)]
    pub is_awaiting_replacement: bool,
    /// True if a server responds at the member's address, but one side rejects the other's certificate.
    #[serde(default)]
    pub is_untrusted: bool,
    /// True if the member is not connected, and the declared host with its name has another bootstrap secret.
    #[serde(default)]
    pub has_other_secret: bool,
    /// Committed log entries that it has yet to apply; `None` if unknown.
    pub entries_behind: Option<u64>,
    /// Client URLs.
    pub client_urls: Vec<String>,
    /// Peer URLs.
    pub peer_urls: Vec<String>,
    /// Version of kvorum when the member was last connected; `None` if unknown.
    pub version: Option<String>,
    /// Highest feature level that this version supports; `None` if unknown.
    pub feature_level_max: Option<u32>,
}

/// Feature level of a cluster: the replicated number that gates new commands and formats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FeatureLevelStatus {
    /// Current level.
    pub level: u32,
    /// Higher level that all members support, during its waiting period.
    pub next_level: Option<u32>,
    /// Remaining waiting period, in milliseconds. It elapses only while all members are connected.
    pub remaining_ms: Option<u64>,
}

impl FeatureLevelStatus {
    /// Returns what an administrator must know before a cluster rises above this level, if anything.
    #[must_use]
    pub const fn notice(self) -> Option<&'static str> {
        if self.level >= 3 {
            return None;
        }
        Some(
            "From feature level 3 on, the default retention keeps about 64 MiB of history, or as much as the live data, \
             and older history is compacted. To keep more, set a retention first, such as with `kvorum config set \
             auto-compaction-retention=720h`. That immediately compacts the history that is older than the period.",
        )
    }
}

/// Role of a member in its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum MemberRole {
    /// Voter that accepts proposals.
    Leader,
    /// Voter that follows the leader.
    #[default]
    Follower,
    /// Member without a vote.
    Learner,
}

/// Metrics of one second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MetricsSample {
    /// True until the member has caught up after its start. The values of the store are outdated until then.
    pub is_starting: bool,
    /// Time of the sample, in Unix milliseconds.
    pub unix_ms: u64,
    /// Size and revisions of the store.
    pub store: StoreStatus,
    /// Commit index.
    pub commit_index: u64,
    /// Applied index.
    pub applied_index: u64,
    /// Puts applied per second.
    pub puts_per_s: f64,
    /// Successful reads of the store per second on this member.
    pub gets_per_s: f64,
    /// Requests, errors and watchers of all members.
    pub cluster: ClusterActivity,
    /// Number of watchers on this member.
    pub watchers: u64,
    /// Number of leases.
    pub leases: u64,
    /// Duration of log syncs; `None` if there were none in this second.
    pub sync: Option<LatencyQuantiles>,
    /// Time from commit to apply of an entry; `None` if there were none in this second.
    pub apply: Option<LatencyQuantiles>,
}

/// Sum of the latest one-second metrics of the members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ClusterActivity {
    /// Number of members included. Unreachable members are not.
    pub members: u32,
    /// Successful requests per second.
    pub requests: RequestRates,
    /// Failed requests per second.
    pub errors_per_s: f64,
    /// Most frequent status code of the failed requests.
    pub top_error: Option<ErrorRate>,
    /// Number of watchers.
    pub watchers: u64,
}

/// Size and revisions of the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StoreStatus {
    /// Latest revision.
    pub revision: i64,
    /// Compact revision; −1 if the store was never compacted.
    pub compact_revision: i64,
    /// Time back to which the history reaches, in Unix milliseconds; `None` if no change has a time.
    pub history_start_unix_ms: Option<u64>,
    /// Number of keys.
    pub keys: u64,
    /// Logical size, in bytes.
    pub db_size: u64,
    /// Used part of the logical size, in bytes.
    pub db_size_in_use: u64,
    /// Size above which writes are rejected, in bytes; 0 for no limit.
    pub quota_bytes: u64,
    /// What determines the quota.
    #[serde(default)]
    pub quota_source: QuotaSource,
}

/// What determines the quota of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum QuotaSource {
    /// The default of 2 GiB.
    #[default]
    Default,
    /// The setting `quota-backend-bytes`.
    Setting,
    /// A disk that is too small for the default. The quota is a fifth of it, unless the store was already larger.
    Disk(QuotaDisk),
}

/// The smallest disk of all voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct QuotaDisk {
    /// The voter that has it.
    pub member_id: MemberId,
    /// Size of the file system of its data directory, in bytes.
    pub size_bytes: u64,
}
