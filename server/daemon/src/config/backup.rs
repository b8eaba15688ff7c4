//! Backup settings. The backup service reads the others itself, because the cluster can set them too.

use std::path::{Path, PathBuf};

use kvorum_settings as catalog;

use super::parser::{ConfigParser, split};

/// The backup settings of this host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupConfig {
    /// A directory, or `s3://BUCKET/PREFIX`.
    pub target: Option<String>,
    /// Value of `backup-member`.
    pub(crate) member: Option<String>,
    /// File with the members' part of the recovery key.
    pub(crate) key_file: Option<PathBuf>,
}

/// Parses the settings. The target is not accessed, because a dead network share would block the start.
pub(crate) fn read(parser: &mut ConfigParser, data_dir: Option<&Path>) -> Option<BackupConfig> {
    parser.duration(catalog::BACKUP_INTERVAL);
    parser.duration(catalog::BACKUP_RETENTION);
    let has_member = parser.is_set(catalog::BACKUP_MEMBER);
    let member = has_member.then(|| parser.name(catalog::BACKUP_MEMBER));

    let mut config = BackupConfig {
        target: None,
        member: member.flatten(),
        key_file: parser.optional_path(catalog::BACKUP_KEY_FILE),
    };
    if !parser.is_set(catalog::BACKUP_TARGET) {
        return Some(config);
    }

    let target = parser.validated(catalog::BACKUP_TARGET)?;
    let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let is_inside = |dir: &Path| absolute(Path::new(&target)).starts_with(absolute(dir));
    if !target.starts_with("s3://") && data_dir.is_some_and(is_inside) {
        let error =
            "is inside the data directory and would be lost with it; use another disk or host";
        parser.add_error(catalog::BACKUP_TARGET, error);
    }

    config.target = Some(target);
    Some(config)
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
