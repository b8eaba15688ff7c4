//! The duties that evaluate the health checks. They only observe, and change nothing in the cluster.

use std::time::{Duration, Instant};

use kvorum_admin_api::health::{
    CheckName, CheckSeverity, HealthCheck, Severity, alert_severity, needing_attention,
};
use kvorum_member::MemberHandle;
use kvorum_member::duty::{self, Duty, Failure, Needs};
use kvorum_settings::{DISMISSED_ADVICE, NOTIFICATION_CHANNELS};
use kvorum_telemetry::metrics::families::gauges;
use kvorum_trust::MemberCa as _;
use prometheus::GaugeVec;
use tokio::sync::watch;

use super::application_metrics::ApplicationMetrics;
use super::applications::{RejectionSearch, SizeMeasurement};
use super::cluster_checks::ClusterChecks;
use super::cluster_input::ClusterInput;
use super::cluster_metrics::ClusterMetrics;
use super::declared_hosts::{self, AbsenceQueries, Absences};
use super::member_checks::MemberChecks;
use super::{applications, forced_recovery, formation};
use crate::context::Admin;
use crate::process::health_results::Reports;
use crate::queries;

/// Evaluates the health checks and publishes them in [`crate::HealthResults`], until the member stops. Spawn it once per member.
pub async fn monitor(admin: Admin) {
    let (absences_sender, absences) = watch::channel(Absences::new());
    let (rejected_sender, rejected) = watch::channel(Vec::new());
    let (failed_for_sender, backups_failed_for) = watch::channel(Duration::ZERO);

    let member = &admin.member;
    let rejections = RejectionSearch::new(admin.clone(), rejected_sender);
    let reports = ReportCollection::new(admin.clone(), absences, backups_failed_for);
    let evaluation = ClusterEvaluation::new(admin.clone(), rejected, failed_for_sender);

    // Whatever can wait for a peer or a scan is a duty of its own, so that it does not delay the checks that report it.
    tokio::join!(
        duty::run(member.clone(), SizeMeasurement::default()),
        duty::run(member.clone(), rejections),
        duty::run(member.clone(), AbsenceQueries(absences_sender)),
        duty::run(member.clone(), reports),
        duty::run(member.clone(), evaluation),
    );
}

/// Evaluates this member's own checks, and fetches the results of the others.
struct ReportCollection {
    admin: Admin,
    checks: MemberChecks,
    requested: watch::Receiver<u64>,
    backups_failed_for: watch::Receiver<Duration>,
}

impl ReportCollection {
    fn new(
        admin: Admin,
        absences: watch::Receiver<Absences>,
        backups_failed_for: watch::Receiver<Duration>,
    ) -> Self {
        Self {
            checks: MemberChecks::new(admin.member.clone(), admin.process.clone(), absences),
            requested: admin.process.health.requested.subscribe(),
            backups_failed_for,
            admin,
        }
    }
}

impl Duty for ReportCollection {
    const NAME: &'static str = "collect the health reports";
    const INTERVAL: Duration = Duration::from_secs(3);
    const NEEDS: Needs = Needs::Nothing;

    async fn step(&mut self, _member: &MemberHandle) -> Result<(), Failure> {
        let health = &self.admin.process.health;
        let request = *self.requested.borrow_and_update();
        let failed_for = *self.backups_failed_for.borrow();
        let local = self.checks.evaluate(failed_for).await;
        health.local.send_replace(Some(local));

        let members = self.admin.queries.query_all(queries::Health).await;
        health.reports.send_replace(Reports { request, members });
        Ok(())
    }

    async fn woken(&mut self, _member: &MemberHandle) {
        duty::changed(&mut self.requested).await;
    }
}

/// Combines the reports into the checks of the cluster, and publishes those. It reads only memory.
struct ClusterEvaluation {
    admin: Admin,
    reports: watch::Receiver<Reports>,
    rejected: watch::Receiver<Vec<HealthCheck>>,
    backups_failed_for: watch::Sender<Duration>,
    status: GaugeVec,
    metrics: ClusterMetrics,
    applications: ApplicationMetrics,
    cluster: ClusterChecks,
    started: Instant,
    /// The warnings about shares at the last step.
    shares: Vec<HealthCheck>,
}

