//! Status reporting while no member can save backups. That is when an administrator most needs to know what can be
//! restored, so each member lists the target itself.

use std::time::{Duration, Instant};

use super::error::BackupError;
use super::status::BackupStep;
use super::{BackupTask, FILE_TIMEOUT};
use crate::catalog::Catalog;
use crate::target::BackupTarget;

const LISTING_INTERVAL: Duration = Duration::from_secs(60);

impl BackupTask {
    /// Returns the reason why backups are paused, if this member knows of one.
    pub(super) fn pause_reason(&self) -> Option<String> {
        if self.handle.leader() == 0 && self.target.is_none() {
            return Some("backups are paused: the cluster has no leader".to_owned());
        }

        let name = self.config.member.as_ref()?;
        let responsible = self
            .handle
            .members()
            .into_iter()
            .find(|member| member.name == *name)?;

        let is_down = self
            .handle
            .peers()
            .iter()
            .any(|peer| peer.id.0 == responsible.id && !peer.is_connected);
        is_down.then(|| format!("backups are paused: backup member {name} is unreachable"))
    }

    /// Reports the pause, with the files that this member finds in the target.
    pub(super) async fn report_pause(&mut self, reason: String) {
        if self
            .paused_listing
            .is_none_or(|at| at.elapsed() >= LISTING_INTERVAL)
        {
            self.paused_listing = Some(Instant::now());
            self.status.failed(BackupStep::Cluster, reason.clone());
            let listed = tokio::time::timeout(FILE_TIMEOUT, self.list_target()).await;
            match listed.unwrap_or(Err(BackupError::Timeout)) {
                Ok((folder, catalog)) => self.status.set_files(&folder, &catalog),
                Err(error) => {
                    let problem = format!("{reason}; failed to read the backup target: {error}");
                    self.status.failed(BackupStep::Cluster, problem);
                }
            }
        }
        self.status.update(self.spool.len(), self.config.interval);
    }

    async fn list_target(&self) -> Result<(BackupTarget, Catalog), BackupError> {
        let name = self.known_folder_name().ok_or(BackupError::UnknownFolder)?;
        let config = self.config.target_config();
        let target =
            tokio::task::spawn_blocking(move || BackupTarget::open_with(&config)).await??;

        let folder = target.cluster(&name);
        let catalog = folder.list().await?;
        Ok((folder, catalog))
    }
}
