//! The latest reports of the file exporters of one instance.

use kvorum_admin_api::deliveries::{EXPORT_REPORT_INTERVAL_MS, ExportFailure, ExportReport};

/// Maximum number of exporters of one instance.
const EXPORTERS_MAX: usize = 16;
/// Time without a report after which an exporter has ended, or uses another member.
const EXPIRY_MS: i64 = 4 * EXPORT_REPORT_INTERVAL_MS.cast_signed();

/// What a report means for its instance.
pub(super) enum ExportState {
    Rejected(ExportFailure),
    /// All of its exporters on this member work, which was not known before.
    Recovered,
    Unchanged,
}

#[derive(Clone, Debug)]
struct Exporter {
    prefix: String,
    report: ExportReport,
    reported_ms: i64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Exporters(Vec<Exporter>);

impl Exporters {
    /// Replaces the earlier report of the same exporter.
    pub(super) fn add(&mut self, prefix: &str, report: ExportReport, now_ms: i64) -> ExportState {
        let all = &mut self.0;
        all.retain(|exporter| now_ms - exporter.reported_ms < EXPIRY_MS);

        let is_same = |known: &Exporter| {
            known.prefix == prefix && known.report.exporter_id == report.exporter_id
        };
        let earlier = all.iter().position(is_same).map(|index| all.remove(index));
        let was_applied = earlier.is_some_and(|earlier| earlier.report.failure().is_none());
        let has_other_failure = all.iter().any(|other| other.report.failure().is_some());

        let state = match report.failure() {
            Some(reason) => ExportState::Rejected(reason),
            // A success ends the instance's failure on all members, so a working exporter must not keep hiding another one.
            None if was_applied || has_other_failure => ExportState::Unchanged,
            None => ExportState::Recovered,
        };

        if all.len() < EXPORTERS_MAX {
            all.push(Exporter {
                prefix: prefix.to_owned(),
                report,
                reported_ms: now_ms,
            });
        }
        state
    }

    /// Returns the prefix and the report of each exporter that still reports.
    pub(super) fn current(&self, now_ms: i64) -> impl Iterator<Item = (&str, &ExportReport)> {
        let all = self.0.iter();
        all.filter(move |exporter| now_ms - exporter.reported_ms < EXPIRY_MS)
            .map(|exporter| (exporter.prefix.as_str(), &exporter.report))
    }
}
