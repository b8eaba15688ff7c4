//! Installation of a received snapshot in place of the member's state, on the store thread.

use std::sync::atomic::Ordering;

use kvorum_core::Index;
use kvorum_core::auth::AuthEvent;
use kvorum_core::raft_node::SnapshotMetadata;
use kvorum_proto::kvorumpb;
use kvorum_storage::{SnapshotHeader, StagedDatabase, StorageError};

use crate::runtime::state::{MemberState, ReplicaInput};
use crate::runtime::store_recovery;

/// Replaces the state store and the store in memory, and notifies the replica thread. Returns the log index of the
/// snapshot.
///
/// # Errors
/// Returns an error if the disk failed or the snapshot is invalid. The member must then stop.
pub(crate) fn install(shared: &MemberState, staged: StagedDatabase) -> Result<Index, StorageError> {
    let p = &shared.published;
    let note_now = || {
        let now_ms = shared.clock.now_ms().max(1);
        p.installed_ms.store(now_ms, Ordering::SeqCst);
    };

    // Before the installation, as reads use the new file from here on, and again once the store in memory follows.
    note_now();

    // The backups must not mix the changes of both states.
    p.removed_to.store(i64::MAX, Ordering::SeqCst);
    let restored = shared.state.install(staged)?;
    let store = store_recovery::store(&shared.state, &restored, &shared.options)?;
    let machine = store_recovery::machine(&store, &restored, &shared.options);
    let interrupted = store_recovery::interrupted_compaction(&restored).unwrap_or(0);
    note_now();
    p.compaction.store(interrupted, Ordering::SeqCst);

    let revision = store.current();
    let compacted = store.compacted();
    {
        let mut held = shared.store.write();
        *held = store;
        shared.auth.publish(machine.auth().clone());
    }
    p.removed_to.store(compacted, Ordering::SeqCst);

    // Token events in the skipped entries are lost.
    let forgotten = AuthEvent::AllTokensRevoked;
    shared
        .authentication
        .on_auth_event(&forgotten, shared.clock.now_ms());
    shared.auth.notify(&forgotten);
    shared.flushed.send_replace(restored.applied.0);
    tracing::info!(
        applied = restored.applied.0,
        revision,
        "installed a snapshot from a peer"
    );

    let installed = ReplicaInput::Installed(Box::new(machine), restored.applied);
    shared.tell_replica(installed);
    Ok(restored.applied)
}

/// Returns the Raft metadata of a snapshot; `None` if its configuration is unreadable.
pub(crate) fn snapshot_metadata(head: &SnapshotHeader) -> Option<kvorumpb::SnapshotMetadata> {
    let mark = SnapshotMetadata {
        index: head.index,
        term: head.term,
        conf_state: head.conf_state.clone(),
    };
    mark.to_message().ok()
}
