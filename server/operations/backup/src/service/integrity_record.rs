//! Replicates which files are corrupt, and when the backups were last read, so that a restart or a leader change neither
//! offers those files again nor repeats the download.

use std::sync::Arc;

use kvorum_member::Record;
use kvorum_types::Timestamp;
use serde::{Deserialize, Serialize};

use super::BackupTask;
use super::inspection::RoundSchedule;
use super::records::{inventory_of, read, replicate};
use crate::backup_target::{CorruptFile, KnownFiles};
use crate::format::BackupFile;

const INTEGRITY_RECORD: Record<Integrity> = Record::json("backup-integrity");
/// Number of corrupt files that fit into the record.
const RECORDED_MAX: usize = 700;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Integrity {
    /// Another target may have intact copies of the same files.
    target: String,
    last_round_unix_ms: i64,
    corrupt: Vec<CorruptFile>,
}

impl BackupTask {
    fn recorded_integrity(&self) -> Integrity {
        let recorded = read(&self.handle, &INTEGRITY_RECORD);
        let own = recorded.filter(|recorded| recorded.target == self.config.target);
        own.unwrap_or_else(|| Integrity {
            target: self.config.target.clone(),
            ..Integrity::default()
        })
    }

    /// Returns what the cluster knows about the files. The sizes of the snapshots are those that it has offered.
    pub(super) fn recorded_files(&self) -> Arc<KnownFiles> {
        let known = KnownFiles::new(&self.recorded_integrity().corrupt);
        let inventory = inventory_of(&self.handle, &self.config.target).unwrap_or_default();
        for snapshot in &inventory.snapshots {
            if let Some(file) = BackupFile::parse(&snapshot.name) {
                known.expect_size(file, snapshot.bytes);
            }
        }

        if let Some(summary) = self.latest_summary() {
            known.set_recent_from(summary.recent_from);
        }
        Arc::new(known)
    }

    /// Returns `None` while a snapshot is being saved, after which a restore needs other files.
    pub(super) fn round_schedule(&self) -> Option<RoundSchedule> {
        self.snapshot.job.is_none().then(|| RoundSchedule {
            now: self.handle.time().now,
            last_round: self.last_round.unwrap_or_else(|| {
                Timestamp::from_unix_ms(self.recorded_integrity().last_round_unix_ms)
            }),
            snapshot_interval: self.config.interval,
        })
    }

    /// Replicates what this member has found out, if that is new.
    pub(super) async fn record_integrity(&self) {
        let Some(known) = &self.known_files else {
            return;
        };

        let recorded = self.recorded_integrity();
        let mut integrity = Integrity {
            corrupt: known.corrupt_files(),
            ..recorded.clone()
        };
        integrity.corrupt.truncate(RECORDED_MAX);
        if let Some(time) = self.last_round {
            integrity.last_round_unix_ms = time.unix_ms();
        }

        if integrity != recorded {
            let edit = |recorded: &mut Option<Integrity>| *recorded = Some(integrity.clone());
            replicate(&self.handle, &INTEGRITY_RECORD, edit).await;
        }
    }
}
