//! Point-in-time restore from a backup target. It gives a state that one timeline had, or fails.

use std::cell::RefCell;
use std::path::Path;

use kvorum_member::SiteState;
use kvorum_pki::recovery_key::RecoveryKey;
use kvorum_proto::kvorumpb::cluster_setting::Value;
use tokio::runtime::Runtime;

use super::access_control::{AccessOptions, AccessSources, LatestAccess, RestoredAccess};
use super::contents::{LiveKeys, RestoreContents, cluster_name};
use super::error::{RestoreError, explain};
use super::fallback::{Selection, describe_fallback};
use super::live_leases::LiveLeases;
use super::options::RestoreOptions;
use super::site_state::{cluster_key, read_site_state};
use super::snapshot::{LaterChanges, RestoredMember, restore_with};
use super::snapshot_copy::{SnapshotCopy, UnlinkedFile};
use super::{latest_access, squashed_root, time_check};
use crate::backup_target::{BackupTarget, Purpose, SITE_PREFIX};
use crate::catalog::{RestorablePoint, RestorePlan, RestorePoint};
use crate::format::{ChangeLog, DecryptionKeys, Entry, TimelineId};
use crate::offline::OfflineError;
use crate::site::Site;

/// Number of change files that are downloaded together. A busy day has thousands, and each costs a round trip to S3.
const CONCURRENT_READS: usize = 16;

/// A restore whose files are selected and authenticated. Nothing has been written yet.
#[derive(Debug)]
pub struct PreparedRestore {
    runtime: Runtime,
    site: Site,
    /// It changes if the snapshot turns out to be corrupt.
    selection: RefCell<Selection>,
    /// Warnings about such changes, until [`Self::access`] or [`Self::run`] returns them.
    late_warnings: RefCell<Vec<String>>,
    latest: LatestAccess,
    /// The point that the restore reaches.
    pub reached: RestorablePoint,
    /// The last point in the backups, if the restore leaves out changes up to it.
    pub later: Option<RestorablePoint>,
    /// What is suspicious about the backups.
    pub warnings: Vec<String>,
}

/// What a restore from backups is doing, in the order of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreStep {
    /// Copies the snapshot from the backup target.
    Download {
        /// Number of bytes that have arrived.
        done: u64,
        /// Size of the file, in bytes.
        total: u64,
    },
    /// Reads that snapshot.
    Snapshot,
    /// Reads the later change files.
    Changes {
        /// Number of files that are read.
        done: u64,
        /// Number of files up to the restore point.
        total: u64,
    },
}

impl PreparedRestore {
    /// Selects the files for `point` from the backups at `location`. Must not be called in an async context.
    pub fn open(
        location: &str,
        key: &RecoveryKey,
        timeline: Option<TimelineId>,
        point: RestorePoint,
    ) -> Result<Self, RestoreError> {
        Self::open_with_warnings(location, key, timeline, point, |_| {})
    }

    /// Like [`Self::open`]. Until the restore ends, `warn` receives each failure of the target that it outlasts.
    pub fn open_with_warnings(
        location: &str,
        key: &RecoveryKey,
        timeline: Option<TimelineId>,
        point: RestorePoint,
        warn: fn(&str),
    ) -> Result<Self, RestoreError> {
        let (runtime, target) = squashed_root::open_target(location, Purpose::Restore(warn))?;
        let site = runtime.block_on(find_site(&target, key))?;

        let no_plan = |cause| RestoreError::Plan {
            location: site.folder.to_string(),
            cause,
        };
        let plan = site.catalog.plan(timeline, point).map_err(no_plan)?;

        let mut warnings = Vec::new();
        if let Some(missing) = site.catalog.missing_snapshot(&plan) {
            let file = site.folder.location(missing.content());
            warnings.push(describe_fallback(&format!("{file} is missing"), &plan));
        }

        let latest = runtime.block_on(latest_access::read(&site, timeline, &mut warnings))?;
        let reached = runtime.block_on(reached_point(&site, &plan))?;
        let selection = Selection::read(&site, plan, reached.revision, &mut warnings);
        let selection = runtime.block_on(selection)?;
        if let RestorePoint::Time(time) = point {
            let state = selection.state.as_ref();
            if let Some(cause) =
                runtime.block_on(time_check::find_doubt(&site, time, reached, state))?
            {
                let timeline = reached.timeline;
                return Err(RestoreError::UncertainTime { timeline, cause });
            }
        }

        let later = site
            .catalog
            .last_restorable()
            .filter(|last| (last.timeline, last.revision) != (reached.timeline, reached.revision));

        if let Some(last) = site.rejected.last() {
            warnings.push(format!(
                "ignoring {} that this recovery key does not authenticate, such as {last}. They were planted or renamed, \
                 or are newer backups for a key that has replaced this one. In that case use the new key: this one can \
                 undo a lockout",
                kvorum_admin_api::format::plural(site.rejected.len() as u64, "file", "files")
            ));
        }
        if timeline.is_none()
            && let Some(fork) = runtime.block_on(site.find_fork(reached.timeline))
        {
            warnings.push(format!(
                "two hosts have continued these backups with different data, such as a member and a copy of its disk. \
                 The other one reaches {fork}; to restore that, use --timeline {}",
                fork.timeline
            ));
        }
        Ok(Self {
            runtime,
            site,
            selection: RefCell::new(selection),
            late_warnings: RefCell::default(),
            latest,
            reached,
            later,
            warnings,
        })
    }

