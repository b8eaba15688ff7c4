//! Member metrics: etcd's Prometheus metrics and the console's statistics.
//!
//! Recording a measurement is a few relaxed atomic additions and never blocks. Values that are part of the member's
//! state are not stored here but read at scrape time; see [`super::collector`].

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvorum_core::mvcc::OpCounts;
use kvorum_storage::{AppendStats, FlushStats};
use prometheus::{GaugeVec, Histogram, HistogramVec, IntCounter, IntGauge, Registry};

use crate::metrics::apply::ApplyMetrics;
use crate::metrics::commit_timeline::CommitMetrics;
use crate::metrics::families::{ExponentialBuckets, counter, gauge, gauges, histogram, histograms};
use crate::metrics::latency::LatencyHistogram;

/// Counters and latencies of a member.
pub struct MemberMetrics {
    pub registry: Registry,
    pub(crate) writes: AtomicU64,
    pub(crate) reads: AtomicU64,
    pub(crate) sync: LatencyHistogram,
    pub commits: CommitMetrics,
    pub apply: ApplyMetrics,
    pub ops: OpMetrics,
    pub disk: DiskMetrics,
    pub free_space: FreeSpaceMetrics,
    pub leases: LeaseMetrics,
    pub compaction: CompactionMetrics,
    range_seconds: RangeMetrics,
    pub hash_seconds: Histogram,
    pub hash_rev_seconds: Histogram,
    pub proposals_failed: IntCounter,
    pub leader_changes: IntCounter,
    pub slow_read_indexes: IntCounter,
    pub read_indexes_failed: IntCounter,
    pub events: IntCounter,
}

impl std::fmt::Debug for MemberMetrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MemberMetrics").finish_non_exhaustive()
    }
}

impl MemberMetrics {
    /// Registers the metrics in a registry that may already contain others.
    pub(crate) fn new(registry: &Registry) -> Self {
        register_placeholder_metrics(registry);
        Self {
            writes: AtomicU64::new(0),
            reads: AtomicU64::new(0),
            sync: LatencyHistogram::default(),
            commits: CommitMetrics::default(),
            apply: ApplyMetrics::new(registry),
            ops: OpMetrics::new(registry),
            disk: DiskMetrics::new(registry),
            free_space: FreeSpaceMetrics::new(registry),
            leases: LeaseMetrics::new(registry),
            compaction: CompactionMetrics::new(registry),
            range_seconds: RangeMetrics::new(registry),
            hash_seconds: histogram(
                registry,
                "etcd_mvcc_hash_duration_seconds",
                "Latency of hashing the entire store.",
                ExponentialBuckets(0.01, 15),
            ),
            hash_rev_seconds: histogram(
                registry,
                "etcd_mvcc_hash_rev_duration_seconds",
                "Latency of hashing the store at a revision.",
                ExponentialBuckets(0.01, 15),
            ),
            proposals_failed: counter(
                registry,
                "etcd_server_proposals_failed_total",
                "Total number of failed proposals.",
            ),
            leader_changes: counter(
                registry,
                "etcd_server_leader_changes_seen_total",
                "Total number of leader changes seen.",
            ),
            slow_read_indexes: counter(
                registry,
                "etcd_server_slow_read_indexes_total",
                "Total number of slow read index requests.",
            ),
            read_indexes_failed: counter(
                registry,
                "etcd_server_read_indexes_failed_total",
                "Total number of failed read index requests.",
            ),
            events: counter(
                registry,
                "etcd_debugging_mvcc_events_total",
                "Total number of events sent to watch streams.",
            ),
            registry: registry.clone(),
        }
    }

    pub fn wal_synced(&self, elapsed: Duration, stats: &AppendStats) {
        self.sync.record(elapsed);
        self.disk.wal_fsync.observe(stats.syncing.as_secs_f64());
        self.disk.wal_write.observe(stats.encoding.as_secs_f64());
        let bytes = i64::try_from(stats.bytes).unwrap_or(i64::MAX);
        self.disk.wal_bytes.add(bytes);
    }

    pub fn flushed(&self, elapsed: Duration, stats: &FlushStats) {
        let disk = &self.disk;
        disk.commit.observe(elapsed.as_secs_f64());
        disk.commit_spill.observe(stats.changing.as_secs_f64());
        disk.commit_write.observe(stats.committing.as_secs_f64());
    }

    /// Records the applied writes of one pass of the replica thread.
    pub fn applied(&self, writes: u64) {
        self.writes.fetch_add(writes, Ordering::Relaxed);
    }

    /// Records a range request.
    pub fn record_range(&self, elapsed: Duration, ok: bool) {
        self.range_seconds.record(elapsed, ok);
        self.reads.fetch_add(ok.into(), Ordering::Relaxed);
        self.ops.ranges.inc();
    }

