//! Replicates the summary of the backups, so that a member that takes them over lists only the recent files.
//!
//! The summary only saves work. If it is missing, torn or outdated, the listing is longer.

use kvorum_core::console::RECORD_BYTES_MAX;

use super::BackupTask;
use super::records::replicate;
use crate::catalog::CatalogSummary;

/// Maximum number of records. Each holds the summary of several hundred snapshots.
const RECORDS_MAX: usize = 16;

fn record_names() -> impl Iterator<Item = String> {
    (0..RECORDS_MAX).map(|index| format!("backup-outline-{index}"))
}

impl BackupTask {
    /// Returns this member's summary or the replicated one, whichever leaves fewer files to list.
    pub(super) fn latest_summary(&self) -> Option<CatalogSummary> {
        let records = self.handle.settings();
        let parts = record_names().map_while(|name| Some(records.record(&name)?.1));
        let replicated = CatalogSummary::decode(&parts.collect::<Vec<_>>().concat());

        let both = replicated.into_iter().chain(self.summary.clone());
        both.max_by_key(|summary| summary.recent_from)
    }

    /// Replicates this member's summary, if it has changed.
    pub(super) async fn replicate_summary(&self) {
        let Some(encoded) = self.summary.as_ref().map(CatalogSummary::encode) else {
            return;
        };

        let names: Vec<String> = record_names().collect();
        for (name, part) in names.iter().zip(encoded.chunks(RECORD_BYTES_MAX)) {
            let saved = self.handle.settings().record(name);
            if saved.is_none_or(|(_, saved)| saved[..] != *part) {
                replicate(&self.handle, name, part.to_vec()).await;
            }
        }
    }
}
