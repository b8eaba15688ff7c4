//! Backups of the cluster: one member saves a snapshot at intervals, and all changes within seconds.
//!
//! | module | content |
//! |---|---|
//! | `access` | saves users, roles, certificates and revocations when they change |
//! | `archive` | which changes are in a file already, and the next file |
//! | `auto_restore` | restores the only member of a cluster when its files are corrupt |
//! | `clock` | pauses after failures |
//! | `paused` | what is reported while no member can save backups |
//! | `restore` | a new cluster with the data of any moment |
//! | `saved_snapshot` | saves a snapshot, reads it back and compares its hash with that of the store |
//! | `spool` | files that the target has not accepted yet |
//! | `status` | what `kvorum status` and the metrics say |

mod access;
mod archive;
pub(crate) mod auto_restore;
mod clock;
mod paused;
mod restore;
mod saved_snapshot;
mod spool;
mod status;

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_backup::{
    BackupFile, BackupTarget, Catalog, Changes, EncryptionError, PublicKey, TargetError, encrypt,
};
use kvorum_core::auth::AuthInfo;
use kvorum_member::console_changes::{self, ConsoleRequestError};
use kvorum_member::{Error, MemberHandle};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;
use tracing::{debug, info, warn};

use crate::config::BackupConfig;
use access::SavedAccess;
use archive::Archive;
use clock::{Backoff, millis};
pub(crate) use restore::{RestoredCluster, first_member, restore};
use saved_snapshot::SavedSnapshot;
use spool::Spool;
pub(crate) use status::BackupStatus;
use status::BackupStep;

/// Time between two looks at the revision, which is the precision of a restore to a time.
const TICK: Duration = Duration::from_secs(1);
/// Time between two files with changes.
const CHANGES_INTERVAL: Duration = Duration::from_secs(10);
/// Time until the name of the responsible member is checked first, as others may still join, and between two checks.
const FIRST_NAME_CHECK: Duration = Duration::from_secs(60);
const NAME_CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// Time between two listings of the target, as somebody may have deleted files there.
const LISTING_INTERVAL: Duration = Duration::from_secs(3600);
/// Time limit for writing and reading a file with changes.
const FILE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for the last changes when the member stops.
const LAST_CHANGES_TIMEOUT: Duration = Duration::from_secs(15);
/// Calls to a directory that may hang at once.
const HANGING_MAX: usize = 8;

/// Target that has answered, with its files.
struct OpenTarget {
    folder: BackupTarget,
    catalog: Catalog,
    listed: Instant,
}

/// Backups of one member.
struct BackupTask {
    handle: MemberHandle,
    config: BackupConfig,
    status: BackupStatus,
    spool: Spool,
    archive: Archive,
    saved_access: Option<SavedAccess>,
    target: Option<OpenTarget>,
    /// The folder of the cluster exists. If it is missing later, its disk may not be mounted.
    is_folder_known: bool,
    /// For the target as a whole.
    target_backoff: Backoff,
    /// For snapshots, which fail for other reasons, too.
    snapshot_backoff: Backoff,
    snapshot: Option<JoinHandle<Result<SavedSnapshot, String>>>,
    /// This member saved the backups at the last look.
    was_responsible: bool,
    /// New changes can be saved, or kept on this machine: compactions wait for that.
    can_keep: bool,
    /// Last revision that was compacted before it was archived; 0 for none. Only a newer snapshot covers it.
    lost_to: i64,
    /// Last listing of the target while the backups are paused.
    paused_listing: Option<Instant>,
    next_changes: Instant,
    next_name_check: Instant,
}

/// Running backups. They end with the member.
pub(crate) struct Backups {
    /// One message when the member begins to stop, and one when clients can write no more.
    stop: mpsc::Sender<()>,
}

impl Backups {
    /// Begins no more work, whoever leads from now on.
    pub(crate) async fn pause(&self) {
        let _ = self.stop.send(()).await;
    }

    /// Saves the last changes, as this may have been the last member that runs. To be called after `pause`, once clients can
    /// write no more.
    pub(crate) async fn finish(self) {
        let _ = self.stop.send(()).await;
        let ended = tokio::time::timeout(LAST_CHANGES_TIMEOUT, self.stop.closed()).await;
        if ended.is_err() {
            warn!(
                "the last changes are not in the backups yet: they are saved after the next start"
            );
        }
    }
}

