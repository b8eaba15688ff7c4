//! Replicates the summary of the backups, so that a member that takes them over lists only the recent files.
//!
//! The summary only saves work. If it is missing, torn or outdated, the listing is longer.

use bytes::Bytes;
use kvorum_core::console::RECORD_BYTES_MAX;
use kvorum_member::Record;

use super::BackupTask;
use super::records::{read, replicate};
use crate::catalog::CatalogSummary;

/// Maximum number of records. Each holds the summary of several hundred snapshots.
const RECORDS_MAX: usize = 16;

fn records() -> Vec<Record<Bytes>> {
    let parts = Record::bytes("backup-outline-");
    (0..RECORDS_MAX).map(|index| parts.of(index)).collect()
}

impl BackupTask {
    /// Returns this member's summary or the replicated one, whichever leaves fewer files to list.
    pub(super) fn latest_summary(&self) -> Option<CatalogSummary> {
        let records = records();
        let parts = records
            .iter()
            .map_while(|record| read(&self.handle, record));
        let replicated = CatalogSummary::decode(&parts.collect::<Vec<_>>().concat());

        let both = replicated.into_iter().chain(self.summary.clone());
        both.max_by_key(|summary| summary.recent_from)
    }

    /// Replicates this member's summary, if it has changed.
    pub(super) async fn replicate_summary(&self) {
        let Some(encoded) = self.summary.as_ref().map(CatalogSummary::encode) else {
            return;
        };

        for (record, part) in records().iter().zip(encoded.chunks(RECORD_BYTES_MAX)) {
            let edit = |saved: &mut Option<Bytes>| *saved = Some(Bytes::copy_from_slice(part));
            replicate(&self.handle, record, edit).await;
        }
    }
}
