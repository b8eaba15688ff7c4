//! The backup service. One member saves a snapshot at intervals and archives all changes within seconds.
//!
//! Start reading at `writer`, and then at [`BackupTask::tick`]. [`BackupService`] is the API for the rest of the process.
//!
//! | Module | Content |
//! |---|---|
//! | `archive`, `marks` | keeps the changes and their times until the target has them |
//! | `peer_spools` | reads the changes that only other members have kept |
//! | `backoff` | retry delays |
//! | `config`, `settings`, `error` | the configuration, its derivation from the settings, and errors |
//! | `connect` | opens the site's folder and timeline |
//! | `handle`, `lifecycle` | API for the console; start, reconfiguration and stop |
//! | `history`, `replaced_history` | what the writer reads: of this cluster, and of one that a forced recovery has replaced |
//! | `inspection`, `rereading`, `losses` | notices missing and corrupt files, and decides which periods are lost |
//! | `integrity_record` | replicates which files are corrupt |
//! | `records` | replicates what is saved, and what is offered |
//! | `summary_record` | replicates what a member needs to list only the recent files |
//! | `missed_access` | withholds the access that has ended in states that the cluster has missed |
//! | `state_proof` | proves that this cluster has written a state |
//! | `paused` | status reporting while no member can save backups |
//! | `pruning` | deletes expired backups, and keeps track of a failure to do so |
//! | `saved_snapshot` | uploads a snapshot, reads it back and compares its hash with the store's |
//! | `site_folder` | tells a new disk from one that is not mounted |
//! | `status` | state for `kvorum status` and the metrics |
//! | `writer` | chooses the timeline, and appends to it |

mod archive;
mod backoff;
mod config;
mod connect;
mod error;
mod handle;
mod history;
mod inspection;
mod integrity_record;
mod lifecycle;
mod losses;
mod marks;
mod missed_access;
mod paused;
mod peer_spools;
mod pruning;
mod records;
mod replaced_history;
mod rereading;
mod saved_snapshot;
mod settings;
mod site_folder;
mod state_proof;
mod status;
mod summary_record;
mod writer;

use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_core::auth::AuthInfo;
use kvorum_core::feature_level::FeatureLevel;
use kvorum_member::{Error, MemberHandle, StateRows};
use kvorum_pki::recovery_key::BackupKey;
use kvorum_types::Timestamp;
use tokio::task::JoinHandle;
use tracing::{info, warn};

use crate::backup_target::{BackupTarget, KnownFiles};
use crate::catalog::CatalogSummary;
use crate::format::{BackupFile, Entry, undated_row};
use archive::Archive;
use backoff::{Backoff, Replacements};
pub use config::{BackupConfig, HostConfig, S3Environment};
pub use error::BackupError;
pub use handle::{BackupService, CheckError};
use history::History as _;
use inspection::Inspection;
pub use lifecycle::Backups;
use missed_access::AccessCheck;
pub use peer_spools::{ReadPeerSpool, SpoolPart, read_spool};
pub use settings::InvalidSetting;
use status::{BackupStatus, BackupStep};
use writer::{UploadedSnapshot, Writer};

/// Interval between change logs.
const CHANGES_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before the first check that `backup-member` names an existing member, as that member may still be joining.
const FIRST_NAME_CHECK: Duration = Duration::from_secs(60);
const NAME_CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// Interval between listings of the recent files, which detect deleted files and other writers.
const LISTING_INTERVAL: Duration = Duration::from_secs(3600);
/// No changes are archived during a listing, so on a slow link the interval grows to this multiple of its duration.
const LISTING_SPACING: u32 = 200;

/// The timeline that this member is writing.
struct OpenTimeline {
    writer: Writer,
    next_listing: Instant,
    /// Rows of the last state that this writer has appended.
    saved_state: Option<StateRows>,
    /// Snapshots from which the timeline can be restored, oldest first.
    snapshots: Vec<Entry>,
}

/// Progress of the next snapshot.
#[derive(Default)]
struct SnapshotUpload {
    job: Option<JoinHandle<Result<UploadedSnapshot, BackupError>>>,
    /// Snapshot that waits for its entry. It is kept, because its upload may have taken hours.
    uploaded: Option<UploadedSnapshot>,
    /// Whether the newest snapshot has disappeared from the target, is corrupt, or precedes the recovery key.
    is_missing: bool,
    /// Separate from the target's backoff, as snapshots can fail while the target works.
    backoff: Backoff,
    replacements: Replacements,
}

