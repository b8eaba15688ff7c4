//! Checks of the backups.

use std::time::Duration;

use kvorum_admin_api::format;
use kvorum_admin_api::health::CheckSeverity::{Advice, Warning};
use kvorum_admin_api::health::{CheckName, HealthCheck};
use kvorum_types::Timestamp;

use super::cluster_input::ClusterInput;
use super::tracker::link;

/// Time for which backups may fail without a warning. Covers a leader change or a brief outage.
const GRACE: Duration = Duration::from_mins(5);

/// Evaluator of `stale-backups`, `no-backups`, `backup-disk` and `restore-drill`.
#[derive(Debug, Default)]
pub(super) struct BackupChecks {
    /// Start of the current failure.
    failing_since: Option<Timestamp>,
}

fn backup_disk(input: &ClusterInput<'_>) -> Option<HealthCheck> {
    let mut reports = input
        .reporting()
        .filter_map(|(_, report)| report.backups.as_ref());
    let target = &reports.find(|report| report.is_on_data_disk)?.target;

    let detail = format!(
        "{target} is on the same disk as the data, and would be lost with it. Use a network share or S3."
    );
    let check = HealthCheck::new(
        CheckName::BackupDisk,
        Advice,
        "Backups on the data disk",
        detail,
    );
    Some(check.with_remedy(link("Edit backup settings", "/backups?setup=1")))
}

impl BackupChecks {
    pub(super) fn evaluate(&mut self, input: &ClusterInput<'_>) -> Vec<HealthCheck> {
        if input.reporting().any(|(_, report)| report.is_restore_drill) {
            let detail = "This cluster was restored, and its backups and notifications are paused. Once the original is \
                          permanently gone, run `kvorum config unset restore-drill`.";
            let check = HealthCheck::new(
                CheckName::RestoreDrill,
                Warning,
                "Restore drill",
                detail.into(),
            );
            return vec![check.with_remedy(link("View backups", "/backups"))];
        }

        let mut reports = input.reporting();
        if reports.any(|(_, report)| report.has_backup_target) {
            return self
                .stale_backups(input)
                .into_iter()
                .chain(backup_disk(input))
                .collect();
        }

        // A member that has not reported may have a target in its own configuration.
        self.failing_since = None;
        if !input.is_complete() {
            let names = [CheckName::StaleBackups, CheckName::NoBackups];
            return names.map(HealthCheck::unknown).to_vec();
        }

        let detail = "Without backups, deleted keys are lost once the history is compacted, and all data is lost if \
                      every member's disk fails.";
        let check = HealthCheck::new(CheckName::NoBackups, Advice, "No backups", detail.into());
        vec![check.with_remedy(link("Set up backups", "/backups?setup=1"))]
    }

    fn stale_backups(&mut self, input: &ClusterInput<'_>) -> Option<HealthCheck> {
        let name = CheckName::StaleBackups;
        let now = Timestamp::from_unsigned_ms(input.overview.now.unix_ms);
        let warning = |title, detail| {
            let check = HealthCheck::new(name, Warning, title, detail);
            Some(check.with_remedy(link("View backups", "/backups")))
        };

        let reports = input.reporting();
        let reports = reports.filter_map(|(_, report)| report.backups.as_ref());
        let report = reports.max_by_key(|report| (!report.is_paused, report.verified_unix_ms));

        // A member that has not reported may be the one that takes the backups.
        let members = input.overview.members.iter();
        let reachable = members.filter(|member| member.unreachable_since_unix_ms.is_none());
        if report.is_none_or(|report| report.is_paused)
            && input.reporting().count() < reachable.count()
        {
            self.failing_since = None;
            return Some(HealthCheck::unknown(name));
        }

        let problem = report.map_or(
            Some("no running member is taking backups; check backup-target and backup-member"),
            |report| report.last_error.as_deref(),
        );
        self.failing_since = problem.map(|_| self.failing_since.unwrap_or(now));

        if let Some(report) = report.filter(|report| report.is_stale) {
            let cause = problem.unwrap_or("see the log");
            let detail = format!("No recent verified backup in {}: {cause}.", report.target);
            return warning("Stale backups", detail);
        }

        let failing = now.since(self.failing_since.unwrap_or(now));
        match problem {
            Some(problem) if failing >= GRACE => {
                let duration = format::duration(failing.as_secs() * 1000);
                let detail = format!("Backups have been failing for {duration}: {problem}.");
                warning("Backups failing", detail)
            }
            None if report.is_some_and(|report| report.verified_unix_ms.is_some()) => None,
            _ => Some(HealthCheck::unknown(name)),
        }
    }
}
