//! Routes of the bulk operations.

use kvorum_admin::bulk;
use kvorum_admin_api::{BulkChange, BulkChangeRequest, Empty, StopBulkChangeRequest};

use crate::call::{Call, requester};
use crate::error::ApiError;

/// Returns the latest bulk operation, or null.
pub(crate) async fn status(
    Call {
        console, caller, ..
    }: Call,
    _: Empty,
) -> Result<Option<BulkChange>, ApiError> {
    Ok(bulk::latest(
        &console.admin,
        caller.user(),
        caller.is_root(),
    ))
}

pub(crate) async fn stop(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    request: StopBulkChangeRequest,
) -> Result<Option<BulkChange>, ApiError> {
    let (admin, actor) = (console.admin.clone(), caller.actor(&peer)?);
    Ok(bulk::stop(admin, actor, caller.is_root(), request.number).await?)
}

pub(crate) async fn delete(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    request: BulkChangeRequest,
) -> Result<Option<BulkChange>, ApiError> {
    let requester = requester(&console.gate, caller, peer)?;
    Ok(bulk::delete_prefix(console.admin.clone(), requester, request).await?)
}
