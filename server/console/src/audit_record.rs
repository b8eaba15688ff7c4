//! Records of attempted changes in the audit log.

use std::fmt::Display;
use std::future::Future;

use kvorum_proto::kvorumpb::AuditEvent;

use kvorum_console_api::ErrorCode;
use kvorum_member::ConnectionInfo;

use crate::error::ApiError;
use crate::login::{Caller, Gate};

/// Attempted change, without secrets.
#[derive(Clone, Debug)]
pub(crate) struct AuditRecord {
    pub(crate) what: &'static str,
    pub(crate) detail: String,
}

/// Finishes `change` and its record even if the client disconnects meanwhile.
///
/// # Errors
/// Returns the error of the change.
pub(crate) async fn to_the_end<T: Send + 'static>(
    change: impl Future<Output = Result<T, ApiError>> + Send + 'static,
) -> Result<T, ApiError> {
    let finished = tokio::spawn(change).await;
    finished.unwrap_or_else(|error| Err(ApiError::new(ErrorCode::Internal, error.to_string())))
}

/// Records the change of a signed-in client with its result. A change that cannot be recorded is logged.
///
/// # Errors
/// Returns an error without a session. The access rules reject such changes before.
pub(crate) async fn record<T, E: Display>(
    gate: &Gate,
    caller: &Caller,
    peer: &ConnectionInfo,
    AuditRecord { what, detail }: AuditRecord,
    result: &Result<T, E>,
) -> Result<(), ApiError> {
    let event = AuditEvent {
        what: what.to_owned(),
        detail,
        ..AuditEvent::default()
    };
    record_event(gate, caller, peer, event, result).await
}

/// Records an event, whose author, origin and result are added, like [`record`].
///
/// # Errors
/// Returns the error of [`record`].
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
        who: user.to_owned(),
        from: peer.rate_limit_key(),
        result: match result {
            Ok(_) => "ok".to_owned(),
            Err(refused) => refused.to_string(),
        },
        ..event
    };
    let what = event.what.clone();

    let detail = event.detail.clone();
    if let Err(error) = gate.note(event).await {
        tracing::warn!(%error, what, detail, user, "an event could not be recorded");
    }

    Ok(())
}
