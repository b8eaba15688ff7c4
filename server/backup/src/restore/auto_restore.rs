//! Automatic restore: the only member of a cluster replaces its corrupt files by the newest verified backup.
//!
//! A start that finds corruption restarts the process (see `process::restart_for_restore`), which then comes here
//! before it opens any file. Paths below the data directory:
//!
//! | path | content |
//! |---|---|
//! | `backup/source` | name of the cluster's folder in the backup target; exists only while there is one member |
//! | `damaged/restoring/` | restore in progress; discarded after a crash |
//! | `damaged/restored/` | complete restore, whose files are being swapped in; continued after a crash |
//! | `damaged/` | the corrupt files |
//! | `restore-report` | what was lost; shown by `kvorum status` until the file is removed |

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use kvorum_backup::{
    BackupFile, BackupTarget, Catalog, ChangeLog, DecryptionKeys, PlanError, RestorePoint,
    format_time,
};
use kvorum_member::offline::RestoreOptions;
use kvorum_pki::secret_files;
use rustix::fs::{FlockOperation, flock};
use tracing::{error, warn};

use super::restore::{first_member, restore_from};
use super::spool::{DIRECTORY, Spool};
use crate::config::Config;
use crate::data_dir::files::{MEMBER, PKI};
use crate::exit::ProcessExit;
use crate::host::{process, systemd};

const SOURCE: &str = "source";
const DAMAGED: &str = "damaged";
const RESTORING: &str = "damaged/restoring";
const RESTORED: &str = "damaged/restored";
const REPORT: &str = "restore-report";
/// Entries of the data directory that a restore replaces, besides certificates.
const REPLACED: [&str; 4] = ["log", "state.redb", MEMBER, REPORT];
/// Added to the revision, so that no revision is reused and watchers notice the gap.
const REVISION_BUMP: i64 = 1_000_000_000;

/// Restores the member if the last start has found corruption, and otherwise arms the restore for this start.
///
/// # Errors
/// Returns an exit code after which systemd starts the member again, as the backup target may come back.
pub(crate) fn prepare(settings: &Config) -> Result<(), ProcessExit> {
    let data_dir = &settings.data_dir;
    let failed = |error: &dyn std::fmt::Display| {
        error!(%error, "failed to restore the newest backup; the corrupt files are kept");
        ProcessExit::DiskFailed
    };
    swap_in(data_dir).map_err(|error| failed(&error))?;

    let backup = settings
        .backup
        .as_ref()
        .filter(|backup| backup.auto_restore);
    let source = fs::read_to_string(data_dir.join(DIRECTORY).join(SOURCE));
    let (Some(backup), Ok(source)) = (backup, source) else {
        return Ok(());
    };

    // If the member list itself is corrupt, the existence of the source file tells that there is one member.
    let identity = kvorum_member::planned_identity(data_dir, &[], "");
    if identity.as_ref().map_or_else(
        |error| !error.is_corruption(),
        |identity| !identity.is_alone,
    ) {
        return Ok(());
    }

    let Some(reason) = process::found_corruption() else {
        process::enable_restore();
        return Ok(());
    };

    let _progress = systemd::extend_start();
    restore(settings, &backup.place, &source, &reason).map_err(|error| failed(&error))?;
    swap_in(data_dir).map_err(|error| failed(&error))
}

/// Returns what the last automatic restore has lost, until an administrator dismisses it.
pub(crate) fn report(data_dir: &Path) -> Option<String> {
    let path = data_dir.join(REPORT);
    let text = fs::read_to_string(&path).ok()?;
    Some(format!(
        "{} To dismiss this, remove {}.",
        text.trim(),
        path.display()
    ))
}

