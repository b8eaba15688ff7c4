//! Rebuilds the in-memory store from the state store, at startup and after installing a snapshot.

use std::sync::Arc;

use kvorum_core::backend::RecoveredState;
use kvorum_core::mvcc::MvccStore;
use kvorum_core::{StateMachine, StateMachineOptions};
use kvorum_storage::data_dir::{IndexLimits, build_index};
use kvorum_storage::{StateStore, StorageError};

use crate::options::MemberOptions;

/// Builds the index from the records of the state store.
///
/// # Errors
/// Returns an error if the disk fails or a record is corrupt, and `IndexTooLarge` if the index exceeds its memory
/// limit.
pub fn store(
    state: &Arc<StateStore>,
    restored: &RecoveredState,
    options: &MemberOptions,
) -> Result<MvccStore, StorageError> {
    build_index(state, restored, index_limits(options))
}

pub(crate) const fn index_limits(options: &MemberOptions) -> IndexLimits {
    IndexLimits {
        index_bytes_max: options.index_bytes_fatal,
        recent_bytes: options.recent_bytes,
    }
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

/// Returns the options of the state machine of a member.
pub(crate) fn state_machine_options(options: &MemberOptions) -> StateMachineOptions {
    StateMachineOptions {
        // The replica thread sets the effective quota before any client is served.
        quota_bytes: options.quota_bytes(),
        // The minimum is applied before the proposal, as members may have different election timeouts.
        lease_ttl_min_s: 1,
    }
}
