//! Helpers that record attempted changes in the audit log.

use std::fmt::Display;
use std::future::Future;

use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::AuditEvent;

use kvorum_admin_api::ErrorCode;
use kvorum_member::ConnectionInfo;

use crate::error::ApiError;
use crate::login::{Caller, Gate};

/// Description of an attempted change. Must not contain secrets.
#[derive(Clone, Debug)]
pub(crate) struct AuditRecord {
    pub(crate) operation: AuditOperation,
    pub(crate) detail: String,
}

/// Runs `change` in its own task, so that it completes and is audited even if the client disconnects.
pub(crate) async fn run_to_completion<T: Send + 'static>(
    change: impl Future<Output = Result<T, ApiError>> + Send + 'static,
) -> Result<T, ApiError> {
    let finished = tokio::spawn(change).await;
    finished.unwrap_or_else(|error| Err(ApiError::new(ErrorCode::Internal, error.to_string())))
}

/// Records a signed-in user's change and its result. If the audit write fails, the event is logged instead.
///
/// # Errors
/// Returns an error if the caller has no session, which the route's access rule normally prevents.
pub(crate) async fn record<T, E: Display>(
    gate: &Gate,
    caller: &Caller,
    peer: &ConnectionInfo,
    AuditRecord { operation, detail }: AuditRecord,
    result: &Result<T, E>,
) -> Result<(), ApiError> {
    let event = AuditEvent {
        operation: operation.into(),
        detail,
        ..AuditEvent::default()
    };
    record_event(gate, caller, peer, event, result).await
}

/// Like [`record`], but takes a full event and fills in the user, source address and result.
pub(crate) async fn record_event<T, E: Display>(
    gate: &Gate,
    caller: &Caller,
    peer: &ConnectionInfo,
    event: AuditEvent,
    result: &Result<T, E>,
) -> Result<(), ApiError> {
    let user = caller
        .user()
        .ok_or_else(|| ApiError::invalid("this console has no login"))?;
    let event = AuditEvent {
        actor: user.to_owned(),
        from: peer.rate_limit_key(),
        result: match result {
            Ok(_) => "ok".to_owned(),
            Err(error) => error.to_string(),
        },
        ..event
    };
    let operation = event.operation.clone();
    let detail = event.detail.clone();
    if let Err(error) = gate.audit(event).await {
        tracing::warn!(%error, operation, detail, user, "failed to write audit event");
    }

    Ok(())
}