/// State of the backup service on one member.
struct BackupTask {
    service: BackupService,
    handle: MemberHandle,
    config: BackupConfig,
    key: BackupKey,
    status: BackupStatus,
    archive: Arc<Archive>,
    timeline: Option<OpenTimeline>,
    /// Last entry that this member has written. It outlives a failure of the target.
    own_head: Option<Entry>,
    /// Summary of the files that this member has listed last.
    summary: Option<CatalogSummary>,
    /// Whether the target differs from the summary, so that all files must be listed.
    is_summary_wrong: bool,
    /// Folder with the backups of an earlier cluster, while this member warns of it.
    earlier_folder: Option<BackupTarget>,
    /// Whether the cluster key has been replaced for this task's recovery key.
    has_own_generation: bool,
    target_backoff: Backoff,
    snapshot: SnapshotUpload,
    /// Whether the last pruning has stopped at its time limit.
    is_pruning: bool,
    inspection: Inspection,
    /// What is known about the content of the files, once this member has opened the target as their writer.
    known_files: Option<Arc<KnownFiles>>,
    /// When this member has last begun a round of reading them.
    last_round: Option<Timestamp>,
    access: AccessCheck,
    /// Whether this member was responsible for backups at the last tick.
    was_responsible: bool,
    /// Start of the pause and time of the next listing, while backups are paused.
    paused_listing: Option<(Instant, Instant)>,
    next_changes: Instant,
    next_name_check: Instant,
}

impl Drop for BackupTask {
    fn drop(&mut self) {
        self.cancel_snapshot();
    }
}

impl BackupTask {
    fn new(
        service: &BackupService,
        handle: MemberHandle,
        config: BackupConfig,
        key: BackupKey,
    ) -> Self {
        let archive = Archive::open(handle.clone(), key.clone(), service.host().data_dir());
        let read_peer_spool = service.0.read_peer_spool.get().copied();

        Self {
            archive: Arc::new(archive.with_peers(read_peer_spool)),
            status: BackupStatus::new(service, &config, &handle),
            service: service.clone(),
            handle,
            config,
            key,
            timeline: None,
            own_head: None,
            summary: None,
            is_summary_wrong: false,
            earlier_folder: None,
            has_own_generation: false,
            target_backoff: Backoff::default(),
            snapshot: SnapshotUpload::default(),
            is_pruning: false,
            inspection: Inspection::default(),
            known_files: None,
            last_round: None,
            access: AccessCheck::default(),
            was_responsible: false,
            paused_listing: None,
            next_changes: Instant::now(),
            next_name_check: Instant::now() + FIRST_NAME_CHECK,
        }
    }

    fn cancel_snapshot(&mut self) {
        self.snapshot.uploaded = None;
        if let Some(job) = self.snapshot.job.take() {
            job.abort();
        }
    }

    /// Saves the changes since the last file.
    async fn finish(&mut self) {
        self.archive.record_revision();
        if let Err(error) = self.write_changes().await {
            self.target_failed(BackupStep::Write, &error);
        }
    }

    async fn tick(&mut self) {
        let is_responsible = self.is_responsible();
        if is_responsible != self.was_responsible {
            self.was_responsible = is_responsible;
            // Another member may write to the target while this one is not responsible, so the timeline must be
            // reopened.
            self.timeline = None;
            self.target_backoff = Backoff::default();
            self.archive.set_responsible(is_responsible);
            self.cancel_snapshot();
            self.inspection.cancel();
            (self.known_files, self.last_round) = (None, None);
            if is_responsible {
                self.report_last_known();
            }
        }

        if !is_responsible {
            self.check_access_while_idle().await;
        }

        match self.pause_reason() {
            Some(reason) => self.report_pause(reason).await,
            None if self.paused_listing.take().is_some() => {
                self.status.succeeded(BackupStep::Cluster)
            }
            None => {}
        }

        if is_responsible {
            self.back_up().await;
            self.status.check_data_disk(&self.handle);
            self.status
                .update(self.archive.spool_status(), self.config.interval);
            self.status.set_saving(self.snapshot.job.is_some());
        } else if self.paused_listing.is_none() {
            self.check_name().await;
            self.status.set_idle();
        }
    }

