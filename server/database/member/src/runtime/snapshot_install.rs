//! Installs a received snapshot in place of the member's state. Runs on the store thread.

use kvorum_core::Index;
use kvorum_core::auth::AuthEvent;
use kvorum_core::raft_node::SnapshotMetadata;
use kvorum_proto::kvorumpb;
use kvorum_storage::{SnapshotHeader, StagedDatabase, StorageError};

use crate::state::MemberState;
use crate::state::inputs::ReplicaInput;
use crate::state::store::recovery;

/// Replaces the state store and the store in memory, and notifies the replica thread. Returns the log index of the
/// snapshot.
///
/// # Errors
/// Returns an error if the disk failed or the snapshot is invalid. The member must then stop.
pub(crate) fn install(shared: &MemberState, staged: StagedDatabase) -> Result<Index, StorageError> {
    let compactions = shared.store.compactions();

    // Reads see the new file as soon as it is installed, and must not treat missing records as corruption. The time is
    // recorded again below, because rebuilding the in-memory store can take a while.
    shared.store.mark_replaced();

    // Backups must not mix changes from the old and the new state.
    compactions.set_removed_to(None);
    let restored = shared.store.file().install(staged)?;
    let store = recovery::store(shared.store.file(), &restored, &shared.options)?;
    let machine = recovery::machine(&store, &restored, &shared.options);
    let interrupted = kvorum_core::state_machine::interrupted_compaction(&restored);
    shared.store.mark_replaced();
    compactions.schedule(interrupted);

    let revision = store.current();
    let compacted = store.compacted();
    // Nothing from the replaced file stays in memory.
    shared.store.clear_cache();

    // The users change under the store's lock, so that no read combines the new keys with the old permissions.
    {
        let mut guard = shared.store.write();
        *guard = store;
        shared.shares.reset(machine.lessor().owners());
        shared.auth.publish(machine.auth().clone());
    }
    shared.refresh_memory();
    compactions.set_removed_to(Some(compacted));

    // The skipped entries may have revoked tokens, so revoke all of them.
    let revoked = AuthEvent::AllTokensRevoked;
    shared
        .authentication
        .on_auth_event(&revoked, shared.clock.now_ms());
    shared.store.set_flushed(restored.applied);
    tracing::info!(
        applied = restored.applied.0,
        revision,
        "installed a snapshot from a peer"
    );

    let installed = ReplicaInput::Installed(Box::new(machine), restored.applied);
    shared.send_to_replica(installed);
    Ok(restored.applied)
}

/// Returns the Raft metadata of a snapshot; `None` if its configuration is unreadable.
pub(crate) fn snapshot_metadata(head: &SnapshotHeader) -> Option<kvorumpb::SnapshotMetadata> {
    let metadata = SnapshotMetadata {
        index: head.index,
        term: head.term,
        conf_state: head.conf_state.clone(),
    };
    metadata.to_message().ok()
}
