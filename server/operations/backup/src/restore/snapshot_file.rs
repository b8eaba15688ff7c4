//! Restore from a single file: a plain snapshot, or an encrypted one from a backup target.

use std::fs::File;
use std::io::{Read as _, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use kvorum_member::{SITE_RECORD, SiteState};
use kvorum_pki::recovery_key::RecoveryKey;
use kvorum_proto::kvorumpb::cluster_setting::Value;
use kvorum_settings::BACKUP_TARGET;

use super::access_control::{AccessOptions, AccessSources, LatestAccess, RestoredAccess};
use super::contents::{LiveKeys, RestoreContents};
use super::error::RestoreError;
use super::options::RestoreOptions;
use super::site_state::{cluster_key, read_site_state};
use super::snapshot::{RestoredMember, restore};
use super::snapshot_copy::{SnapshotCopy, UnlinkedFile};
use super::{latest_access, squashed_root};
use crate::access::is_same_site;
use crate::backup_target::{Purpose, S3};
use crate::format::{DecryptionKeys, decode_snapshot};
use crate::offline::{OfflineError, open, rejected};
use crate::site::Site;

/// Start of an encrypted file.
const AGE_MAGIC: &[u8] = b"age-encryption.org/";
/// Time in which the backups must respond. After that, the restored member checks them.
const BACKUPS_TIMEOUT: Duration = Duration::from_secs(5);

/// A snapshot file, and what opens it and the backups of its site.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotSource<'a> {
    pub file: &'a Path,
    pub recovery_key: Option<&'a RecoveryKey>,
    pub pki_dir: Option<&'a Path>,
    /// The backup target in the host's own configuration.
    pub backup_target: Option<&'a str>,
    /// Whether the environment has S3 credentials. Without them, no bucket is read.
    pub has_s3_environment: bool,
}

/// Restores `options.file`.
pub fn restore_snapshot_file(mut options: RestoreOptions) -> Result<RestoredMember, RestoreError> {
    if !is_encrypted(&options.file)? {
        return Ok(restore(&options)?);
    }

    let copy = SnapshotCopy::new(&options.data_dir)?;
    let mut output = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&copy.path)?;
    decrypt(&options.file, options.recovery_key(), &mut output)?;

    options.file = copy.path.clone();
    Ok(restore(&options)?)
}

