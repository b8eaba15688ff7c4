//! Automatic restore: a single-member cluster replaces its corrupt files with the latest verified backup.
//!
//! When startup detects corruption, the process restarts and calls [`restore`] and [`swap_in`] before opening any file.
//! Paths are relative to the data directory:
//!
//! | Path | Content |
//! |---|---|
//! | `backup/source` | the site's folder in the backup target and the sealed backup key; exists only while there is one member |
//! | `corrupt/restoring/` | restore in progress; discarded after a crash |
//! | `corrupt/restored/` | complete restore, whose files are being swapped in; resumed after a crash |
//! | `corrupt/` | the corrupt files |
//! | `data-loss` | what was lost; shown by `kvorum status` until the file is removed |

use std::fs::{self, File};
use std::io;
use std::path::Path;

use bytes::Bytes;
use kvorum_member::SiteState;
use kvorum_member::data_loss::FILE as REPORT;
use kvorum_member::internals::saved_cluster_key;
use kvorum_pki::{certificates_from_pem, secret_files};
use kvorum_storage::data_dir::IDENTITY;
use rustix::fs::{FlockOperation, flock};
use tracing::warn;

use super::options::{PKI, RestoreOptions, SiteOptions};
use super::point_in_time::{Initiator, PreparedRestore, RestoreError, runtime};
use super::snapshot::RestoredMember;
use crate::catalog::{RestorablePoint, RestorePoint};
use crate::format::{BackupFile, EntryKind};
use crate::keys::MemberKeys;
use crate::offline::rejected;
use crate::site::Site;
use crate::target::BackupTarget;
use crate::target::spool::DIRECTORY;

const SOURCE: &str = "source";
const CORRUPT: &str = "corrupt";
const RESTORING: &str = "corrupt/restoring";
const RESTORED: &str = "corrupt/restored";
/// Entries of the data directory that a restore replaces, besides certificates.
const REPLACED: [&str; 4] = ["log", "state.redb", IDENTITY, REPORT];
/// Added to the revision, so that no revision is reused and watchers notice the gap.
const REVISION_BUMP: i64 = 1_000_000_000;

/// What a member needs to read its backups while its state store is corrupt.
#[derive(Debug)]
pub struct Source {
    /// Name of the site's folder.
    pub(crate) site: String,
    /// Result of `MemberKeys::save`.
    pub(crate) key: Bytes,
}

/// Returns the backups to restore from. They are recorded only while the cluster has a single member.
pub fn source(data_dir: &Path) -> Option<Source> {
    let content = Bytes::from(fs::read(data_dir.join(DIRECTORY).join(SOURCE)).ok()?);
    let end = content.iter().position(|byte| *byte == b'\n')?;
    Some(Source {
        site: String::from_utf8(content[..end].to_vec()).ok()?,
        key: content.slice(end + 1..),
    })
}

/// Records the backups of a single-member cluster. Pass `None` once there are more members.
pub(crate) fn set_source(data_dir: &Path, source: Option<&Source>) -> io::Result<()> {
    let dir = data_dir.join(DIRECTORY);
    let path = dir.join(SOURCE);
    match source {
        Some(Source { site, key }) => {
            fs::create_dir_all(&dir)?;
            let content = [site.as_bytes(), b"\n", key].concat();
            kvorum_durable::replace(&path, &path.with_extension("new"), &content)
        }
        None if !path.exists() => Ok(()),
        None => fs::remove_file(&path).and_then(|()| kvorum_durable::sync_dir(&dir)),
    }
}

/// Restores the last intact state of the member described by `options` into a staging directory, for [`swap_in`]. The
/// member's own files are not changed. `reason` is the corruption to log.
pub fn restore(
    options: RestoreOptions,
    location: &str,
    source: &Source,
    reason: &str,
) -> Result<(), RestoreError> {
    let data_dir = &options.data_dir.clone();
    let staging = data_dir.join(RESTORING);
    let _lock = lock(data_dir)?;

    let pki = data_dir.join(PKI);
    let pki_dir = pki.join(secret_files::DOMAIN).exists().then_some(pki);
    let cluster_key = pki_dir
        .as_deref()
        .map(|dir| saved_cluster_key(dir, None))
        .transpose();
    let cluster_key = cluster_key.map_err(|error| rejected(error.to_string()))?;
    let keys = MemberKeys::load(&source.key, cluster_key)
        .ok_or_else(|| rejected("backup/source is corrupt"))?;

    let folder = BackupTarget::open(location)?.folder(&source.site);
    let site = runtime()?.block_on(async {
        folder.check_exists().await?;
        Site::open(folder, &keys.backup_key, keys.readers()).await
    })?;
    check_current_key(&site)?;

    let options = RestoreOptions {
        data_dir: staging.clone(),
        token: format!(
            "restored from {} at {:?}",
            source.site,
            std::time::SystemTime::now()
        ),
        bump_revision: REVISION_BUMP,
        pki_dir,
        site: Some(SiteOptions {
            recovery_key: None,
            is_drill: false,
            founders: 1,
        }),
        ..options
    };
    let (reached, restored, warnings) = restore_last_intact(site, &options)?;

    let mut report = format!(
        "The data was corrupt and has been restored to {reached}. Any later writes are lost. Revisions continue at {}. \
         The corrupt files are in {}.",
        restored.revision,
        data_dir.join(CORRUPT).display()
    );
    report.extend(
        warnings
            .iter()
            .map(|warning| format!(" Warning: {warning}.")),
    );
    kvorum_durable::write(&staging.join(REPORT), report.as_bytes())?;

    kvorum_durable::rename(&staging, &data_dir.join(RESTORED))?;
    warn!(reason, report, "restored the latest backup");
    Ok(())
}

