//! The site's folder, and this host's memory of it.
//!
//! A bare mount point looks like a new, empty disk. A host that has seen the folder therefore never creates it again,
//! also after a restart. The memory belongs to the host rather than to the cluster, because a new host may bring an
//! empty disk of its own, and must start its backups unattended.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use kvorum_host::durable;
use kvorum_member::{MemberHandle, SITE_RECORD};
use kvorum_storage::data_dir::BACKUP_SPOOL;
use tracing::warn;

use crate::backup_target::{S3, TargetError};

/// File with the path of the last folder that this host has seen.
const MEMORY: &str = "folder";

/// Returns the name of the site's folder, if the cluster has ever started a backup.
pub(super) fn site_name(handle: &MemberHandle) -> Option<String> {
    String::from_utf8(handle.settings().record(SITE_RECORD)?.1.to_vec()).ok()
}

/// Forgets the folder, so that backups that are set up later can create it.
pub(super) fn forget_folder(data_dir: &Path) {
    if let Err(error) = fs::remove_file(data_dir.join(BACKUP_SPOOL).join(MEMORY))
        && error.kind() != ErrorKind::NotFound
    {
        warn!(%error, "failed to remove the record of the backup folder");
    }
}

/// The site's folder in a directory target.
pub(super) struct SiteFolder {
    dir: PathBuf,
    /// Local directory with the file [`MEMORY`].
    memory_dir: PathBuf,
}

impl SiteFolder {
    /// Returns `None` for a bucket, and until the cluster has started its first backup.
    pub(super) fn new(handle: &MemberHandle, target: &str, data_dir: &Path) -> Option<Self> {
        let name = site_name(handle).filter(|_| !target.starts_with(S3))?;
        Some(Self {
            dir: std::path::absolute(target).ok()?.join(name),
            memory_dir: data_dir.join(BACKUP_SPOOL),
        })
    }

    /// Returns `true` if the folder exists, and then remembers it. Fails if this host has seen the folder before, and
    /// cannot find it now. Blocks.
    pub(super) fn check(&self) -> Result<bool, TargetError> {
        let path = self.dir.as_os_str().as_encoded_bytes();
        let is_known = fs::read(self.memory_dir.join(MEMORY)).is_ok_and(|saved| saved == path);

        match fs::metadata(&self.dir) {
            Ok(_) if is_known => Ok(true),
            Ok(_) => {
                if let Err(error) = self.remember(path) {
                    warn!(%error, "failed to record the backup folder");
                }
                Ok(true)
            }
            Err(cause) if is_known => Err(TargetError::lost_folder(&self.dir, cause)),
            Err(_) => Ok(false),
        }
    }

    fn remember(&self, path: &[u8]) -> io::Result<()> {
        let mut dir = DirBuilder::new();
        dir.recursive(true).mode(0o700).create(&self.memory_dir)?;
        durable::write(&self.memory_dir.join(MEMORY), path)
    }
}
