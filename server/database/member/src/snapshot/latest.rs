//! Selects the records of a backup's snapshot. Its change logs have the history, so the snapshot is a store that was
//! compacted at its revision.
//!
//! A listing of the backups also shows deleted keys. It needs their tombstones, and the revision and lease of their last
//! versions. Those records stay, without the values. They precede the compact revision, so no client can read them, and a
//! restored member removes them like the rest of any interrupted compaction.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use kvorum_core::Revision;
use kvorum_core::mvcc::MvccStore;
use kvorum_core::mvcc::encoding::{self, KeyValueRef, decode_meta};
use kvorum_storage::RecordRef;

/// What a snapshot has of a record.
#[derive(Debug)]
pub(super) enum Selected {
    Nothing,
    Whole,
    /// The encoded pair without its value.
    Stub(Bytes),
}

/// Selection among the records of a store, which are passed in order.
#[derive(Debug)]
pub(super) struct LatestVersions {
    /// Revision of the snapshot.
    pub(super) revision: i64,
    deleted_after: i64,
    /// Tombstones of the stubs so far. A running compaction may remove them from the index before their turn, and a stub
    /// without its tombstone would bring the key back.
    tombstones: BTreeSet<Revision>,
    arena: BytesMut,
}

impl LatestVersions {
    /// Selects the state at `revision`, and the keys that were deleted after the revision `deleted_after`.
    pub(super) fn new(revision: i64, deleted_after: i64) -> Self {
        Self {
            revision,
            deleted_after,
            tombstones: BTreeSet::new(),
            arena: BytesMut::new(),
        }
    }

    /// Decides on the next record. The result is valid only if `store` is not compacted beyond the snapshot's revision.
    pub(super) fn select(&mut self, store: &MvccStore, record: RecordRef<'_>) -> Selected {
        let is_awaited = self.tombstones.remove(&record.revision);
        let key = encoding::key_of(record.kv);
        if is_awaited
            || record.revision.main == self.revision
            || store.revision_at(key, self.revision) == Some(record.revision)
        {
            return Selected::Whole;
        }

        let deletion = store.last_deletion(key, self.revision);
        let deletion = deletion.filter(|(version, _)| *version == record.revision);
        let Some(((_, tombstone), meta)) = deletion.zip(decode_meta(record.kv)) else {
            return Selected::Nothing;
        };

        // Keys with a lease are not listed. A tombstone of the last revision stays anyway, and only the stub shows its lease.
        let is_listed = meta.lease == 0 && tombstone.main > self.deleted_after;
        if !is_listed && tombstone.main < self.revision {
            return Selected::Nothing;
        }

        self.tombstones.insert(tombstone);
        let stub = KeyValueRef {
            key,
            create_revision: meta.create_revision,
            mod_revision: record.revision.main,
            version: meta.version,
            value: &[],
            lease: meta.lease,
        };
        Selected::Stub(encoding::encode(&mut self.arena, &stub))
    }
}
