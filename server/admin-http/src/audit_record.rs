//! Records a caller's attempted changes in the audit log.

use std::fmt::Display;

use kvorum_member::ConnectionInfo;
use kvorum_proto::kvorumpb::AuditEvent;

use crate::error::ApiError;
use crate::login::{Caller, Gate};

/// Runs `change` in its own task, so that it completes and is audited even if the client disconnects.
pub(crate) async fn run_to_completion<T: Send + 'static>(
    change: impl Future<Output = Result<T, ApiError>> + Send + 'static,
) -> Result<T, ApiError> {
    kvorum_admin::audit::run_to_completion(change).await
}

/// Records a change and its result. If the audit write fails, the event is logged instead.
///
/// # Errors
/// Returns an error if the caller has no name, which the route's access rule normally prevents.
pub(crate) async fn record<T, E: Display>(
    gate: &Gate,
    caller: &Caller,
    peer: &ConnectionInfo,
    attempt: impl Into<AuditEvent>,
    result: &Result<T, E>,
) -> Result<(), ApiError> {
    caller
        .actor(peer)?
        .record(&gate.member, attempt, result)
        .await;
    Ok(())
}
