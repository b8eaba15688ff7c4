//! Opens and checks snapshot files.

use std::fs::File;
use std::path::Path;

use kvorum_etcd_files::bbolt::{BoltFile, ChecksumPolicy};
use kvorum_member::SnapshotStatus;
use kvorum_member::internals::read_status;
use kvorum_storage::StorageError;

use super::{OfflineError, rejected};

/// Content of the files that stand in for etcd's database and WAL in the directory of a kvorum member.
pub const PLACEHOLDER: &str = "This is a kvorum placeholder, not etcd data. The data is in the directory member/kvorum.\n\
    To back it up, run `etcdctl snapshot save`. To go back to etcd, run `kvorum migrate convert-to-etcd --data-dir DIR`.\n";
/// Length of the placeholder's first sentence, which must never change.
const PLACEHOLDER_MARK_BYTES: usize = 44;

/// Returns `true` if a file starts like [`PLACEHOLDER`].
#[must_use]
pub fn is_placeholder(file: &File) -> bool {
    let mut start = [0; PLACEHOLDER_MARK_BYTES];
    let read = std::os::unix::fs::FileExt::read_exact_at(file, &mut start, 0);
    read.is_ok() && PLACEHOLDER.as_bytes().starts_with(&start)
}

/// Opens a snapshot file for reading.
pub(crate) fn open(path: &Path) -> Result<File, OfflineError> {
    let file = File::open(path)
        .map_err(|error| rejected(format!("failed to open {}: {error}", path.display())))?;
    if is_placeholder(&file) {
        return Err(rejected(format!(
            "{}: {}",
            path.display(),
            PLACEHOLDER.trim_end()
        )));
    }

    Ok(file)
}

/// Reads an entire snapshot and verifies its SHA-256, if present.
pub fn snapshot_status(path: &Path) -> Result<SnapshotStatus, OfflineError> {
    let name = path.display().to_string();
    let status = read_status(open(path)?, &name, ChecksumPolicy::Optional, usize::MAX);
    Ok(status?)
}

/// Checks that a snapshot received as a stream is complete.
///
/// # Errors
/// Fails if the file is unreadable, or its SHA-256 is wrong or missing.
pub fn check_snapshot(path: &Path) -> Result<(), OfflineError> {
    let name = path.display().to_string();
    let opened: Result<_, StorageError> =
        BoltFile::open(open(path)?, &name, ChecksumPolicy::Required);
    opened?;
    Ok(())
}
