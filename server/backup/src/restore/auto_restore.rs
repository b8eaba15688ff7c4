//! Automatic restore: a single-member cluster replaces its corrupt files with the latest verified backup.
//!
//! When startup detects corruption, the process restarts and calls [`restore`] and [`swap_in`] before opening any file.
//! Paths are relative to the data directory:
//!
//! | Path | Content |
//! |---|---|
//! | `backup/source` | name of the cluster's folder in the backup target; exists only while there is one member |
//! | `backup/settings` | copy of the cluster settings, which backups omit |
//! | `corrupt/restoring/` | restore in progress; discarded after a crash |
//! | `corrupt/restored/` | complete restore, whose files are being swapped in; resumed after a crash |
//! | `corrupt/` | the corrupt files |
//! | `data-loss` | what was lost; shown by `kvorum status` until the file is removed |

mod settings_copy;

pub use settings_copy::keep_settings;

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use kvorum_member::data_loss::FILE as REPORT;
use kvorum_pki::secret_files;
use kvorum_storage::data_dir::IDENTITY;
use rustix::fs::{FlockOperation, flock};
use tracing::warn;

use super::point_in_time::{RestoreError, plan, restore_from};
use super::snapshot::{PKI, RestoreOptions};
use crate::catalog::{Catalog, PlanError, RestorePoint};
use crate::format::{BackupFile, ChangeLog, DecryptionKeys, format_time};
use crate::target::BackupTarget;
use crate::target::spool::{DIRECTORY, Spool};

const SOURCE: &str = "source";
const CORRUPT: &str = "corrupt";
const RESTORING: &str = "corrupt/restoring";
const RESTORED: &str = "corrupt/restored";
/// Entries of the data directory that a restore replaces, besides certificates.
const REPLACED: [&str; 4] = ["log", "state.redb", IDENTITY, REPORT];
/// Added to the revision, so that no revision is reused and watchers notice the gap.
const REVISION_BUMP: i64 = 1_000_000_000;

/// Returns the backup folder to restore from. It is recorded only while the cluster has a single member.
pub fn source(data_dir: &Path) -> Option<String> {
    fs::read_to_string(data_dir.join(DIRECTORY).join(SOURCE)).ok()
}

/// Records the backup folder of a single-member cluster. Pass `None` once there are more members.
pub(crate) fn set_source(data_dir: &Path, folder: Option<&str>) -> io::Result<()> {
    let dir = data_dir.join(DIRECTORY);
    let path = data_dir.join(DIRECTORY).join(SOURCE);
    match folder {
        _ if fs::read_to_string(&path).ok().as_deref() == folder => return Ok(()),
        Some(folder) => {
            fs::create_dir_all(&dir)?;
            write_synced(&path.with_extension("new"), folder)?;
            fs::rename(path.with_extension("new"), &path)?;
        }
        None => fs::remove_file(&path)?,
    }

    sync(&dir)
}

/// Restores the latest verified state of the member described by `options` into a staging directory, for [`swap_in`].
/// The member's own files are not changed. `reason` is the corruption to log.
pub fn restore(
    options: RestoreOptions,
    location: &str,
    source: &str,
    reason: &str,
) -> Result<(), RestoreError> {
    let data_dir = &options.data_dir.clone();
    let staging = data_dir.join(RESTORING);
    let _lock = lock(data_dir)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let folder = BackupTarget::open(location)?.cluster(source);
    let spool = Spool::open(data_dir, source.split('-').next().unwrap_or_default());

    let catalog = runtime.block_on(async {
        folder.check_exists().await?;
        // Upload the spooled changes first. They have not been verified, so skip any that fail to decode.
        for file in spool.changes() {
            if let Some(content) = spool
                .read(file)
                .ok()
                .filter(|content| ChangeLog::decode(content, file).is_ok())
            {
                folder.put(BackupFile::Changes(file), content).await?;
            }
        }

        folder.list().await.map(drop_unverified)
    })?;

    let point = match catalog.plan(RestorePoint::Latest) {
        Err(PlanError::Gap { first, .. }) => RestorePoint::Revision(first - 1),
        _ => RestorePoint::Latest,
    };
    let plan = plan(&catalog, &folder, point)?;

    remove(&staging)?;
    let pki = data_dir.join(PKI);
    let options = RestoreOptions {
        data_dir: staging.clone(),
        // A new cluster ID gives the backups a new folder.
        token: format!(
            "restored from {source} at {:?}",
            std::time::SystemTime::now()
        ),
        bump_revision: REVISION_BUMP,
        pki_dir: pki.join(secret_files::DOMAIN).exists().then_some(pki),
        ..options
    };

    let keys = DecryptionKeys::default();
    let restored = restore_from(&runtime, &catalog, folder, point, &keys, options)?.member;

    let snapshot = (plan.snapshot.revision, plan.snapshot.unix_ms);
    let (revision, saved_ms) = plan
        .changes
        .last()
        .map_or(snapshot, |file| (file.last, file.unix_ms));
    let lost = match spool.marks().last().map(|mark| mark.revision - revision) {
        Some(count @ 1..) => format!("At least {count} later revisions are lost"),
        _ => "Any later writes are lost".to_owned(),
    };
    let report = format!(
        "The data was corrupt and has been restored to revision {revision} of {}. {lost}. Revisions continue at {}. The \
         corrupt files are in {}.",
        format_time(saved_ms),
        restored.revision,
        data_dir.join(CORRUPT).display()
    );
    write_synced(&staging.join(REPORT), &report)?;
    sync(&staging)?;

    fs::rename(&staging, data_dir.join(RESTORED))?;
    sync(&data_dir.join(CORRUPT))?;
    warn!(reason, report, "restored the latest backup");
    Ok(())
}

