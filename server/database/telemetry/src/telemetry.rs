//! The telemetry of one member.

use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_admin_api::SlowRequest;
use kvorum_core::MemberId;
use parking_lot::Mutex;
use prometheus::Registry;
use prometheus::proto::MetricFamily;

use crate::clients::instances::Instances;
use crate::clients::slow_requests::SlowRequests;
use crate::clients::{CompletedRequest, DeletionSeries, RecentRenewals, Traffic};
use crate::history::History;
use crate::local_checks::LocalChecks;
use crate::metrics::collector::MetricsCollector;
use crate::metrics::{MemberMetrics, MetricsSnapshot};

/// Metrics, history, local health checks and client tables of a member. All methods can be called from any thread.
#[derive(Debug)]
pub struct Telemetry {
    metrics: MemberMetrics,
    collector: Mutex<MetricsCollector>,
    was_gathered: AtomicBool,
    history: History,
    local_checks: LocalChecks,
    traffic: Traffic,
    slow_requests: SlowRequests,
    instances: Instances,
    deletions: DeletionSeries,
    renewals: RecentRenewals,
}

impl Telemetry {
    /// Registers the metrics of `member` in a registry that may already contain others.
    #[must_use]
    pub fn new(registry: &Registry, member: MemberId, history: History) -> Self {
        Self {
            metrics: MemberMetrics::new(registry),
            collector: Mutex::new(MetricsCollector::new(registry, member)),
            was_gathered: AtomicBool::new(false),
            history,
            local_checks: LocalChecks::default(),
            traffic: Traffic::default(),
            slow_requests: SlowRequests::default(),
            instances: Instances::default(),
            deletions: DeletionSeries::default(),
            renewals: RecentRenewals::default(),
        }
    }

    /// Returns the counters and histograms.
    #[must_use]
    pub const fn metrics(&self) -> &MemberMetrics {
        &self.metrics
    }

    /// Returns all metrics of the registry, sorted by name, after setting the gauges from `snapshot`.
    #[must_use]
    pub fn gather(&self, snapshot: &MetricsSnapshot) -> Vec<MetricFamily> {
        // The lock is held until the registry has been read, so that no scrape sees another's half-updated gauges.
        let collector = self.collector.lock();
        collector.refresh(snapshot);
        self.was_gathered.store(true, Ordering::Relaxed);
        self.metrics.registry.gather()
    }

    /// Returns `true` if the metrics were gathered since the last call, so that someone uses the expensive ones.
    pub fn take_was_gathered(&self) -> bool {
        self.was_gathered.swap(false, Ordering::Relaxed)
    }

    /// Returns the recorded metrics and leader changes.
    #[must_use]
    pub const fn history(&self) -> &History {
        &self.history
    }

    /// Returns the health checks that the parts of this member evaluate themselves.
    #[must_use]
    pub const fn local_checks(&self) -> &LocalChecks {
        &self.local_checks
    }

    /// Returns the busiest clients and prefixes.
    #[must_use]
    pub const fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Records a slow request that has just completed, with the stages of its commit if it was a write.
    pub fn record_slow_request(&self, request: CompletedRequest) {
        self.slow_requests.record(request, &self.metrics.commits);
    }

    /// Returns the recent slow requests, newest first.
    #[must_use]
    pub fn slow_requests(&self) -> Vec<SlowRequest> {
        self.slow_requests.list()
    }

    /// Returns the instances of the users, and the clients that failed before they were identified.
    #[must_use]
    pub const fn instances(&self) -> &Instances {
        &self.instances
    }

    /// Returns the series of small deletions that are in progress.
    #[must_use]
    pub const fn deletions(&self) -> &DeletionSeries {
        &self.deletions
    }

    /// Returns the last renewal of each lease by a client of this member.
    #[must_use]
    pub const fn renewals(&self) -> &RecentRenewals {
        &self.renewals
    }
}
