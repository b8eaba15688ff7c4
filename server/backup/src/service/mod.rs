//! The backup service. One member saves a snapshot at intervals and archives all changes within seconds.
//!
//! Start reading at [`BackupTask::tick`]. [`BackupService`] is the API for the rest of the process.
//!
//! | Module | Content |
//! |---|---|
//! | `access` | saves users, roles, certificates and revocations when they change |
//! | `archive` | tracks the archived revisions and builds the next change log |
//! | `backoff` | retry delays |
//! | `config`, `settings`, `error` | the configuration, its derivation from the settings, and errors |
//! | `handle`, `lifecycle` | API for the console; start, reconfiguration and stop |
//! | `paused` | status reporting while no member can save backups |
//! | `saved_snapshot` | saves a snapshot, reads it back and compares its hash with the store's |
//! | `status` | state for `kvorum status` and the metrics |

mod access;
mod archive;
mod backoff;
mod config;
mod error;
mod handle;
mod lifecycle;
mod paused;
mod saved_snapshot;
mod settings;
mod status;

use std::time::{Duration, Instant};

use bytes::Bytes;
use data_encoding::HEXLOWER;
use kvorum_core::auth::AuthInfo;
use kvorum_member::console_changes::{self, ConsoleRequestError};
use kvorum_member::{Error, MemberHandle};
use tokio::task::JoinHandle;
use tracing::{debug, info, warn};

use crate::catalog::Catalog;
use crate::format::{BackupFile, Changes, EncryptionError, PublicKey, encrypt};
use crate::restore::auto_restore;
use crate::target::spool::Spool;
use crate::target::{BackupTarget, TargetError};
use access::SavedAccess;
use archive::Archive;
use backoff::{Backoff, millis};
pub use config::{BackupConfig, HostConfig};
use error::BackupError;
pub use handle::{BackupService, CheckError};
pub use lifecycle::Backups;
use saved_snapshot::SavedSnapshot;
pub use settings::InvalidSetting;
use status::{BackupStatus, BackupStep};

/// Revision polling interval, and therefore the precision of a point-in-time restore.
const TICK: Duration = Duration::from_secs(1);
/// Interval between change logs.
const CHANGES_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before the first check that `backup-member` names an existing member, as that member may still be joining.
const FIRST_NAME_CHECK: Duration = Duration::from_secs(60);
const NAME_CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// Interval between listings of the target, which detect externally deleted files.
const LISTING_INTERVAL: Duration = Duration::from_secs(3600);
/// Timeout for listing the target, or for writing a small file and reading it back.
const FILE_TIMEOUT: Duration = Duration::from_secs(60);

/// A reachable target and its files.
struct OpenTarget {
    folder: BackupTarget,
    catalog: Catalog,
    listed: Instant,
}

/// State of the backup service on one member.
struct BackupTask {
    handle: MemberHandle,
    config: BackupConfig,
    status: BackupStatus,
    spool: Spool,
    archive: Archive,
    saved_access: Option<SavedAccess>,
    target: Option<OpenTarget>,
    /// Whether the cluster's folder has been opened before. It is then never recreated: its disk may be unmounted.
    is_folder_known: bool,
    target_backoff: Backoff,
    /// Separate from `target_backoff`, as snapshots can fail while the target works.
    snapshot_backoff: Backoff,
    snapshot: Option<JoinHandle<Result<SavedSnapshot, BackupError>>>,
    /// Whether this member was responsible for backups at the last tick.
    was_responsible: bool,
    /// Whether new changes can be saved or spooled. Compaction is held back only while this is true.
    can_persist: bool,
    /// Last revision that was lost before it was archived, or 0. Only a newer snapshot covers it.
    lost_to: i64,
    /// Time of the last target listing while backups are paused.
    paused_listing: Option<Instant>,
    next_changes: Instant,
    next_name_check: Instant,
}

impl Drop for BackupTask {
    fn drop(&mut self) {
        self.handle.maintenance().keep_changes(0);
        if let Some(job) = &self.snapshot {
            job.abort();
        }
    }
}

/// Encrypts a small file, or returns it unchanged if there are no public keys.
fn encrypt_for(public_keys: &[PublicKey], content: Bytes) -> Result<Bytes, EncryptionError> {
    match public_keys {
        [] => Ok(content),
        keys => encrypt(&content, keys),
    }
}

fn warn_lost(first: i64, last: i64) {
    warn!(
        first,
        last,
        "revisions were compacted before being backed up and cannot be restored; taking a new snapshot"
    );
}

