//! API of the backup service for the console.

use std::io;
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use kvorum_admin_api::BackupReport;
use kvorum_admin_api::backups::{BackupInventory, BackupState};
use kvorum_member::MemberHandle;
use kvorum_member::settings::SettingsView;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};

use super::archive::{Archive, member_keys};
use super::config::HostConfig;
use super::error::BackupError;
use super::peer_spools::ReadPeerSpool;
use super::settings::{self, InvalidSetting};
use super::site_folder::UsedFolder;
use crate::backup_target::{BackupTarget, TargetConfig, TargetError};
use crate::finder::{FileFinder, FindRequest, FoundFiles};

/// Reason why this member cannot use backup settings.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    #[error(transparent)]
    Setting(#[from] InvalidSetting),
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Progress of the next snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum SnapshotState {
    #[default]
    Idle,
    /// An administrator has requested it.
    Requested,
    Saving,
}

/// State that the backup thread shares with the console.
#[derive(Debug, Default)]
pub(super) struct Shared {
    pub(super) host: HostConfig,
    pub(super) read_peer_spool: OnceLock<ReadPeerSpool>,
    pub(super) report: watch::Sender<Option<BackupReport>>,
    /// The site's folder if this member can read it, and its contents, while this member reports on them.
    pub(super) files: watch::Sender<Option<(Option<BackupTarget>, BackupInventory)>>,
    pub(super) finder: FileFinder,
    pub(super) snapshot: watch::Sender<SnapshotState>,
    /// Starts the next tick early, when a snapshot is requested or its upload has ended.
    pub(super) wake: Notify,
    /// The archive of the current task, and the runtime of its thread.
    pub(super) archive: Mutex<Option<(Weak<Archive>, Handle)>>,
}

/// Backup service of one member. Cheap to clone. It is idle until [`start`](Self::start) is called.
#[derive(Clone, Debug, Default)]
pub struct BackupService(pub(super) Arc<Shared>);

impl BackupService {
    #[must_use]
    pub fn new(host: HostConfig) -> Self {
        Self(Arc::new(Shared {
            host,
            ..Shared::default()
        }))
    }

    #[must_use]
    pub fn host(&self) -> &HostConfig {
        &self.0.host
    }

    /// Subscribes to the status. The value is `None` on members that do not save backups.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Option<BackupReport>> {
        self.0.report.subscribe()
    }

    /// Returns the state of the backups without any I/O, if this member saves them or they are paused.
    #[must_use]
    pub fn state(&self) -> Option<BackupState> {
        // Read first, so that a snapshot that is no longer being saved is in the inventory.
        let is_saving = *self.0.snapshot.borrow() != SnapshotState::Idle;
        let report = self.0.report.borrow().clone()?;

        let files = self.0.files.borrow();
        Some(BackupState {
            report,
            inventory: files.as_ref().map(|(_, inventory)| inventory.clone()),
            is_saving,
        })
    }

    /// Returns the site's folder, if this member reports on it and can read it.
    #[must_use]
    pub fn folder(&self) -> Option<BackupTarget> {
        self.0.files.borrow().as_ref()?.0.clone()
    }

    /// Finds the files for a point of the backups.
    pub async fn find_files(
        &self,
        handle: &MemberHandle,
        request: FindRequest,
    ) -> Result<FoundFiles, BackupError> {
        handle.wait_for_cluster_key().await;
        let key = settings::backup_key(&handle.settings().view(), self.host())?
            .ok_or(BackupError::KeyChanged)?;
        let readers = member_keys(handle, &key)?.readers();
        Ok(self.0.finder.find(&key, readers, request).await?)
    }

    /// Returns the public half of the recovery key, if there is one.
    #[must_use]
    pub fn recovery_public_key(&self, view: &SettingsView) -> Option<String> {
        Some(
            settings::backup_key(view, self.host())
                .ok()??
                .recipient()
                .to_string(),
        )
    }

    /// Requests a snapshot, regardless of the schedule. Returns `false` if this member is not saving backups.
    #[must_use]
    pub fn request_snapshot(&self) -> bool {
        let is_active = self.state().is_some_and(|state| !state.report.is_paused);
        if is_active {
            self.0.snapshot.send_replace(SnapshotState::Requested);
            self.0.wake.notify_one();
        }
        is_active
    }

    /// Returns the revisions that the backups may lack, and that this member could not save. It first copies them from the
    /// other members, for up to `copy_time`.
    ///
    /// # Errors
    /// Fails if this member does not keep changes for the backups, or has no quorum.
    pub async fn collect_unsaved(
        &self,
        copy_time: Duration,
    ) -> Result<Option<RangeInclusive<i64>>, BackupError> {
        let (archive, runtime) = self.archive().ok_or(BackupError::NotKeeping)?;
        let collect = async move { archive.collect_unsaved(copy_time).await };
        Ok(runtime.spawn(collect).await??)
    }

    /// Returns the revisions that the backups may lack, and that are no longer in this member's store.
    #[must_use]
    pub fn compacted_unsaved(&self) -> Option<RangeInclusive<i64>> {
        self.archive()?.0.compacted_unsaved()
    }

    fn archive(&self) -> Option<(Arc<Archive>, Handle)> {
        let (archive, runtime) = self.0.archive.lock().clone()?;
        Some((archive.upgrade()?, runtime))
    }

    /// Checks the settings that would be effective after a change, without any I/O.
    pub fn validate(
        &self,
        handle: &MemberHandle,
        view: &SettingsView,
    ) -> Result<(), InvalidSetting> {
        settings::check(handle, view, self.host()).map(drop)
    }

    /// Fails, as a backup with these settings would, if this host cannot find the site's folder.
    pub async fn check_folder(
        &self,
        handle: &MemberHandle,
        view: &SettingsView,
    ) -> Result<(), CheckError> {
        let Some(config) = settings::check(handle, view, self.host())? else {
            return Ok(());
        };

        if let Some(folder) = UsedFolder::find(handle, &config.target) {
            let checked = tokio::task::spawn_blocking(move || folder.check());
            checked.await.map_err(io::Error::from)??;
        }
        Ok(())
    }

    /// Checks the settings that would be effective after a change, and creates a missing directory. Returns the target
    /// if this member may take backups with them.
    pub async fn check(
        &self,
        handle: &MemberHandle,
        view: &SettingsView,
    ) -> Result<Option<TargetConfig>, CheckError> {
        let Some(config) = settings::check(handle, view, self.host())? else {
            return Ok(None);
        };

        let target = config.target_config();
        let prepared = tokio::task::spawn_blocking(move || target.prepare().map(|()| target));
        Ok(Some(prepared.await.map_err(io::Error::from)??))
    }
}
