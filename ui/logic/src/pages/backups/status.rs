//! Assessment of the backup status.

use kvorum_admin_api::backups::BackupOverview;
use kvorum_admin_api::format;

/// Returns the state of the service in a word, and the problem, if any.
pub fn assess(overview: &BackupOverview) -> (&'static str, Option<String>) {
    let Some(state) = &overview.state else {
        return (
            "Waiting",
            Some(match overview.recovery_public_key {
                Some(_) => "no reachable member is taking backups yet".to_owned(),
                None => "backups need a recovery key: choose Edit settings, and save".to_owned(),
            }),
        );
    };

    let report = &state.report;
    let prune_failure = report.prune_failure.as_ref();
    let prune_problem = prune_failure
        .filter(|failure| failure.is_persistent && !overview.is_immutable)
        .map(|failure| format!("expired backups cannot be deleted: {}", failure.error));

    let loss = report.recent_loss.map(|loss| {
        let [first, last] = [loss.from_revision, loss.to_revision].map(format::signed);
        format!("revisions {first} to {last} cannot be restored")
    });

    let word = match (&report.last_error, report.verified_unix_ms) {
        _ if report.is_paused => "Paused",
        (Some(_), _) => "Failing",
        _ if report.is_stale => "Stale",
        _ if loss.is_some() => "Gap",
        (None, None) => "Starting",
        _ if report.is_last_known => "Starting",
        _ if prune_problem.is_some() => "Not pruned",
        (None, Some(_)) => "Healthy",
    };
    let waiting = format::plural(report.pending_files, "change log is", "change logs are");
    let problem = report
        .last_error
        .as_ref()
        .map(|problem| match report.pending_files {
            0 => problem.clone(),
            _ => format!("{problem}; {waiting} waiting on the member"),
        });
    (word, problem.or(loss).or(prune_problem))
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::BackupReport;
    use kvorum_admin_api::backups::{BackupState, LostPeriod, PruneFailure};

    use super::*;

    fn overview(report: BackupReport) -> BackupOverview {
        BackupOverview {
            state: Some(BackupState {
                report,
                ..BackupState::default()
            }),
            ..BackupOverview::default()
        }
    }

    #[test]
    fn last_known_snapshot_is_not_healthy() {
        let report = BackupReport {
            verified_unix_ms: Some(1000),
            is_last_known: true,
            ..BackupReport::default()
        };
        assert_eq!(assess(&overview(report)), ("Starting", None));
    }

    #[test]
    fn denied_pruning_is_healthy_only_in_an_immutable_target() {
        let mut overview = overview(BackupReport {
            verified_unix_ms: Some(1000),
            prune_failure: Some(PruneFailure {
                since_unix_ms: 1000,
                is_persistent: true,
                error: "access denied".to_owned(),
            }),
            ..BackupReport::default()
        });
        assert_eq!(assess(&overview).0, "Not pruned");

        overview.is_immutable = true;
        assert_eq!(assess(&overview), ("Healthy", None));
    }

    #[test]
    fn recent_loss_is_not_healthy() {
        let report = BackupReport {
            verified_unix_ms: Some(1000),
            recent_loss: Some(LostPeriod::default()),
            ..BackupReport::default()
        };
        assert_eq!(assess(&overview(report)).0, "Gap");
    }

    #[test]
    fn old_snapshot_is_not_healthy() {
        for (is_stale, problem, expected) in [
            (false, None, "Healthy"),
            (true, None, "Stale"),
            (false, Some("no space".to_owned()), "Failing"),
        ] {
            let report = BackupReport {
                verified_unix_ms: Some(1000),
                is_stale,
                last_error: problem.clone(),
                ..BackupReport::default()
            };
            assert_eq!(assess(&overview(report)), (expected, problem));
        }
    }
}
