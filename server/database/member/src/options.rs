//! Options of a member.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use kvorum_admin_api::settings::LocalSetting;
pub use kvorum_core::compactor::CompactionPolicy;
use kvorum_core::feature_level::FeatureLevel;
use kvorum_core::formation::HostList;
use kvorum_core::start_decision::Declaration;

use crate::auth_tokens::AuthOptions;

/// Bootstrap mode of a member with an empty data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClusterState {
    /// Creates a cluster with all members of the initial cluster.
    #[default]
    New,
    /// Joins a running cluster to which it was added.
    Existing,
}

/// Entry of the initial cluster configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InitialMember {
    /// Name of the member.
    pub name: String,
    /// Peer URLs of the member.
    pub peer_urls: Vec<String>,
}

/// Options of a member. The defaults are etcd's where etcd has them.
#[derive(Clone, Debug)]
pub struct MemberOptions {
    /// Data directory.
    pub data_dir: PathBuf,
    /// Name of the member.
    pub name: String,
    /// Advertised peer URLs, from which the IDs of a new cluster are derived.
    pub peer_urls: Vec<String>,
    /// Advertised client URLs, as returned by `MemberList`.
    pub client_urls: Vec<String>,
    /// Distinguishes the IDs of clusters that have the same URLs.
    pub cluster_token: String,
    /// All initial members; empty for a single-member cluster.
    pub initial_cluster: Vec<InitialMember>,
    /// Behavior with an empty data directory.
    pub cluster_state: ClusterState,
    /// Hosts that form the cluster with a bootstrap secret, if this host is one of them.
    pub declared_hosts: Option<HostList>,
    /// Rejects membership changes that could cause a loss of quorum.
    pub strict_reconfig_check: bool,
    /// Maximum number of learners in the cluster.
    pub learners_max: usize,
    /// As a learner, this member requests its promotion once it has caught up.
    pub auto_promote: bool,
    /// Feature level above which this member does not let the cluster rise.
    pub feature_level_limit: Option<FeatureLevel>,
    /// Logical size in bytes at which puts are rejected: 0 for 2 GiB, negative for no quota.
    pub quota_backend_bytes: i64,
    /// Whether the peer URLs may have belonged to another member, as happens when DHCP reassigns addresses.
    pub may_move: bool,
    /// Automatic compaction.
    pub compaction: CompactionPolicy,
    /// Whether an explicit retention is kept even if writes must be rejected for it, as in etcd.
    pub is_retention_strict: bool,
    /// Maximum number of operations in one transaction.
    pub max_txn_ops: usize,
    /// Maximum size of an encoded request, in bytes.
    pub max_request_bytes: usize,
    /// Interval between heartbeats; also the length of a Raft tick.
    pub heartbeat_interval: Duration,
    /// Time without a leader after which a member becomes a candidate.
    pub election_timeout: Duration,
    /// Shortest silence after which a majority replaces its leader ahead of the election timeout; `None` for never.
    pub silence_min: Option<Duration>,
    /// Interval between progress notifications of a watcher without events.
    pub watch_progress_interval: Duration,
    /// Size of the memory pool, in bytes: for the key index, leases, connections, watchers, requests and the read cache.
    pub pool_bytes: usize,
    /// Size to which the read cache grows if the pool has the memory, in bytes.
    pub read_cache_bytes_max: usize,
    /// Memory for recently written records after they were flushed, in bytes.
    pub recent_bytes: usize,
    /// Memory for pages of the state store, in bytes.
    pub page_cache_bytes: usize,
    /// Memory outside the pool for the buffers of streams, such as queued watch events, in bytes. Small calls get as much.
    pub buffer_bytes: usize,
    /// Number of threads that serve clients. The sizes above leave memory for that many.
    pub io_threads: usize,
    /// Size of the key index at which puts are rejected, in bytes. History is compacted earlier if the policy allows it.
    pub index_bytes_max: usize,
    /// Whether the keys and leases of each application are limited to a share. etcd has no such limit.
    pub has_shares: bool,
    /// Size of the key index in bytes above which the member does not start, because the host lacks the memory.
    pub index_bytes_fatal: usize,
    /// Amount of unflushed data in bytes above which proposals are delayed.
    pub unflushed_bytes_max: usize,
    /// Size that log segments grow to under load, in bytes.
    pub log_segment_bytes: u64,
    /// Interval between scrubs of all stored data; zero disables them.
    pub scrub_interval: Duration,
    /// User authentication.
    pub auth: AuthOptions,
    /// Cluster settings that this member's own configuration overrides, by name. Unless they are listed here,
    /// `quota_backend_bytes` and `compaction` are only defaults.
    pub local_settings: BTreeMap<String, LocalSetting>,
}

impl Default for MemberOptions {
    fn default() -> Self {
        Self {
            data_dir: PathBuf::from("default.kvorum"),
            name: "default".into(),
            peer_urls: vec!["http://localhost:2380".into()],
            client_urls: vec!["http://localhost:2379".into()],
            cluster_token: "kvorum-cluster".into(),
            initial_cluster: Vec::new(),
            declared_hosts: None,
            cluster_state: ClusterState::New,
            strict_reconfig_check: true,
            learners_max: 1,
            auto_promote: false,
            feature_level_limit: None,
            quota_backend_bytes: 0,
            may_move: false,
            compaction: CompactionPolicy::Never,
            is_retention_strict: false,
            max_txn_ops: 128,
            max_request_bytes: 1_572_864,
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_millis(1000),
            silence_min: None,
            watch_progress_interval: Duration::from_secs(600),
            pool_bytes: 1 << 30,
            read_cache_bytes_max: 128 << 20,
            recent_bytes: 16 << 20,
            page_cache_bytes: 32 << 20,
            buffer_bytes: 32 << 20,
            io_threads: 2,
            index_bytes_max: usize::MAX,
            has_shares: true,
            index_bytes_fatal: usize::MAX,
            unflushed_bytes_max: 128 << 20,
            log_segment_bytes: 32 << 20,
            scrub_interval: Duration::from_secs(3600),
            auth: AuthOptions::default(),
            local_settings: BTreeMap::new(),
        }
    }
}

/// etcd's default quota.
pub(crate) const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;

impl MemberOptions {
    /// Returns the part of this host in a declared cluster.
    pub(crate) fn declaration(&self) -> Declaration {
        self.declared_hosts
            .as_ref()
            .map_or(Declaration::None, HostList::declaration)
    }

    /// Returns the configured quota, in bytes. A cluster setting may replace it.
    #[must_use]
    pub fn quota_bytes(&self) -> i64 {
        match self.quota_backend_bytes {
            0 => DEFAULT_QUOTA_BYTES.cast_signed(),
            n if n < 0 => i64::MAX,
            n => n,
        }
    }

    /// Returns the election timeout in ticks of one heartbeat interval, at least 2.
    pub(crate) fn election_ticks(&self) -> usize {
        let ticks = self.election_timeout.as_millis() / self.heartbeat_interval.as_millis().max(1);
        usize::try_from(ticks).unwrap_or(10).max(2)
    }

    /// Returns the proposal timeout: 5 s for disk and network, plus two election timeouts.
    pub(crate) fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout
    }
}
