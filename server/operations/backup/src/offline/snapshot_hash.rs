//! Hashes a snapshot file for comparison with a running store, which verifies that both have the same contents.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::Path;

use bytes::BytesMut;
use kvorum_core::Revision;
use kvorum_core::backend::Record;
use kvorum_core::mvcc::encoding::{self, KeyValueRef};
use kvorum_core::mvcc::hash::KvHasher;
use kvorum_etcd_files::bbolt::{ChecksumPolicy, SnapshotItem, read_snapshot};
use kvorum_member::StoreHash;
use kvorum_proto::mvccpb::KeyValue;
use kvorum_storage::StorageError;

use super::status::open;
use super::{OfflineError, rejected};

/// Converts a snapshot entry to the record that a running store would hold.
pub(crate) fn canonical_record(
    arena: &mut BytesMut,
    revision: Revision,
    tombstone: bool,
    kv: &KeyValue,
    stamp: bytes::Bytes,
) -> Record {
    let pair = if tombstone {
        KeyValueRef {
            key: &kv.key,
            create_revision: 0,
            mod_revision: revision.main,
            version: 0,
            value: &[],
            lease: 0,
        }
    } else {
        KeyValueRef {
            key: &kv.key,
            create_revision: kv.create_revision,
            mod_revision: kv.mod_revision,
            version: kv.version,
            value: &kv.value,
            lease: kv.lease,
        }
    };
    Record {
        revision,
        tombstone,
        kv: encoding::encode(arena, &pair),
        stamp,
    }
}

/// Returns etcd's hash of a file's contents at a revision, by default the latest.
pub fn file_hash(path: &Path, revision: Option<i64>) -> Result<StoreHash, OfflineError> {
    let name = path.display().to_string();
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    let mut live_keys = HashSet::new();
    let end = revision.unwrap_or(i64::MAX);
    let summary = read_snapshot(open(path)?, &name, ChecksumPolicy::Optional, |item| {
        match item {
            SnapshotItem::Record {
                revision,
                tombstone,
                kv,
                ..
            } if revision.main <= end => {
                if tombstone {
                    live_keys.remove(&hasher.hash_one(&kv.key[..]));
                } else {
                    live_keys.insert(hasher.hash_one(&kv.key[..]));
                }
            }
            _ => {}
        }
        Ok(())
    })?;

    let tables = &summary.tables;
    let compacted = tables.scheduled_compact.max(tables.finished_compact);
    let mut store = StoreHash {
        revision: revision.unwrap_or(summary.revision),
        compact_revision: compacted.unwrap_or(-1),
        has_keys: !live_keys.is_empty(),
        hash: 0,
    };
    if !(store.compact_revision.max(1)..=summary.revision).contains(&store.revision) {
        return Err(rejected(format!(
            "{name} has no revision {}: its history ranges from {} to {}",
            store.revision,
            store.compact_revision.max(1),
            summary.revision
        )));
    }

    store.hash = hash_records(path, &store, ChecksumPolicy::Optional)?;
    Ok(store)
}

/// Reads a snapshot as a restore would, and returns its hash at the revision of `store`. Memory use grows with the
/// number of keys, not with the size of their values.
pub fn snapshot_hash(path: &Path, store: &StoreHash) -> Result<u32, OfflineError> {
    hash_records(path, store, ChecksumPolicy::Required)
}

fn hash_records(
    path: &Path,
    store: &StoreHash,
    checksum: ChecksumPolicy,
) -> Result<u32, OfflineError> {
    let compact = store.compact_revision;
    let hasher = BuildHasherDefault::<DefaultHasher>::default();

    // Up to the compact revision, the hash includes only the last changes of the keys that exist at the end.
    let mut included: HashMap<u64, Revision> = HashMap::new();
    let end = if store.has_keys {
        store.revision
    } else {
        compact
    };
    for_each_record(path, checksum, |revision, tombstone, kv| {
        let key = hasher.hash_one(&kv.key[..]);
        if revision.main <= compact && !tombstone {
            included.insert(key, revision);
        } else if revision.main <= end {
            included.remove(&key);
        }
    })?;

    let mut hash = KvHasher::new(compact, store.revision);
    let mut arena = BytesMut::new();
    for_each_record(path, ChecksumPolicy::Ignored, |revision, tombstone, kv| {
        let is_included = revision.main <= compact
            && included.get(&hasher.hash_one(&kv.key[..])) == Some(&revision);
        let record = canonical_record(&mut arena, revision, tombstone, kv, bytes::Bytes::new());
        hash.add(&record, is_included);
    })?;
    Ok(hash.finish())
}

fn for_each_record(
    path: &Path,
    checksum: ChecksumPolicy,
    mut visit: impl FnMut(Revision, bool, &KeyValue),
) -> Result<(), OfflineError> {
    let name = path.display().to_string();
    let visit = |item| -> Result<(), StorageError> {
        if let SnapshotItem::Record {
            revision,
            tombstone,
            kv,
            ..
        } = &item
        {
            visit(*revision, *tombstone, kv);
        }
        Ok(())
    };
    read_snapshot(open(path)?, &name, checksum, visit)?;
    Ok(())
}
