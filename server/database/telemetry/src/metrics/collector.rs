//! Gauges whose values are read from the member's state when metrics are scraped.

use kvorum_core::MemberId;
use kvorum_core::watch::WatchHub;
use kvorum_proto::etcdserverpb as pb;
use prometheus::{GaugeVec, IntGauge, Registry};

use crate::member_status::MemberStatus;
use crate::metrics::families::{gauge, gauges};

/// Values of one scrape.
pub struct MetricsSnapshot {
    pub member_id: MemberId,
    pub members: Vec<pb::Member>,
    pub status: MemberStatus,
    pub quota_bytes: i64,
    pub is_leader: bool,
    pub is_learner: bool,
    pub auth_revision: u64,
    pub pending: usize,
    pub open_reads: usize,
    pub hubs: WatchCounts,
}

/// Watcher counts of all I/O threads.
#[derive(Default)]
pub struct WatchCounts {
    streams: usize,
    watchers: usize,
    unsynced: usize,
    pending_events: usize,
}

impl WatchCounts {
    pub fn add(&mut self, hub: &WatchHub) {
        self.streams += hub.streams();
        self.watchers += hub.watchers();
        self.unsynced += hub.unsynced();
        self.pending_events += hub.buffered_events();
    }
}

type GaugeFn = fn(&MetricsSnapshot) -> i64;

/// Name, help text and source of each gauge.
const SCRAPED_GAUGES: &[(&str, &str, GaugeFn)] = &[
    (
        "etcd_debugging_auth_revision",
        "Current auth revision.",
        |snapshot| signed(snapshot.auth_revision),
    ),
    (
        "etcd_debugging_mvcc_compact_revision",
        "Revision of the last compaction, or -1 if there was none.",
        |snapshot| snapshot.status.compact_revision,
    ),
    (
        "etcd_debugging_mvcc_current_revision",
        "Current revision of the store.",
        |snapshot| snapshot.status.revision,
    ),
    (
        "etcd_debugging_mvcc_keys_total",
        "Total number of keys.",
        |snapshot| signed(snapshot.status.keys),
    ),
    (
        "etcd_debugging_mvcc_pending_events_total",
        "Number of events waiting to be sent to watchers.",
        |snapshot| count(snapshot.hubs.pending_events),
    ),
    (
        "etcd_debugging_mvcc_slow_watcher_total",
        "Number of unsynced watchers.",
        |snapshot| count(snapshot.hubs.unsynced),
    ),
    (
        "etcd_debugging_mvcc_watch_stream_total",
        "Open watch streams.",
        |snapshot| count(snapshot.hubs.streams),
    ),
    (
        "etcd_debugging_mvcc_watcher_total",
        "Watchers on all streams.",
        |snapshot| count(snapshot.hubs.watchers),
    ),
    (
        "etcd_mvcc_db_open_read_transactions",
        "Number of open read transactions on the state store.",
        |snapshot| count(snapshot.open_reads),
    ),
    (
        "etcd_mvcc_db_total_size_in_bytes",
        "Total size of the database in bytes, including space freed by compaction.",
        |snapshot| snapshot.status.db_size,
    ),
    (
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "Size of the database in use, in bytes.",
        |snapshot| snapshot.status.db_size_in_use,
    ),
    (
        "etcd_server_has_leader",
        "1 if there is a leader.",
        |snapshot| i64::from(snapshot.status.leader != 0),
    ),
    (
        "etcd_server_is_leader",
        "1 if this member is the leader.",
        |snapshot| i64::from(snapshot.is_leader),
    ),
    (
        "etcd_server_is_learner",
        "1 if this member is a learner.",
        |snapshot| i64::from(snapshot.is_learner),
    ),
    (
        "etcd_server_proposals_applied_total",
        "Index of the last applied entry.",
        |snapshot| signed(snapshot.status.applied),
    ),
    (
        "etcd_server_proposals_committed_total",
        "Index of the last committed entry.",
        |snapshot| signed(snapshot.status.committed),
    ),
    (
        "etcd_server_proposals_pending",
        "Number of pending proposals.",
        |snapshot| count(snapshot.pending),
    ),
    (
        "etcd_server_quota_backend_bytes",
        "Backend quota in bytes.",
        |snapshot| snapshot.quota_bytes,
    ),
];

