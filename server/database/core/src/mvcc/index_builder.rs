//! Construction of the key index from the records of the state store.
//!
//! Records arrive in revision order, which is random for keys. Sorting them once and building the tree bottom-up takes
//! a third of the time of a million random inserts. Under a tight memory limit, they are merged in batches.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use super::encoding::KeyValueMeta;
use super::key_counts::KeyCounts;
use super::key_index::{KeyIndex, LatestVersion, index_bytes};
use super::store::MvccStore;
use crate::backend::RecordReader;
use crate::types::{Index, Revision, Term};

/// Memory of a change that is waiting to be sorted, without its key. The sort needs half as much again.
const CHANGE_BYTES: usize = size_of::<(Box<[u8]>, LatestVersion)>() * 3 / 2;

/// Collects records and builds the key index.
#[derive(Debug)]
pub struct IndexBuilder {
    index: BTreeMap<Box<[u8]>, KeyIndex>,
    key_bytes: usize,
    /// Changes that are not in `index` yet, and their memory.
    batch: Vec<(Box<[u8]>, LatestVersion)>,
    batch_bytes: usize,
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
            index: BTreeMap::new(),
            key_bytes: 0,
            batch: Vec::new(),
            batch_bytes: 0,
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

        let latest = LatestVersion {
            revision,
            create_revision: meta.create_revision,
            version: if tombstone { 0 } else { meta.version },
            lease: meta.lease,
        };
        self.batch.push((meta.key.into(), latest));
        self.batch_bytes += CHANGE_BYTES + meta.key.len();
        if self.batch_bytes > self.bytes_max / 8 {
            self.merge_batch();
        }
    }

    fn merge_batch(&mut self) {
        let mut batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        // The sort is stable, so the changes of one key stay in revision order.
        batch.sort_by(|a, b| a.0.cmp(&b.0));

        if self.index.is_empty() {
            let changes = batch.into_iter().peekable();
            self.index = KeyIndexIter { changes }.collect();
            self.key_bytes = self.index.keys().map(|key| key.len()).sum();
        } else {
            for (key, change) in batch {
                let entry = self.index.entry(key);
                if let Entry::Vacant(new) = &entry {
                    self.key_bytes += new.key().len();
                }
                entry.or_default().restore(change);
            }
        }

        let bytes = index_bytes(self.index.len(), self.key_bytes, self.count);
        if bytes > self.bytes_max {
            self.overflow = Some((bytes, self.total_bytes));
            self.index.clear();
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

        let live = store
            .index
            .values()
            .filter(|k| k.latest().is_some())
            .count();
        let current = self.max_revision.max(compact.unwrap_or(0)).max(1);
        store.restore_counters(current, compact, live as u64, applied);
        store
    }
}

/// Iterator that groups sorted changes by key.
struct KeyIndexIter<I: Iterator<Item = (Box<[u8]>, LatestVersion)>> {
    changes: std::iter::Peekable<I>,
}

impl<I: Iterator<Item = (Box<[u8]>, LatestVersion)>> Iterator for KeyIndexIter<I> {
    type Item = (Box<[u8]>, KeyIndex);

    fn next(&mut self) -> Option<Self::Item> {
        let (key, first) = self.changes.next()?;
        let mut index = KeyIndex::default();
        index.restore(first);
        while let Some((_, next)) = self.changes.next_if(|(k, _)| *k == key) {
            index.restore(next);
        }
        Some((key, index))
    }
}
