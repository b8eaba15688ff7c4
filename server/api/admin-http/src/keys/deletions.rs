//! Large deletions that have not been undone. They are derived from the audit log, so they survive restarts.

use kvorum_admin::events;
use kvorum_admin_api::{Empty, PrefixDeletion};
use kvorum_member::AdminError;

use crate::call::Call;

/// Returns the deletions, newest first. Users see their own; administrators see all.
pub(crate) async fn deletions(
    Call {
        console, caller, ..
    }: Call,
    _: Empty,
) -> Result<Vec<PrefixDeletion>, AdminError> {
    let deletions = events::deletions(&console.member.console())
        .into_values()
        .rev();
    let visible =
        deletions.filter(|deletion| caller.is_root() || caller.user() == Some(&deletion.user));
    Ok(visible.collect::<Vec<_>>())
}