/// etcd's feature gates, set to match kvorum's behavior: remaining lease TTLs are always replicated, and transactions
/// never copy the data they read.
const FEATURES: &[(&str, &str, bool)] = &[
    ("AllAlpha", "ALPHA", false),
    ("AllBeta", "BETA", false),
    ("CompactHashCheck", "ALPHA", false),
    ("InitialCorruptCheck", "ALPHA", false),
    ("LeaseCheckpoint", "ALPHA", true),
    ("LeaseCheckpointPersist", "ALPHA", true),
    ("SetMemberLocalAddr", "ALPHA", false),
    ("StopGRPCServiceOnDefrag", "ALPHA", false),
    ("TxnModeWriteWithSharedBuffer", "BETA", true),
];

/// Gauges with the sources of their values.
pub(crate) struct MetricsCollector {
    scraped: Vec<(IntGauge, GaugeFn)>,
    cluster_version: GaugeVec,
    alarms: GaugeVec,
    known_peers: GaugeVec,
}

impl std::fmt::Debug for MetricsCollector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MetricsCollector").finish_non_exhaustive()
    }
}

impl MetricsCollector {
    pub(crate) fn new(registry: &Registry, member: MemberId) -> Self {
        let id = member.to_string();
        let server_id = gauges(
            registry,
            "etcd_server_id",
            "1 for this member's ID.",
            &["server_id"],
        );
        server_id.with_label_values(&[&id]).set(1.0);

        let features = gauges(
            registry,
            "etcd_server_feature_enabled",
            "1 for each etcd feature gate that is enabled.",
            &["name", "stage"],
        );
        for (name, stage, enabled) in FEATURES {
            let value = f64::from(u8::from(*enabled));
            features.with_label_values(&[*name, *stage]).set(value);
        }

        let scraped = SCRAPED_GAUGES
            .iter()
            .map(|(name, help, read)| (gauge(registry, name, help), *read));
        Self {
            scraped: scraped.collect(),
            cluster_version: gauges(
                registry,
                "etcd_cluster_version",
                "1 for the version that the cluster has agreed on.",
                &["cluster_version"],
            ),
            alarms: gauges(
                registry,
                "etcd_debugging_server_alarms",
                "1 for each raised alarm.",
                &["server_id", "alarm_type"],
            ),
            known_peers: gauges(
                registry,
                "etcd_network_known_peers",
                "1 for each member of the cluster.",
                &["Local", "Remote"],
            ),
        }
    }

    pub(crate) fn refresh(&self, snapshot: &MetricsSnapshot) {
        for (gauge, read) in &self.scraped {
            gauge.set(read(snapshot));
        }

        self.cluster_version.reset();
        if let Some(version) = &snapshot.status.cluster_version {
            // Major and minor version only.
            let major_minor = version.rsplit_once('.').map_or(version.as_str(), |v| v.0);
            self.cluster_version
                .with_label_values(&[major_minor])
                .set(1.0);
        }

        self.alarms.reset();
        for alarm in &snapshot.status.alarms {
            let member = MemberId(alarm.member_id).to_string();
            let kind = alarm.alarm().as_str_name();
            self.alarms
                .with_label_values(&[member.as_str(), kind])
                .set(1.0);
        }

        self.known_peers.reset();
        let local = snapshot.member_id.to_string();
        for member in &snapshot.members {
            let remote = MemberId(member.id).to_string();
            self.known_peers
                .with_label_values(&[&local, &remote])
                .set(1.0);
        }
    }
}

fn count(n: usize) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}

fn signed(n: u64) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}
