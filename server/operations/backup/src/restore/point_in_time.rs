//! Point-in-time restore from a backup target. It gives a state that one timeline had, or fails.

use std::io;

use kvorum_core::ca::{default_cluster_name, merge_timelines};
use kvorum_core::mvcc::time_search::UnknownState;
use kvorum_member::{SiteState, StateRows};
use kvorum_pki::recovery_key::RecoveryKey;
use kvorum_proto::kvorumpb::cluster_setting::Value;
use tokio::runtime::Runtime;

use super::access_control::LaterAccess;
use super::live_leases::{LiveLeases, state_after};
use super::options::RestoreOptions;
use super::snapshot::{LaterChanges, RestoredMember, restore_with};
use super::snapshot_copy::SnapshotCopy;
use super::{squashed_root, time_check};
use crate::backup_target::{BackupTarget, SITE_PREFIX, TargetError};
use crate::catalog::{PlanError, RestorablePoint, RestorePlan, RestorePoint};
use crate::format::{DecryptionKeys, EncryptionError, Entry, EntryKind, TimelineId};
use crate::offline::OfflineError;
use crate::site::Site;

/// Error restoring from a backup target.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Offline(#[from] OfflineError),
    #[error("failed to decrypt the snapshot: {0}")]
    Encryption(#[from] EncryptionError),
    #[error("{location}: {cause}")]
    Plan { location: String, cause: PlanError },
    #[error(
        "{cause}\nNothing was restored. Use --timeline {timeline} and --revision instead of --to"
    )]
    UncertainTime {
        timeline: TimelineId,
        cause: UnknownState,
    },
    #[error("{0}: no kvorum backups found; the name of a site's folder must be unchanged")]
    NoBackups(String),
    #[error("{0}: none of the backups was written for this recovery key")]
    WrongKey(String),
    /// `choices` has one `--from` argument per site.
    #[error("{location} contains backups of {} sites; choose one:\n  {}", choices.len(), choices.join("\n  "))]
    MultipleSites {
        location: String,
        choices: Vec<String>,
    },
    /// `locked` is `None` for a branch that is too short to be a timeline.
    #[error(
        "a stolen host was locked out in {}, but not in the newer timeline {newest}, which an old disk has written\n\
         Nothing was restored. Run `kvorum restore` {}with --timeline {newest} and repeat the lockout",
        describe_branch(*locked),
        locked.map(|id| format!("with --timeline {id} to keep it, or ")).unwrap_or_default()
    )]
    LockoutUndone {
        locked: Option<TimelineId>,
        newest: TimelineId,
    },
    /// `last` is the last point that does not need the file.
    #[error(
        "{location}: the file is corrupt, or was altered\nNothing was restored. Move the file away. {}",
        last.map_or("No other backup is complete".to_owned(), RestorablePoint::advice)
    )]
    Altered {
        location: String,
        last: Option<RestorablePoint>,
    },
}

/// A restore whose files are selected and authenticated. Nothing has been written yet.
#[derive(Debug)]
pub struct PreparedRestore {
    runtime: Runtime,
    site: Site,
    plan: RestorePlan,
    access: LaterAccess,
    /// Rows of the first state after the restore point, if it tells which leases had ended by then.
    next_state: Option<StateRows>,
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
    Download,
    /// Imports that snapshot.
    Snapshot,
    /// Applies the later change files.
    Changes {
        /// Number of files that are applied.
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
        let runtime = squashed_root::runtime_for(location)?;
        let location = location.to_owned();
        let opening = runtime.spawn_blocking(move || BackupTarget::open(&location));
        let target = runtime.block_on(opening).map_err(io::Error::from)??;
        let site = runtime.block_on(find_site(&target, key))?;

        let no_plan = |cause| RestoreError::Plan {
            location: site.folder.to_string(),
            cause,
        };
        let plan = site.catalog.plan(timeline, point).map_err(no_plan)?;

        let rows = |entry| {
            runtime
                .block_on(site.rows(entry))
                .map_err(|error| explain(&site, entry, error))
        };
        let mut warnings = Vec::new();
        let access = LaterAccess {
            at_restore_point: plan.state.map(rows).transpose()?,
            latest: runtime.block_on(latest_rows(&site, timeline, &mut warnings))?,
        };
        let reached = runtime.block_on(reached_point(&site, &plan))?;
        if let RestorePoint::Time(time) = point {
            let state = access.at_restore_point.as_ref();
            if let Some(cause) =
                runtime.block_on(time_check::find_doubt(&site, time, reached, state))?
            {
                let timeline = reached.timeline;
                return Err(RestoreError::UncertainTime { timeline, cause });
            }
        }

        let next_state = state_after(&site.catalog, &plan, reached.revision)
            .map(rows)
            .transpose()?;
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
            && let Some(fork) = runtime.block_on(site.find_fork(plan.timeline))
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
            plan,
            access,
            next_state,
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
            .latest_state()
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
        cluster_name(&self.latest_state())
    }

