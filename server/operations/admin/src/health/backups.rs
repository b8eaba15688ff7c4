//! Checks of the backups.

use std::time::Duration;

use kvorum_admin_api::health::CheckSeverity::{Advice, Critical, Warning};
use kvorum_admin_api::health::{CheckName, CheckSeverity, HealthCheck};
use kvorum_admin_api::{BackupReport, format};
use kvorum_types::Timestamp;

use super::cluster_input::ClusterInput;
use super::tracker::link;

/// Time for which backups may fail or be stale without a warning. Covers a leader change, a brief outage, and the first
/// snapshot after a long downtime.
const GRACE: Duration = Duration::from_mins(5);

/// Evaluator of `stale-backups`, `backup-gap`, `backup-pruning`, `no-backups`, `backup-disk` and `restore-drill`.
#[derive(Debug, Default)]
pub(super) struct BackupChecks {
    /// Time for which the backups were seen failing since they last worked. An unknown state neither adds to it nor
    /// resets it, so a leader change neither starts a warning nor ends one.
    failed_for: Duration,
    /// Time of the previous evaluation, if the backups were failing then.
    last_failing: Option<Timestamp>,
}

/// Returns the report of the member that takes the backups, or else the best one of a paused member.
fn best_report<'a>(input: &'a ClusterInput<'_>) -> Option<&'a BackupReport> {
    let reports = input
        .reporting()
        .filter_map(|(_, report)| report.backups.as_ref());
    reports.max_by_key(|report| (!report.is_paused, report.verified_unix_ms))
}

/// Returns the severity of a warning that can be dismissed. Only advice can be hidden, so a dismissal turns it into that.
fn unless_dismissed(input: &ClusterInput<'_>, name: CheckName) -> CheckSeverity {
    let is_dismissed = input.dismissed.iter().any(|other| other == name.as_str());
    if is_dismissed { Advice } else { Warning }
}

fn backup_gap(input: &ClusterInput<'_>) -> Option<HealthCheck> {
    let name = CheckName::BackupGap;
    let Some(report) = best_report(input).filter(|report| report.folder.is_some()) else {
        return Some(HealthCheck::unknown(name));
    };
    let loss = report.recent_loss?;

    let detail = format!(
        "The period from {} cannot be restored: its files are missing from {}, or its changes were never saved. `kvorum \
         backup list` shows what can be restored.",
        loss.describe(),
        report.target
    );
    let mut check = HealthCheck::new(name, Warning, "Gap in the backups", detail);
    check.since_unix_ms = loss.noticed_unix_ms.unsigned_abs();
    Some(check.with_remedy(link("View backups", "/backups")))
}

fn no_backups(input: &ClusterInput<'_>) -> HealthCheck {
    let name = CheckName::NoBackups;
    let (severity, detail) = if input.reporting().any(|(_, report)| report.is_taken_over) {
        let detail = "This cluster was taken over from etcd. A job that copies member/snap/db now saves only a \
                      placeholder. Set up backups, or dismiss this check if your job runs `etcdctl snapshot save`.";
        (unless_dismissed(input, name), detail)
    } else {
        let detail = "Without backups, deleted keys are lost once the history is compacted, and all data is lost if \
                      every member's disk fails.";
        (Advice, detail)
    };

    let check = HealthCheck::new(name, severity, "No backups", detail.into());
    check.with_remedy(link("Set up backups", "/backups?setup=1"))
}

