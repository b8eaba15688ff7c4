//! Files in a data directory.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use kvorum_member::offline::{RESTORING, abandon_restore, begin_restore, temp_file};

/// Subdirectory of a data directory with keys and certificates.
pub(crate) const PKI: &str = "pki";

/// File in a data directory with the identity of its member.
pub(crate) const MEMBER: &str = "member.json";

/// Path for a snapshot that is restored into a new data directory. It lies there, as a service may not write beside it.
/// The file is removed when this is dropped, and the directory, too, if it was missing before and has nothing else.
pub(crate) struct SnapshotCopy {
    pub(crate) path: PathBuf,
    dir: PathBuf,
    is_new_dir: bool,
    /// An earlier restore was interrupted.
    was_marked: bool,
}

impl SnapshotCopy {
    /// # Errors
    /// Returns an error if the data directory has a member, or cannot be created.
    pub(crate) fn new(data_dir: &Path) -> Result<Self, String> {
        let is_new_dir = !data_dir.exists();
        let was_marked = data_dir.join(RESTORING).exists();

        // The restore locks the directory again, once the snapshot is there.
        begin_restore(data_dir).map_err(|error| error.to_string())?;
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
        // Removal fails where there is nothing to remove.
        let _ = fs::remove_file(&self.path);
        if !self.was_marked {
            abandon_restore(&self.dir);
        }
        if self.is_new_dir {
            let _ = fs::remove_dir(&self.dir);
        }
    }
}

/// Rejects a directory with an interrupted restore, which would otherwise start as an empty member.
pub(crate) fn check_restored(data_dir: &Path) -> Result<()> {
    if data_dir.join(RESTORING).exists() && !data_dir.join(MEMBER).exists() {
        bail!(
            "a restore or import into {} was interrupted; run it again or delete the directory",
            data_dir.display()
        )
    } else {
        Ok(())
    }
}
