//! Summary of a snapshot file, as `etcdutl snapshot status` shows it.

use std::collections::HashSet;
use std::fs::File;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::Path;

use kvorum_etcd_files::bbolt::{BoltFile, ChecksumPolicy, ReadAt, SnapshotItem, read_snapshot};
use kvorum_storage::StorageError;

use super::{OfflineError, refused};

/// Summary of a snapshot file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotStatus {
    /// CRC-32C of the contents.
    pub hash: u32,
    /// Newest revision.
    pub revision: i64,
    /// Number of existing keys; `None` if there are too many to count.
    pub total_keys: Option<usize>,
    /// Size of the database pages, bytes.
    pub total_size: u64,
    /// Version of the storage layout; empty before 3.6.
    pub version: String,
}

/// Content of the files that stand in for etcd's database and WAL in the directory of a kvorum member.
pub const PLACEHOLDER: &str = "This is a kvorum placeholder, not etcd data. The data is in the directory member/kvorum.\n\
    To back it up, run `etcdctl snapshot save`. To go back to etcd, run `kvorum convert-to-etcd --data-dir DIR`.\n";
/// Length of its first sentence, which never changes.
const PLACEHOLDER_MARK_BYTES: usize = 44;

/// Returns `true` if a file begins like [`PLACEHOLDER`].
#[must_use]
pub fn is_placeholder(file: &File) -> bool {
    let mut start = [0; PLACEHOLDER_MARK_BYTES];
    let read = std::os::unix::fs::FileExt::read_exact_at(file, &mut start, 0);
    read.is_ok() && PLACEHOLDER.as_bytes().starts_with(&start)
}

/// Opens a snapshot file for reading.
pub(super) fn open(path: &Path) -> Result<File, OfflineError> {
    let file =
        File::open(path).map_err(|error| refused(format!("open {}: {error}", path.display())))?;
    if is_placeholder(&file) {
        return Err(refused(format!(
            "{}: {}",
            path.display(),
            PLACEHOLDER.trim_end()
        )));
    }

    Ok(file)
}

/// Reads a whole snapshot and verifies its SHA-256, if it has one.
///
/// # Errors
/// Returns an error if the file is unreadable, damaged or no snapshot.
pub fn snapshot_status(path: &Path) -> Result<SnapshotStatus, OfflineError> {
    let name = path.display().to_string();
    let status = read_status(open(path)?, &name, ChecksumPolicy::Optional, usize::MAX);
    Ok(status?)
}

/// Reads a whole snapshot. `name` is used in error messages only. More than `keys_max` keys are not counted, as their
/// hashes are in memory.
pub(crate) fn read_status(
    source: impl ReadAt,
    name: &str,
    checksum: ChecksumPolicy,
    keys_max: usize,
) -> Result<SnapshotStatus, StorageError> {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    let mut keys = Some(HashSet::new());
    let mut newest = 0;
    let count = |item| {
        let (key, exists) = match &item {
            SnapshotItem::Record {
                revision,
                tombstone,
                kv,
            } => {
                newest = newest.max(revision.main);
                (&kv.key[..], !tombstone)
            }
            // etcd's tool counts the marker of a raised revision as a key without a name.
            SnapshotItem::RevisionBump(main) => {
                newest = newest.max(*main);
                (&[][..], true)
            }
            SnapshotItem::Lease(_) | SnapshotItem::User(_) | SnapshotItem::Role(_) => return Ok(()),
        };

        if let Some(known) = &mut keys {
            if exists {
                known.insert(hasher.hash_one(key))
            } else {
                known.remove(&hasher.hash_one(key))
            };
            if known.len() > keys_max {
                keys = None;
            }
        }

        Ok(())
    };

    let summary = read_snapshot(source, name, checksum, count)?;
    Ok(SnapshotStatus {
        hash: summary.hash,
        revision: newest,
        total_keys: keys.map(|keys| keys.len()),
        total_size: summary.bytes,
        version: summary.tables.storage_version.unwrap_or_default(),
    })
}

/// Checks that a snapshot received as a stream is complete.
///
/// # Errors
/// Returns an error if the file is unreadable, or its SHA-256 is wrong or missing.
pub fn check_snapshot(path: &Path) -> Result<(), OfflineError> {
    let name = path.display().to_string();
    let opened: Result<_, StorageError> =
        BoltFile::open(open(path)?, &name, ChecksumPolicy::Required);
    opened?;
    Ok(())
}
