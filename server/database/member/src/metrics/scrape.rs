//! Metrics scraping.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use prometheus::proto::MetricFamily;

use crate::handle::MemberHandle;
use crate::metrics::collector::{MetricsSnapshot, WatchCounts};
use crate::metrics::requests::RequestCounters;
use crate::runtime::replica_channel::ReplicaChannel;

impl MemberHandle {
    /// Creates the request counters of one I/O thread. They feed the metrics history until the member stops.
    #[must_use]
    pub fn new_request_counters(&self) -> Arc<RequestCounters> {
        let counters = Arc::default();
        self.shared
            .metrics
            .requests
            .lock()
            .push(Arc::clone(&counters));
        counters
    }

    /// Returns the registry for the metrics of other crates; `gather` returns them with the member's own.
    #[must_use]
    pub fn registry(&self) -> &prometheus::Registry {
        &self.shared.metrics.registry
    }

    /// Returns all metrics with current values, sorted by name.
    #[must_use]
    pub fn gather(&self) -> Vec<MetricFamily> {
        let mut hubs = WatchCounts::default();
        for watch_service in self.shared.hubs.read().iter() {
            watch_service.with_hub(|hub| hubs.add(hub));
        }

        let status = self.status();
        let snapshot = MetricsSnapshot {
            member_id: self.shared.identity.member_id,
            members: self.members(),
            is_leader: status.leader == self.shared.identity.member_id.0,
            is_learner: self.is_learner(),
            auth_revision: self.auth().store().revision(),
            status,
            quota_bytes: self.shared.settings.reported_quota_bytes(),
            pending: self.shared.channels.read().iter().map(pending).sum(),
            open_reads: self.shared.state.open_reads(),
            hubs,
        };

        // Serializes scrapes, so that they do not see partly updated gauges.
        let gauges = self.shared.gauges.lock();
        gauges.refresh(&snapshot);
        self.shared.metrics.registry.gather()
    }
}

fn pending(channel: &Arc<ReplicaChannel>) -> usize {
    channel.proposals.load(Ordering::Relaxed)
}