impl BackupTask {
    fn new(service: &BackupService, handle: MemberHandle, config: BackupConfig) -> Self {
        let cluster = format!("{:016x}", handle.identity().cluster_id.0);
        let spool = Spool::open(&service.host().allowed_paths.data_dir, &cluster);

        Self {
            archive: Archive::new(
                handle.status().revision,
                handle.time().now_ms,
                spool.marks(),
            ),
            status: BackupStatus::new(service, &config, &handle),
            saved_access: None,
            spool,
            handle,
            config,
            target: None,
            is_folder_known: false,
            target_backoff: Backoff::new(),
            snapshot_backoff: Backoff::new(),
            snapshot: None,
            was_responsible: false,
            can_persist: true,
            lost_to: 0,
            paused_listing: None,
            next_changes: Instant::now() + CHANGES_INTERVAL,
            next_name_check: Instant::now() + FIRST_NAME_CHECK,
        }
    }

    /// Deletes the changes that are waiting for the target, once backups are turned off.
    fn discard_spool(&mut self) {
        if !self.spool.is_empty() {
            warn!(
                files = self.spool.len(),
                "backups are turned off; discarding spooled changes"
            );
        }
        while let Some(file) = self.spool.first() {
            self.spool.remove(file);
        }
    }

    /// Records the current revision with a timestamp.
    fn record_revision(&mut self) {
        if self
            .archive
            .record_revision(self.handle.status().revision, self.handle.time().now_ms)
        {
            self.spool.save_marks(self.archive.marks());
        }
    }

    /// Saves the changes since the last file.
    async fn finish(&mut self) {
        self.record_revision();
        if self.was_responsible {
            self.save_access(true).await;
            self.archive_changes().await;
            self.send_spooled().await;
        }
    }

    async fn tick(&mut self) {
        self.record_revision();
        self.update_restore_source();
        let is_responsible = self.is_responsible();
        if is_responsible != self.was_responsible {
            self.was_responsible = is_responsible;
            // Another member may have added files or left a gap, so list the target again. Until then, hold back all
            // compaction.
            self.target = None;
            self.target_backoff = Backoff::new();
            self.handle
                .maintenance()
                .keep_changes(i64::from(is_responsible));
        }

        match self.pause_reason() {
            Some(reason) => self.report_pause(reason).await,
            None if self.paused_listing.take().is_some() => {
                self.status.succeeded(BackupStep::Cluster)
            }
            None => {}
        }

        if !is_responsible {
            self.archive.follow(self.handle.time().now_ms);
            self.check_name().await;
            if self.spool.is_empty() {
                self.target = None;
                if self.paused_listing.is_none() {
                    self.status.set_idle();
                }
                return;
            }
        }

        // A request is served now or fails now, regardless of earlier failures.
        let is_requested = self.snapshot.is_none() && self.status.take_snapshot_request();
        if is_requested {
            self.target_backoff = Backoff::new();
            self.next_changes = Instant::now();
        }

        self.target
            .take_if(|target| target.listed.elapsed() > LISTING_INTERVAL);
        if self.target.is_none() && self.target_backoff.has_elapsed() {
            match self.folder_name().await {
                Ok(name) => self.connect(name).await,
                // The changes stay in the store until quorum is restored.
                Err(error) => debug!(%error, "backups are waiting for quorum"),
            }
        }

        if is_responsible {
            let compacted = self.handle.status().compact_revision;
            let blocks_compaction = self.can_persist && self.archive.next() <= compacted;
            if blocks_compaction || self.next_changes <= Instant::now() {
                self.next_changes = Instant::now() + CHANGES_INTERVAL;
                self.archive_changes().await;
            }

            let needed_from = if self.can_persist {
                self.archive.next()
            } else {
                0
            };
            self.handle.maintenance().keep_changes(needed_from);
        }

        self.send_spooled().await;
        if is_responsible {
            self.save_access(false).await;
            self.save_snapshots(is_requested).await;
            self.status.update(self.spool.len(), self.config.interval);
        }
        self.status.set_saving(self.snapshot.is_some());
    }

    /// Records where an automatic restore finds the backups. The folder of an earlier cluster in this data directory
    /// remains recorded until the new one has a verified snapshot.
    fn update_restore_source(&self) {
        let is_verified = |target: &OpenTarget| target.catalog.last_verified(i64::MAX).is_some();
        let data_dir = self.spool.data_dir();
        let updated = match self.known_folder_name() {
            _ if self.handle.members().len() > 1 => auto_restore::set_source(data_dir, None),
            Some(name) if self.target.as_ref().is_some_and(is_verified) => {
                auto_restore::set_source(data_dir, Some(&name))
            }
            _ => Ok(()),
        };
        if let Err(error) = updated {
            debug!(%error, "failed to record the backup folder; retrying");
        }
    }

