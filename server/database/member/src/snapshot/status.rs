//! Summary of a snapshot file, as shown by `etcdutl snapshot status`.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use kvorum_etcd_files::bbolt::{ChecksumPolicy, ReadAt, SnapshotItem, read_snapshot};
use kvorum_storage::StorageError;

/// Summary of a snapshot file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotStatus {
    /// CRC-32C of the contents.
    pub hash: u32,
    /// Latest revision.
    pub revision: i64,
    /// Number of live keys; `None` if there are too many to count.
    pub total_keys: Option<usize>,
    /// Size of the database pages in bytes.
    pub total_size: u64,
    /// Storage version; empty before etcd 3.6.
    pub version: String,
}

/// Reads an entire snapshot. `name` is used only in error messages. Counting stops beyond `max_keys`, as it keeps a
/// hash of each key in memory.
///
/// # Errors
/// Returns an error if the file cannot be read, is corrupt or not in etcd's format, or lacks a checksum that `checksum`
/// requires.
pub fn read_status(
    source: impl ReadAt,
    name: &str,
    checksum: ChecksumPolicy,
    max_keys: usize,
) -> Result<SnapshotStatus, StorageError> {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    let mut keys = Some(HashSet::new());
    let mut latest = 0;
    let count = |item| {
        let (key, exists) = match &item {
            SnapshotItem::Record {
                revision,
                tombstone,
                kv,
                ..
            } => {
                latest = latest.max(revision.main);
                (&kv.key[..], !tombstone)
            }
            // etcdutl counts a revision bump marker as a key with an empty name.
            SnapshotItem::RevisionBump(main) => {
                latest = latest.max(*main);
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
            if known.len() > max_keys {
                keys = None;
            }
        }

        Ok(())
    };

    let summary = read_snapshot(source, name, checksum, count)?;
    Ok(SnapshotStatus {
        hash: summary.hash,
        revision: latest,
        total_keys: keys.map(|keys| keys.len()),
        total_size: summary.bytes,
        version: summary.tables.storage_version.unwrap_or_default(),
    })
}