    /// Records a read-only transaction.
    pub fn read_txn(&self, ops: &OpCounts) {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.ops.add(ops);
    }
}

/// Range duration histograms. As in etcd, a series is created by its first request.
struct RangeMetrics {
    family: HistogramVec,
    failed: OnceLock<Histogram>,
    succeeded: OnceLock<Histogram>,
}

impl RangeMetrics {
    fn new(registry: &Registry) -> Self {
        Self {
            family: histograms(
                registry,
                "etcd_server_range_duration_seconds",
                "Latency of range requests on this member, excluding the read index wait.",
                ExponentialBuckets(0.0001, 20).bounds(),
                &["success"],
            ),
            failed: OnceLock::new(),
            succeeded: OnceLock::new(),
        }
    }

    fn record(&self, elapsed: Duration, ok: bool) {
        let (cell, success) = if ok {
            (&self.succeeded, "true")
        } else {
            (&self.failed, "false")
        };
        cell.get_or_init(|| self.family.with_label_values(&[success]))
            .observe(elapsed.as_secs_f64());
    }
}

/// Operations on the store.
pub struct OpMetrics {
    ranges: IntCounter,
    pub puts: IntCounter,
    deletes: IntCounter,
    txns: IntCounter,
    put_bytes: IntGauge,
}

impl OpMetrics {
    fn new(registry: &Registry) -> Self {
        Self {
            ranges: counter(registry, "etcd_mvcc_range_total", "Ranges on this member."),
            puts: counter(registry, "etcd_mvcc_put_total", "Puts on this member."),
            deletes: counter(
                registry,
                "etcd_mvcc_delete_total",
                "Deletes on this member.",
            ),
            txns: counter(
                registry,
                "etcd_mvcc_txn_total",
                "Transactions with more than one operation on this member.",
            ),
            put_bytes: gauge(
                registry,
                "etcd_debugging_mvcc_total_put_size_in_bytes",
                "Total size of the keys and values put on this member.",
            ),
        }
    }

    pub fn add(&self, ops: &OpCounts) {
        let counters = [
            (&self.ranges, ops.ranges),
            (&self.puts, ops.puts),
            (&self.deletes, ops.deletes),
            (&self.txns, ops.txns),
        ];
        for (counter, count) in counters.into_iter().filter(|(_, count)| *count > 0) {
            counter.inc_by(count);
        }

        if ops.put_bytes > 0 {
            let bytes = i64::try_from(ops.put_bytes).unwrap_or(i64::MAX);
            self.put_bytes.add(bytes);
        }
    }
}

/// Raft log and state store.
pub struct DiskMetrics {
    wal_fsync: Histogram,
    wal_write: Histogram,
    wal_bytes: IntGauge,
    commit: Histogram,
    commit_spill: Histogram,
    commit_write: Histogram,
    pub defrag: Histogram,
    pub snapshot: Histogram,
}

impl DiskMetrics {
    fn new(registry: &Registry) -> Self {
        let milliseconds =
            |name: &str, help: &str| histogram(registry, name, help, ExponentialBuckets(0.001, 14));
        Self {
            wal_fsync: milliseconds(
                "etcd_disk_wal_fsync_duration_seconds",
                "Latency of WAL fsync.",
            ),
            wal_write: milliseconds(
                "etcd_disk_wal_write_duration_seconds",
                "Latency of encoding WAL writes.",
            ),
            wal_bytes: gauge(
                registry,
                "etcd_disk_wal_write_bytes_total",
                "Bytes written to the log.",
            ),
            commit: milliseconds(
                "etcd_disk_backend_commit_duration_seconds",
                "Latency of state store commits.",
            ),
            commit_spill: milliseconds(
                "etcd_debugging_disk_backend_commit_spill_duration_seconds",
                "Latency of the in-memory phase of state store commits.",
            ),
            commit_write: milliseconds(
                "etcd_debugging_disk_backend_commit_write_duration_seconds",
                "Latency of the write phase of state store commits.",
            ),
            defrag: histogram(
                registry,
                "etcd_disk_backend_defrag_duration_seconds",
                "Latency of defragmentation.",
                ExponentialBuckets(0.1, 13),
            ),
            snapshot: histogram(
                registry,
                "etcd_disk_backend_snapshot_duration_seconds",
                "Latency of client snapshots.",
                ExponentialBuckets(0.01, 17),
            ),
        }
    }
}

/// Lease counters.
pub struct LeaseMetrics {
    pub granted: IntCounter,
    pub revoked: IntCounter,
    pub renewed: IntCounter,
    pub expired: IntCounter,
    pub ttl: Histogram,
}

