//! Routes of the bulk operations.

use kvorum_admin::audit::run_to_completion;
use kvorum_admin_api::queries::BulkChangeQuery;
use kvorum_admin_api::{BulkChange, BulkChangeRequest, StopBulkChangeRequest};
use kvorum_keys::bulk;
use kvorum_member::AdminError;

use crate::call::{Call, requester};

/// Returns the latest bulk operation, or null.
pub(crate) async fn status(
    Call {
        console, caller, ..
    }: Call,
    query: BulkChangeQuery,
) -> Result<Option<BulkChange>, AdminError> {
    Ok(bulk::status(
        &console.store,
        query.number,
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
) -> Result<Option<BulkChange>, AdminError> {
    let actor = caller.actor(&peer)?;
    run_to_completion(async move {
        Ok(bulk::stop(&console.store, &actor, caller.is_root(), request.number).await)
    })
    .await
}

pub(crate) async fn delete(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    request: BulkChangeRequest,
) -> Result<Option<BulkChange>, AdminError> {
    let requester = requester(&console.gate, caller, peer)?;
    bulk::delete_prefix(console.store.clone(), requester, request).await
}
