//! Tells the cluster which changes the exporter has applied and which it has rejected. No step waits for that.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kvorum_admin_api::deliveries::{
    EXPORT_REJECTIONS_MAX, EXPORT_REPORT_INTERVAL_MS, ExportFailure, ExportRejection, ExportReport,
};
use kvorum_admin_api::endpoints;
use kvorum_admin_api::queries::ExportAuditQuery;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::audit::RESPONSE_TIMEOUT;
use crate::client::AdminClient;

/// Least time between two reports, each of which opens a connection.
const PAUSE: Duration = Duration::from_millis(500);

/// A report, and the client of the member that serves the exporter's watch.
type Addressed = (ExportReport, Arc<AdminClient>);

pub(super) struct Reporter {
    /// Its revision is 0 until the first result.
    report: ExportReport,
    latest: watch::Sender<Option<Addressed>>,
}

impl Reporter {
    /// Requires a runtime.
    pub(super) fn start(prefix: &[u8], dir: &Path) -> Self {
        let mut hasher = DefaultHasher::new();
        dir.hash(&mut hasher);

        let (latest, reports) = watch::channel(None);
        let prefix = String::from_utf8_lossy(prefix).into_owned();
        tokio::spawn(send_reports(prefix, reports));
        Self {
            report: ExportReport {
                exporter_id: (hasher.finish() >> u32::BITS) as u32,
                ..ExportReport::default()
            },
            latest,
        }
    }

    /// Reports the result of the changes up to `revision`.
    pub(super) fn report(
        &mut self,
        revision: i64,
        failure: Option<ExportFailure>,
        member: Arc<AdminClient>,
    ) {
        record(&mut self.report, revision, failure);
        self.latest
            .send_replace(Some((self.report.clone(), member)));
    }
}

/// Adds the result of the changes since the last one. Another result for the same revision replaces the earlier one.
fn record(report: &mut ExportReport, revision: i64, failure: Option<ExportFailure>) {
    // After a restore, earlier results concern another history.
    if report.revision == 0 || revision < report.revision {
        report.rejections.clear();
        (report.first_revision, report.revision) = (revision, revision - 1);
    }

    let mut first_revision = revision.min(report.revision + 1);
    let is_replaced = |last: &mut ExportRejection| {
        last.last_revision == revision
            || (last.last_revision == report.revision && failure == Some(last.reason))
    };
    if let Some(last) = report.rejections.pop_if(is_replaced) {
        first_revision = last.first_revision;
        // A later attempt has succeeded only with the last of the changes.
        if failure != Some(last.reason) && last.first_revision < revision {
            report.rejections.push(ExportRejection {
                last_revision: revision - 1,
                ..last
            });
            first_revision = revision;
        }
    }

    report.revision = revision;
    report
        .rejections
        .extend(failure.map(|reason| ExportRejection {
            first_revision,
            last_revision: revision,
            reason,
        }));
    if report.rejections.len() > EXPORT_REJECTIONS_MAX {
        report.first_revision = report.rejections.remove(0).last_revision + 1;
    }
}

/// Sends each new report, and repeats the latest, because a member forgets an exporter that is silent.
async fn send_reports(prefix: String, mut reports: watch::Receiver<Option<Addressed>>) {
    let interval = Duration::from_millis(EXPORT_REPORT_INTERVAL_MS);
    while !matches!(timeout(interval, reports.changed()).await, Ok(Err(_))) {
        let Some((report, member)) = reports.borrow_and_update().clone() else {
            continue;
        };

        let query = ExportAuditQuery {
            prefix: Some(prefix.clone()),
            after_revision: None,
            report: serde_json::to_string(&report).ok(),
        };
        // A member of 0.6.0 rejects it. The feed and the audit log all other problems with a member.
        let _ = timeout(
            RESPONSE_TIMEOUT,
            member.notify(endpoints::AuditExport, &query),
        )
        .await;
        sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHECK: Option<ExportFailure> = Some(ExportFailure::Check);
    const EXEC: Option<ExportFailure> = Some(ExportFailure::Exec);

    fn recorded(results: impl IntoIterator<Item = (i64, Option<ExportFailure>)>) -> ExportReport {
        let mut report = ExportReport::default();
        for (revision, failure) in results {
            record(&mut report, revision, failure);
            assert_eq!((report.revision, report.failure()), (revision, failure));
        }
        report
    }

    #[test]
    fn remembers_which_changes_were_rejected() {
        let report = recorded([
            (2, None),
            (4, CHECK),
            (4, CHECK),
            (5, None),
            (6, EXEC),
            (6, None),
            (7, EXEC),
            (8, CHECK),
        ]);
        let failures = Vec::from_iter((2..=8).map(|revision| report.failure_at(revision)));
        assert_eq!(failures, [None, CHECK, CHECK, None, None, EXEC, CHECK]);

        let restored = recorded([(5, CHECK), (9, None), (6, None)]);
        assert_eq!(
            (restored.first_revision, restored.rejections),
            (6, Vec::new())
        );
    }

    #[test]
    fn claims_nothing_about_forgotten_rejections() {
        let report =
            recorded((1..=40).map(|revision| (revision, CHECK.filter(|_| revision % 2 == 0))));
        assert_eq!(report.rejections.len(), EXPORT_REJECTIONS_MAX);
        assert_eq!(report.first_revision, 25);
    }
}
