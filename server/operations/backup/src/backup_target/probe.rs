//! Connection test: small files that members write to the root of a target, read back, list and delete.

use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path as FilePath;

use bytes::Bytes;
use object_store::ObjectStoreExt as _;
use object_store::path::Path;
use rustix::fs::{Access, FsWord};

use super::{BackupTarget, S3, TargetConfig, TargetError};

const CONTENT: &[u8] = b"kvorum connection test; this file can be deleted\n";

/// Length that the name of a backup file can reach during its upload, with revisions of 13 digits.
const NAME_BYTES: usize = 190;

/// `f_type` of FAT in statfs(2).
const MSDOS_SUPER_MAGIC: FsWord = 0x4d44;

impl TargetConfig {
    /// Checks that a directory from the cluster settings is allowed and writable, and creates it if it is missing. Call
    /// it only on an administrator's request: later, a missing directory means that its disk is not mounted.
    pub fn prepare(&self) -> Result<(), TargetError> {
        let is_directory = !self.location.starts_with(S3);
        let Some(allowed) = self.allowed.as_ref().filter(|_| is_directory) else {
            return Ok(());
        };
        let dir = allowed.check(FilePath::new(&self.location))?;

        let created = DirBuilder::new().recursive(true).mode(0o700).create(&dir);
        created
            .and_then(|()| Ok(rustix::fs::access(&dir, Access::WRITE_OK)?))
            .map_err(|cause| TargetError::Directory { dir, cause })
    }
}

impl BackupTarget {
    /// Writes the probe of a member, reads it back, and lists the target.
    pub async fn write_probe(&self, test: u64, member: u64) -> Result<(), TargetError> {
        let path = self.probe_path(test, member);
        let attempt = async {
            let content = Bytes::from_static(CONTENT);
            self.store.put(&path, content.into()).await?;
            self.store.get(&path).await?.bytes().await
        };

        let content = attempt.await.map_err(|cause| self.store_error(cause))?;
        if content != CONTENT {
            return Err(TargetError::ProbeMismatch(self.display_name.clone()));
        }

        let target = self.clone();
        let name = path.filename().unwrap_or_default().to_owned();
        tokio::task::spawn_blocking(move || target.check_file_system(&name))
            .await
            .map_err(|error| self.store_error(error.into()))??;

        self.site_folders().await.map(drop)
    }

    /// Rejects a file system that holds the probe `name`, but not the files of a site. Blocks.
    fn check_file_system(&self, name: &str) -> Result<(), TargetError> {
        let Some(dir) = &self.directory else {
            return Ok(());
        };

        // A folder has 65,536 slots, and each of our names takes 14.
        if rustix::fs::statfs(dir).is_ok_and(|found| found.f_type == MSDOS_SUPER_MAGIC) {
            return Err(TargetError::Fat(self.to_string()));
        }

        let path = dir.join(format!("{name:_<NAME_BYTES$}"));
        fs::File::create_new(&path)
            .map(drop)
            .and_then(|()| fs::remove_file(&path))
            .map_err(|cause| match cause.kind() {
                ErrorKind::InvalidFilename => TargetError::LongName(self.to_string(), cause),
                _ => TargetError::Directory {
                    dir: dir.clone(),
                    cause,
                },
            })
    }

    /// Returns `true` if the probe of a member exists.
    pub async fn has_probe(&self, test: u64, member: u64) -> Result<bool, TargetError> {
        match self.store.head(&self.probe_path(test, member)).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(cause) => Err(self.store_error(cause)),
        }
    }

    /// Deletes the probe of a member, if it exists.
    pub async fn delete_probe(&self, test: u64, member: u64) -> Result<(), TargetError> {
        match self.store.delete(&self.probe_path(test, member)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(cause) => Err(self.store_error(cause)),
        }
    }

    fn probe_path(&self, test: u64, member: u64) -> Path {
        let name = format!("kvorum-probe-{test:x}-{member:x}");
        self.folder.clone().join(name)
    }
}