fn backup_pruning(input: &ClusterInput<'_>) -> Option<HealthCheck> {
    let name = CheckName::BackupPruning;
    let is_current = |report: &&BackupReport| {
        !report.is_paused && !report.is_last_known && report.folder.is_some()
    };
    let Some(report) = best_report(input).filter(is_current) else {
        return Some(HealthCheck::unknown(name));
    };
    let failure = report
        .prune_failure
        .as_ref()
        .filter(|failure| failure.is_persistent)?;

    // A dismissal declares that the target is immutable.
    let severity = unless_dismissed(input, name);

    let detail = format!(
        "Expired backups cannot be deleted, so the target keeps growing: {}. Allow deletions and run `kvorum backup \
         now`, or dismiss this check if the target is immutable.",
        failure.error
    );
    let mut check = HealthCheck::new(name, severity, "Backups not pruned", detail);
    check.since_unix_ms = failure.since_unix_ms;
    Some(check.with_remedy(link("View backups", "/backups")))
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

/// Reports backups that have paused for the store's sake, or soon will. Has no grace period, because the space does not come
/// back by itself for days.
fn data_disk_shortage(report: &BackupReport) -> Option<HealthCheck> {
    let (resource, remedy) = if report.is_low_on_inodes {
        ("inodes", "Delete other files")
    } else {
        ("space", "Free some space")
    };

    let (severity, title, state) = if report.is_out_of_space {
        let state = format!("the store needs the remaining {resource}. No new backups are saved");
        (Critical, "Backups paused", state)
    } else if report.is_low_on_space || report.is_low_on_inodes {
        let state = format!(
            "that disk is running out of {resource}. Backups will pause to leave the rest to the store"
        );
        (Warning, "Backups about to pause", state)
    } else {
        return None;
    };

    let detail = format!(
        "{} is on the same disk as the data, and {state}. {remedy}, shorten backup-retention, or choose a target on \
         another disk.",
        report.target
    );
    let check = HealthCheck::new(CheckName::StaleBackups, severity, title, detail);
    Some(check.with_remedy(link("View backups", "/backups")))
}

impl BackupChecks {
    /// Returns the time for which the backups were seen failing since they last worked.
    pub(super) const fn failed_for(&self) -> Duration {
        self.failed_for
    }

    /// Records that the checks cannot be evaluated now.
    pub(super) fn suspend(&mut self) {
        self.last_failing = None;
    }

    pub(super) fn evaluate(&mut self, input: &ClusterInput<'_>) -> Vec<HealthCheck> {
        if input.reporting().any(|(_, report)| report.is_restore_drill) {
            *self = Self::default();
            let detail = "This cluster was restored, and its backups and all other notifications are paused. Once the original is \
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
                .chain(backup_gap(input))
                .chain(backup_pruning(input))
                .chain(backup_disk(input))
                .collect();
        }

        // A member that has not reported may have a target in its own configuration.
        *self = Self::default();
        if !input.is_complete() {
            let names = [
                CheckName::StaleBackups,
                CheckName::BackupGap,
                CheckName::BackupPruning,
                CheckName::NoBackups,
            ];
            return names.map(HealthCheck::unknown).to_vec();
        }

        vec![no_backups(input)]
    }

    fn stale_backups(&mut self, input: &ClusterInput<'_>) -> Option<HealthCheck> {
        let name = CheckName::StaleBackups;
        let now = Timestamp::from_unsigned_ms(input.overview.now.unix_ms);
        let last_failing = self.last_failing.take();
        let report = best_report(input);

        // A member that has not reported may be the one that takes the backups.
        let members = input.overview.members.iter();
        let reachable = members.filter(|member| member.unreachable_since_unix_ms.is_none());
        if report.is_none_or(|report| report.is_paused)
            && input.reporting().count() < reachable.count()
        {
            return Some(HealthCheck::unknown(name));
        }

        if let Some(report) = report.filter(|report| report.is_out_of_space) {
            return data_disk_shortage(report);
        }

        let problem = match report {
            None => "no running member is taking backups; check backup-target and backup-member",
            Some(report) => match report.last_error.as_deref() {
                Some(error) => error,
                None if report.is_stale => "see the log",
                None if report.is_last_known || report.verified_unix_ms.is_none() => {
                    return Some(HealthCheck::unknown(name));
                }
                None => {
                    self.failed_for = Duration::ZERO;
                    return data_disk_shortage(report);
                }
            },
        };

        // Without the others' counts, a member that has restarted would say "Healthy" while they warn.
        let counts = input
            .reporting()
            .map(|(_, report)| Duration::from_secs(report.backups_failed_for_s));
        let own = self.failed_for + now.since(last_failing.unwrap_or(now));
        self.failed_for = counts.fold(own, Duration::max);
        self.last_failing = Some(now);
        if self.failed_for < GRACE {
            return Some(HealthCheck::unknown(name));
        }

        let check = if let Some(report) = report.filter(|report| report.is_stale) {
            let target = &report.target;
            let detail = format!("No recent verified backup in {target}: {problem}.");
            HealthCheck::new(name, Warning, "Stale backups", detail)
        } else {
            let duration = format::duration(self.failed_for.as_secs() * 1000);
            let detail = format!("Backups have been failing for {duration}: {problem}.");
            HealthCheck::new(name, Warning, "Backups failing", detail)
        };
        Some(check.with_remedy(link("View backups", "/backups")))
    }
}
