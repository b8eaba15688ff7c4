//! Continues the history in the backups, for a store that [may read them](KeyStore::with_backups).
//!
//! A revision that is compacted here is read into an excerpt, and a store that is *pinned* to that serves the usual reads.
//! `lineage` says which timeline has a revision, `excerpts` builds and keeps them, and `search` pages through the changes of
//! a folder or of a key. `server/decisions/one-past.md` has the design.

mod excerpts;
mod lineage;
mod search;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use kvorum_admin_api::ErrorCode;
use kvorum_admin_api::backups::{BackupInventory, OpenBackupRequest};
use kvorum_backup::{
    BackupFile, BaseState, ExcerptError, ExcerptPlan, FileSource, KeySelection, Selection, Window,
};
use kvorum_member::{Actor, AdminError, Error, request_memory};
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::AuditEvent;
use kvorum_types::Timestamp;

use super::KeyStore;
use crate::inspect::records::HeldExcerpt;
pub(super) use excerpts::Excerpts;
use excerpts::Request;
use lineage::Lineage;

/// Time for which a request waits until the backups have a change. They trail the cluster by ten seconds.
const SAVE_TIMEOUT: Duration = Duration::from_secs(15);
const SAVE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The member that can read the backup target.
pub trait BackupMember: Send + Sync {
    /// Returns what the backups have. Its `timeline` is the one that this cluster continues.
    fn inventory(&self) -> &BackupInventory;

    /// Selects the files for a point: those that `selection` needs, or else all from the last snapshot on.
    fn plan(
        &self,
        point: OpenBackupRequest,
        selection: Option<Selection>,
    ) -> BoxFuture<'_, Result<ExcerptPlan, AdminError>>;

    /// Starts to download files. That ends, and the source counts as canceled, once `is_needed` has been dropped.
    fn download(&self, files: Vec<BackupFile>, is_needed: &Arc<()>) -> Box<dyn FileSource>;
}

/// The right of one request to read the backups.
pub trait BackupAccess: Send + Sync {
    /// Returns the administrator who reads them.
    fn reader(&self) -> &Actor;

    /// Finds the member that can read the backup target.
    fn find_member(&self) -> BoxFuture<'_, Result<Box<dyn BackupMember>, AdminError>>;
}

/// A revision of the backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupPoint {
    pub timeline: String,
    pub revision: i64,
}

impl BackupPoint {
    /// Returns its ID as a view of the admin API.
    #[must_use]
    pub fn view(&self) -> String {
        format!("{}-{}", self.timeline, self.revision)
    }

    /// Reverses [`Self::view`].
    pub fn from_view(view: &str) -> Result<Self, AdminError> {
        let point = view.split_once('-').and_then(|(timeline, revision)| {
            Some(Self {
                timeline: timeline.to_owned(),
                revision: revision.parse().ok().filter(|revision| *revision > 0)?,
            })
        });
        point.ok_or_else(|| AdminError::new(ErrorCode::NotFound, "no such view of the backups"))
    }
}

/// The backups, as one request has found them.
struct Backups {
    member: Box<dyn BackupMember>,
    lineage: Lineage,
}

impl Backups {
    /// Runs a blocking function on the content of files.
    async fn read<T: Send + 'static>(
        &self,
        files: Vec<BackupFile>,
        read: impl FnOnce(&mut dyn FileSource) -> Result<T, ExcerptError> + Send + 'static,
    ) -> Result<T, AdminError> {
        let is_needed = Arc::new(());
        let mut source = self.member.download(files, &is_needed);
        let result = request_memory::spawn_blocking(move || read(&mut *source)).await?;

        result.map_err(|error| match error {
            ExcerptError::Member(error) => error.into(),
            ExcerptError::UnknownState(unknown) => AdminError::unprocessable(unknown.to_string()),
            error => AdminError::unavailable(format!("failed to read the backups: {error}")),
        })
    }

    /// Returns the revision of a point, and the time of its write if that is known.
    async fn locate(
        &self,
        point: OpenBackupRequest,
    ) -> Result<(BackupPoint, Option<Timestamp>), AdminError> {
        let plan = self.member.plan(point, None).await?;
        let timeline = plan.timeline.to_string();
        let located = self.read(plan.dated_files(), move |source| plan.locate(source));

        let (revision, time) = located.await?;
        Ok((BackupPoint { timeline, revision }, time))
    }
}

