//! Settings of the backups.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kvorum_backup::PublicKey;

use super::options;
use super::parser::{ConfigParser, split};
use super::units;

/// Shortest interval and retention.
const SHORTEST: Duration = Duration::from_secs(10);
/// Longest, a hundred years.
const LONGEST: Duration = Duration::from_secs(36_500 * 24 * 3600);

/// Settings of the backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BackupConfig {
    /// Directory, or `s3://BUCKET/PREFIX`.
    pub(crate) place: String,
    /// Time between two snapshots.
    pub(crate) interval: Duration,
    /// Time that backups are kept.
    pub(crate) retention: Duration,
    /// Member that saves the backups; the leader if `None`.
    pub(crate) member: Option<String>,
    /// Keys to which the backups are encrypted; not encrypted if empty.
    pub(crate) public_keys: Vec<PublicKey>,
    /// The only member of a cluster replaces corrupt files by the newest backup.
    pub(crate) auto_restore: bool,
}

/// Parses the settings. The inner `None` means no backups.
pub(super) fn read(
    reader: &mut ConfigParser,
    data_dir: Option<&Path>,
) -> Option<Option<BackupConfig>> {
    let mut life = |key| {
        reader.read(key, |text| match units::days(text)? {
            life if (SHORTEST..=LONGEST).contains(&life) => Ok(life),
            _ => Err("must be from 10s to 36500d".to_owned()),
        })
    };
    let interval = life(options::BACKUP_INTERVAL);
    let retention = life(options::BACKUP_RETENTION);

    let member = if reader.is_set(options::BACKUP_MEMBER) {
        Some(reader.name(options::BACKUP_MEMBER)?)
    } else {
        None
    };
    let public_keys = if reader.is_set(options::BACKUP_PUBLIC_KEYS) {
        reader.read(options::BACKUP_PUBLIC_KEYS, public_keys)
    } else {
        Some(Vec::new())
    };

    let auto_restore = reader.flag(options::AUTO_RESTORE)?;
    if auto_restore && !reader.is_set(options::BACKUP_TO) {
        reader.add_error(options::AUTO_RESTORE, "needs backups: set backup-to");
    } else if auto_restore && reader.is_set(options::BACKUP_PUBLIC_KEYS) {
        let error = "cannot decrypt backups, as the member has no private key: remove this setting or backup-public-keys";
        reader.add_error(options::AUTO_RESTORE, error);
    }

    if !reader.is_set(options::BACKUP_TO) {
        return Some(None);
    }

    let place = reader.read(options::BACKUP_TO, |text| {
        match text.strip_prefix("s3://") {
            Some(bucket) if bucket.starts_with('/') || bucket.is_empty() => {
                Err("has no bucket: write s3://BUCKET/PREFIX".to_owned())
            }
            None if text.contains("://") => {
                Err("use a directory, or s3://BUCKET/PREFIX".to_owned())
            }
            None if !text.starts_with('/') => Err("write the whole path, from / on".to_owned()),
            _ => Ok(text.to_owned()),
        }
    });
    if let (Some(place), Some(data_dir)) = (&place, data_dir)
        && real(Path::new(place)).starts_with(real(data_dir))
    {
        let error =
            "is in the data directory, and would be lost with it: use another disk or machine";
        reader.add_error(options::BACKUP_TO, error);
    }

    Some(Some(BackupConfig {
        place: place?,
        interval: interval?,
        retention: retention?,
        member,
        public_keys: public_keys?,
        auto_restore,
    }))
}

fn public_keys(text: &str) -> Result<Vec<PublicKey>, String> {
    let keys = split(text).map(|key| key.parse().map_err(|error| format!("{key:?} {error}")));
    let keys: Vec<PublicKey> = keys.collect::<Result<_, _>>()?;
    if keys.is_empty() {
        Err("must not be empty: leave it out to save backups without encryption".to_owned())
    } else {
        Ok(keys)
    }
}

/// Returns a path without symbolic links, as far as it exists.
fn real(path: &Path) -> PathBuf {
    let found = path.canonicalize().or_else(|_| std::path::absolute(path));
    found.unwrap_or_else(|_| path.to_owned())
}