    /// Returns the state whose CA and settings will be restored.
    fn latest_state(&self) -> SiteState {
        SiteState::decode(&self.access.latest)
    }

    /// Reads every file that [`Self::run`] needs, and writes nothing.
    ///
    /// # Errors
    /// Fails as the restore would if a file is missing, corrupt or altered.
    pub fn verify(&self) -> Result<(), RestoreError> {
        let Self {
            runtime,
            site,
            plan,
            ..
        } = self;

        let snapshot = runtime.block_on(site.verify_snapshot(plan.snapshot));
        snapshot.map_err(|error| explain(site, plan.snapshot, error))?;
        for file in &plan.changes {
            let changes = runtime.block_on(site.changes(*file));
            changes.map_err(|error| explain(site, *file, error))?;
        }
        Ok(())
    }

    /// Writes the data directory. `options.file` is ignored.
    pub fn run(
        self,
        mut options: RestoreOptions,
        mut on_step: impl FnMut(RestoreStep),
    ) -> Result<RestoredMember, RestoreError> {
        let Self {
            runtime,
            site,
            plan,
            reached,
            ..
        } = &self;
        on_step(RestoreStep::Download);
        let download = SnapshotCopy::new(&options.data_dir)?;
        let copied = runtime.block_on(site.snapshot(plan.snapshot, &download.path));
        copied.map_err(|error| explain(site, plan.snapshot, error))?;
        options.file = download.path.clone();

        on_step(RestoreStep::Snapshot);
        let mut files = plan.changes.iter();
        let state = self.access.at_restore_point.as_ref();
        let mut leases = Some(LiveLeases::new(plan, reached.revision, state));
        let mut next = || {
            let total = plan.changes.len() as u64;
            let done = total - files.len() as u64;
            on_step(RestoreStep::Changes { done, total });

            let Some(file) = files.next() else {
                return Ok(leases.take().map(|leases| LaterChanges {
                    access: Some(self.access.clone()),
                    live_leases: leases.finish(self.next_state.as_ref()),
                    ..LaterChanges::default()
                }));
            };

            let mut log = runtime
                .block_on(site.changes(*file))
                .map_err(|error| explain(site, *file, error))?;
            if let Some(leases) = &mut leases {
                leases.add_changes(*file, log.lease_update.as_ref());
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
        restore_with(&options, &origin, &mut next).map_err(|error| match error {
            OfflineError::Changes(cause) => cause
                .downcast()
                .map_or_else(|cause| OfflineError::Changes(cause).into(), |cause| *cause),
            error => error.into(),
        })
    }
}

/// Returns the CA and the settings to restore, as [`merge_timelines`] decides.
async fn latest_rows(
    site: &Site,
    chosen: Option<TimelineId>,
    warnings: &mut Vec<String>,
) -> Result<StateRows, RestoreError> {
    let timelines = site.catalog.timelines();
    let last_states = timelines.iter().filter_map(|timeline| {
        let entry = timeline.of_kind(EntryKind::State).next_back()?;
        Some((Some(timeline.id), entry))
    });
    let hidden_states = site.catalog.hidden_states().into_iter();
    let entries: Vec<_> = last_states
        .chain(hidden_states.map(|entry| (None, entry)))
        .collect();

    let Some(&(Some(newest), newest_state)) = entries.first() else {
        unreachable!("a timeline with a plan has a state");
    };
    if newest != timelines[0].id {
        warnings.push(format!(
            "later files are incomplete, so certificates, revocations and settings are as of {}",
            newest_state.time
        ));
    }

    let wanted = chosen.unwrap_or(newest);
    let mut states = Vec::new();
    for (id, entry) in entries {
        let is_required = states.is_empty() || id == Some(wanted);
        match site.rows(entry).await {
            Ok(rows) => states.push((id, rows)),
            Err(error @ (TargetError::Altered(_) | TargetError::Encryption { .. }))
                if !is_required =>
            {
                warnings.push(format!(
                    "the revocations of {} are unknown: {error}",
                    describe_branch(id)
                ));
            }
            Err(error) => return Err(explain(site, entry, error)),
        }
    }

    let cas: Vec<_> = states
        .iter()
        .map(|(_, rows)| SiteState::decode(rows).ca)
        .collect();
    let named = states.iter().position(|(id, _)| *id == Some(wanted));
    let merged = merge_timelines(&cas, named.unwrap_or(0));
    if let Some(index) = merged.missed_lockout {
        let locked = states[index].0;
        if chosen.is_none() {
            return Err(RestoreError::LockoutUndone { locked, newest });
        }
        warnings.push(format!(
            "this undoes the lockout of a stolen host in {}. Repeat it before the thief can connect",
            describe_branch(locked)
        ));
    }
    if merged.has_added_revocations {
        warnings.push(
            "the revocations of other timelines apply too; `kvorum cert list` shows them"
                .to_owned(),
        );
    }

    let (_, mut rows) = states.swap_remove(merged.base);
    rows.extend(SiteState::ca_rows(&merged.ca));
    Ok(rows)
}

fn describe_branch(id: Option<TimelineId>) -> String {
    id.map_or("an abandoned branch".to_owned(), |id| {
        format!("timeline {id}")
    })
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

/// Adds to the error of an altered file what can be restored without it.
fn explain(site: &Site, entry: Entry, error: TargetError) -> RestoreError {
    let TargetError::Altered(location) = error else {
        return error.into();
    };

    let mut catalog = site.catalog.clone();
    catalog.remove(entry.content());
    RestoreError::Altered {
        location,
        last: catalog.last_restorable(),
    }
}

/// Returns the only site in a target that has backups for this key. The target may be the site's folder itself.
async fn find_site(target: &BackupTarget, key: &RecoveryKey) -> Result<Site, RestoreError> {
    let mut folders = vec![target.clone()];
    let mut names = target.folders().await?;
    names.retain(|name| name.starts_with(SITE_PREFIX));
    if !names.is_empty() {
        folders = names.iter().map(|name| target.folder(name)).collect();
    }

    let mut sites = Vec::new();
    for folder in folders {
        let readers = DecryptionKeys::new(vec![key.private_key().clone()]);
        sites.push(Site::open(folder, &key.backup_key(), readers).await?);
    }
    let has_others = sites
        .iter()
        .any(|site| site.folder.name().starts_with(SITE_PREFIX) && !site.rejected.is_empty());
    sites.retain(|site| site.catalog.entries().next().is_some());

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

/// Returns the stored name of a cluster, or else the default that follows from its CA.
fn cluster_name(state: &SiteState) -> Option<String> {
    let stored = state.console.settings().get(kvorum_settings::CLUSTER_NAME);
    match stored.and_then(|row| row.value.clone()) {
        Some(Value::Text(name)) => Some(name),
        _ => default_cluster_name(state.ca.trust_domain()),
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