/// Fails if the newest entry has another key. It could be planted, or record new members or a lockout.
fn check_current_key(site: &Site) -> Result<(), RestoreError> {
    let last = site.catalog.entries().next_back().map(|entry| entry.order);
    let is_newer = |name: &&String| matches!(BackupFile::parse(name), Some(BackupFile::Entry(entry)) if Some(entry.order) > last);

    let Some(name) = site.rejected.iter().find(is_newer) else {
        return Ok(());
    };
    let text = format!(
        "the backup file {name} is for another recovery key, so this disk may be an old copy: use `kvorum restore` with \
         the current key"
    );
    Err(rejected(text).into())
}

/// Goes back past each snapshot or change log that turns out to be corrupt, as no one is there to choose a point. Also
/// returns the warnings about the backups.
fn restore_last_intact(
    mut site: Site,
    options: &RestoreOptions,
) -> Result<(RestorablePoint, RestoredMember, Vec<String>), RestoreError> {
    loop {
        remove(&options.data_dir)?;
        let last = site.catalog.last_restorable();
        let point = last.map_or(RestorePoint::Latest, |last| {
            RestorePoint::Revision(last.revision)
        });

        let prepared = PreparedRestore::new(
            runtime()?,
            site.clone(),
            last.map(|last| last.timeline),
            point,
            Initiator::Member,
        );
        let run = |prepared: PreparedRestore| {
            check_own_backup(&prepared.latest_state(), options.pki_dir.as_deref())?;
            let (reached, warnings) = (prepared.reached, prepared.warnings.clone());
            Ok((reached, prepared.run(options.clone())?, warnings))
        };
        match prepared.and_then(run) {
            // A state can have the only record of a revocation.
            Err(RestoreError::Altered { location, file, .. }) if !is_state(*file) => {
                warn!(location, "skipping a corrupt backup file");
                site.catalog.remove(*file);
            }
            restored => return restored,
        }
    }
}

fn is_state(file: BackupFile) -> bool {
    matches!(file, BackupFile::Entry(entry) if entry.kind == EntryKind::State)
}

/// Fails unless the backups and the surviving files describe the same single member. Either can be an old copy, and only
/// an administrator can tell which.
fn check_own_backup(state: &SiteState, pki_dir: Option<&Path>) -> Result<(), RestoreError> {
    if state.member_count != Some(1) {
        let text = "the backups are of a cluster with several members, which may still be running: if it is, move this \
                    data directory aside and join it again; otherwise use `kvorum restore`";
        return Err(rejected(text).into());
    }

    let Some(dir) = pki_dir else { return Ok(()) };
    let roots = certificates_from_pem(&fs::read(dir.join(secret_files::CA_PEM))?);
    let roots = roots.map_err(|error| rejected(format!("pki/ca.pem: {error}")))?;
    let is_trusted = |der: &Bytes| roots.iter().any(|root| root[..] == der[..]);
    if !state.ca.root_bundle().any(is_trusted) {
        let text = "the backups have another root CA than this member, so they may be from before the lockout of a \
                    stolen host: use `kvorum restore`, and repeat any lockout";
        return Err(rejected(text).into());
    }
    Ok(())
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
            kvorum_durable::rename(&data_dir.join(name), &corrupt.join(name))?;
        }
        kvorum_durable::rename(&restored.join(name), &data_dir.join(name))?;
    }

    // The member has a new ID and therefore a new certificate.
    if restored.join(PKI).exists() {
        for entry in fs::read_dir(restored.join(PKI))? {
            let entry = entry?;
            kvorum_durable::rename(&entry.path(), &data_dir.join(PKI).join(entry.file_name()))?;
        }
    }

    // An earlier attempt may have been killed between its last rename and the sync.
    if restored.join(PKI).exists() {
        kvorum_durable::sync_dir(&data_dir.join(PKI))?;
    }
    kvorum_durable::sync_dir(data_dir)?;

    remove(&restored)?;
    kvorum_durable::sync_dir(&corrupt)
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
