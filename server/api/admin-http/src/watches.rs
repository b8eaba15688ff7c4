//! Routes that list and cancel the watches of all clients.

use kvorum_admin::{Actor, Admin, queries};
use kvorum_admin_api::deliveries::Deliveries;
use kvorum_admin_api::{CancelWatchRequest, Empty, ErrorCode, MemberReport, WatchReport};
use kvorum_keys::inspect::Inspector;
use kvorum_member::AdminError;
use kvorum_proto::AuditOperation;

use crate::call::Call;

/// Returns the watches of all members.
pub(crate) async fn list(
    call: Call,
    _: Empty,
) -> Result<Vec<MemberReport<WatchReport>>, AdminError> {
    check_access(&call)?;
    Ok(call.console.admin.queries.query_all(queries::Watches).await)
}

/// Returns the instances that watch each range, with its latest change.
pub(crate) async fn deliveries(call: Call, _: Empty) -> Result<Deliveries, AdminError> {
    check_access(&call)?;
    let admin = &call.console.admin;

    // A change after the members' reports would seem undelivered.
    let revision = admin.member.store().look_up(|index| index.current());
    let reports = admin.queries.query_all(queries::WatchDeliveries).await;

    let merge = Inspector::new(&admin.member).run(move |inspector| {
        let mut deliveries = queries::deliveries::merge(&reports);
        inspector.add_latest_changes(&mut deliveries.ranges, revision)?;
        Ok(deliveries)
    });
    Ok(merge.await?)
}

/// Watches reveal key names, so they require read access to all keys.
fn check_access(call: &Call) -> Result<(), AdminError> {
    let allowed = call.console.store.check_read_all(call.caller.auth_info());
    allowed.map_err(|error| match error.code {
        ErrorCode::Forbidden => AdminError::new(
            ErrorCode::Forbidden,
            "listing watches requires read access to all keys; open Keys > Changes to follow your own keys",
        ),
        _ => error,
    })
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
