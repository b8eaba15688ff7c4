//! Metrics of the peer transport, with etcd's names.

use std::time::Instant;

use kvorum_core::MemberId;
use kvorum_telemetry::metrics::families::{ExponentialBuckets, counters, gauges, histograms};
use prometheus::core::Collector as _;
use prometheus::{GaugeVec, HistogramVec, IntCounterVec, Registry};

/// All metrics of the transport, by peer.
pub(crate) struct PeerMetrics {
    /// Labeled by local and remote member, like `disconnected`.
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
    [id.to_string()]
}

impl PeerMetrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        let pair = ["Local", "Remote"];
        let from = ["From"];
        let to = ["To"];
        let counter = |name: &str, help: &str, labels: &[&str]| {
            counters(registry, &format!("etcd_network_{name}"), help, labels)
        };
        let connected = "1 while a peer is connected, 0 while it is not.";
        let round_trip = "etcd_network_peer_round_trip_time_seconds";
        let seconds = ExponentialBuckets(0.0001, 16).bounds();
        let round_trip_help = "Round-trip time to a peer.";

        Self {
            active: gauges(registry, "etcd_network_active_peers", connected, &pair),
            disconnected: counter("disconnected_peers_total", "Peer disconnections.", &pair),
            received_bytes: counter(
                "peer_received_bytes_total",
                "Bytes received from peers.",
                &from,
            ),
            received_failures: counter(
                "peer_received_failures_total",
                "Failures to receive from peers.",
                &from,
            ),
            sent_bytes: counter("peer_sent_bytes_total", "Bytes sent to peers.", &to),
            sent_failures: counter(
                "peer_sent_failures_total",
                "Failures to send to peers.",
                &to,
            ),
            round_trip: histograms(registry, round_trip, round_trip_help, seconds, &to),
            sent_snapshots: SnapshotMetrics::new(registry, "send", "To"),
            received_snapshots: SnapshotMetrics::new(registry, "receive", "From"),
        }
    }

    /// Returns the bytes received from and sent to all peers.
    pub(crate) fn transferred_bytes(&self) -> [u64; 2] {
        [&self.received_bytes, &self.sent_bytes].map(|counters| {
            let families = counters.collect();
            let series = families.iter().flat_map(|family| family.get_metric());
            series
                .map(|series| series.get_counter().get_value() as u64)
                .sum()
        })
    }
}

impl SnapshotMetrics {
    fn new(registry: &Registry, direction: &str, peer: &str) -> Self {
        let name = |metric: &str| format!("etcd_network_snapshot_{direction}_{metric}");
        let counter = |metric: &str, help: &str| counters(registry, &name(metric), help, &[peer]);
        let inflight = name("inflights_total");
        let seconds = name("total_duration_seconds");
        let bounds = ExponentialBuckets(0.1, 10).bounds();

        Self {
            success: counter("success", "Successful snapshot transfers."),
            failures: counter("failures", "Failed snapshot transfers."),
            inflight: gauges(
                registry,
                &inflight,
                "Snapshot transfers in progress.",
                &[peer],
            ),
            seconds: histograms(
                registry,
                &seconds,
                "Snapshot transfer latency.",
                bounds,
                &[peer],
            ),
        }
    }

    pub(crate) fn start(&self, peer: MemberId) -> SnapshotTimer {
        self.inflight.with_label_values(&label(peer)).inc();
        SnapshotTimer {
            metrics: self.clone(),
            peer: label(peer),
            start: Instant::now(),
            is_complete: false,
        }
    }
}

/// Measures one transfer, which has failed unless `is_complete` is set before this is dropped.
pub(crate) struct SnapshotTimer {
    metrics: SnapshotMetrics,
    peer: [String; 1],
    start: Instant,
    pub(crate) is_complete: bool,
}

impl Drop for SnapshotTimer {
    fn drop(&mut self) {
        let metrics = &self.metrics;
        let peer = &self.peer;
        metrics.inflight.with_label_values(peer).dec();
        if self.is_complete {
            metrics.success.with_label_values(peer).inc();
            let seconds = self.start.elapsed().as_secs_f64();
            metrics.seconds.with_label_values(peer).observe(seconds);
        } else {
            metrics.failures.with_label_values(peer).inc();
        }
    }
}
