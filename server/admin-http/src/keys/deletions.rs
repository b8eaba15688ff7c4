//! Large deletions that have not been undone. They are derived from the audit log, so they survive restarts.

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use kvorum_admin::events;
use kvorum_admin_api::{BulkChange, BulkChangeKind, BulkChangeState};
use kvorum_proto::kvorumpb::PrefixChange;

use crate::login::Caller;
use crate::state::ConsoleStateExt;
use crate::store::error::StoreError;
use crate::web::response::json_response;

/// Longest prefix that is recorded for undo, in bytes. Limited because every member keeps the audit log in memory.
const RECORDED_PREFIX_BYTES: usize = 1024;

/// Returns the deletions, newest first. Users see their own; administrators see all.
pub(crate) async fn deletions(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
) -> Response {
    let deletions = events::deletions(&console.member.console())
        .into_values()
        .rev();
    let visible =
        deletions.filter(|deletion| caller.is_root() || caller.user() == Some(&deletion.user));
    json_response(&visible.collect::<Vec<_>>())
}

/// Returns the audit record that marks a deletion as undoable or as undone, if the operation needs one.
pub(crate) fn prefix_change(
    change: &BulkChange,
    result: &Result<(), StoreError>,
) -> Option<PrefixChange> {
    let is_restored = match (change.kind, change.state) {
        (BulkChangeKind::Delete, BulkChangeState::Running) => false,
        (BulkChangeKind::Restore | BulkChangeKind::RestoreBackup, BulkChangeState::Done) => true,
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