/// Records the folder with the backups of a cluster of one; `None` once there are more members.
pub(super) fn set_source(data_dir: &Path, folder: Option<&str>) -> io::Result<()> {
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

/// Restores the newest verified state into [`RESTORED`]. The files of the member are not changed.
fn restore(
    settings: &Config,
    place: &str,
    source: &str,
    reason: &str,
) -> Result<(), Box<dyn std::error::Error>> {
    let data_dir = &settings.data_dir;
    let staging = settings.data_dir.join(RESTORING);
    let _lock = lock(data_dir)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let folder = BackupTarget::open(place)?.cluster(source);
    let spool = Spool::open(data_dir, source.split('-').next().unwrap_or_default());

    let catalog = runtime.block_on(async {
        folder.check_present().await?;
        // Changes that the target had not accepted yet. Nothing has verified them, so they must decode.
        for file in spool.changes() {
            if let Some(content) = spool
                .read(file)
                .ok()
                .filter(|content| ChangeLog::decode(content, file).is_ok())
            {
                folder.put(BackupFile::Changes(file), content).await?;
            }
        }

        folder.list().await.map(verified)
    })?;

    let point = match catalog.plan(RestorePoint::Latest) {
        Err(PlanError::Gap { first, .. }) => RestorePoint::Revision(first - 1),
        _ => RestorePoint::Latest,
    };
    let plan = catalog.plan(point)?;

    remove(&staging)?;
    let pki = data_dir.join(PKI);
    let options = RestoreOptions {
        data_dir: staging.clone(),
        // A new cluster id gives the backups a new folder.
        token: format!(
            "restored from {source} at {:?}",
            std::time::SystemTime::now()
        ),
        bump_revision: REVISION_BUMP,
        pki_dir: pki.join(secret_files::DOMAIN).exists().then_some(pki),
        ..first_member(settings)
    };

    let keys = DecryptionKeys::Private(Vec::new());
    let restored = restore_from(&runtime, (&catalog, folder), point, &keys, options)?.member;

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
        data_dir.join(DAMAGED).display()
    );
    write_synced(&staging.join(REPORT), &report)?;
    sync(&staging)?;

    fs::rename(&staging, data_dir.join(RESTORED))?;
    sync(&data_dir.join(DAMAGED))?;
    warn!(reason, report, "restored the newest backup");
    Ok(())
}

/// Removes the snapshots that were not verified, as after a crash while one was saved.
fn verified(mut catalog: Catalog) -> Catalog {
    while let Some(last) = catalog
        .last_snapshot()
        .filter(|last| Some(*last) != catalog.proven_before(i64::MAX))
    {
        catalog.remove(BackupFile::Snapshot(last));
    }
    catalog
}

/// Exchanges the files of the member for those of a complete restore, if there is one. Safe to repeat after a crash.
fn swap_in(data_dir: &Path) -> io::Result<()> {
    let restored = data_dir.join(RESTORED);
    let damaged = data_dir.join(DAMAGED);
    if !restored.exists() {
        return Ok(());
    }

    let _lock = lock(data_dir)?;

    for name in REPLACED
        .into_iter()
        .filter(|name| restored.join(name).exists())
    {
        if data_dir.join(name).exists() {
            remove(&damaged.join(name))?;
            fs::rename(data_dir.join(name), damaged.join(name))?;
        }
        fs::rename(restored.join(name), data_dir.join(name))?;
    }

    // The member has a new id, and a certificate for it.
    if restored.join(PKI).exists() {
        for entry in fs::read_dir(restored.join(PKI))? {
            let entry = entry?;
            fs::rename(entry.path(), data_dir.join(PKI).join(entry.file_name()))?;
        }
        sync(&data_dir.join(PKI))?;
    }

    sync(data_dir)?;

    remove(&restored)?;
    sync(&damaged)
}

/// Takes the lock of the data directory, which cannot be opened in the usual way while it is corrupt.
fn lock(data_dir: &Path) -> io::Result<File> {
    let file = File::open(data_dir.join("lock"))?;
    flock(&file, FlockOperation::NonBlockingLockExclusive)?;
    Ok(file)
}

fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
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
    fn a_swap_continues_after_a_crash_at_any_rename() {
        for renames in 0..=2 * REPLACED.len() {
            let dir =
                std::env::temp_dir().join(format!("kvorum-swap-{}-{renames}", std::process::id()));
            let restored = dir.join(RESTORED);
            let damaged = dir.join(DAMAGED);
            fs::create_dir_all(&restored).expect("writes");
            fs::write(dir.join("lock"), "").expect("writes");
            for name in REPLACED {
                fs::write(dir.join(name), "corrupt").expect("writes");
                fs::write(restored.join(name), "restored").expect("writes");
            }

            let steps = REPLACED.map(|name| {
                [
                    (dir.join(name), damaged.join(name)),
                    (restored.join(name), dir.join(name)),
                ]
            });
            for (from, to) in steps.iter().flatten().take(renames) {
                fs::rename(from, to).expect("renames");
            }

            swap_in(&dir).expect("continues");

            for name in REPLACED {
                assert_eq!(fs::read(dir.join(name)).expect("exists"), b"restored");
                assert_eq!(fs::read(damaged.join(name)).expect("exists"), b"corrupt");
            }

            assert!(!restored.exists());
            fs::remove_dir_all(&dir).expect("removes");
        }
    }
}
