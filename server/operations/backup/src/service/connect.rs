//! Opens the site's folder and timeline, and keeps the records that say where the backups are.

use std::sync::Arc;
use std::time::Instant;

use kvorum_admin_api::backups::LostPeriod;
use kvorum_member::SITE_RECORD;
use kvorum_pki::PkiError;
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::AuditEvent;
use kvorum_settings::MEMBERS;
use kvorum_trust::MemberCa as _;
use tracing::{debug, error, info, warn};

use super::error::BackupError;
use super::history::History as _;
use super::losses::{Present, add_losses};
use super::records::{inventory_of, read, record_inventory, replaced_clusters, site_name};
use super::site_folder::UsedFolder;
use super::status::BackupStep;
use super::writer::Writer;
use super::{
    BackupTask, InvalidSetting, LISTING_INTERVAL, LISTING_SPACING, OpenTimeline, settings,
};
use crate::backup_target::{BackupTarget, SITE_PREFIX, STALL_TIMEOUT, TargetConfig, TargetError};
use crate::catalog::Comparison;
use crate::format::{BackupFile, TimelineId};
use crate::keys::{KEY_RECORD, MemberKeys};
use crate::site::{find_backups, has_backups};

fn random() -> Result<u64, BackupError> {
    Ok(getrandom::u64().map_err(PkiError::Random)?)
}

/// Accesses the target at `location` in a thread that a dead network share may block forever.
async fn access_target<T: Send + 'static>(
    location: String,
    access: impl FnOnce() -> Result<T, TargetError> + Send + 'static,
) -> Result<T, BackupError> {
    let accessing = tokio::task::spawn_blocking(access);
    Ok(tokio::time::timeout(STALL_TIMEOUT, accessing)
        .await
        .map_err(|_| TargetError::Stalled(location))???)
}

pub(super) async fn open_target(config: TargetConfig) -> Result<BackupTarget, BackupError> {
    let location = config.location.clone();
    access_target(location, move || BackupTarget::open_with(&config)).await
}

/// Deletes what interrupted uploads have left in a directory.
pub(super) async fn remove_partial_files(folder: BackupTarget) {
    let location = folder.to_string();
    let remove = move || {
        folder.remove_partial_files();
        Ok(())
    };
    if let Err(error) = access_target(location, remove).await {
        warn!(%error, "failed to remove partial backup files");
    }
}

impl BackupTask {
    /// Reports what the previously responsible member has recorded, which stands until this one has listed the target.
    pub(super) fn report_last_known(&mut self) {
        if let Some(inventory) = inventory_of(&self.handle, &self.config.target) {
            self.status.set_files(None, inventory);
            self.status.set_prune_failure(self.recorded_prune_failure());
        }
        self.status
            .update(self.archive.spool_status(), self.config.interval);
    }

    /// Opens the target, and resumes where the previously responsible member stopped.
    pub(super) async fn connect(&mut self) {
        // A newly elected leader may not have applied all entries yet. Without a quorum, the changes stay in the store.
        if let Err(error) = self.handle.read_barrier().await {
            return debug!(%error, "backups are waiting for quorum");
        }

        self.note_start();

        // If the site was restored twice, only the cluster that serves clients may continue its backups.
        if self.handle.cluster().awaited_founders().is_some() {
            return debug!("backups are waiting for the declared hosts");
        }

        let started = Instant::now();
        let mut writer = match self.open_writer().await {
            Ok(writer) => writer,
            // Both errors are transient: this task is about to be replaced, or the cluster key is about to arrive.
            // Retry on the next tick without reporting a failure.
            Err(error @ (BackupError::KeyChanged | BackupError::NoClusterKey)) => {
                return debug!(%error, "backups are waiting");
            }
            Err(error) => return self.target_failed(BackupStep::Connect, &error),
        };

        // A snapshot in progress may precede a new timeline, or be on a disk that has been swapped since.
        if writer.head.is_none() {
            self.cancel_snapshot();
        }

        let timeline = writer.timeline_id().to_string();
        if writer.head.is_none() && writer.site.catalog.entries().next().is_some() {
            warn!(
                timeline,
                "the backups do not lead to this member's data; starting a new timeline"
            );
        }
        if let Some(first) = writer.site.rejected.first() {
            warn!(
                first,
                files = writer.site.rejected.len(),
                "ignoring backup files that are not authenticated"
            );
        }
        if let Some(last) = writer.site.corrupt.last() {
            warn!(
                last = writer.site.folder.location(*last),
                files = writer.site.corrupt.len(),
                "ignoring corrupt backup files"
            );
        }
        info!(
            location = self.config.target,
            timeline,
            archived_revision = writer.revision(),
            "saving backups"
        );

        let revision = writer.revision();
        writer.finder = self.service.0.finder.clone();
        self.is_summary_wrong = false;
        self.next_changes = Instant::now();
        self.status.succeeded(BackupStep::Connect);
        self.status.set_key(self.key.recipient().to_string());
        self.timeline = Some(OpenTimeline {
            writer,
            next_listing: Instant::now()
                + LISTING_INTERVAL.max(started.elapsed() * LISTING_SPACING),
            saved_state: None,
            snapshots: Vec::new(),
        });
        self.retry_pruning().await;
        self.publish_files().await;
        self.archive.set_archived(revision).await;
    }

