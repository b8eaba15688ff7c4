//! Flushes and compactions, split into small steps for the store thread.

use super::encoding::key_of;
use super::key_index::{KeyIndex, REMOVALS_PER_STEP};
use super::recent_records::SLOT_BYTES;
use super::store::{
    META_DIGEST, META_FINISHED_COMPACT, META_HISTORY_DIGEST, META_SCHEDULED_COMPACT, MvccStore,
};
use crate::backend::{FlushMetadata, MetadataWrite, Record};
use crate::types::Revision;

/// Maximum number of records evicted from the cache per lock of the store.
const EVICTIONS_MAX: usize = 1024;

/// Range of records and metadata to write in one flush.
#[derive(Clone, Debug)]
pub struct FlushPlan {
    /// Last flushed record before this flush.
    pub after: Revision,
    /// Last record to flush.
    pub to: Revision,
    /// Metadata to write in the same transaction.
    pub metadata: FlushMetadata,
}

/// Position of an index compaction.
#[derive(Clone, Debug, Default)]
pub struct CompactionCursor {
    next: Option<Vec<u8>>,
    /// Compact revision.
    pub at: i64,
}

impl CompactionCursor {
    /// Starts at the first key.
    #[must_use]
    pub fn new(at: i64) -> Self {
        Self { next: None, at }
    }
}

impl MvccStore {
    /// Starts a flush of everything applied so far. Returns `None` if nothing was applied since the entry `last`. The
    /// caller reads the records in pages with `unflushed_records`, writes everything in one transaction, and then calls
    /// `finish_flush`.
    pub fn begin_flush(&mut self, last: crate::types::Index) -> Option<FlushPlan> {
        let (applied, term) = self.applied();
        if applied <= last {
            return None;
        }

        let after = self.recent.flushed_revision();
        let (applied_state, mut writes) = self.take_applied_state();
        for (name, digest) in [
            (META_DIGEST, applied_state.digest),
            (META_HISTORY_DIGEST, applied_state.history_digest),
        ] {
            writes.push(MetadataWrite::MetaPut(
                name.into(),
                encode_meta_i64(digest.cast_signed()),
            ));
        }

        let to = Revision::last_of(applied_state.current);
        debug_assert!(after <= to, "only completely applied entries are flushed");
        self.recent.begin_flush(to.main);

        Some(FlushPlan {
            after,
            to,
            metadata: FlushMetadata {
                applied,
                term,
                writes,
            },
        })
    }

    /// Returns one page of a flush: up to `limit` records after `after`.
    #[must_use]
    pub fn unflushed_records(&self, after: Revision, to: Revision, limit: usize) -> Vec<Record> {
        let from = Revision {
            main: after.main,
            sub: after.sub.saturating_add(1),
        };

        // `after` may be the end of a transaction; the greatest `sub` has no successor.
        let from = if after.sub == u32::MAX {
            Revision::first_of(after.main + 1)
        } else {
            from
        };
        self.recent.scan(from, to, limit).cloned().collect()
    }

    /// Returns the number of written bytes that no flush has started to write.
    #[must_use]
    pub fn bytes_since_flush(&self) -> usize {
        self.recent.bytes_since_flush() + self.metadata_writes.bytes()
    }

    /// Returns an upper bound on the disk space that the next flush needs for its records, in bytes.
    #[must_use]
    pub fn flush_bytes_max(&self) -> usize {
        self.recent.flush_bytes_max()
    }

    /// Returns by how many bytes the cache exceeds its budget. Only a flush can free them.
    #[must_use]
    pub fn unflushed_bytes(&self) -> usize {
        self.recent
            .bytes()
            .saturating_sub(self.recent.budget_bytes())
    }

    /// Estimates the memory that the latest records of all keys would need, in bytes.
    #[must_use]
    pub fn live_bytes(&self) -> usize {
        let keys = usize::try_from(self.key_count()).unwrap_or(usize::MAX);
        keys.saturating_mul(self.size.mean_kv_bytes() + self.stamp.len() + SLOT_BYTES)
    }