/// Starts the backups on a thread of their own, as a hanging network share must not stop anything else.
///
/// # Errors
/// Returns an error if the thread cannot be started.
pub(crate) fn start(
    handle: MemberHandle,
    config: BackupConfig,
    data_dir: PathBuf,
    status: BackupStatus,
) -> io::Result<Backups> {
    let (stop, stopping) = mpsc::channel(2);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(HANGING_MAX)
        .build()?;
    let thread = std::thread::Builder::new().name("backup".into());
    thread.spawn(move || runtime.block_on(run(handle, config, &data_dir, status, stopping)))?;
    Ok(Backups { stop })
}

async fn run(
    handle: MemberHandle,
    config: BackupConfig,
    data_dir: &Path,
    status: BackupStatus,
    mut stopping: mpsc::Receiver<()>,
) {
    let mut carried = tokio::spawn(handle.run());
    let cluster = format!("{:016x}", handle.identity().cluster_id.0);
    let spool = Spool::open(data_dir, &cluster);
    let mut task = BackupTask {
        archive: Archive::new(
            handle.status().revision,
            handle.time().now_ms,
            spool.marks(),
        ),
        saved_access: None,
        spool,
        handle,
        config,
        status,
        target: None,
        is_folder_known: false,
        target_backoff: Backoff::new(),
        snapshot_backoff: Backoff::new(),
        snapshot: None,
        was_responsible: false,
        can_keep: true,
        lost_to: 0,
        paused_listing: None,
        next_changes: Instant::now() + CHANGES_INTERVAL,
        next_name_check: Instant::now() + FIRST_NAME_CHECK,
    };

    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = &mut carried => return,
            _ = ticks.tick() => task.tick().await,
            Some(()) = stopping.recv() => break,
        }
    }

    if stopping.recv().await.is_some() {
        task.finish().await;
    }
}

impl Drop for BackupTask {
    fn drop(&mut self) {
        self.handle.keep_changes(0);
    }
}

/// Returns the content of a small file as it leaves this machine: encrypted, if there are public keys.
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
        "these revisions were compacted before they could be saved: they cannot be restored; the backups go on with a new \
         snapshot"
    );
}

impl BackupTask {
    /// Notes which revision the store has now.
    fn look(&mut self) {
        if self
            .archive
            .look(self.handle.status().revision, self.handle.time().now_ms)
        {
            self.spool.save_marks(self.archive.marks());
        }
    }

    /// Saves what has changed since the last file.
    async fn finish(&mut self) {
        self.look();
        if self.was_responsible {
            self.save_access(true).await;
            self.archive_changes().await;
            self.send_spooled().await;
        }
    }

