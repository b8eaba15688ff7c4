//! Temporary files for snapshots. Files that only this process reads are unlinked right after creation, so that the
//! kernel frees them however the process exits. The next start removes all others.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::StorageError;

const PREFIX: &str = "snapshot-";
const SUFFIX: &str = ".spool";
/// Additional suffix of an incomplete file.
const PART: &str = ".part";

static NUMBER: AtomicU64 = AtomicU64::new(0);

/// Creates an unlinked file. Returns it with its former path, for messages.
///
/// # Errors
/// Returns an I/O error if the file cannot be created, or its name cannot be removed.
pub fn create_unlinked(disk: &dyn Disk) -> Result<(Arc<dyn DiskFile>, PathBuf), StorageError> {
    let name = new_name();
    let path = disk.path(&name);
    let file = disk
        .open(&name, OpenMode::New)
        .map_err(|e| StorageError::io(&path, "create", e))?;
    disk.remove(&name)
        .map_err(|e| StorageError::io(&path, "remove", e))?;
    Ok((file, path))
}

/// Returns a unique path for a temporary file in `data_dir`. The caller must remove the file.
#[must_use]
pub fn new_path(data_dir: &Path) -> PathBuf {
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    data_dir.join(format!("{PREFIX}{}{number:06}{SUFFIX}", std::process::id()))
}

fn new_name() -> String {
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    format!("{PREFIX}{number}{SUFFIX}")
}

/// Returns `true` if `name` is the name of a temporary file.
#[must_use]
pub fn is_temp_file(name: &str) -> bool {
    let name = name.strip_suffix(PART).unwrap_or(name);
    let number = name
        .strip_prefix(PREFIX)
        .and_then(|rest| rest.strip_suffix(SUFFIX));
    number.is_some_and(|number| number.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Removes files left by a crash.
pub(crate) fn remove_leftovers(disk: &dyn Disk) -> Result<(), StorageError> {
    let names = disk
        .list()
        .map_err(|e| StorageError::io(disk.path(""), "list", e))?;
    for name in names.iter().filter(|name| is_temp_file(name)) {
        disk.remove(name)
            .map_err(|e| StorageError::io(disk.path(name), "remove", e))?;
    }
    Ok(())
}
