//! Status reporting while no member can save backups. That is when an administrator most needs to know what can be
//! restored, so each member lists the target itself, or else shows the last known list.

use std::time::{Duration, Instant};

use super::connect::open_target;
use super::error::BackupError;
use super::history::History as _;
use super::records::{last_known_inventory, site_name};
use super::status::BackupStep;
use super::{BackupTask, LISTING_INTERVAL};
use crate::site::Site;

/// A restore drill is paused for as long as it runs, so the interval grows with the pause, from this one to the usual one.
const LISTING_INTERVAL_MIN: Duration = Duration::from_secs(60);

impl BackupTask {
    /// Returns the reason why backups are paused, if this member knows of one.
    pub(super) fn pause_reason(&self) -> Option<String> {
        if self.config.is_drill {
            return Some("backups are paused in a restore drill".to_owned());
        }
        if self.handle.leader() == 0 && self.timeline.is_none() {
            return Some("backups are paused on this member, which has no leader".to_owned());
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
        let now = Instant::now();
        let (start, next_listing) = self.paused_listing.unwrap_or((now, now));
        if next_listing <= now {
            let is_first = self.paused_listing.is_none();
            let interval = (now - start).clamp(LISTING_INTERVAL_MIN, LISTING_INTERVAL);
            self.paused_listing = Some((start, now + interval));
            self.status.failed(BackupStep::Cluster, reason.clone());
            let last_known = last_known_inventory(&self.handle);
            if let Some(inventory) = last_known.clone().filter(|_| is_first) {
                self.status.set_files(None, inventory);
            }

            match self.list_target().await {
                Ok(mut site) => {
                    // A directory that is not shared has the files on the backup member's host only.
                    let mut listed = site
                        .catalog
                        .inventory(site.folder.to_string(), self.archive.now());
                    listed
                        .lost
                        .extend(last_known.iter().flat_map(|known| &known.lost));
                    self.summary = site.catalog.condense(None);
                    self.service.0.finder.set_site(&site);
                    match last_known.filter(|_| listed.ranges.is_empty()) {
                        Some(inventory) => self.status.set_files(None, inventory),
                        None => self.status.set_files(Some(site.folder), listed),
                    }
                }
                Err(error) => {
                    self.paused_listing = Some((start, now + LISTING_INTERVAL_MIN));
                    let problem = format!("{reason}; failed to read the backup target: {error}");
                    self.status.failed(BackupStep::Cluster, problem);
                }
            }
        }
        self.status
            .update(self.archive.spool_status(), self.config.interval);
    }

    pub(super) async fn list_target(&self) -> Result<Site, BackupError> {
        let name = site_name(&self.handle).ok_or(BackupError::UnknownFolder)?;
        let target = open_target(self.config.target_config()).await?;
        let mut folder = target.folder(&name);
        folder.hide_corrupt_files(self.recorded_files());

        let summary = self.latest_summary();
        Ok(Site::open_recent(
            folder,
            &self.key,
            self.archive.keys()?.readers(),
            summary.as_ref(),
        )
        .await?)
    }
}