    /// Returns the location of the site's files.
    #[must_use]
    pub fn folder(&self) -> String {
        self.site.folder.to_string()
    }

    /// Returns the latest value of a cluster setting that is not a secret.
    #[must_use]
    pub fn setting(&self, name: &str) -> Option<String> {
        match self
            .latest
            .state
            .console
            .settings()
            .get(name)?
            .value
            .clone()?
        {
            Value::Text(text) => Some(text),
            Value::Sealed(_) => None,
        }
    }

    /// Returns the name that the restored cluster has, unless its configuration file sets another.
    #[must_use]
    pub fn cluster_name(&self) -> Option<String> {
        cluster_name(&self.latest.state)
    }

    /// Returns the access that the restore gives. Changes no file.
    ///
    /// # Errors
    /// Fails if the key does not open the CA, or if the users are those of the snapshot and it cannot be read.
    pub fn access(
        &self,
        key: &RecoveryKey,
        options: AccessOptions<'_>,
    ) -> Result<RestoredAccess, RestoreError> {
        let state = self.selection.borrow().state.clone();
        let chosen = match state {
            Some(rows) => SiteState::decode(&rows),
            None => {
                let copy = UnlinkedFile::near(options.data_dir)?;
                match self.download_snapshot(&copy.path(), &mut |_| {})?.state {
                    Some(rows) => SiteState::decode(&rows),
                    None => read_site_state(&copy.path())?,
                }
            }
        };

        let sources = AccessSources {
            chosen,
            site: self.latest.state.clone(),
            cluster_key: cluster_key(&self.latest.state, Some(key), None)?,
            backups: Some(self.latest.clone()),
            is_from_backups: true,
        };
        let mut access = RestoredAccess::new(sources, options);
        access.warnings.extend(self.late_warnings.take());
        Ok(access)
    }

    /// Reads every file that [`Self::run`] needs, and returns what it would restore. Writes only a temporary copy of the
    /// snapshot, near `data_dir`.
    ///
    /// # Errors
    /// Fails as the restore would if a file is missing, corrupt or altered, and no other can take its place.
    pub fn verify(
        &self,
        data_dir: &Path,
        mut on_step: impl FnMut(RestoreStep),
    ) -> Result<RestoreContents, RestoreError> {
        let copy = UnlinkedFile::near(data_dir)?;
        let selection = self.download_snapshot(&copy.path(), &mut on_step)?;
        on_step(RestoreStep::Snapshot);
        let (mut keys, _) = LiveKeys::of_snapshot(&copy.path())?;

        let revisions = selection.plan.snapshot.revision + 1..=self.reached.revision;
        let total = selection.plan.changes.len() as u64;
        for (done, read) in (1..).zip(self.change_logs(&selection)) {
            let (_, log) = read?;
            for record in log.records {
                if revisions.contains(&record.revision.main) {
                    keys.apply(&record);
                }
            }
            on_step(RestoreStep::Changes { done, total });
        }

        Ok(RestoreContents {
            cluster_name: self.cluster_name(),
            revision: self.reached.revision,
            time: Some(self.reached.time),
            keys: keys.count(),
        })
    }

    /// Copies the last snapshot that is intact, and returns the files that go with it.
    fn download_snapshot(
        &self,
        copy: &Path,
        on_step: &mut impl FnMut(RestoreStep),
    ) -> Result<Selection, RestoreError> {
        let mut selection = self.selection.borrow_mut();
        loop {
            let on_progress = |done, total| on_step(RestoreStep::Download { done, total });
            let copying = self
                .site
                .snapshot(selection.plan.snapshot, copy, on_progress);
            let Err(error) = self.runtime.block_on(copying) else {
                return Ok(selection.clone());
            };

            let warnings = &mut self.late_warnings.borrow_mut();
            let earlier = selection.fall_back(&self.site, self.reached.revision, error, warnings);
            *selection = self.runtime.block_on(earlier)?;
        }
    }

