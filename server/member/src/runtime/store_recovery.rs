//! Rebuilds the in-memory store from the state store, at startup and after installing a snapshot.

use std::sync::Arc;

use kvorum_core::backend::RecoveredState;
use kvorum_core::mvcc::encoding::decode_meta;
use kvorum_core::mvcc::{IndexBuilder, MvccStore};
use kvorum_core::state_machine::{
    restore_digests, restored_compact_revision, restored_finished_compaction,
};
use kvorum_core::{StateMachine, StateMachineOptions};
use kvorum_storage::{StateStore, StorageError};

use crate::options::MemberOptions;

/// Builds the index from the records of the state store.
pub fn store(
    state: &Arc<StateStore>,
    restored: &RecoveredState,
    options: &MemberOptions,
) -> Result<MvccStore, StorageError> {
    let mut builder = IndexBuilder::with_limit(options.index_bytes_fatal);
    let mut corrupt_revision = None;
    state.scan_all(|revision, tombstone, kv| match decode_meta(kv) {
        Some(meta) => builder.add(revision, tombstone, &meta, kv.len()),
        None => corrupt_revision = Some(revision),
    })?;
    if let Some(at) = corrupt_revision {
        return Err(state.corrupt_record(at, "is not a key-value pair"));
    }
    builder
        .check_limit()
        .map_err(|error| StorageError::IndexTooLarge {
            index_mib: error.needed_bytes.div_ceil(1 << 20),
        })?;

    let recent_bytes = options.value_cache_bytes / 4 * 3;
    let compact = restored_compact_revision(restored);
    let applied = (restored.applied, restored.term);
    let mut store = builder.finish(state.clone(), recent_bytes, compact, applied);
    restore_digests(&mut store, restored);
    Ok(store)
}

/// Restores the state machine.
pub fn machine(
    store: &MvccStore,
    restored: &RecoveredState,
    options: &MemberOptions,
) -> StateMachine {
    let mut machine = StateMachine::new(state_machine_options(options));
    machine.restore(store, restored);
    machine
}

/// Returns the revision of a compaction that was committed but not finished.
pub(crate) fn interrupted_compaction(restored: &RecoveredState) -> Option<i64> {
    let scheduled = restored_compact_revision(restored)?;
    let finished = restored_finished_compaction(restored).unwrap_or(0);
    (scheduled > finished).then_some(scheduled)
}

/// Returns the options of the state machine of a member.
pub(crate) fn state_machine_options(options: &MemberOptions) -> StateMachineOptions {
    StateMachineOptions {
        quota_bytes: options.compaction.apply_quota_bytes(options.quota_bytes()),
        // The minimum is applied before the proposal, as members may have different election timeouts.
        lease_ttl_min_s: 1,
    }
}