    /// Returns `false` if the recovery key has been replaced, and this task is about to end.
    pub(super) fn has_current_key(&self) -> Result<bool, InvalidSetting> {
        let key = settings::backup_key(&self.handle.settings().view(), self.service.host())?;
        Ok(key.as_ref() == Some(&self.key))
    }

    async fn open_writer(&mut self) -> Result<Writer, BackupError> {
        // A member that has just caught up may have applied a new recovery key that this task does not use yet. It must
        // not write with the old one.
        if !self.has_current_key()? {
            return Err(BackupError::KeyChanged);
        }
        let keys = self.archive.keys()?;
        if site_name(&self.handle).is_none() {
            let name = format!("{SITE_PREFIX}{:016x}", random()?);
            SITE_RECORD.replace(&self.handle, 0, Some(&name)).await?;
        }
        let folder = self.open_folder().await?;

        let version = KEY_RECORD.version(&self.handle.console());
        let saved = read(&self.handle, &KEY_RECORD).unwrap_or_default();
        let last_key =
            MemberKeys::load(&saved, keys.cluster_key.clone()).map(|last| last.backup_key);
        let previous_key = last_key.as_ref().filter(|last| **last != self.key);

        // The old recovery key can decrypt the current cluster key, and through it all files encrypted to that key.
        // When the recovery key changes, replace the cluster key too, so that the old one cannot read new backups.
        if previous_key.is_some() && keys.cluster_key.is_some() && !self.has_own_generation {
            self.handle.ca().replace_cluster_key().await?;
            self.has_own_generation = true;
        }

        let new_timeline = TimelineId((random()? >> 32) as u32);
        let summary = self.latest_summary().filter(|_| !self.is_summary_wrong);
        let mut writer = Writer::open(
            folder,
            &*self.archive,
            self.own_head,
            summary.as_ref(),
            previous_key,
            new_timeline,
        )
        .await?;
        self.check_access(&writer.site).await?;
        if writer.head != self.own_head {
            let ca = self.handle.ca_state();
            writer
                .leave_unless_covered_by(&ca, &*self.archive, new_timeline)
                .await?;
        }

        if last_key.as_ref() != Some(&self.key) {
            let saved = self.archive.keys()?.save()?;
            KEY_RECORD
                .replace(&self.handle, version, Some(&saved))
                .await?;
        }
        Ok(writer)
    }

    async fn open_folder(&mut self) -> Result<BackupTarget, BackupError> {
        let name = site_name(&self.handle).ok_or(BackupError::UnknownFolder)?;
        let config = self.config.target_config();
        let used = UsedFolder::find(&self.handle, &self.config.target);
        let data_dir = self.service.host().data_dir().to_owned();

        let open = move || -> Result<_, TargetError> {
            used.as_ref().map(UsedFolder::check).transpose()?;
            let folder = BackupTarget::open_with(&config)?.create_folder(&name)?;

            let is_on_data_disk = folder.shares_disk_with(&data_dir);
            Ok((folder, is_on_data_disk))
        };
        let (mut folder, is_on_data_disk) = access_target(self.config.target.clone(), open).await?;

        let known = self.known_files.take();
        let known = known.unwrap_or_else(|| self.recorded_files());
        folder.hide_corrupt_files(Arc::clone(self.known_files.insert(known)));

        self.status.set_on_data_disk(is_on_data_disk);
        if is_on_data_disk {
            folder.leave_space_for(self.handle.clone());
        }
        Ok(folder)
    }

    /// Closes the timeline if its last file is gone, because the disk was unmounted or swapped. A quiet site would
    /// otherwise notice only at the next listing, and a busy one would continue a chain that the new disk lacks.
    pub(super) async fn check_head(&mut self) {
        let Some(OpenTimeline { writer, .. }) = &self.timeline else {
            return;
        };
        let Some(head) = writer.head else { return };

        let is_lost = writer.site.folder.has_lost(BackupFile::Entry(head)).await;
        match is_lost {
            Ok(false) => {}
            Ok(true) => self.timeline = None,
            Err(error) => self.target_failed(BackupStep::Write, &error.into()),
        }
    }

