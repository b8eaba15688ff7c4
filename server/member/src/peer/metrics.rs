//! Metrics of the peer transport, with etcd's names.

use std::time::Instant;

use kvorum_core::MemberId;
use prometheus::{GaugeVec, HistogramVec, IntCounterVec, Registry};

use crate::metrics::families::{ExponentialBuckets, counters, gauges, histograms};

/// All metrics of the transport, by peer.
pub(crate) struct PeerMetrics {
    /// By this member and peer, as `disconnected`.
    pub(crate) active: GaugeVec,
    pub(crate) disconnected: IntCounterVec,
    pub(crate) received_bytes: IntCounterVec,
    pub(crate) received_failures: IntCounterVec,
    pub(crate) sent_bytes: IntCounterVec,
    pub(crate) sent_failures: IntCounterVec,
    pub(crate) round_trip: HistogramVec,
    pub(crate) sent_snapshots: SnapshotMetrics,
    pub(crate) received_snapshots: SnapshotMetrics,
}

/// Metrics of the snapshots in one direction.
#[derive(Clone)]
pub(crate) struct SnapshotMetrics {
    success: IntCounterVec,
    failures: IntCounterVec,
    inflight: GaugeVec,
    seconds: HistogramVec,
}

/// Returns the label of a member.
pub(crate) fn label(id: MemberId) -> [String; 1] {
    [format!("{:x}", id.0)]
}

impl PeerMetrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        let pair = ["Local", "Remote"];
        let from = ["From"];
        let to = ["To"];
        let counted = |name: &str, help: &str, labels: &[&str]| {
            counters(registry, &format!("etcd_network_{name}"), help, labels)
        };
        let connected = "1 while a peer is connected, 0 while it is not.";
        let round_trip = "etcd_network_peer_round_trip_time_seconds";
        let seconds = ExponentialBuckets(0.0001, 16).bounds();
        let pinged = "How long a ping took to a peer and back.";

        Self {
            active: gauges(registry, "etcd_network_active_peers", connected, &pair),
            disconnected: counted("disconnected_peers_total", "Lost peers.", &pair),
            received_bytes: counted("peer_received_bytes_total", "Bytes from peers.", &from),
            received_failures: counted("peer_received_failures_total", "Bad streams.", &from),
            sent_bytes: counted("peer_sent_bytes_total", "Bytes to peers.", &to),
            sent_failures: counted("peer_sent_failures_total", "Dropped messages.", &to),
            round_trip: histograms(registry, round_trip, pinged, seconds, &to),
            sent_snapshots: SnapshotMetrics::new(registry, "send", "To"),
            received_snapshots: SnapshotMetrics::new(registry, "receive", "From"),
        }
    }
}

impl SnapshotMetrics {
    fn new(registry: &Registry, direction: &str, end: &str) -> Self {
        let name = |metric: &str| format!("etcd_network_snapshot_{direction}_{metric}");
        let counted = |metric: &str, help: &str| counters(registry, &name(metric), help, &[end]);
        let inflight = name("inflights_total");
        let seconds = name("total_duration_seconds");
        let bounds = ExponentialBuckets(0.1, 10).bounds();

        Self {
            success: counted("success", "Snapshots that arrived."),
            failures: counted("failures", "Snapshots that did not arrive."),
            inflight: gauges(registry, &inflight, "Snapshots on their way.", &[end]),
            seconds: histograms(registry, &seconds, "Time until arrival.", bounds, &[end]),
        }
    }

    pub(crate) fn start(&self, end: MemberId) -> SnapshotTimer {
        self.inflight.with_label_values(&label(end)).inc();
        SnapshotTimer {
            metrics: self.clone(),
            end: label(end),
            begin: Instant::now(),
            is_complete: false,
        }
    }
}

/// Measures one transfer, which has failed unless `is_complete` is set before this is dropped.
pub(crate) struct SnapshotTimer {
    metrics: SnapshotMetrics,
    end: [String; 1],
    begin: Instant,
    pub(crate) is_complete: bool,
}

impl Drop for SnapshotTimer {
    fn drop(&mut self) {
        let metrics = &self.metrics;
        let end = &self.end;
        metrics.inflight.with_label_values(end).dec();
        if self.is_complete {
            metrics.success.with_label_values(end).inc();
            let seconds = self.begin.elapsed().as_secs_f64();
            metrics.seconds.with_label_values(end).observe(seconds);
        } else {
            metrics.failures.with_label_values(end).inc();
        }
    }
}
