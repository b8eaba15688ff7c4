//! Opens and checks snapshot files.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use kvorum_etcd_files::bbolt::{BoltFile, ChecksumPolicy};
use kvorum_storage::StorageError;

use super::{OfflineError, rejected};

/// Content of the files that stand in for etcd's database and WAL in the directory of a kvorum member.
pub const PLACEHOLDER: &str = "This is a kvorum placeholder, not etcd data. The data is in the directory member/kvorum.\n\
    To back it up, run `etcdctl snapshot save`. To go back to etcd, run `kvorum migrate convert-to-etcd --data-dir DIR`.\n";
/// Length of the placeholder's first sentence, which must never change.
const PLACEHOLDER_MARK_BYTES: usize = 44;

/// Formats in which backups are commonly kept, with the offset and the content of their signature.
const ARCHIVES: [(&str, u64, &[u8]); 7] = [
    ("gzip", 0, b"\x1f\x8b"),
    ("bzip2", 0, b"BZh"),
    ("xz", 0, b"\xfd7zXZ\0"),
    ("zstd", 0, b"\x28\xb5\x2f\xfd"),
    ("lz4", 0, b"\x04\x22\x4d\x18"),
    ("zip", 0, b"PK\x03\x04"),
    ("tar", 257, b"ustar"),
];
/// The size of a database file is a multiple of this. A snapshot is longer by its SHA-256.
const SECTOR_BYTES: u64 = 512;

/// Returns `true` if a file starts like [`PLACEHOLDER`].
#[must_use]
pub fn is_placeholder(file: &File) -> bool {
    has_bytes_at(file, 0, &PLACEHOLDER.as_bytes()[..PLACEHOLDER_MARK_BYTES])
}

fn has_bytes_at(file: &File, offset: u64, expected: &[u8]) -> bool {
    let mut found = vec![0; expected.len()];
    file.read_exact_at(&mut found, offset).is_ok() && found == expected
}

/// Returns `true` if a file is an etcd database with all of its pages but no SHA-256, like a copy of `member/snap/db`.
/// A file that cannot be read is none.
#[must_use]
pub fn is_database_copy(path: &Path) -> bool {
    let has_no_checksum = path
        .metadata()
        .is_ok_and(|metadata| metadata.len().is_multiple_of(SECTOR_BYTES));
    let is_database = |file| BoltFile::open(file, "", ChecksumPolicy::Ignored).is_ok();
    has_no_checksum && File::open(path).is_ok_and(is_database)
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

    let archive = ARCHIVES
        .iter()
        .find(|(_, offset, signature)| has_bytes_at(&file, *offset, signature));
    if let Some((format, ..)) = archive {
        return Err(rejected(format!(
            "{} is a {format} archive: unpack it first",
            path.display()
        )));
    }

    Ok(file)
}

/// Rejects a copy of a database file where a snapshot is required, with the commands that accept it.
pub(crate) fn reject_database_copy(path: &Path) -> Result<(), OfflineError> {
    if is_database_copy(path) {
        return Err(rejected(format!(
            "{} has no sha256 checksum, like a copy of etcd's member/snap/db: to use it unverified, run \
             `kvorum migrate import`, or `etcdutl snapshot restore --skip-hash-check`",
            path.display()
        )));
    }

    Ok(())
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
