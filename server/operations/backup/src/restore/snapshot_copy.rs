//! Temporary files for a snapshot that is downloaded for a restore.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use kvorum_storage::data_dir::Marker;

use super::snapshot::{abandon_restore, begin_restore, remove_if_empty};
use crate::offline::{OfflineError, temp_file};

/// Temporary path inside the new data directory, as a service may not be allowed to write anywhere else.
///
/// Dropping it removes the file, and also the directory if that was created for it and is now empty.
#[derive(Debug)]
pub struct SnapshotCopy {
    pub path: PathBuf,
    dir: PathBuf,
    is_new_dir: bool,
    /// Whether the directory still had the marker of an interrupted restore.
    was_marked: bool,
}

impl SnapshotCopy {
    /// Creates and marks the data directory. Fails if it already contains a member.
    pub fn new(data_dir: &Path) -> Result<Self, OfflineError> {
        let is_new_dir = !data_dir.exists();
        let was_marked = Marker::Restoring.is_set(data_dir);

        // The lock is released here; the restore takes it again after the download.
        begin_restore(data_dir)?;
        Ok(Self {
            path: temp_file(data_dir),
            dir: data_dir.to_owned(),
            is_new_dir,
            was_marked,
        })
    }
}

impl Drop for SnapshotCopy {
    fn drop(&mut self) {
        // The file may never have been created.
        let _ = fs::remove_file(&self.path);
        if !self.was_marked {
            abandon_restore(&self.dir);
        }
        if self.is_new_dir {
            remove_if_empty(&self.dir);
        }
    }
}

/// File without a name, for a snapshot that is only read. The kernel frees it however the process exits.
#[derive(Debug)]
pub(super) struct UnlinkedFile {
    pub(super) file: File,
}

impl UnlinkedFile {
    /// Prefers the disk of the data directory, which has the space, and which may be the only encrypted one.
    pub(super) fn near(data_dir: &Path) -> io::Result<Self> {
        let create = |dir: &Path| {
            let path = temp_file(dir);
            let mut options = File::options();
            options.read(true).write(true).create_new(true).mode(0o600);

            let file = options.open(&path)?;
            fs::remove_file(path).map(|()| Self { file })
        };

        let data_dir = std::path::absolute(data_dir)?;
        let nearest = data_dir.ancestors().find(|dir| dir.is_dir());
        create(nearest.unwrap_or(&data_dir)).or_else(|_| create(&std::env::temp_dir()))
    }

    /// Returns a path that opens the file in this process.
    pub(super) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.file.as_raw_fd()).into()
    }
}