impl LeaseMetrics {
    fn new(registry: &Registry) -> Self {
        Self {
            granted: counter(
                registry,
                "etcd_debugging_lease_granted_total",
                "Leases granted.",
            ),
            revoked: counter(
                registry,
                "etcd_debugging_lease_revoked_total",
                "Leases revoked or expired.",
            ),
            renewed: counter(
                registry,
                "etcd_debugging_lease_renewed_total",
                "Renewals, as seen by the leader.",
            ),
            expired: counter(
                registry,
                "etcd_debugging_server_lease_expired_total",
                "Leases expired.",
            ),
            ttl: histogram(
                registry,
                "etcd_debugging_lease_ttl_total",
                "TTLs of granted leases, in seconds.",
                ExponentialBuckets(1.0, 24),
            ),
        }
    }
}

/// Compaction metrics.
pub struct CompactionMetrics {
    pub keys: IntCounter,
    pub last: IntGauge,
    pub index_pause: Histogram,
    pub db_pause: Histogram,
    pub total: Histogram,
}

impl CompactionMetrics {
    fn new(registry: &Registry) -> Self {
        Self {
            keys: counter(
                registry,
                "etcd_debugging_mvcc_db_compaction_keys_total",
                "Records removed by compaction.",
            ),
            last: gauge(
                registry,
                "etcd_debugging_mvcc_db_compaction_last",
                "Unix time of the last compaction.",
            ),
            index_pause: histogram(
                registry,
                "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
                "Duration of each index lock during compaction.",
                ExponentialBuckets(0.5, 14),
            ),
            db_pause: histogram(
                registry,
                "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
                "Duration of each state store pause during compaction.",
                ExponentialBuckets(1.0, 13),
            ),
            total: histogram(
                registry,
                "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
                "Total duration of compactions.",
                ExponentialBuckets(100.0, 14),
            ),
        }
    }
}

/// Registers metrics that etcd always exports but kvorum does not record yet. They stay at 0.
fn register_placeholder_metrics(registry: &Registry) {
    for (name, help) in [
        (
            "etcd_server_heartbeat_send_failures_total",
            "Heartbeats sent late because the leader was overloaded.",
        ),
        (
            "etcd_server_learner_promote_successes",
            "Learners promoted while this member was the leader.",
        ),
    ] {
        let _ = counter(registry, name, help);
    }

    for (name, help) in [
        (
            "etcd_server_snapshot_apply_in_progress_total",
            "1 while a snapshot from the leader is being applied.",
        ),
        (
            "etcd_disk_defrag_inflight",
            "1 while the state store is being rewritten.",
        ),
    ] {
        let _ = gauge(registry, name, help);
    }

    for (name, help, first, count) in [
        (
            "etcd_debugging_disk_backend_commit_rebalance_duration_seconds",
            "Latency of the rebalance phase of state store commits.",
            0.001,
            14,
        ),
        (
            "etcd_debugging_snap_save_marshalling_duration_seconds",
            "Latency of encoding a snapshot file.",
            0.001,
            14,
        ),
        (
            "etcd_debugging_snap_save_total_duration_seconds",
            "Latency of saving a snapshot file.",
            0.001,
            14,
        ),
        (
            "etcd_snap_fsync_duration_seconds",
            "Latency of snapshot file fsync.",
            0.001,
            14,
        ),
        (
            "etcd_snap_db_fsync_duration_seconds",
            "Latency of fsync for a snapshot received from the leader.",
            0.001,
            14,
        ),
        (
            "etcd_snap_db_save_total_duration_seconds",
            "Latency of saving a snapshot received from the leader.",
            0.1,
            10,
        ),
    ] {
        let _ = histogram(registry, name, help, ExponentialBuckets(first, count));
    }
}

/// Metrics of disk space, quota and memory.
#[derive(Debug)]
pub struct FreeSpaceMetrics {
    pub quota_warning: IntGauge,
    pub disk_full: IntGauge,
    pub memory_pool: IntGauge,
    pub memory_used: GaugeVec,
}

impl FreeSpaceMetrics {
    pub fn new(registry: &Registry) -> Self {
        Self {
            quota_warning: gauge(
                registry,
                "kvorum_quota_warning",
                "1 if the database has reached 80% of its quota.",
            ),
            disk_full: gauge(
                registry,
                "kvorum_disk_full",
                "1 while the disk has no space for puts.",
            ),
            memory_pool: gauge(
                registry,
                "kvorum_memory_pool_bytes",
                "Part of the memory limit that keys, leases, clients and requests share.",
            ),
            memory_used: gauges(
                registry,
                "kvorum_memory_used_bytes",
                "Use of the memory pool by keys, leases, clients and requests. For requests, the peak of the last second.",
                &["use"],
            ),
        }
    }
}