impl SnapshotSource<'_> {
    /// Returns the access that a restore of the file gives. Changes no file. Only the restore or [`Self::contents`]
    /// verifies all of it.
    ///
    /// # Errors
    /// Fails if the file is not a snapshot, or if the key does not open it.
    pub fn access(&self, options: AccessOptions<'_>) -> Result<RestoredAccess, RestoreError> {
        let data_dir = options.data_dir;
        self.read_access(options).or_else(|error| {
            // Corruption explains any other error.
            self.contents(data_dir)?;
            Err(error)
        })
    }

    fn read_access(&self, options: AccessOptions<'_>) -> Result<RestoredAccess, RestoreError> {
        let chosen = self.read_decrypted(options.data_dir, read_site_state)?;
        let mut sources = AccessSources {
            cluster_key: cluster_key(&chosen, self.recovery_key, self.pki_dir)?,
            site: chosen.clone(),
            chosen,
            backups: None,
            is_from_backups: false,
        };

        let mut warnings = Vec::new();
        if let Some(latest) = self.read_backups(&sources.chosen, &mut warnings) {
            // The thief has the keys of the snapshot's CA.
            let (chosen, saved) = (&sources.chosen.ca, &latest.state.ca);
            if chosen.lacks_lockout_of(saved) && !saved.lacks_lockout_of(chosen) {
                sources.cluster_key = cluster_key(&latest.state, self.recovery_key, None)?;
                sources.site = latest.state.clone();
                warnings.push(
                    "the CA and the settings are those of the backups, where a stolen host was locked out later"
                        .to_owned(),
                );
            }
            sources.backups = Some(latest);
        }

        let mut access = RestoredAccess::new(sources, options);
        access.warnings.extend(warnings);
        Ok(access)
    }

    /// Reads all of the file, and returns what it would restore. An encrypted one is decrypted near `data_dir`.
    pub fn contents(&self, data_dir: &Path) -> Result<RestoreContents, RestoreError> {
        let (_, contents) = self.read_decrypted(data_dir, LiveKeys::of_snapshot)?;
        Ok(contents)
    }

    fn read_decrypted<T>(
        &self,
        data_dir: &Path,
        read: fn(&Path) -> Result<T, OfflineError>,
    ) -> Result<T, RestoreError> {
        if !is_encrypted(self.file)? {
            return Ok(read(self.file)?);
        }

        let mut copy = UnlinkedFile::near(data_dir)?;
        decrypt(self.file, self.recovery_key, &mut copy.file)?;
        Ok(read(&copy.path())?)
    }

    /// Returns the latest access in the backups of the snapshot's site, if it has any and they respond.
    fn read_backups(&self, state: &SiteState, warnings: &mut Vec<String>) -> Option<LatestAccess> {
        let folder = SITE_RECORD.get(&state.console).ok()??;
        let setting = state.console.settings().get(BACKUP_TARGET);
        let stored = match setting.and_then(|setting| setting.value.as_ref()) {
            Some(Value::Text(text)) => Some(text.as_str()),
            _ => None,
        };

        // A snapshot of the backups lies in the site's folder.
        let parent = self.file.parent().filter(|dir| dir.ends_with(&folder));
        let beside = parent.and_then(Path::parent).and_then(Path::to_str);
        let beside = beside.map(|dir| if dir.is_empty() { "." } else { dir });
        let location = beside.or(self.backup_target).or(stored)?;

        let read = match self.recovery_key {
            None => Err("reading them needs --recovery-key".to_owned()),
            Some(_) if location.starts_with(S3) && !self.has_s3_environment => {
                Err("the environment has no S3 credentials".to_owned())
            }
            Some(key) => read_in_time(location, folder, key),
        };
        match read {
            Ok((latest, more)) => {
                warnings.extend(more);
                is_same_site(state, &latest.state).then_some(latest)
            }
            Err(reason) => {
                warnings.push(format!(
                    "the revocations in the backups at {location} are unknown: {reason}. The member applies them once it \
                     can read the backups"
                ));
                None
            }
        }
    }
}

/// Reads the backups in a thread that a dead network share may block forever. Returns the warnings too.
fn read_in_time(
    location: &str,
    folder: String,
    key: &RecoveryKey,
) -> Result<(LatestAccess, Vec<String>), String> {
    let (location, backup_key) = (location.to_owned(), key.backup_key());
    let readers = DecryptionKeys::new(vec![key.private_key().clone()]);
    let read = move || -> Result<_, RestoreError> {
        // The member reads them later if this fails, so it fails as a member would.
        let (runtime, target) = squashed_root::open_target(&location, Purpose::Member)?;
        let site = runtime.block_on(Site::open(target.folder(&folder), &backup_key, readers))?;

        let mut warnings = Vec::new();
        let latest = runtime.block_on(latest_access::read(&site, None, &mut warnings))?;
        Ok((latest, warnings))
    };

    let (sender, receiver) = mpsc::channel();
    let thread = std::thread::Builder::new().spawn(move || sender.send(read()).is_ok());
    thread.map_err(|error| error.to_string())?;

    let result = receiver.recv_timeout(BACKUPS_TIMEOUT);
    let result = result.map_err(|_| "the backup target does not respond".to_owned())?;
    result.map_err(|error| error.to_string().lines().take(1).collect())
}

fn is_encrypted(file: &Path) -> Result<bool, RestoreError> {
    let mut start = Vec::new();
    open(file)?
        .take(AGE_MAGIC.len() as u64)
        .read_to_end(&mut start)?;
    Ok(start == AGE_MAGIC)
}

fn decrypt(
    file: &Path,
    key: Option<&RecoveryKey>,
    output: &mut impl Write,
) -> Result<(), RestoreError> {
    let key = key.ok_or_else(|| rejected("the snapshot is encrypted: specify --recovery-key"))?;
    let keys = DecryptionKeys::new(vec![key.private_key().clone()]);
    Ok(decode_snapshot(open(file)?, &keys, output)??)
}