    /// Warns if `backup-member` names a nonexistent member, in which case no backups are saved.
    async fn check_name(&mut self) {
        let Some(name) = &self.config.member else {
            return;
        };
        if Instant::now() < self.next_name_check {
            return;
        }

        self.next_name_check = Instant::now() + NAME_CHECK_INTERVAL;
        let found = self
            .handle
            .cluster()
            .member_list(&AuthInfo::internal(), false)
            .await;
        let is_arbiter = |id| self.handle.is_arbiter(kvorum_core::MemberId(id));
        if found.is_ok_and(|list| {
            list.iter()
                .all(|member| member.name != *name || is_arbiter(member.id))
        }) {
            warn!(
                name,
                "backup-member does not match any member; no backups are being saved"
            );
        }
    }

    /// Returns `true` if this member is responsible for backups. Without a leader, the last leader remains responsible:
    /// the other members may have been stopped, leaving it to save the final changes.
    fn is_responsible(&self) -> bool {
        let identity = self.handle.identity();
        match &self.config.member {
            _ if self.handle.is_arbiter(identity.member_id) => false,
            Some(name) => *name == identity.name,
            None => match self.handle.leader() {
                0 => self.was_responsible,
                leader => leader == identity.member_id.0,
            },
        }
    }

    fn target_failed(&mut self, step: BackupStep, error: &BackupError) {
        self.target = None;
        self.target_backoff.failed();
        self.status.failed(step, error.to_string());
        warn!(
            location = self.config.target,
            %error,
            retry_s = self.target_backoff.remaining().as_secs(),
            "failed to write backup; retrying"
        );
    }

    /// Returns the cluster's unique folder name. The cluster ID is not sufficient, as identical settings yield the same
    /// ID.
    async fn folder_name(&self) -> Result<String, ConsoleRequestError> {
        // Linearizable read: a newly elected leader may not have applied all entries yet.
        self.handle
            .cluster()
            .member_list(&AuthInfo::internal(), true)
            .await?;
        // The session key is random and shared by all members, and its digest does not reveal it.
        self.handle.create_session_key().await?;
        Ok(self.known_folder_name().ok_or(Error::Timeout)?)
    }

    /// Returns the folder name based on local state, or `None` if this member does not have the session key yet.
    fn known_folder_name(&self) -> Option<String> {
        let digest = console_changes::digest(self.handle.console().session_key()?);
        let random = HEXLOWER.encode(&digest[..4]);
        let cluster = self.handle.identity().cluster_id.0;
        Some(format!("{cluster:016x}-{random}"))
    }

    /// Opens the target and resumes where the previously responsible member stopped.
    async fn connect(&mut self, name: String) {
        let config = self.config.target_config();
        let is_known = self.is_folder_known;
        let opening = async {
            let open = move || BackupTarget::open_with(&config);
            let target = tokio::task::spawn_blocking(open).await??;
            if !is_known {
                target.reject_development_build(&name).await?;
            }

            let open = move || {
                let folder = if is_known {
                    target.cluster(&name)
                } else {
                    target.create_cluster(&name)?
                };
                folder.remove_partial_files();
                Ok::<_, TargetError>(folder)
            };
            let folder = tokio::task::spawn_blocking(open).await??;
            folder.check_exists().await?;

            let catalog = folder.list().await?;
            let listed = Instant::now();
            Ok::<_, BackupError>(OpenTarget {
                folder,
                catalog,
                listed,
            })
        };

        let opened = match tokio::time::timeout(FILE_TIMEOUT, opening).await {
            Ok(Ok(opened)) => opened,
            Ok(Err(error)) => return self.target_failed(BackupStep::Connect, &error),
            Err(_) => return self.target_failed(BackupStep::Connect, &BackupError::Timeout),
        };
        let archived = opened.catalog.archived_to();
        let revision = self.handle.status().revision;
        if archived > revision {
            let error = BackupError::TargetAhead { archived, revision };
            return self.target_failed(BackupStep::Connect, &error);
        }

        if self.was_responsible {
            let mut files = opened.catalog.clone();
            self.spool.files().for_each(|file| files.add(file));
            if let Some((first, last)) = self
                .archive
                .resume(&files, self.handle.maintenance().removed_to())
            {
                self.lost_to = self.lost_to.max(last);
                warn_lost(first, last);
            }
        }

        info!(
            location = self.config.target,
            archived_revision = archived,
            "saving backups"
        );
        self.is_folder_known = true;
        self.status.succeeded(BackupStep::Connect);
        self.status.set_files(&opened.folder, &opened.catalog);
        self.target = Some(opened);
    }

