//! Construction of the key index from the records of the state store.
//!
//! Records arrive in revision order, which is random for keys. Sorting them once and building the tree bottom-up takes
//! a third of the time of a million random inserts.

use std::sync::Arc;

use super::encoding::KeyValueMeta;
use super::key_index::{KeyIndex, LatestVersion};
use super::store::MvccStore;
use crate::backend::RecordReader;
use crate::types::{Index, Revision, Term};

/// Collects records and builds the key index.
#[derive(Debug, Default)]
pub struct IndexBuilder {
    changes: Vec<(Box<[u8]>, LatestVersion)>,
    kv_bytes: usize,
    max_revision: i64,
}

impl IndexBuilder {
    /// Adds a record. Call in revision order.
    pub fn add(
        &mut self,
        revision: Revision,
        tombstone: bool,
        meta: &KeyValueMeta<'_>,
        len: usize,
    ) {
        let version = if tombstone { 0 } else { meta.version };
        let latest = LatestVersion {
            revision,
            create_revision: meta.create_revision,
            version,
            lease: meta.lease,
        };
        self.changes.push((meta.key.into(), latest));
        self.kv_bytes += len;
        self.max_revision = self.max_revision.max(revision.main);
    }

    /// Builds the store. `compact` is the last compact revision, `applied` the last entry whose effects are in the
    /// records.
    #[must_use]
    pub fn finish(
        self,
        records: Arc<dyn RecordReader>,
        recent_bytes: usize,
        compact: Option<i64>,
        applied: (Index, Term),
    ) -> MvccStore {
        let mut changes = self.changes;
        let count = changes.len();

        // The sort is stable, so the changes of one key stay in revision order.
        changes.sort_by(|a, b| a.0.cmp(&b.0));
        let mut store = MvccStore::new(records, recent_bytes);
        store.size.set(count, self.kv_bytes);
        store.index = KeyIndexIter {
            changes: changes.into_iter().peekable(),
        }
        .collect();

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