/// Drops trailing unverified snapshots, such as one left by a crash during a backup.
fn drop_unverified(mut catalog: Catalog) -> Catalog {
    while let Some(last) = catalog
        .last_snapshot()
        .filter(|last| Some(*last) != catalog.last_verified(i64::MAX))
    {
        catalog.remove(BackupFile::Snapshot(last));
    }
    catalog
}

/// Replaces the member's files with those of a completed restore, if there is one. Safe to repeat after a crash.
pub fn swap_in(data_dir: &Path) -> io::Result<()> {
    let restored = data_dir.join(RESTORED);
    let corrupt = data_dir.join(CORRUPT);
    if !restored.exists() {
        return Ok(());
    }

    let _lock = lock(data_dir)?;

    for name in REPLACED
        .into_iter()
        .filter(|name| restored.join(name).exists())
    {
        if data_dir.join(name).exists() {
            remove(&corrupt.join(name))?;
            fs::rename(data_dir.join(name), corrupt.join(name))?;
        }
        fs::rename(restored.join(name), data_dir.join(name))?;
    }

    // The member has a new ID and therefore a new certificate.
    if restored.join(PKI).exists() {
        for entry in fs::read_dir(restored.join(PKI))? {
            let entry = entry?;
            fs::rename(entry.path(), data_dir.join(PKI).join(entry.file_name()))?;
        }
        sync(&data_dir.join(PKI))?;
    }

    sync(data_dir)?;

    remove(&restored)?;
    sync(&corrupt)
}

/// Locks the data directory directly, as `DataDir::open` may fail on corrupt files.
fn lock(data_dir: &Path) -> io::Result<File> {
    let file = File::open(data_dir.join("lock"))?;
    flock(&file, FlockOperation::NonBlockingLockExclusive)?;
    Ok(file)
}

fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        _ => fs::remove_file(path),
    }
}

fn write_synced(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn swap_resumes_after_crash_at_any_rename() {
        for renames in 0..=2 * REPLACED.len() {
            let dir =
                std::env::temp_dir().join(format!("kvorum-swap-{}-{renames}", std::process::id()));
            let restored = dir.join(RESTORED);
            let corrupt = dir.join(CORRUPT);
            fs::create_dir_all(&restored).expect("writes");
            fs::write(dir.join("lock"), "").expect("writes");
            for name in REPLACED {
                fs::write(dir.join(name), "corrupt").expect("writes");
                fs::write(restored.join(name), "restored").expect("writes");
            }

            let steps = REPLACED.map(|name| {
                [
                    (dir.join(name), corrupt.join(name)),
                    (restored.join(name), dir.join(name)),
                ]
            });
            for (from, to) in steps.iter().flatten().take(renames) {
                fs::rename(from, to).expect("renames");
            }

            swap_in(&dir).expect("continues");

            for name in REPLACED {
                assert_eq!(fs::read(dir.join(name)).expect("exists"), b"restored");
                assert_eq!(fs::read(corrupt.join(name)).expect("exists"), b"corrupt");
            }

            assert!(!restored.exists());
            fs::remove_dir_all(&dir).expect("removes");
        }
    }
}
