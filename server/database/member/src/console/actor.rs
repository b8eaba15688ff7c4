//! The author of an administrative change, and its record in the audit log.

use std::fmt::Display;

use kvorum_core::auth::AuthInfo;
use kvorum_proto::kvorumpb::AuditEvent;

use crate::handle::MemberHandle;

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