    async fn tick(&mut self) {
        self.look();
        self.update_restore_source();
        let is_responsible = self.is_responsible();
        if is_responsible != self.was_responsible {
            self.was_responsible = is_responsible;
            // Others may have saved something meanwhile, or may have left something. Nothing is compacted until that is
            // known.
            self.target = None;
            self.target_backoff = Backoff::new();
            self.handle.keep_changes(i64::from(is_responsible));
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

        self.target
            .take_if(|target| target.listed.elapsed() > LISTING_INTERVAL);
        if self.target.is_none() && self.target_backoff.is_over() {
            match self.folder_name().await {
                Ok(name) => self.connect(name).await,
                // The changes stay in the store until there is a quorum again.
                Err(error) => debug!(%error, "the backups wait for the cluster"),
            }
        }

        if is_responsible {
            let compacted = self.handle.status().compact_revision;
            let is_awaited = self.can_keep && self.archive.next() <= compacted;
            if is_awaited || self.next_changes <= Instant::now() {
                self.next_changes = Instant::now() + CHANGES_INTERVAL;
                self.archive_changes().await;
            }

            let needed_from = if self.can_keep {
                self.archive.next()
            } else {
                0
            };
            self.handle.keep_changes(needed_from);
        }

        self.send_spooled().await;
        if is_responsible {
            self.save_access(false).await;
            self.save_snapshots().await;
            self.status.update(self.spool.len(), self.config.interval);
        }
    }

    /// Records where an automatic restore finds the backups. The folder of an earlier cluster in this data directory
    /// stays on record until the new one has a verified snapshot.
    fn update_restore_source(&self) {
        let is_verified = |target: &OpenTarget| target.catalog.proven_before(i64::MAX).is_some();
        let data_dir = self.spool.scratch();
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

    /// Warns if the settings name a member that does not exist, as then no member saves backups.
    async fn check_name(&mut self) {
        let Some(name) = &self.config.member else {
            return;
        };
        if Instant::now() < self.next_name_check {
            return;
        }

        self.next_name_check = Instant::now() + NAME_CHECK_INTERVAL;
        let found = self.handle.member_list(&AuthInfo::internal(), false).await;
        if found.is_ok_and(|list| list.iter().all(|member| member.name != *name)) {
            warn!(
                name,
                "no member has the name in the setting backup-member: no backups are saved"
            );
        }
    }

    /// Returns `true` if this member saves the backups now. While nobody leads, that is the last leader: if the others have
    /// been stopped, nobody else has its changes.
    fn is_responsible(&self) -> bool {
        let identity = self.handle.identity();
        match &self.config.member {
            Some(name) => *name == identity.name,
            None => match self.handle.leader() {
                0 => self.was_responsible,
                leader => leader == identity.member_id.0,
            },
        }
    }

    fn target_failed(&mut self, step: BackupStep, error: &dyn std::fmt::Display) {
        self.target = None;
        self.target_backoff.failed();
        self.status.failed(step, error.to_string());
        warn!(
            place = self.config.place,
            %error,
            retry_s = self.target_backoff.left().as_secs(),
            "the backups cannot be written; this is tried again"
        );
    }

    /// Returns a name that no other cluster has. Ids do not suffice: clusters with equal settings have equal ones.
    async fn folder_name(&self) -> Result<String, ConsoleRequestError> {
        // This member may have been elected before it has applied everything.
        self.handle.member_list(&AuthInfo::internal(), true).await?;
        // All members have this random key, and a digest does not reveal it.
        self.handle.create_session_key().await?;
        Ok(self.known_folder_name().ok_or(Error::Timeout)?)
    }

    /// Returns that name according to this member's own state; `None` before it has the key.
    fn known_folder_name(&self) -> Option<String> {
        let digest = console_changes::digest(self.handle.console().session_key()?);
        let random = digest.iter().take(4).map(|byte| format!("{byte:02x}"));
        let cluster = self.handle.identity().cluster_id.0;
        Some(format!("{cluster:016x}-{}", random.collect::<String>()))
    }

    /// Opens the target, and continues where the last responsible member has stopped.
    async fn connect(&mut self, name: String) {
        let place = self.config.place.clone();
        let is_known = self.is_folder_known;
        let opening = async {
            let open = move || {
                let target = BackupTarget::open(&place)?;
                let folder = if is_known {
                    target.cluster(&name)
                } else {
                    target.create_cluster(&name)?
                };
                folder.remove_partial_files();
                Ok::<_, TargetError>(folder)
            };
            let opened = tokio::task::spawn_blocking(open).await;
            let folder = opened.map_err(|error| error.to_string())?;
            let folder = folder.map_err(|error| error.to_string())?;
            let present = folder.check_present().await;
            present.map_err(|error| error.to_string())?;

            let catalog = folder.list().await.map_err(|error| error.to_string())?;
            let listed = Instant::now();
            Ok::<_, String>(OpenTarget {
                folder,
                catalog,
                listed,
            })
        };

        let opened = match tokio::time::timeout(FILE_TIMEOUT, opening).await {
            Ok(Ok(opened)) => opened,
            Ok(Err(error)) => return self.target_failed(BackupStep::Connect, &error),
            Err(_) => return self.target_failed(BackupStep::Connect, &"it does not answer"),
        };
        let archived = opened.catalog.archived_to();
        let revision = self.handle.status().revision;
        if archived > revision {
            let error = format!(
                "it has revision {archived} of this cluster already, and this member only {revision}: is this an old \
                 copy of its data directory?"
            );
            return self.target_failed(BackupStep::Connect, &error);
        }

        if self.was_responsible {
            let mut files = opened.catalog.clone();
            self.spool.files().for_each(|file| files.add(file));
            if let Some((first, last)) = self.archive.resume(&files, self.handle.removed_to()) {
                self.lost_to = self.lost_to.max(last);
                warn_lost(first, last);
            }
        }

        info!(
            place = self.config.place,
            archived_revision = archived,
            "saving backups"
        );
        self.is_folder_known = true;
        self.status.succeeded(BackupStep::Connect);
        self.status.set_files(&opened.catalog);
        self.target = Some(opened);
    }

    /// Puts all new changes into files.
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
                self.can_keep = false;
                let problem =
                    format!("changes can be neither saved nor kept on this machine: {error}");
                self.status.failed(BackupStep::Keep, problem);
                warn!(%error, "changes cannot be kept on this machine either; this is tried again");
                return;
            }

            self.can_keep = true;
            self.status.succeeded(BackupStep::Keep);
            self.archive.advance(file);

            // What has come meanwhile is in the next file.
            if content.len() < archive::FILE_BYTES {
                return;
            }
        }
    }

    /// Writes a file with changes. Returns `false` if the target has not accepted it.
    async fn write(&mut self, file: Changes, content: &Bytes) -> bool {
        let name = BackupFile::Changes(Changes {
            is_encrypted: !self.config.public_keys.is_empty(),
            ..file
        });
        self.write_file(name, content, BackupStep::Changes).await
    }

    /// Writes a small file and reads it back. Returns `false` if the target has not accepted it.
    async fn write_file(&mut self, name: BackupFile, content: &Bytes, step: BackupStep) -> bool {
        let Some(target) = &mut self.target else {
            return false;
        };

        let public_keys = &self.config.public_keys;
        let content = match encrypt_for(public_keys, content.clone()) {
            Ok(content) => content,
            Err(error) => {
                self.target_failed(step, &error);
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
                self.status.set_files(&target.catalog);
                // Not earlier, as a full disk can be opened, too.
                self.target_backoff = Backoff::new();
                self.status.succeeded(step);
                return true;
            }
            Ok(Ok(_)) => format!(
                "{} has another content than was written",
                target.folder.shown(name)
            ),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it does not answer".to_owned(),
        };
        self.target_failed(step, &error);
        false
    }

    /// Writes the files that were kept while the target was away.
    async fn send_spooled(&mut self) {
        while self.target.is_some()
            && let Some(file) = self.spool.first()
        {
            let sent = match self.spool.read(file) {
                Ok(content) => self.write(file, &content).await,
                Err(error) => {
                    warn!(%error, "kept changes are lost; the backups go on with a new snapshot");
                    self.lost_to = self.lost_to.max(file.last);
                    true
                }
            };
            if !sent {
                return;
            }

            self.spool.remove(file);
            if self.spool.is_empty() {
                info!("all changes that were kept on this machine are in the backups");
            }
        }
    }

    /// Saves a snapshot if one is due, and takes the result of the last.
    async fn save_snapshots(&mut self) {
        if let Some(job) = self.snapshot.take_if(|job| job.is_finished()) {
            let saved = job.await.unwrap_or_else(|error| Err(error.to_string()));
            match saved {
                Ok(saved) => {
                    self.snapshot_backoff = Backoff::new();
                    self.status.succeeded(BackupStep::Snapshot);
                    if let Some(target) = &mut self.target {
                        saved.apply(&mut target.catalog);
                        self.status.set_files(&target.catalog);
                    }
                }
                Err(error) => {
                    self.snapshot_backoff.failed();
                    self.status.failed(BackupStep::Snapshot, error.clone());
                    warn!(
                        error,
                        "a snapshot for the backups failed; it is tried again"
                    );
                }
            }
        }

        let Some(target) = &self.target else { return };
        let interval_ms = millis(self.config.interval);
        let catalog = &target.catalog;
        let is_due = catalog.is_snapshot_due(self.handle.time().now_ms, interval_ms, self.lost_to);
        if self.snapshot.is_none() && self.snapshot_backoff.is_over() && is_due {
            let handle = self.handle.clone();
            let folder = target.folder.clone();
            let catalog = target.catalog.clone();
            let scratch = self.spool.scratch().to_owned();
            let config = self.config.clone();
            let work = async move {
                let retention_ms = millis(config.retention);
                let keys = &config.public_keys;
                saved_snapshot::save(handle, folder, catalog, scratch, retention_ms, keys).await
            };
            self.snapshot = Some(tokio::spawn(work));
        }
    }
}

#[cfg(test)]
mod tests;
