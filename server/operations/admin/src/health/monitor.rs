//! Background task that evaluates the health checks.
//!
//! It only observes. Periodic work that changes the cluster is in [`crate::upkeep`], and write admission is the member's.

use std::time::{Duration, Instant};

use kvorum_admin_api::health::{
    CheckName, CheckSeverity, HealthCheck, Severity, alert_severity, needing_attention,
};
use kvorum_member::MemberHandle;
use kvorum_settings::{DISMISSED_ADVICE, NOTIFICATION_CHANNELS};
use kvorum_telemetry::metrics::families::gauges;
use kvorum_trust::MemberCa as _;
use tokio::sync::watch;
use tokio::time::timeout;

use super::cluster_checks::ClusterChecks;
use super::cluster_input::ClusterInput;
use super::cluster_metrics::ClusterMetrics;
use super::declared_hosts::{self, Absences};
use super::member_checks::MemberChecks;
use super::{applications, forced_recovery, formation};
use crate::context::Admin;
use crate::process::health_results::Reports;
use crate::queries;

/// Interval between evaluations of the cluster's checks, which read only memory.
const EVALUATION_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which a member evaluates its own checks and fetches the reports of the others.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);

/// Evaluates the health checks and publishes them in [`crate::HealthResults`]. Never completes. Spawn it once per member.
pub async fn monitor(admin: Admin) {
    let (absences_sender, absences) = watch::channel(Absences::new());
    let (rejected_sender, rejected) = watch::channel(Vec::new());
    let (failed_for_sender, backups_failed_for) = watch::channel(Duration::ZERO);

    // Whatever can wait for a peer or a scan has its own loop, so that it does not delay the checks that report it.
    tokio::join!(
        applications::measure(&admin.member),
        applications::watch_rejections(&admin, rejected_sender),
        declared_hosts::explain_absences(&admin.member, absences_sender),
        collect_reports(&admin, absences, backups_failed_for),
        evaluate_cluster(&admin, rejected, failed_for_sender)
    );
}

/// Evaluates this member's own checks, and fetches the results of the others.
async fn collect_reports(
    admin: &Admin,
    absences: watch::Receiver<Absences>,
    backups_failed_for: watch::Receiver<Duration>,
) {
    let Admin {
        member,
        process,
        queries,
        ..
    } = admin;
    let mut checks = MemberChecks::new(member.clone(), process.clone(), absences);
    let mut requested = process.health.requested.subscribe();
    loop {
        let request = *requested.borrow_and_update();
        let failed_for = *backups_failed_for.borrow();
        let local = checks.evaluate(failed_for).await;
        process.health.local.send_replace(Some(local));

        let members = queries.query_all(queries::Health).await;
        process
            .health
            .reports
            .send_replace(Reports { request, members });
        let _ = timeout(REPORT_INTERVAL, requested.changed()).await;
    }
}

/// Combines the reports into the checks of the cluster, and publishes those.
async fn evaluate_cluster(
    admin: &Admin,
    rejected: watch::Receiver<Vec<HealthCheck>>,
    backups_failed_for: watch::Sender<Duration>,
) {
    let (handle, process) = (&admin.member, &admin.process);
    let status = gauges(
        handle.registry(),
        "kvorum_health_check_status",
        "Worst status of each health check of the cluster: 0 passing, 1 advice, 2 warning, 3 critical, -1 unknown.",
        &["check"],
    );
    let mut metrics = ClusterMetrics::new(handle);
    let mut reports = process.health.reports.subscribe();
    let mut cluster = ClusterChecks::default();
    let started = Instant::now();
    let mut shares = Vec::new();

    loop {
        shares = applications::shares(handle, &shares);
        let (request, checks) = {
            let reports = reports.borrow_and_update();
            let mut events = formation::replacements(handle);
            events.extend(crate::lockout::health_check(admin));
            events.extend(forced_recovery::check(handle));
            events.extend(shares.iter().chain(rejected.borrow().iter()).cloned());
            let input = ClusterInput {
                overview: &admin.overview(),
                reports: &reports.members,
                elapsed: started.elapsed(),
                pending_promotions: handle.cluster().pending_promotions(),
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
            metrics.update(input.overview);
            (reports.request, cluster.evaluate(&input))
        };

        for name in CheckName::ALL {
            let gauge = status.with_label_values(&[name.as_str()]);
            gauge.set(gauge_value(&checks, name));
        }
        backups_failed_for.send_replace(cluster.backups_failed_for());
        process.health.cluster.send_replace(checks);
        process.health.completed.send_replace(request);
        let _ = timeout(EVALUATION_INTERVAL, reports.changed()).await;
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
