//! Summary of a snapshot file, as shown by `etcdutl snapshot status`.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::Path;

use kvorum_etcd_files::bbolt::{ChecksumPolicy, SnapshotItem, read_snapshot};

use super::{OfflineError, open};

/// Summary of a snapshot file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotStatus {
    /// CRC-32C of the contents.
    pub hash: u32,
    /// Latest revision.
    pub revision: i64,
    /// Number of live keys.
    pub total_keys: usize,
    /// Size of the database pages in bytes.
    pub total_size: u64,
    /// Storage version; empty before etcd 3.6.
    pub version: String,
}

/// Reads an entire snapshot and verifies its SHA-256, if present. Keeps a hash of each key in memory.
///
/// # Errors
/// Returns an error if the file cannot be read, is corrupt, or is not in etcd's format.
pub fn snapshot_status(path: &Path) -> Result<SnapshotStatus, OfflineError> {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    let mut keys = HashSet::new();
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

        if exists {
            keys.insert(hasher.hash_one(key));
        } else {
            keys.remove(&hasher.hash_one(key));
        }
        Ok(())
    };

    let name = path.display().to_string();
    let summary = read_snapshot(open(path)?, &name, ChecksumPolicy::Optional, count)?;
    Ok(SnapshotStatus {
        hash: summary.hash,
        revision: latest,
        total_keys: keys.len(),
        total_size: summary.bytes,
        version: summary.tables.storage_version.unwrap_or_default(),
    })
}
