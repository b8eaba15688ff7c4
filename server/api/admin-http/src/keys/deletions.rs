//! Large deletions that have not been undone. They are derived from the audit log, so they survive restarts.

use kvorum_admin::events;
use kvorum_admin_api::{Empty, PrefixDeletion};

use crate::call::Call;
use crate::error::ApiError;

/// Returns the deletions, newest first. Users see their own; administrators see all.
pub(crate) async fn deletions(
    Call {
        console, caller, ..
    }: Call,
    _: Empty,
) -> Result<Vec<PrefixDeletion>, ApiError> {
    let deletions = events::deletions(&console.member.console())
        .into_values()
        .rev();
    let visible =
        deletions.filter(|deletion| caller.is_root() || caller.user() == Some(&deletion.user));
    Ok(visible.collect::<Vec<_>>())
}
