//! Routes that list and cancel the watches of all clients.

use kvorum_admin::{Actor, Admin, queries};
use kvorum_admin_api::{CancelWatchRequest, Empty, ErrorCode, MemberReport, WatchReport};
use kvorum_member::AdminError;
use kvorum_proto::AuditOperation;

use crate::call::Call;

/// Returns the watches of all members. They reveal key names, so this requires read access to all keys.
pub(crate) async fn list(
    Call {
        console, caller, ..
    }: Call,
    _: Empty,
) -> Result<Vec<MemberReport<WatchReport>>, AdminError> {
    let allowed = console.store.check_read_all(caller.auth_info());
    allowed.map_err(|error| match error.code {
        ErrorCode::Forbidden => AdminError::new(
            ErrorCode::Forbidden,
            "listing watches requires read access to all keys; open Keys > Changes to follow your own keys",
        ),
        _ => error,
    })?;
    let reports = console.admin.queries.query_all(queries::Watches).await;
    Ok(reports)
}

pub(crate) async fn cancel(
    admin: Admin,
    actor: Actor,
    request: CancelWatchRequest,
) -> Result<(), AdminError> {
    let CancelWatchRequest { member_id, id } = request;
    let query = queries::CancelWatch { id: id.clone() };
    let describe =
        move |watch: Option<&String>| format!("{} at member {member_id}", watch.unwrap_or(&id));

    let cancel = async move |admin: Admin, _| {
        let mut members = admin.queries.members().into_iter();
        let canceled = if members.any(|known| known.id == member_id) {
            let response = admin.queries.query_one(member_id, query).await;
            response.map_err(AdminError::unavailable)?
        } else {
            None
        };
        canceled.ok_or_else(|| AdminError::new(ErrorCode::NotFound, "this watch has already ended"))
    };
    admin
        .audited_with(actor, AuditOperation::WatchCanceled, describe, cancel)
        .await
        .map(drop)
}