    async fn back_up(&mut self) {
        // An administrator who requests a snapshot expects a prompt result, so skip the backoff from earlier failures.
        let is_requested = self.snapshot.job.is_none() && self.status.take_snapshot_request();
        if is_requested {
            self.target_backoff = Backoff::default();
            self.inspection.request();
        }

        self.collect_inspection().await;
        if is_requested || self.next_changes <= Instant::now() {
            self.check_head().await;
        }
        self.timeline
            .take_if(|timeline| timeline.next_listing <= Instant::now());
        if self.timeline.is_none() && self.target_backoff.has_elapsed() {
            self.connect().await;
        }

        if self.next_changes <= Instant::now() || self.archive.blocked_revision().is_some() {
            self.next_changes = Instant::now() + CHANGES_INTERVAL;
            if let Err(error) = self.write_changes().await {
                self.target_failed(BackupStep::Write, &error);
            }
        }

        self.continue_pruning().await;
        self.collect_snapshot().await;
        if let Err(error) = self.write_snapshot().await {
            self.target_failed(BackupStep::Write, &error);
        }
        self.start_snapshot(is_requested);

        if let Some(timeline) = self.timeline.as_ref().filter(|_| self.inspection.is_due()) {
            let schedule = self.round_schedule();
            if self.inspection.start(&timeline.writer, &self.key, schedule) {
                self.last_round = Some(self.handle.time().now);
                self.record_integrity().await;
            }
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
            _ if self.config.is_drill || self.handle.is_arbiter(identity.member_id) => false,
            Some(name) => *name == identity.name,
            None => match self.handle.leader() {
                0 => self.was_responsible,
                leader => leader == identity.member_id.0,
            },
        }
    }

    fn target_failed(&mut self, step: BackupStep, error: &BackupError) {
        if let Some(timeline) = self.timeline.take() {
            self.own_head = timeline.writer.head;
        }
        // The missing changes were compacted, which is not a failure of the target and needs no backoff. The next
        // `connect` starts a new timeline and logs a warning.
        if matches!(error, BackupError::Member(Error::Compacted)) {
            return;
        }

        self.target_backoff.failed();
        self.status.write_failed(step, error);
        warn!(
            location = self.config.target,
            %error,
            retry_s = self.target_backoff.remaining().as_secs(),
            "failed to write backup; retrying"
        );
    }

    /// Returns the rows of the current state. They change when a clock is set, so that a dated state is saved then.
    fn state_rows(handle: &MemberHandle) -> StateRows {
        let mut rows = handle.maintenance().state_rows();
        rows.extend((!handle.time().is_known).then(undated_row));
        rows
    }

    /// Adds the cluster key to the rows of a state.
    fn with_envelope(handle: &MemberHandle, mut rows: StateRows) -> StateRows {
        rows.extend(handle.maintenance().envelope_row());
        rows
    }

    /// Appends the changes up to the current revision, and the state if it has changed.
    async fn write_changes(&mut self) -> Result<(), BackupError> {
        // This task encrypts for the recovery key that it was started with. If that key has been replaced, the state
        // contains secrets that it must not decrypt (the cluster key and the new backup key), so do not save the state.
        let may_save_state = self.has_current_key() == Ok(true);
        let Some(OpenTimeline {
            writer,
            saved_state,
            snapshots,
            ..
        }) = &mut self.timeline
        else {
            return Ok(());
        };
        let (archive, before) = (&*self.archive, writer.head);

        let revision = archive.position().revision;
        while writer.revision() < revision && writer.append_changes(archive).await? {
            archive.set_archived(writer.revision()).await;
        }
        if writer.head == before {
            // A compaction may be waiting for changes that were saved earlier.
            archive.set_archived(writer.revision()).await;
        }

        // A change log also records the leases. If no key has changed, that takes a state.
        let has_lease_changes = writer.head == before && writer.has_lease_changes(archive).await;
        let rows = Self::state_rows(&self.handle);
        let saves_state =
            may_save_state && (has_lease_changes || saved_state.as_ref() != Some(&rows));
        if saves_state {
            let state = Self::with_envelope(&self.handle, rows.clone());
            writer.append_state(archive, state).await?;
            *saved_state = Some(rows);
        }

        // Only a write proves that the target works, as a full disk can still be listed.
        if let Some(head) = writer.head.filter(|head| Some(*head) != before) {
            self.own_head = Some(head);
            self.target_backoff = Backoff::default();
            self.status.succeeded(BackupStep::Write);
            if !snapshots.is_empty() {
                self.status.extend(head);
            }
            if saves_state {
                self.note_saved(head).await;
            }
        }
        Ok(())
    }

