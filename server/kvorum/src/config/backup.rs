//! Backup settings.

use std::path::{Path, PathBuf};

use kvorum_backup::{BackupConfig, PublicKey};
use kvorum_settings as catalog;

use super::error::InvalidValue;
use super::parser::{ConfigParser, split};

/// Parses the settings. The inner `None` means no backups.
pub(super) fn read(
    parser: &mut ConfigParser,
    data_dir: Option<&Path>,
) -> Option<Option<BackupConfig>> {
    let interval = parser.duration(catalog::BACKUP_INTERVAL);
    let retention = parser.duration(catalog::BACKUP_RETENTION);

    let member = if parser.is_set(catalog::BACKUP_MEMBER) {
        Some(parser.name(catalog::BACKUP_MEMBER)?)
    } else {
        None
    };
    let public_keys = if parser.is_set(catalog::BACKUP_PUBLIC_KEYS) {
        parser.read(catalog::BACKUP_PUBLIC_KEYS, public_keys)
    } else {
        Some(Vec::new())
    };

    let auto_restore = parser.flag(catalog::AUTO_RESTORE)?;
    if auto_restore && !parser.is_set(catalog::BACKUP_TARGET) {
        parser.add_error(catalog::AUTO_RESTORE, "requires backup-target");
    } else if auto_restore && parser.is_set(catalog::BACKUP_PUBLIC_KEYS) {
        let error = "cannot be used with backup-public-keys, because the member has no private key to decrypt backups";
        parser.add_error(catalog::AUTO_RESTORE, error);
    }

    if !parser.is_set(catalog::BACKUP_TARGET) {
        return Some(None);
    }

    let target = parser.validated(catalog::BACKUP_TARGET);
    if let (Some(target), Some(data_dir)) = (&target, data_dir)
        && resolve(Path::new(target)).starts_with(resolve(data_dir))
    {
        let error =
            "is inside the data directory and would be lost with it; use another disk or host";
        parser.add_error(catalog::BACKUP_TARGET, error);
    }

    Some(Some(BackupConfig {
        target: target?,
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
    if !parser.is_set(catalog::BACKUP_ALLOWED_PATHS) {
        // The packaged systemd unit makes the same paths writable.
        let data_dir = data_dir?;
        let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
        let mut sibling = data_dir.components().as_path().as_os_str().to_owned();
        sibling.push("-backups");
        return Some(vec![sibling.into(), "/mnt".into(), "/srv".into()]);
    }

    parser.read(catalog::BACKUP_ALLOWED_PATHS, |text| {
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
