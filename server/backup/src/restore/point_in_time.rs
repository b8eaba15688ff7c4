//! Restore of any moment from the backups.

use std::path::PathBuf;

use kvorum_backup::{
    BackupFile, BackupTarget, Catalog, DecryptionKeys, EncryptionError, RestorePlan, RestorePoint,
    Snapshot, format_time,
};
use kvorum_member::offline::{
    LaterAccess, LaterChanges, OfflineError, RestoreOptions, RestoredMember, restore_with,
};
use tokio::runtime::{Builder, Runtime};

use crate::config::Config;
use crate::data_dir::files::SnapshotCopy;
use crate::member_pki;

/// Peer URL of a cluster of one, which is corrected when others can reach it.
const PEER_URL: &str = "http://localhost:2380";

/// Cluster that was restored from backups.
pub(crate) struct RestoredCluster {
    /// Folder with the backups.
    pub(crate) folder: BackupTarget,
    /// Snapshot that the restore began with.
    pub(crate) snapshot: Snapshot,
    /// False if users, roles and revocations are known only from the snapshot.
    pub(crate) has_access_files: bool,
    /// First member.
    pub(crate) member: RestoredMember,
}

/// Returns the options to restore a file as the only member of a new cluster, with these settings.
pub(crate) fn first_member(settings: &Config) -> RestoreOptions {
    let peer_urls = match member_pki::peer_urls(settings) {
        none if none.is_empty() => vec![PEER_URL.to_owned()],
        some => some,
    };
    RestoreOptions {
        file: PathBuf::new(),
        data_dir: settings.data_dir.clone(),
        name: settings.name.clone(),
        initial_cluster: [(settings.name.clone(), peer_urls.clone())].into(),
        peer_urls,
        token: settings.cluster.token.clone(),
        skip_hash_check: false,
        bump_revision: 0,
        pki_dir: None,
    }
}

/// Restores a moment. The file in `options` is chosen here. Must not be called in an async context.
///
/// # Errors
/// Returns an error if the backups do not have the moment, a file is damaged, or the options are wrong.
pub(crate) fn restore(
    place: &str,
    point: RestorePoint,
    keys: &DecryptionKeys,
    options: RestoreOptions,
) -> Result<RestoredCluster, String> {
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start a runtime: {error}"))?;
    let (catalog, folder) = runtime.block_on(choose(place))?;
    restore_from(&runtime, (&catalog, folder), point, keys, options)
}

/// Restores a moment from the folder of a cluster, with the files in `catalog`.
pub(super) fn restore_from(
    runtime: &Runtime,
    (catalog, folder): (&Catalog, BackupTarget),
    point: RestorePoint,
    keys: &DecryptionKeys,
    options: RestoreOptions,
) -> Result<RestoredCluster, String> {
    let plan = catalog
        .plan(point)
        .map_err(|error| format!("{folder}: {error}"))?;
    if plan.is_encrypted()
        && let DecryptionKeys::Private(keys) = keys
        && keys.is_empty()
    {
        return Err(format!("{folder}: {}", EncryptionError::NoKey));
    }

    let access = runtime.block_on(read_access(&folder, catalog, point, keys))?;
    let has_access_files = access.is_some();
    let member = restore_files(runtime, &folder, keys, (&plan, point), access, options)?;
    Ok(RestoredCluster {
        folder,
        snapshot: plan.snapshot,
        has_access_files,
        member,
    })
}

/// Returns the folder of the only cluster in a place, with its files.
async fn choose(place: &str) -> Result<(Catalog, BackupTarget), String> {
    let target = BackupTarget::open(place).map_err(|error| error.to_string())?;
    let clusters = target.clusters().await.map_err(|error| error.to_string())?;
    let folders = clusters.iter().map(|name| target.cluster(name));

    // It may also be the folder of a cluster.
    let folders: Vec<_> = [target.clone()].into_iter().chain(folders).collect();
    let mut found = Vec::new();
    for folder in folders {
        let catalog = folder.list().await.map_err(|error| error.to_string())?;
        if catalog.newest_unix_ms() > 0 {
            found.push((catalog, folder));
        }
    }

    if found.len() > 1 {
        found.sort_by_key(|(catalog, _)| std::cmp::Reverse(catalog.newest_unix_ms()));
        let lines = found.iter().map(|(catalog, folder)| {
            let newest = format_time(catalog.newest_unix_ms());
            format!("\n  --from {folder}   last saved {newest}")
        });

        return Err(format!(
            "{place} has the backups of {} clusters: choose one of them{}",
            found.len(),
            lines.collect::<String>()
        ));
    }

    found
        .pop()
        .ok_or_else(|| format!("{place}: there are no backups of kvorum"))
}

/// Reads the access control state of the moment and the newest one; `None` if the backups have no such files.
async fn read_access(
    folder: &BackupTarget,
    catalog: &Catalog,
    point: RestorePoint,
    keys: &DecryptionKeys,
) -> Result<Option<LaterAccess>, String> {
    let read = async |file| {
        folder.access_rows(file, keys).await.map_err(|error| {
            format!(
                "{error}\nNothing was restored. If this file is corrupt, move it away: then the one before it is used, \
                 which lacks later revocations."
            )
        })
    };
    let Some(newest) = catalog.access_at(RestorePoint::Latest) else {
        return Ok(None);
    };

    let at_moment = match catalog.access_at(point) {
        Some(file) => Some(read(file).await?),
        None => None,
    };
    Ok(Some(LaterAccess {
        at_moment,
        newest: read(newest).await?,
    }))
}

fn restore_files(
    runtime: &Runtime,
    folder: &BackupTarget,
    keys: &DecryptionKeys,
    (plan, point): (&RestorePlan, RestorePoint),
    mut access: Option<LaterAccess>,
    mut options: RestoreOptions,
) -> Result<RestoredMember, String> {
    let place = SnapshotCopy::new(&options.data_dir)?;
    let file = BackupFile::Snapshot(plan.snapshot);
    let copy = folder.local_copy(file, place.path.clone(), keys);
    let copy = runtime.block_on(copy).map_err(|error| error.to_string())?;
    options.file = copy.path().to_owned();

    let mut files = plan.changes.iter();
    let mut done = plan.snapshot.revision;
    let mut next = || {
        let Some(file) = files.next() else {
            let access = access.take();
            return Ok(access.is_some().then(|| LaterChanges {
                access,
                ..LaterChanges::default()
            }));
        };

        let log = runtime.block_on(folder.changes(*file, keys));
        let log = log.map_err(|error| {
            let before = file.first - 1;
            format!("{error}\nNothing was restored. The moments before this file can be: --to-revision {before}")
        })?;
        let end = match files.len() {
            0 => point.end_in(*file, &log),
            _ => file.last,
        };
        let mut records = log.records;
        records.retain(|it| it.revision.main > done && it.revision.main <= end);
        done = done.max(end);

        Ok(Some(LaterChanges {
            records,
            leases: log.leases,
            access: None,
        }))
    };

    restore_with(&options, &mut next).map_err(|error| match error {
        OfflineError::Storage(_) => format!(
            "{error}\nNothing was restored. If this snapshot is damaged, move it away: then the one before it is used."
        ),
        _ => error.to_string(),
    })
}
