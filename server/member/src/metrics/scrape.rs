//! Scrapes of the metrics.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use prometheus::proto::MetricFamily;

use crate::handle::MemberHandle;
use crate::metrics::collector::{MetricsSnapshot, WatchCounts};
use crate::runtime::replica_channel::ReplicaChannel;

impl MemberHandle {
    /// Returns the registry for the metrics of other crates; `gather` returns them with the member's own.
    #[must_use]
    pub fn registry(&self) -> &prometheus::Registry {
        &self.shared.meters.registry
    }

    /// Returns all metrics with current values, sorted by name.
    #[must_use]
    pub fn gather(&self) -> Vec<MetricFamily> {
        let mut hubs = WatchCounts::default();
        for watching in self.shared.hubs.read().iter() {
            watching.look(|hub| hubs.add(hub));
        }

        let status = self.status();
        let figures = MetricsSnapshot {
            member_id: self.shared.identity.member_id,
            members: self.members(),
            leads: status.leader == self.shared.identity.member_id.0,
            is_learner: self.is_learner(),
            auth_revision: self.auth().revision(),
            status,
            quota_told: self.shared.options.reported_quota_bytes(),
            pending: self.shared.ports.read().iter().map(pending).sum(),
            open_reads: self.shared.state.open_reads(),
            hubs,
        };

        // Serializes scrapes, so that they do not see partly updated gauges.
        let gauges = self.shared.gauges.lock();
        gauges.refresh(&figures);
        self.shared.meters.registry.gather()
    }
}

fn pending(port: &Arc<ReplicaChannel>) -> usize {
    port.proposals.load(Ordering::Relaxed)
}
