//! Backups of users, roles, certificates and revocations. These have no revisions, so each change saves the full state.

use std::time::Instant;

use kvorum_member::console_changes::digest;

use super::status::BackupStep;
use super::{BackupTask, CHANGES_INTERVAL};
use crate::catalog::RestorePoint;
use crate::format::{Access, BackupFile, encode_access_rows};

/// Last access control file that this member has saved.
#[derive(Debug)]
pub(super) struct SavedAccess {
    file: Access,
    digest: Vec<u8>,
    checked: Instant,
}

impl BackupTask {
    /// Saves the access control state if it has changed. Checks at most once per interval, unless `is_last` is set.
    pub(super) async fn save_access(&mut self, is_last: bool) {
        let Some(target) = &self.target else { return };
        let latest = target.catalog.access_at(RestorePoint::Latest);
        let mut saved = self
            .saved_access
            .as_mut()
            .filter(|saved| Some(saved.file) == latest);
        if !is_last
            && saved
                .as_ref()
                .is_some_and(|saved| saved.checked.elapsed() < CHANGES_INTERVAL)
        {
            return;
        }

        let content = encode_access_rows(self.handle.auth().access_rows());
        let digest = digest(&content).to_vec();
        if let Some(unchanged) = saved.take_if(|saved| saved.digest == digest) {
            unchanged.checked = Instant::now();
            return;
        }

        let status = self.handle.status();
        // A deposed leader has nothing newer to save.
        if latest.is_some_and(|latest| latest.index > status.applied) {
            return;
        }

        let file = Access {
            index: status.applied,
            revision: status.revision,
            unix_ms: self.handle.time().now_ms,
            is_encrypted: !self.config.public_keys.is_empty(),
        };
        if self
            .write_file(BackupFile::Access(file), &content, BackupStep::Access)
            .await
        {
            let checked = Instant::now();
            self.saved_access = Some(SavedAccess {
                file,
                digest,
                checked,
            });
        }
    }
}
