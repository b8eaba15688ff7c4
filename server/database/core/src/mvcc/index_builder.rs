//! Construction of the key index from the records of the state store.
//!
//! Records arrive in revision order, which is random for keys. Sorting them once and building the tree bottom-up takes
//! a third of the time of a million random inserts. Under a tight memory limit, they are merged in batches.

use std::ops::Range;
use std::sync::Arc;

use super::encoding::KeyValueMeta;
use super::key_counts::KeyCounts;
use super::key_index::{KeyIndex, LatestVersion, index_bytes};
use super::key_map::KeyMap;
use super::store::MvccStore;
use super::usage::Tally;
use crate::backend::RecordReader;
use crate::types::{Index, Revision, Term};

/// Memory of a change that is waiting to be sorted, without its key. The sort needs half as much again.
const CHANGE_BYTES: usize = size_of::<Change>() * 3 / 2;

/// Change that is not in the index yet.
#[derive(Debug)]
struct Change {
    /// Location of the key in `batch_keys`.
    key: Range<usize>,
    version: LatestVersion,
    kv_bytes: usize,
}

/// Collects records and builds the key index.
#[derive(Debug)]
pub struct IndexBuilder {
    index: KeyMap,
    key_bytes: usize,
    batch: Vec<Change>,
    /// Keys of the batch. One buffer returns to the system as a whole, whereas small allocations would share their pages
    /// with the index.
    batch_keys: Vec<u8>,
    /// Sum of all batches, including records that were only counted.
    total_bytes: usize,
    bytes_max: usize,
    /// Set once the index has exceeded `bytes_max`: its size and `total_bytes` at that point.
    overflow: Option<(usize, usize)>,
    count: usize,
    kv_bytes: usize,
    max_revision: i64,
}

/// The key index does not fit into memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexTooLarge {
    /// Estimated size of the complete index, in bytes.
    pub needed_bytes: usize,
}

impl Default for IndexBuilder {
    fn default() -> Self {
        Self::with_limit(usize::MAX)
    }
}

impl IndexBuilder {
    /// Creates a builder for an index of at most `bytes_max`. It needs an eighth more while it is building.
    #[must_use]
    pub fn with_limit(bytes_max: usize) -> Self {
        Self {
            index: KeyMap::default(),
            key_bytes: 0,
            batch: Vec::new(),
            batch_keys: Vec::new(),
            total_bytes: 0,
            bytes_max,
            overflow: None,
            count: 0,
            kv_bytes: 0,
            max_revision: 0,
        }
    }

    /// Adds a record. Call in revision order.
    pub fn add(
        &mut self,
        revision: Revision,
        tombstone: bool,
        meta: &KeyValueMeta<'_>,
        len: usize,
    ) {
        self.count += 1;
        self.kv_bytes += len;
        self.total_bytes += CHANGE_BYTES + meta.key.len();
        self.max_revision = self.max_revision.max(revision.main);
        if self.overflow.is_some() {
            return;
        }

        let version = LatestVersion {
            revision,
            create_revision: meta.create_revision,
            version: if tombstone { 0 } else { meta.version },
            lease: meta.lease,
        };
        let start = self.batch_keys.len();
        self.batch_keys.extend_from_slice(meta.key);
        let key = start..self.batch_keys.len();
        self.batch.push(Change {
            key,
            version,
            kv_bytes: len,
        });

        if self.batch.len() * CHANGE_BYTES + self.batch_keys.len() > self.bytes_max / 8 {
            self.merge_batch();
        }
    }

    fn merge_batch(&mut self) {
        let keys = std::mem::take(&mut self.batch_keys);
        let key_of = |change: &Change| &keys[change.key.clone()];
        let mut batch = std::mem::take(&mut self.batch);
        // The sort is stable, so the changes of one key stay in revision order.
        batch.sort_by(|a, b| key_of(a).cmp(key_of(b)));

        let by_key = batch
            .chunk_by(|a, b| key_of(a) == key_of(b))
            .map(|changes| (key_of(&changes[0]), changes));
        if self.index.len() == 0 {
            self.index =
                KeyMap::from_sorted(by_key.map(|(key, changes)| (key, new_entry(changes))));
            self.key_bytes = self.index.iter().map(|(key, _)| key.len()).sum();
        } else {
            for (key, changes) in by_key {
                if let Some(entry) = self.index.get_mut(key) {
                    restore(entry, changes);
                } else {
                    self.index.insert(key, new_entry(changes));
                    self.key_bytes += key.len();
                }
            }
        }

        let bytes = index_bytes(self.index.len(), self.key_bytes, self.count);
        if bytes > self.bytes_max {
            self.overflow = Some((bytes, self.total_bytes));
            self.index = KeyMap::default();
        }
    }

    /// Checks the size of the index after the last record.
    ///
    /// # Errors
    /// Returns an error if it exceeds the limit. The builder is then unusable.
    pub fn check_limit(&mut self) -> Result<(), IndexTooLarge> {
        if self.overflow.is_none() {
            self.merge_batch();
        }
        let Some((bytes, total_bytes)) = self.overflow else {
            return Ok(());
        };

        // The remaining records were only counted. Assume that the same share of them are new keys.
        Err(IndexTooLarge {
            needed_bytes: (bytes * 256).div_ceil(total_bytes) * self.total_bytes.div_ceil(256),
        })
    }

    /// Builds the store. `compact` is the last compact revision, `applied` the last entry whose effects are in the
    /// records.
    ///
    /// # Panics
    /// Panics if `check_limit` fails.
    #[must_use]
    pub fn finish(
        mut self,
        records: Arc<dyn RecordReader>,
        recent_bytes: usize,
        compact: Option<i64>,
        applied: (Index, Term),
    ) -> MvccStore {
        self.check_limit().expect("the caller checks the limit");

        let mut store = MvccStore::new(records, recent_bytes);
        store.size.set(self.count, self.kv_bytes);
        store.counts = KeyCounts::new(&self.index);
        store.index = self.index;
        store.key_bytes = self.key_bytes;

        let mut live = Tally::default();
        for (key, entry) in store.index.iter() {
            if entry.latest().is_some() {
                live += Tally::of_key(key.len()) + Tally::of_record(entry.kv_bytes());
            }
        }

        let current = self.max_revision.max(compact.unwrap_or(0)).max(1);
        store.restore_counters(current, compact, live, applied);
        store
    }
}

fn new_entry(changes: &[Change]) -> KeyIndex {
    let mut entry = KeyIndex::default();
    restore(&mut entry, changes);
    entry
}

fn restore(entry: &mut KeyIndex, changes: &[Change]) {
    for change in changes {
        entry.restore(change.version);
        entry.set_kv_bytes(change.kv_bytes);
    }
}