/// Explains why a compacted revision was not found in the backups either.
fn still_compacted(revision: i64, error: &AdminError) -> AdminError {
    if error.code == ErrorCode::Unavailable {
        return error.clone();
    }
    let message = format!(
        "revision {revision} has been compacted, and {}",
        error.message
    );
    AdminError::new(ErrorCode::Compacted, message)
}

impl KeyStore {
    /// Returns a store whose history continues in the backups. Only for root.
    #[must_use]
    pub fn with_backups(&self, access: Arc<dyn BackupAccess>) -> Self {
        Self {
            backups: Some(access),
            ..self.clone()
        }
    }

    /// Returns the timeline of the backups to which this store is pinned, if it is.
    #[must_use]
    pub fn timeline(&self) -> Option<String> {
        Some(self.excerpt.as_ref()?.timeline.to_string())
    }

    /// Returns a store that can read one key, or those with a prefix, at a revision. Unless the user may read the backups,
    /// that is this one, whose reads then fail if the revision is compacted.
    pub async fn at(&self, key: &[u8], is_prefix: bool, revision: i64) -> Result<Self, AdminError> {
        if self.backups.is_none() || !(1..self.oldest_revision()).contains(&revision) {
            return Ok(self.unpinned());
        }

        let request = Request::state(KeySelection::new(key, is_prefix), revision);
        let excerpt = self.excerpt(&request).await;
        Ok(self.pinned(excerpt.map_err(|error| still_compacted(revision, &error))?))
    }

    /// Like [`Self::at`], for the changes of the keys with a prefix in these revisions, and the versions that they replaced.
    pub async fn during(&self, prefix: &[u8], first: i64, last: i64) -> Result<Self, AdminError> {
        if self.backups.is_none() || !(2..=self.oldest_revision()).contains(&first) {
            return Ok(self.unpinned());
        }
        if last > self.latest_revision() {
            return Err(Error::FutureRevision.into());
        }

        let selection = Selection {
            keys: KeySelection::new(prefix, true),
            window: Window::After(first - 1),
            base: BaseState::Changed,
        };
        let excerpt = self.excerpt(&Request::new(selection, last)).await;
        Ok(self.pinned(excerpt.map_err(|error| still_compacted(first - 1, &error))?))
    }

    /// Like [`Self::at`], for a point of any timeline.
    pub async fn in_backup(
        &self,
        point: &BackupPoint,
        key: &[u8],
        is_prefix: bool,
    ) -> Result<Self, AdminError> {
        let request = Request {
            timeline: Some(point.timeline.clone()),
            ..Request::state(KeySelection::new(key, is_prefix), point.revision)
        };
        Ok(self.pinned(self.excerpt(&request).await?))
    }

    /// Like [`Self::in_backup`] for a prefix, with its recently deleted keys. Also returns the first revision of the timeline.
    pub async fn with_deleted_keys(
        &self,
        point: &BackupPoint,
        prefix: &[u8],
    ) -> Result<(Self, i64), AdminError> {
        let mut request = Request::state(KeySelection::new(prefix, true), point.revision);
        request.timeline = Some(point.timeline.clone());
        request.selection.base = BaseState::WithDeleted;

        let backups = self.find_backups(0).await?;
        let ranges = &backups.member.inventory().ranges;
        let own = ranges.iter().find(|range| {
            range.timeline == point.timeline && range.from_revision <= point.revision
        });
        let oldest = own.map_or(0, |range| range.from_revision);
        Ok((self.pinned(self.excerpt(&request).await?), oldest))
    }

