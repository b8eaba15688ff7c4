//! Reads the compact revisions and the digests of the history from the meta table.

use crate::backend::RecoveredState;
use crate::mvcc::MvccStore;
use crate::mvcc::flush::decode_meta_i64;
use crate::mvcc::store::{
    META_DIGEST, META_FINISHED_COMPACT, META_HISTORY_DIGEST, META_SCHEDULED_COMPACT,
};

/// Returns the compact revision stored in the meta table.
#[must_use]
pub fn restored_compact_revision(restored: &RecoveredState) -> Option<i64> {
    meta_revision(restored, META_SCHEDULED_COMPACT)
}

/// Returns the compact revision up to which old records have been removed, as stored in the meta table.
#[must_use]
pub fn restored_finished_compaction(restored: &RecoveredState) -> Option<i64> {
    meta_revision(restored, META_FINISHED_COMPACT)
}

/// Returns the revision of a compaction that was committed but not finished.
#[must_use]
pub fn interrupted_compaction(restored: &RecoveredState) -> Option<i64> {
    let scheduled = restored_compact_revision(restored)?;
    let finished = restored_finished_compaction(restored).unwrap_or(0);
    (scheduled > finished).then_some(scheduled)
}

/// Sets the rolling digests of a store to those in the meta table.
pub fn restore_digests(store: &mut MvccStore, restored: &RecoveredState) {
    let stored = |name| meta_revision(restored, name).map_or(0, i64::cast_unsigned);
    store.set_digest(stored(META_DIGEST));
    store.set_history_digest(stored(META_HISTORY_DIGEST));
}

fn meta_revision(restored: &RecoveredState, name: &str) -> Option<i64> {
    let (_, value) = restored.meta.iter().find(|(k, _)| k == name)?;
    decode_meta_i64(value)
}