    /// Takes the result of an inspection, and closes the timeline if all files must be listed to learn what they offer.
    pub(super) async fn collect_inspection(&mut self) {
        let Some(OpenTimeline { writer, .. }) = &self.timeline else {
            return;
        };

        let Some(findings) = self.inspection.collect(writer).await else {
            return;
        };
        self.record_integrity().await;

        match findings.comparison {
            Some(Comparison::IsMissingFiles) => {
                warn!(
                    location = self.config.target,
                    "backup files are missing or corrupt"
                );
            }
            // Someone may have put the missing files back.
            Some(Comparison::HasMore) if self.status.has_losses() => {}
            _ => return,
        }
        self.timeline = None;
        self.is_summary_wrong = true;
    }

    /// Warns if the declared hosts have created this cluster while the backups of an earlier one were unreadable.
    ///
    /// Many sites may share the target, so it is searched only before the first backup, and while the warning lasts.
    async fn report_earlier_cluster(&mut self) -> Result<(), BackupError> {
        let settings = self.handle.settings();
        let is_new = self
            .timeline
            .as_ref()
            .is_some_and(|open| open.writer.site.catalog.entries().next().is_none());
        let is_reported = settings
            .failures()
            .iter()
            .any(|failure| failure.name == MEMBERS);
        if !(self.handle.ca().is_declared() && (is_new || is_reported)) {
            return Ok(());
        }

        // A search lists the whole folder of each site that has another key.
        if let Some(folder) = self.earlier_folder.as_ref().filter(|_| is_reported)
            && has_backups(folder, Some(&self.key)).await?
        {
            return Ok(());
        }

        let target = open_target(self.config.target_config()).await?;
        let own = site_name(&self.handle);
        let found = find_backups(&target, Some(&self.key), own.as_deref()).await?;
        let problem = found.as_ref().map(|folder| {
            format!(
                "this cluster started empty, but {folder} has backups of an earlier one; restore from that folder, or move \
                 it out of the target"
            )
        });
        settings.report_failure(MEMBERS, problem);
        self.earlier_folder = found;
        Ok(())
    }

    /// Reports the files of the site, and what is lost of them, here and to the other members.
    pub(super) async fn publish_files(&mut self) {
        if let Err(error) = self.report_earlier_cluster().await {
            warn!(%error, "failed to search the backup target for an earlier cluster");
        }

        let Some(OpenTimeline {
            writer, snapshots, ..
        }) = &mut self.timeline
        else {
            return;
        };
        let (now, folder) = (self.archive.now(), writer.site.folder.clone());
        let mut inventory = writer.site.catalog.inventory(folder.to_string(), now);
        inventory.timeline = Some(writer.timeline_id().to_string());
        *snapshots = writer.snapshots();

        let earlier = inventory_of(&self.handle, &self.config.target).unwrap_or_default();
        let is_newest_missing = earlier.snapshots.first().is_some_and(|newest| {
            let mut listed = inventory.snapshots.iter();
            listed.all(|other| other.name != newest.name && other.unix_ms < newest.unix_ms)
        });
        self.snapshot.is_missing |= is_newest_missing || writer.lacks_snapshot_for_key();

        // A cluster that was replaced without a write of its own has nothing to lose.
        let mut replaced = replaced_clusters(&self.handle);
        replaced.dedup_by_key(|cluster| cluster.digest);
        let present = Present {
            cluster_id: format!("{:x}", self.archive.cluster_id()),
            revision: writer.revision().max(self.archive.position().revision),
            recovered_revision: replaced.last().map_or(0, |cluster| cluster.revision),
            now,
            since: now - self.config.retention,
            continuous_from: snapshots.first().map(|first| first.revision),
        };
        let new_losses = add_losses(&mut inventory, &earlier, &present);
        self.summary = writer.site.catalog.condense(writer.head);
        writer.finder.set_site(&writer.site);
        self.status.set_files(Some(folder), inventory.clone());
        if let Some(summary) = &self.summary {
            let known = writer.site.folder.known();
            known.set_recent_from(summary.recent_from);
        }

        // This comes first, because the inventory no longer has the size of a corrupt snapshot.
        self.record_integrity().await;
        for period in new_losses {
            self.report_loss(period).await;
        }
        self.replicate_summary().await;
        record_inventory(&self.handle, inventory).await;
    }

    async fn report_loss(&self, period: LostPeriod) {
        error!(
            location = self.config.target,
            from_revision = period.from_revision,
            to_revision = period.to_revision,
            "a period of the backups cannot be restored"
        );

        let event = AuditEvent {
            from: self.handle.identity().name.clone(),
            operation: AuditOperation::BackupGapFound.into(),
            result: "ok".to_owned(),
            detail: format!("{} cannot be restored", period.describe()),
            ..AuditEvent::default()
        };
        if let Err(error) = self.handle.audit(event).await {
            warn!(%error, "failed to write audit event");
        }
    }
}
