//! Records attempted changes in the audit log.

use std::fmt::Display;

use kvorum_admin_api::ErrorCode;
use kvorum_member::{AuthInfo, MemberHandle};
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::AuditEvent;

use crate::error::AdminError;

/// User on whose behalf a change is made.
#[derive(Clone, Debug)]
pub struct Actor {
    /// Name in the audit log.
    pub name: String,
    /// Network address in the audit log.
    pub source: String,
    /// Identity for the state machine's permission checks.
    pub auth_info: AuthInfo,
}

/// Description of an attempted change. Must not contain secrets.
#[derive(Clone, Debug)]
pub struct AuditRecord {
    /// Type of the change.
    pub operation: AuditOperation,
    /// Object of the change, for a person.
    pub detail: String,
}

impl From<AuditRecord> for AuditEvent {
    fn from(AuditRecord { operation, detail }: AuditRecord) -> Self {
        Self {
            operation: operation.into(),
            detail,
            ..Self::default()
        }
    }
}

/// Converts a stored event for the admin API.
#[must_use]
pub fn api_event(event: &AuditEvent) -> kvorum_admin_api::AuditEvent {
    kvorum_admin_api::AuditEvent {
        number: event.number,
        unix_ms: event.unix_ms,
        actor: event.actor.clone(),
        source: event.from.clone(),
        operation: event.operation.clone(),
        result: event.result.clone(),
        detail: event.detail.clone(),
    }
}

/// Runs `change` in its own task, so that it completes and is audited even if the client disconnects.
pub async fn run_to_completion<T, E>(
    change: impl Future<Output = Result<T, E>> + Send + 'static,
) -> Result<T, E>
where
    T: Send + 'static,
    E: From<AdminError> + Send + 'static,
{
    let finished = tokio::spawn(kvorum_member::Admission::current().scope(change)).await;
    finished
        .unwrap_or_else(|error| Err(AdminError::new(ErrorCode::Internal, error.to_string()).into()))
}

impl Actor {
    /// Records an attempt with its result. If the audit write fails, the event is logged instead.
    pub async fn record<T, E: Display>(
        &self,
        member: &MemberHandle,
        attempt: impl Into<AuditEvent>,
        result: &Result<T, E>,
    ) {
        let event = AuditEvent {
            actor: self.name.clone(),
            from: self.source.clone(),
            result: match result {
                Ok(_) => "ok".to_owned(),
                Err(error) => error.to_string(),
            },
            ..attempt.into()
        };

        if let Err(error) = member.audit(event.clone()).await {
            let AuditEvent {
                operation,
                detail,
                actor,
                ..
            } = event;
            tracing::warn!(%error, operation, detail, user = actor, "failed to write audit event");
        }
    }
}
