//! Routes that list and cancel the watches of all clients.

use kvorum_admin::audit::{AuditRecord, run_to_completion};
use kvorum_admin::queries::MemberQuery;
use kvorum_admin_api::{CancelWatchRequest, Empty, ErrorCode, MemberReport, WatchReport};
use kvorum_member::AdminError;
use kvorum_proto::AuditOperation;

use crate::call::{Call, record};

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
    let reports = console
        .admin
        .queries
        .query_all::<WatchReport>(MemberQuery::Watches)
        .await;
    Ok(reports)
}

pub(crate) async fn cancel(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    request: CancelWatchRequest,
) -> Result<(), AdminError> {
    let member = request.member_id;
    run_to_completion(async move {
        let query = MemberQuery::CancelWatch {
            id: request.id.clone(),
        };
        let mut members = console.admin.queries.members().into_iter();
        let canceled = if members.any(|known| known.id == member) {
            console.admin.queries.query_one(member, query).await
        } else {
            Ok(None)
        };
        let canceled: Result<String, AdminError> = match canceled {
            Ok(Some(watch)) => Ok(watch),
            Ok(None) => Err(AdminError::new(
                ErrorCode::NotFound,
                "this watch has already ended",
            )),
            Err(reason) => Err(AdminError::unavailable(reason)),
        };

        let watch = canceled.clone().unwrap_or(request.id);
        let attempt = AuditRecord {
            operation: AuditOperation::WatchCanceled,
            detail: format!("{watch} at member {}", request.member_id),
        };
        record(&console.gate, &caller, &peer, attempt, &canceled).await?;
        canceled
    })
    .await?;
    Ok(())
}
