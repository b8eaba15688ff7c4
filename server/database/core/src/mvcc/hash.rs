//! HashKV: checksum of the store's content, equal to etcd's for equal content. (etcd: server/storage/mvcc/hash.go)

use super::encoding::{key_field, key_of};
use super::store::MvccStore;
use crate::backend::Record;
use crate::types::Revision;

/// CRC-32C in progress.
#[derive(Clone, Copy, Debug)]
pub struct KvHasher {
    crc: u32,
    compact: i64,
    at: i64,
}

impl KvHasher {
    /// Creates a hasher for the records up to main revision `at` of a store that was compacted at `compact`.
    #[must_use]
    pub fn new(compact: i64, at: i64) -> Self {
        let mut hasher = Self {
            crc: 0,
            compact,
            at,
        };
        hasher.update(b"key");
        hasher
    }

    /// Adds the next record in revision order. `is_included` is the result of `MvccStore::hash_includes` and matters
    /// only for records at or below the compact revision.
    pub fn add(&mut self, record: &Record, is_included: bool) {
        let main = record.revision.main;
        if main > self.at || (main <= self.compact && !is_included) {
            return;
        }
        if record.tombstone && main == self.compact {
            return;
        }

        self.update(&revision_key(record.revision, record.tombstone));
        // For a tombstone, etcd stores only the key; kvorum also stores the revision.
        let stored = if record.tombstone {
            key_field(&record.kv)
        } else {
            &record.kv
        };
        self.update(stored);
    }

    fn update(&mut self, bytes: &[u8]) {
        self.crc = crc32c::crc32c_append(self.crc, bytes);
    }

    /// Returns the checksum.
    #[must_use]
    pub fn finish(self) -> u32 {
        self.crc
    }
}

/// Encodes a revision as the keys of etcd's bucket: main, `_`, sub, and `t` for a tombstone.
fn revision_key(revision: Revision, tombstone: bool) -> Vec<u8> {
    let mut key = Vec::with_capacity(18);
    key.extend_from_slice(&revision.main.to_be_bytes());
    key.push(b'_');
    key.extend_from_slice(&i64::from(revision.sub).to_be_bytes());
    if tombstone {
        key.push(b't');
    }
    key
}

impl MvccStore {
    /// Returns `true` if the hash at main revision `at` includes this record, which is at or below the compact
    /// revision. The hash includes the latest record of each key at `at`. If no key exists at `at`, it includes the
    /// records visible at the compact revision, because etcd then skips nothing that is still stored. (etcd: `Keep` in
    /// server/storage/mvcc/index.go, and `len(h.keep) > 0`)
    #[must_use]
    pub fn hash_includes(&self, record: &Record, at: i64, any_key: bool) -> bool {
        let visible_at = if any_key { at } else { self.compacted() };
        self.revision_at(key_of(&record.kv), visible_at) == Some(record.revision)
    }

    /// Returns `true` if any key exists at main revision `at`.
    #[must_use]
    pub fn has_keys_at(&self, at: i64) -> bool {
        self.index.iter().any(|(_, k)| k.revision_at(at).is_some())
    }
}
