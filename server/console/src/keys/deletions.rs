//! Prefix deletions that can be undone. They are derived from the audit log, so they survive restarts.

use std::collections::BTreeSet;

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use kvorum_admin_api::{BulkChange, BulkChangeKind, BulkChangeState, ByteString, PrefixDeletion};
use kvorum_proto::kvorumpb::PrefixChange;

use crate::login::Caller;
use crate::state::ConsoleStateExt;
use crate::store::error::StoreError;
use crate::web::response::json_response;

/// Longest prefix that is recorded for undo, in bytes. Limited because every member keeps the audit log in memory.
const RECORDED_PREFIX_BYTES: usize = 1024;

/// Returns the deletions that can be undone, newest first. Users see their own; administrators see all.
pub(crate) async fn deletions(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
) -> Response {
    let compacted = console.admin.overview().now.store.compact_revision;
    let tables = console.member.console();
    let mut restored = BTreeSet::new();
    let mut deletions = Vec::new();
    for event in tables.events(u64::MAX) {
        let Some(change) = &event.prefix_change else {
            continue;
        };

        let deletion = (&change.prefix, change.revision);
        if change.is_restored {
            restored.insert(deletion);
            continue;
        }

        let is_visible = caller.is_root() || caller.user() == Some(&event.actor);
        if is_visible && change.revision >= compacted && !restored.contains(&deletion) {
            deletions.push(PrefixDeletion {
                prefix: ByteString::new(&change.prefix),
                revision: change.revision,
                unix_ms: event.unix_ms.unsigned_abs(),
                user: event.actor.clone(),
            });
        }
    }

    json_response(&deletions)
}

/// Returns the audit record that marks a deletion as undoable or as undone, if the operation needs one.
pub(crate) fn prefix_change(
    change: &BulkChange,
    result: &Result<(), StoreError>,
) -> Option<PrefixChange> {
    let is_restored = match (change.kind, change.state) {
        (BulkChangeKind::Delete, BulkChangeState::Running) => false,
        (BulkChangeKind::Restore, BulkChangeState::Done) => true,
        // Nothing was deleted, so withdraw the undo offer, unless the last transaction's outcome is unknown.
        (BulkChangeKind::Delete, _)
            if change.deleted == 0 && !matches!(result, Err(StoreError::Unavailable(_))) =>
        {
            true
        }
        _ => return None,
    };

    let prefix = change.prefix.bytes();
    (prefix.len() <= RECORDED_PREFIX_BYTES).then(|| PrefixChange {
        prefix: prefix.into(),
        revision: change.revision,
        is_restored,
    })
}