    /// Finds a point of any timeline, or the latest one, and records that in the audit log.
    pub async fn find_in_backups(
        &self,
        point: OpenBackupRequest,
    ) -> Result<BackupPoint, AdminError> {
        let place = match (point.unix_ms, point.revision) {
            (Some(unix_ms), _) => format!("as of {}", Timestamp::from_unix_ms(unix_ms)),
            (None, Some(revision)) => format!("at revision {revision}"),
            (None, None) => "latest state".to_owned(),
        };

        let (point, _) = self.find_backups(0).await?.locate(point).await?;
        self.excerpts.begin_session(self.access()?.reader());
        self.record_opening(format!("{place}, timeline {}", point.timeline))
            .await?;
        Ok(point)
    }

    /// Returns the time of a compacted revision, if that is known. Fails if the backups do not have the revision.
    pub async fn time_in_backups(&self, revision: i64) -> Result<Option<Timestamp>, AdminError> {
        let backups = self.find_backups(revision).await?;
        let point = OpenBackupRequest {
            revision: Some(revision),
            timeline: backups.lineage.timeline_with(revision),
            ..OpenBackupRequest::default()
        };
        Ok(backups.locate(point).await?.1)
    }

    /// Returns the revision of a time before the store's history, and the time of its write if that is known.
    pub async fn revision_in_backups(
        &self,
        time: Timestamp,
    ) -> Result<(i64, Option<Timestamp>), AdminError> {
        let backups = self.find_backups_at(time).await?;
        let point = OpenBackupRequest {
            unix_ms: Some(time.unix_ms()),
            timeline: backups.lineage.certain_timeline_at(time),
            ..OpenBackupRequest::default()
        };

        let (point, written) = backups.locate(point).await?;
        if backups.lineage.timeline_with(point.revision) != Some(point.timeline) {
            let message = "a restore has undone the changes of that time";
            return Err(AdminError::new(ErrorCode::NotFound, message));
        }
        Ok((point.revision, written))
    }

    /// Frees the excerpts of a point, unless they are in use.
    pub fn close_backup(&self, point: &BackupPoint) {
        self.excerpts.remove(point);
    }

    fn oldest_revision(&self) -> i64 {
        self.member
            .store()
            .look_up(|index| index.compacted().max(1))
    }

    fn pinned(&self, excerpt: Arc<HeldExcerpt>) -> Self {
        Self {
            excerpt: Some(excerpt),
            ..self.clone()
        }
    }

    fn unpinned(&self) -> Self {
        Self {
            excerpt: None,
            ..self.clone()
        }
    }

    fn access(&self) -> Result<&dyn BackupAccess, AdminError> {
        self.backups.as_deref().ok_or_else(|| {
            let message = "reading the backups requires the root role";
            AdminError::new(ErrorCode::Forbidden, message)
        })
    }

    /// Checks that the user may read the backups. A member that is cut off would have missed a revocation.
    async fn confirm_access(&self) -> Result<&dyn BackupAccess, AdminError> {
        let access = self.access()?;
        self.member.confirm_admission_by_quorum().await?;
        Ok(access)
    }

    /// The backups reveal deleted keys.
    async fn record_opening(&self, detail: String) -> Result<(), AdminError> {
        let event = AuditEvent {
            operation: AuditOperation::BackupOpened.into(),
            detail,
            ..AuditEvent::default()
        };
        let reader = self.access()?.reader();
        reader
            .record(&self.member, event, &Ok::<(), AdminError>(()))
            .await;
        Ok(())
    }

    /// Finds the backups. If they are about to get the revision `awaited`, waits for that.
    async fn find_backups(&self, awaited: i64) -> Result<Backups, AdminError> {
        let access = self.confirm_access().await?;
        let deadline = Instant::now() + SAVE_TIMEOUT;

        loop {
            let member = access.find_member().await?;
            let lineage = Lineage::new(member.inventory(), &self.member);
            if !lineage.is_behind(awaited) || Instant::now() >= deadline {
                return Ok(Backups { member, lineage });
            }
            tokio::time::sleep(SAVE_POLL_INTERVAL).await;
        }
    }

    /// Finds the backups, for a time before the store's history.
    async fn find_backups_at(&self, time: Timestamp) -> Result<Backups, AdminError> {
        let backups = self.find_backups(0).await?;
        if backups.lineage.ends_before(time) {
            return self.find_backups(self.oldest_revision()).await;
        }
        Ok(backups)
    }
}