    /// Takes the result of a finished upload.
    async fn collect_snapshot(&mut self) {
        let Some(job) = self.snapshot.job.take_if(|job| job.is_finished()) else {
            return;
        };

        match job.await.unwrap_or_else(|error| Err(error.into())) {
            Ok(uploaded) => self.snapshot.uploaded = Some(uploaded),
            Err(error) => {
                self.snapshot.backoff.failed();
                self.status.write_failed(BackupStep::Snapshot, &error);
                warn!(%error, "failed to save backup snapshot; retrying");
            }
        }
    }

    /// Appends the entry of an uploaded snapshot, and deletes the files that are past retention.
    async fn write_snapshot(&mut self) -> Result<(), BackupError> {
        // A snapshot is saved with the state, which a replaced recovery key must not decrypt; see `write_changes`.
        if self.has_current_key() == Ok(false) {
            return Ok(());
        }

        let (Some(timeline), Some(snapshot)) = (&mut self.timeline, self.snapshot.uploaded) else {
            return Ok(());
        };
        let (writer, archive) = (&mut timeline.writer, &*self.archive);

        let rows = Self::state_rows(&self.handle);
        writer
            .append_snapshot(
                archive,
                snapshot,
                Self::with_envelope(&self.handle, rows.clone()),
            )
            .await?;
        archive.set_archived(writer.revision()).await;
        timeline.saved_state = Some(rows);
        self.own_head = writer.head;
        self.snapshot.uploaded = None;
        let is_replacement =
            std::mem::take(&mut self.snapshot.is_missing) || timeline.snapshots.is_empty();
        self.snapshot
            .replacements
            .saved(is_replacement, self.config.interval);
        self.snapshot.backoff = Backoff::default();
        self.status.succeeded(BackupStep::Snapshot);
        let file = writer
            .site
            .folder
            .location(BackupFile::Snapshot(snapshot.file));

        // An earlier release would not delete the index with its snapshot.
        if self.handle.feature_level().level >= FeatureLevel::V0_7
            && let Err(error) = writer.save_index(archive).await
        {
            warn!(%error, "failed to save backup index; searches of this period will be slower");
        }

        connect::remove_partial_files(writer.site.folder.clone()).await;
        if let Some(head) = self.own_head {
            self.note_saved(head).await;
        }
        self.prune().await;
        self.publish_files().await;
        info!(
            file,
            revision = snapshot.file.revision,
            "saved and verified backup snapshot"
        );
        Ok(())
    }

    /// Starts an upload if one is requested, if the last one has failed or is missing, or if no snapshot of the timeline is dated
    /// within the interval. Snapshots further in the future do not count, as the clock was set back.
    fn start_snapshot(&mut self, is_requested: bool) {
        let Some(timeline) = self
            .timeline
            .as_ref()
            .filter(|_| self.snapshot.job.is_none())
        else {
            return;
        };
        let now = self.handle.time().now;
        let is_recent = |snapshot: &Entry| now.distance(snapshot.time) < self.config.interval;
        let is_needed = self.status.is_failing(BackupStep::Snapshot)
            || self.snapshot.is_missing
            || !timeline.snapshots.iter().any(is_recent);
        let is_due = is_needed
            && self.snapshot.backoff.has_elapsed()
            && self.snapshot.replacements.remaining().is_zero();

        if is_requested || is_due {
            let folder = timeline.writer.site.folder.clone();
            let temp_dir = self.service.host().data_dir().to_owned();
            let oldest = timeline.writer.oldest_revision();
            let (handle, archive) = (self.handle.clone(), self.archive.clone());
            let job = saved_snapshot::save(handle, archive, folder, temp_dir, oldest);

            let service = self.service.clone();
            self.snapshot.job = Some(tokio::spawn(async move {
                let uploaded = job.await;
                service.0.wake.notify_one();
                uploaded
            }));
        }
    }
}

#[cfg(test)]
mod tests;
