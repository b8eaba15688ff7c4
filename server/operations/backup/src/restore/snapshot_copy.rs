//! Temporary file for a snapshot that is downloaded for a restore.

use std::fs;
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