impl ClusterEvaluation {
    fn new(
        admin: Admin,
        rejected: watch::Receiver<Vec<HealthCheck>>,
        backups_failed_for: watch::Sender<Duration>,
    ) -> Self {
        let status = gauges(
            admin.member.registry(),
            "kvorum_health_check_status",
            "Worst status of each health check of the cluster: 0 passing, 1 advice, 2 warning, 3 critical, -1 unknown.",
            &["check"],
        );

        Self {
            reports: admin.process.health.reports.subscribe(),
            rejected,
            backups_failed_for,
            status,
            metrics: ClusterMetrics::new(&admin.member),
            applications: ApplicationMetrics::new(admin.member.registry()),
            cluster: ClusterChecks::default(),
            started: Instant::now(),
            shares: Vec::new(),
            admin,
        }
    }

    /// Returns the number of requested evaluations that the reports cover, and the checks.
    fn evaluate(&mut self, handle: &MemberHandle) -> (u64, Vec<HealthCheck>) {
        let admin = &self.admin;
        self.shares = applications::shares(handle, &self.shares);

        let reports = self.reports.borrow_and_update();
        let mut events = formation::replacements(handle);
        events.extend(crate::lockout::health_check(admin));
        events.extend(forced_recovery::check(handle));
        events.extend(
            self.shares
                .iter()
                .chain(self.rejected.borrow().iter())
                .cloned(),
        );

        let input = ClusterInput {
            overview: &admin.overview(),
            reports: &reports.members,
            elapsed: self.started.elapsed(),
            pending_promotions: handle.cluster().pending_promotions(),
            too_small: handle.cluster().too_small_members(),
            own_transfers: declared_hosts::transfers(handle),
            wait: handle.cluster().describe_wait(),
            failing_writes: local_check(handle, CheckName::WritesFailing),
            clock_notice: local_check(handle, CheckName::ClockOffset).map(|check| check.detail),
            last_certificates: handle.ca().describe_last_certificates(),
            events,
            has_channels: has_channels(handle),
            failing_channels: crate::notifications::health_checks(admin),
            dismissed: handle.settings().view().list(DISMISSED_ADVICE),
        };
        self.metrics.update(input.overview);
        self.applications.update(handle);
        (reports.request, self.cluster.evaluate(&input))
    }
}

impl Duty for ClusterEvaluation {
    const NAME: &'static str = "evaluate the health checks";
    const INTERVAL: Duration = Duration::from_secs(1);
    const NEEDS: Needs = Needs::Nothing;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        let (request, checks) = self.evaluate(member);
        for name in CheckName::ALL {
            let gauge = self.status.with_label_values(&[name.as_str()]);
            gauge.set(gauge_value(&checks, name));
        }

        let health = &self.admin.process.health;
        self.backups_failed_for
            .send_replace(self.cluster.backups_failed_for());
        health.cluster.send_replace(checks);
        health.completed.send_replace(request);
        Ok(())
    }

    async fn woken(&mut self, _member: &MemberHandle) {
        duty::changed(&mut self.reports).await;
    }
}

fn local_check(handle: &MemberHandle, name: CheckName) -> Option<HealthCheck> {
    let mut checks = handle.local_checks().failing().into_iter();
    checks.find(|check| check.name == name)
}

fn has_channels(handle: &MemberHandle) -> bool {
    let setting = handle.settings().get(NOTIFICATION_CHANNELS);
    let channels: Option<Vec<serde::de::IgnoredAny>> =
        setting.and_then(|json| serde_json::from_str(&json).ok());
    channels.is_some_and(|channels| !channels.is_empty())
}

/// Returns the value of `kvorum_health_check_status`. It is 2 or 3 exactly if the check counts toward the summary.
pub(super) fn gauge_value(checks: &[HealthCheck], name: CheckName) -> f64 {
    let is_counted = |check: &&HealthCheck| check.name == name && !check.is_dismissed;
    let alerts = needing_attention(checks).filter(is_counted);
    let severities = checks.iter().filter(is_counted).map(|check| check.severity);

    match (alerts.filter_map(alert_severity).max(), severities.max()) {
        (Some(Severity::Critical), _) => 3.0,
        (Some(_), _) => 2.0,
        (None, None) => 0.0,
        (None, Some(CheckSeverity::Advice)) => 1.0,
        (None, Some(_)) => -1.0,
    }
}