    /// Returns the change logs of a selection, in their order.
    fn change_logs<'a>(
        &'a self,
        selection: &'a Selection,
    ) -> impl Iterator<Item = Result<(Entry, ChangeLog), RestoreError>> {
        let batches = selection.plan.changes.chunks(CONCURRENT_READS);
        let logs = batches.flat_map(|files| self.runtime.block_on(self.site.changes_of(files)));

        selection.plan.changes.iter().zip(logs).map(|(file, log)| {
            let log = log.map_err(|error| selection.explain(&self.site, *file, error))?;
            Ok((*file, log))
        })
    }

    /// Writes the data directory. `options.file` is ignored.
    pub fn run(
        self,
        mut options: RestoreOptions,
        mut on_step: impl FnMut(RestoreStep),
    ) -> Result<RestoredMember, RestoreError> {
        let download = SnapshotCopy::new(&options.data_dir)?;
        let selection = self.download_snapshot(&download.path, &mut on_step)?;
        let (plan, reached) = (&selection.plan, self.reached);
        options.file = download.path.clone();

        on_step(RestoreStep::Snapshot);
        let mut logs = self.change_logs(&selection);
        let mut done = 0;
        let state = selection.state.as_ref();
        let mut leases = Some(LiveLeases::new(plan, reached.revision, state));
        let mut next = || {
            let total = plan.changes.len() as u64;
            on_step(RestoreStep::Changes { done, total });
            done = total.min(done + 1);

            let Some((file, mut log)) = logs.next().transpose()? else {
                return Ok(leases.take().map(|leases| LaterChanges {
                    live_leases: leases.finish(selection.next_state.as_ref()),
                    ..LaterChanges::default()
                }));
            };

            if let Some(leases) = &mut leases {
                leases.add_changes(file, log.lease_update.as_ref());
            }

            let revisions = plan.snapshot.revision + 1..=reached.revision;
            log.records
                .retain(|record| revisions.contains(&record.revision.main));
            Ok(Some(LaterChanges {
                records: log.records,
                leases: log.leases,
                ..LaterChanges::default()
            }))
        };

        let origin = format!("the backups, as of {}", reached.time);
        let restored = restore_with(&options, &origin, &mut next);
        let mut restored = restored.map_err(|error| match error {
            OfflineError::Changes(cause) => cause
                .downcast()
                .map_or_else(|cause| OfflineError::Changes(cause).into(), |cause| *cause),
            error => RestoreError::from(error),
        })?;
        restored.notes.extend(self.late_warnings.take());
        Ok(restored)
    }
}

/// Returns the exact point of a plan. Within a change log, only its content has the times.
pub(crate) async fn reached_point(
    site: &Site,
    plan: &RestorePlan,
) -> Result<RestorablePoint, RestoreError> {
    let (mut revision, mut time) = (plan.snapshot.revision, plan.snapshot.time);
    if let Some((last, earlier)) = plan.changes.split_last() {
        let log = site
            .changes(*last)
            .await
            .map_err(|error| explain(site, *last, error))?;
        let end = plan.point.end_in(*last, &log);
        if end > revision {
            (revision, time) = (end, log.time_of(end).unwrap_or(last.time));
        } else if let Some(previous) = earlier.last() {
            (revision, time) = (previous.end.revision, previous.time);
        }
    }
    Ok(RestorablePoint {
        timeline: plan.timeline,
        revision,
        time,
    })
}

/// Returns the only site in a target that has backups for this key. The target may be the site's folder itself.
async fn find_site(target: &BackupTarget, key: &RecoveryKey) -> Result<Site, RestoreError> {
    let mut folders = target.site_folders().await?;
    if folders.is_empty() {
        folders.push(target.clone());
    }

    let (mut sites, mut errors) = (Vec::new(), Vec::new());
    for folder in folders {
        let readers = DecryptionKeys::new(vec![key.private_key().clone()]);
        match Site::open(folder, &key.backup_key(), readers).await {
            Ok(site) => sites.push(site),
            Err(error) => errors.push(error),
        }
    }
    let has_others = sites
        .iter()
        .any(|site| site.folder.name().starts_with(SITE_PREFIX) && !site.rejected.is_empty());
    sites.retain(|site| site.catalog.entries().next().is_some());

    // Other sites may keep their folders private. But if no readable folder is ours, an unreadable one probably is.
    for error in errors {
        if sites.is_empty() {
            return Err(error.into());
        }
        target.tolerate(error)?;
    }

    let location = target.to_string();
    if sites.len() > 1 {
        let mut choices = Vec::new();
        for site in &sites {
            choices.push(describe_choice(site).await);
        }
        return Err(RestoreError::MultipleSites { location, choices });
    }

    match sites.pop() {
        Some(site) => Ok(site),
        None if has_others => Err(RestoreError::WrongKey(location)),
        None => Err(RestoreError::NoBackups(location)),
    }
}

async fn describe_choice(site: &Site) -> String {
    let rows = match site.catalog.latest_state() {
        Some(entry) => site.rows(entry).await.unwrap_or_default(),
        None => Vec::new(),
    };
    let name = cluster_name(&SiteState::decode(&rows))
        .map_or_else(String::new, |name| format!("{name:?}, "));

    let last = site
        .catalog
        .last_restorable()
        .map_or("incomplete".to_owned(), |last| format!("up to {last}"));
    format!("--from {}   {name}{last}", site.folder)
}
