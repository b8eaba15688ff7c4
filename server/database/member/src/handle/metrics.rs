//! Connects a member to its telemetry.

use kvorum_telemetry::Telemetry;
use kvorum_telemetry::history::availability::Moment;
use kvorum_telemetry::metrics::{MetricsSnapshot, WatchCounts};
use prometheus::proto::MetricFamily;

use crate::handle::MemberHandle;

impl MemberHandle {
    /// Returns what this member measures and remembers about itself and its clients.
    #[must_use]
    pub fn telemetry(&self) -> &Telemetry {
        &self.shared.telemetry
    }

    /// Returns a reading of both clocks of this member, for the record of outages.
    #[must_use]
    pub fn moment(&self) -> Moment {
        self.shared.moment()
    }

    /// Returns the registry for the metrics of other crates; `gather` returns them with the member's own.
    #[must_use]
    pub fn registry(&self) -> &prometheus::Registry {
        &self.shared.telemetry.metrics().registry
    }

    /// Returns all metrics with current values, sorted by name.
    #[must_use]
    pub fn gather(&self) -> Vec<MetricFamily> {
        let mut hubs = WatchCounts::default();
        for watch_service in self.shared.io_threads.watch_services() {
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
            pending: self.shared.io_threads.pending_proposals(),
            open_reads: self.shared.store.file().open_reads(),
            hubs,
        };

        self.shared.telemetry.gather(&snapshot)
    }
}
