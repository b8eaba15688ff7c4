//! Backup settings.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kvorum_backup::{BackupConfig, PublicKey};

use super::error::InvalidValue;
use super::options;
use super::parser::{ConfigParser, split};
use super::units;

/// Bounds of the backup interval and retention.
const PERIOD_MIN: Duration = Duration::from_secs(10);
const PERIOD_MAX: Duration = Duration::from_secs(36_500 * 24 * 3600);

/// Parses the settings. The inner `None` means no backups.
pub(super) fn read(
    parser: &mut ConfigParser,
    data_dir: Option<&Path>,
) -> Option<Option<BackupConfig>> {
    let mut period = |key| {
        parser.read(key, |text| match units::days(text)? {
            period if (PERIOD_MIN..=PERIOD_MAX).contains(&period) => Ok(period),
            _ => Err("must be from 10s to 36500d".into()),
        })
    };
    let interval = period(options::BACKUP_INTERVAL);
    let retention = period(options::BACKUP_RETENTION);

    let member = if parser.is_set(options::BACKUP_MEMBER) {
        Some(parser.name(options::BACKUP_MEMBER)?)
    } else {
        None
    };
    let public_keys = if parser.is_set(options::BACKUP_PUBLIC_KEYS) {
        parser.read(options::BACKUP_PUBLIC_KEYS, public_keys)
    } else {
        Some(Vec::new())
    };

    let auto_restore = parser.flag(options::AUTO_RESTORE)?;
    if auto_restore && !parser.is_set(options::BACKUP_TARGET) {
        parser.add_error(options::AUTO_RESTORE, "requires backup-target");
    } else if auto_restore && parser.is_set(options::BACKUP_PUBLIC_KEYS) {
        let error = "cannot be used with backup-public-keys, because the member has no private key to decrypt backups";
        parser.add_error(options::AUTO_RESTORE, error);
    }

    if !parser.is_set(options::BACKUP_TARGET) {
        return Some(None);
    }

    let place = parser.read(options::BACKUP_TARGET, |text| {
        match text.strip_prefix("s3://") {
            Some(bucket) if bucket.starts_with('/') || bucket.is_empty() => {
                Err("missing bucket; expected s3://BUCKET/PREFIX".into())
            }
            None if text.contains("://") => {
                Err("expected a directory or s3://BUCKET/PREFIX".into())
            }
            None if !text.starts_with('/') => Err("must be an absolute path".into()),
            _ => Ok(text.to_owned()),
        }
    });
    if let (Some(place), Some(data_dir)) = (&place, data_dir)
        && resolve(Path::new(place)).starts_with(resolve(data_dir))
    {
        let error =
            "is inside the data directory and would be lost with it; use another disk or host";
        parser.add_error(options::BACKUP_TARGET, error);
    }

    Some(Some(BackupConfig {
        target: place?,
        allowed_paths: None,
        s3: None,
        interval: interval?,
        retention: retention?,
        member,
        public_keys: public_keys?,
        auto_restore,
    }))
}

/// Parses the paths under which the cluster settings may place backups.
pub(super) fn allowed_paths(
    parser: &mut ConfigParser,
    data_dir: Option<&Path>,
) -> Option<Vec<PathBuf>> {
    if !parser.is_set(options::BACKUP_ALLOWED_PATHS) {
        // The packaged systemd unit makes the same paths writable.
        let data_dir = data_dir?;
        let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
        let mut sibling = data_dir.components().as_path().as_os_str().to_owned();
        sibling.push("-backups");
        return Some(vec![sibling.into(), "/mnt".into(), "/srv".into()]);
    }

    parser.read(options::BACKUP_ALLOWED_PATHS, |text| {
        let paths: Vec<PathBuf> = split(text).map(PathBuf::from).collect();
        match text {
            "none" => Ok(Vec::new()),
            _ if !paths.is_empty() && paths.iter().all(|path| path.is_absolute()) => Ok(paths),
            _ => Err("expected absolute paths separated by commas, or none".into()),
        }
    })
}

fn public_keys(text: &str) -> Result<Vec<PublicKey>, InvalidValue> {
    let keys = split(text).map(|key| key.parse().map_err(|error| format!("{key:?} {error}")));
    let keys: Vec<PublicKey> = keys.collect::<Result<_, _>>()?;
    if keys.is_empty() {
        Err("must not be empty; omit it to disable encryption".into())
    } else {
        Ok(keys)
    }
}

/// Resolves symbolic links if the path exists; otherwise only makes it absolute.
fn resolve(path: &Path) -> PathBuf {
    let resolved = path.canonicalize().or_else(|_| std::path::absolute(path));
    resolved.unwrap_or_else(|_| path.to_owned())
}