    /// Records a finished flush and evicts records from the cache, so that its size follows the live data. Returns `true`
    /// if more have to be evicted.
    pub fn finish_flush(&mut self, to: Revision) -> bool {
        debug_assert!(
            to.main <= self.current(),
            "no future record counts as flushed"
        );

        // The cache is a contiguous range of revisions, so it needs some space for old versions between the live ones.
        let live_bytes = self.live_bytes();
        let live_bytes = live_bytes.saturating_add(live_bytes / 4);

        let index = &self.index;
        let is_superseded = |record: &Record| {
            let latest = index.get(key_of(&record.kv)).and_then(KeyIndex::latest);
            latest.is_none_or(|latest| latest.revision != record.revision)
        };
        self.recent
            .finish_flush(to, EVICTIONS_MAX, live_bytes, is_superseded)
    }

    /// Sets the compact revision. Reads below `revision` fail from now on. The caller has checked the bounds.
    pub fn schedule_compaction(&mut self, revision: i64) {
        self.set_compacted(revision);
        self.persist_compact_revision(revision);
    }

    /// Persists `revision` as the compact revision. If it is above the current revision, the store continues from it
    /// after the next start: this is how an offline tool bumps the revision.
    pub fn persist_compact_revision(&mut self, revision: i64) {
        self.add_metadata_write(MetadataWrite::MetaPut(
            META_SCHEDULED_COMPACT.into(),
            encode_meta_i64(revision),
        ));
    }

    /// Compacts up to `keys` further keys of the index at revision `cursor.at`. Appends the revisions that became
    /// unreadable to `removed`; delete them from the state store after a flush that covers them. Returns `true` if
    /// keys remain.
    pub fn compact_slice(
        &mut self,
        cursor: &mut CompactionCursor,
        keys: usize,
        removed: &mut Vec<Revision>,
    ) -> bool {
        let from = cursor.next.take().unwrap_or_default();
        let mut removed_keys = Vec::new();
        let removed_max = removed.len() + REMOVALS_PER_STEP;
        let walk = self.index.iter_mut_from(&from);
        for (visited, (key, index)) in walk.enumerate() {
            if visited == keys || removed.len() >= removed_max {
                cursor.next = Some(key.to_vec());
                break;
            }
            if index.compact(cursor.at, removed) {
                removed_keys.push(key.to_vec());
            } else if removed.len() >= removed_max {
                // This key may have more to remove.
                cursor.next = Some(key.to_vec());
                break;
            }
        }

        self.index.remove_all(&removed_keys);
        for key in removed_keys {
            self.counts.on_removed(&key);
            self.key_bytes -= key.len();
        }
        cursor.next.is_some()
    }

    /// Subtracts records that were deleted from the state store from the logical size.
    pub fn record_removed_bytes(&mut self, kv_bytes: impl Iterator<Item = usize>) {
        for bytes in kv_bytes {
            self.size.subtract(bytes);
        }
    }

    /// Records that all records of a compaction are deleted.
    pub fn finish_compaction(&mut self, at: i64) {
        debug_assert!(at <= self.compacted(), "only unreadable history is removed");
        debug_assert!(
            at <= self.recent.flushed_revision().main,
            "a compaction removes no record before the flush that contains it"
        );

        self.add_local_metadata_write(MetadataWrite::MetaPut(
            META_FINISHED_COMPACT.into(),
            encode_meta_i64(at),
        ));
    }
}

/// Encodes a number for the meta table.
#[must_use]
pub fn encode_meta_i64(value: i64) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(&value.to_be_bytes())
}

/// Decodes a number written by `encode_meta_i64`.
#[must_use]
pub fn decode_meta_i64(value: &[u8]) -> Option<i64> {
    Some(i64::from_be_bytes(value.try_into().ok()?))
}
