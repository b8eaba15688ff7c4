//! Point-in-time restore from a backup target.

use std::cmp::Reverse;
use std::io;

use tokio::runtime::{Builder, Runtime};

use super::access_control::LaterAccess;
use super::snapshot::{LaterChanges, RestoreOptions, RestoredMember, restore_with};
use super::snapshot_copy::SnapshotCopy;
use crate::catalog::{Catalog, PlanError, RestorePlan, RestorePoint};
use crate::format::{BackupFile, DecryptionKeys, EncryptionError, Snapshot, format_time};
use crate::offline::OfflineError;
use crate::target::{BackupTarget, TargetError};

/// Error restoring from a backup target.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Offline(#[from] OfflineError),
    #[error("{location}: {cause}")]
    Plan { location: String, cause: PlanError },
    #[error("{0}: no kvorum backups found")]
    NoBackups(String),
    /// `choices` has one `--from` argument per cluster, most recent first.
    #[error("{location} contains backups of {} clusters; choose one:\n  {}", choices.len(), choices.join("\n  "))]
    MultipleClusters {
        location: String,
        choices: Vec<String>,
    },
    #[error(
        "{0}\nNothing was restored. If this snapshot is corrupt, move it away to use the previous one."
    )]
    Snapshot(OfflineError),
    #[error(
        "{cause}\nNothing was restored. To restore the state before this file, use --to-revision {previous_revision}"
    )]
    ChangeLog {
        cause: TargetError,
        previous_revision: i64,
    },
    #[error(
        "{0}\nNothing was restored. If this file is corrupt, move it away to use the previous one, which lacks later \
         revocations."
    )]
    AccessFile(TargetError),
}

/// Result of a point-in-time restore.
pub struct RestoredCluster {
    /// Folder that the backups were read from.
    pub folder: BackupTarget,
    /// Base snapshot.
    pub snapshot: Snapshot,
    /// If `false`, users, roles and revocations come from the snapshot only.
    pub has_access_files: bool,
    pub member: RestoredMember,
}

/// Restores the state at `point` from the backups at `location`. `options.file` is ignored.
///
/// Must not be called in an async context.
pub fn restore_backup(
    location: &str,
    point: RestorePoint,
    keys: &DecryptionKeys,
    options: RestoreOptions,
) -> Result<RestoredCluster, RestoreError> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let (catalog, folder) = runtime.block_on(find_cluster(location))?;
    restore_from(&runtime, &catalog, folder, point, keys, options)
}

/// Restores the state at `point` from a cluster's folder, using only the files in `catalog`.
pub(super) fn restore_from(
    runtime: &Runtime,
    catalog: &Catalog,
    folder: BackupTarget,
    point: RestorePoint,
    keys: &DecryptionKeys,
    options: RestoreOptions,
) -> Result<RestoredCluster, RestoreError> {
    let plan = plan(catalog, &folder, point)?;
    if plan.is_encrypted() && keys.is_empty() {
        return Err(RestoreError::Target(TargetError::Encryption {
            location: folder.to_string(),
            cause: EncryptionError::NoKey,
        }));
    }

    let access = runtime.block_on(read_access(&folder, catalog, point, keys));
    let access = access.map_err(RestoreError::AccessFile)?;
    let has_access_files = access.is_some();

    let member = restore_files(runtime, &folder, keys, &plan, point, access, options)?;
    Ok(RestoredCluster {
        folder,
        snapshot: plan.snapshot,
        has_access_files,
        member,
    })
}

/// Plans a restore, naming the folder in any error.
pub(super) fn plan(
    catalog: &Catalog,
    folder: &BackupTarget,
    point: RestorePoint,
) -> Result<RestorePlan, RestoreError> {
    catalog.plan(point).map_err(|cause| RestoreError::Plan {
        location: folder.to_string(),
        cause,
    })
}

/// Returns the catalog and folder of the only cluster with backups at `location`.
async fn find_cluster(location: &str) -> Result<(Catalog, BackupTarget), RestoreError> {
    let target = BackupTarget::open(location)?;
    let clusters = target.clusters().await?;
    let folders = clusters.iter().map(|name| target.cluster(name));

    // The location itself may be a cluster's folder.
    let mut candidates = Vec::new();
    let mut not_found = RestoreError::NoBackups(location.to_owned());
    for folder in std::iter::once(target.clone()).chain(folders) {
        match folder.list().await {
            Ok(catalog) if catalog.latest_unix_ms() > 0 => candidates.push((catalog, folder)),
            Ok(_) => {}
            // Such a folder must not hide the backups of the cluster that replaced it.
            Err(error @ TargetError::DevelopmentBuild(_)) => not_found = error.into(),
            Err(error) => return Err(error.into()),
        }
    }

    if candidates.len() > 1 {
        candidates.sort_by_key(|(catalog, _)| Reverse(catalog.latest_unix_ms()));
        let choices = candidates.iter().map(|(catalog, folder)| {
            let latest = format_time(catalog.latest_unix_ms());
            format!("--from {folder}   last saved {latest}")
        });

        return Err(RestoreError::MultipleClusters {
            location: location.to_owned(),
            choices: choices.collect(),
        });
    }

    candidates.pop().ok_or(not_found)
}

/// Reads the access control state at the restore point and the latest one. Returns `None` without access files.
async fn read_access(
    folder: &BackupTarget,
    catalog: &Catalog,
    point: RestorePoint,
    keys: &DecryptionKeys,
) -> Result<Option<LaterAccess>, TargetError> {
    let Some(latest) = catalog.access_at(RestorePoint::Latest) else {
        return Ok(None);
    };

    let at_restore_point = match catalog.access_at(point) {
        Some(file) => Some(folder.access_rows(file, keys).await?),
        None => None,
    };
    Ok(Some(LaterAccess {
        at_restore_point,
        latest: folder.access_rows(latest, keys).await?,
    }))
}

fn restore_files(
    runtime: &Runtime,
    folder: &BackupTarget,
    keys: &DecryptionKeys,
    plan: &RestorePlan,
    point: RestorePoint,
    mut access: Option<LaterAccess>,
    mut options: RestoreOptions,
) -> Result<RestoredMember, RestoreError> {
    let download = SnapshotCopy::new(&options.data_dir)?;
    let file = BackupFile::Snapshot(plan.snapshot);
    let copy = runtime.block_on(folder.local_copy(file, download.path.clone(), keys))?;
    options.file = copy.path().to_owned();

    let mut files = plan.changes.iter();
    let mut applied = plan.snapshot.revision;
    let mut next = || {
        let Some(file) = files.next() else {
            let access = access.take();
            return Ok(access.is_some().then(|| LaterChanges {
                access,
                ..LaterChanges::default()
            }));
        };

        let log = runtime.block_on(folder.changes(*file, keys));
        let log = log.map_err(|cause| RestoreError::ChangeLog {
            cause,
            previous_revision: file.first - 1,
        })?;
        let end = match files.len() {
            0 => point.end_in(*file, &log),
            _ => file.last,
        };

        // Change logs may overlap each other and the snapshot.
        let mut records = log.records;
        records.retain(|record| record.revision.main > applied && record.revision.main <= end);
        applied = applied.max(end);

        Ok(Some(LaterChanges {
            records,
            leases: log.leases,
            access: None,
        }))
    };

    restore_with(&options, &mut next).map_err(|error| match error {
        OfflineError::Storage(_) => RestoreError::Snapshot(error),
        _ => error.into(),
    })
}