    /// Writes all new changes to change logs.
    async fn archive_changes(&mut self) {
        loop {
            let next = match self
                .archive
                .next_file(&self.handle, self.handle.time().now_ms)
                .await
            {
                Ok(Some(next)) => next,
                Ok(None) => return,
                Err(Error::Compacted) => {
                    let (first, last) = self.archive.skip_compacted(&self.handle);
                    self.lost_to = last;
                    warn_lost(first, last);
                    continue;
                }
                Err(_stopping) => return,
            };

            let (file, content) = next;
            if !self.write(file, &content).await
                && let Err(error) = self.spool.add(file, &content)
            {
                // The store still has the changes, until they are compacted.
                self.can_persist = false;
                let problem =
                    format!("failed to save changes to the target or the local spool: {error}");
                self.status.failed(BackupStep::Spool, problem);
                warn!(%error, "failed to spool changes locally; retrying");
                return;
            }

            self.can_persist = true;
            self.status.succeeded(BackupStep::Spool);
            self.archive.advance(file);

            // A file below the size limit means that the archive has caught up.
            if content.len() < archive::FILE_BYTES {
                return;
            }
        }
    }

    /// Writes a change log. Returns `false` on failure.
    async fn write(&mut self, file: Changes, content: &Bytes) -> bool {
        let name = BackupFile::Changes(Changes {
            is_encrypted: !self.config.public_keys.is_empty(),
            ..file
        });
        self.write_file(name, content, BackupStep::Changes).await
    }

    /// Writes a small file and reads it back. Returns `false` on failure.
    async fn write_file(&mut self, name: BackupFile, content: &Bytes, step: BackupStep) -> bool {
        let Some(target) = &mut self.target else {
            return false;
        };

        let public_keys = &self.config.public_keys;
        let content = match encrypt_for(public_keys, content.clone()) {
            Ok(content) => content,
            Err(error) => {
                self.target_failed(step, &error.into());
                return false;
            }
        };
        let writing = async {
            target.folder.put(name, content.clone()).await?;
            target.folder.get(name).await
        };
        let error = match tokio::time::timeout(FILE_TIMEOUT, writing).await {
            Ok(Ok(read)) if read == content => {
                target.catalog.add(name);
                self.status.set_files(&target.folder, &target.catalog);
                // Reset only after a successful write, as a full disk can still be opened.
                self.target_backoff = Backoff::new();
                self.status.succeeded(step);
                return true;
            }
            Ok(Ok(_)) => BackupError::ContentMismatch(target.folder.location(name)),
            Ok(Err(error)) => error.into(),
            Err(_) => BackupError::Timeout,
        };
        self.target_failed(step, &error);
        false
    }

    /// Uploads the files that were spooled while the target was unavailable.
    async fn send_spooled(&mut self) {
        while self.target.is_some()
            && let Some(file) = self.spool.first()
        {
            let sent = match self.spool.read(file) {
                Ok(content) => self.write(file, &content).await,
                Err(error) => {
                    warn!(%error, "failed to read spooled changes; taking a new snapshot");
                    self.lost_to = self.lost_to.max(file.last);
                    true
                }
            };
            if !sent {
                return;
            }

            self.spool.remove(file);
            if self.spool.is_empty() {
                info!("all spooled changes have been backed up");
            }
        }
    }

    /// Collects the result of a finished snapshot job, and starts a new one if it is due or requested.
    async fn save_snapshots(&mut self, is_requested: bool) {
        if let Some(job) = self.snapshot.take_if(|job| job.is_finished()) {
            let saved = job.await.unwrap_or_else(|error| Err(error.into()));
            match saved {
                Ok(saved) => {
                    self.snapshot_backoff = Backoff::new();
                    self.status.succeeded(BackupStep::Snapshot);
                    if let Some(target) = &mut self.target {
                        saved.apply(&mut target.catalog);
                        self.status.set_files(&target.folder, &target.catalog);
                    }
                }
                Err(error) => {
                    self.snapshot_backoff.failed();
                    self.status.failed(BackupStep::Snapshot, error.to_string());
                    warn!(%error, "failed to save backup snapshot; retrying");
                }
            }
        }

        let Some(target) = &self.target else { return };
        let interval_ms = millis(self.config.interval);
        let catalog = &target.catalog;
        let is_due = catalog.is_snapshot_due(self.handle.time().now_ms, interval_ms, self.lost_to);
        if self.snapshot.is_none()
            && (is_requested || (self.snapshot_backoff.has_elapsed() && is_due))
        {
            let handle = self.handle.clone();
            let folder = target.folder.clone();
            let catalog = target.catalog.clone();
            let data_dir = self.spool.data_dir().to_owned();
            let config = self.config.clone();
            let work = async move {
                let retention_ms = millis(config.retention);
                let keys = &config.public_keys;
                saved_snapshot::save(handle, folder, catalog, data_dir, retention_ms, keys).await
            };
            self.snapshot = Some(tokio::spawn(work));
        }
    }
}

#[cfg(test)]
mod tests;
