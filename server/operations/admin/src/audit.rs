//! Records attempted changes in the audit log.

use kvorum_admin_api::ErrorCode;
pub use kvorum_member::Actor;
use kvorum_member::AdminError;
use kvorum_pki::redact;
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::AuditEvent;
use kvorum_settings::NOTIFICATION_CHANNELS;

use crate::context::Admin;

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
    // Without a cluster key, this setting has the URLs of the webhooks, whose paths may be secrets.
    let is_setting = event.operation == AuditOperation::SettingChanged.as_str();
    let detail = if is_setting && event.detail.starts_with(NOTIFICATION_CHANNELS) {
        redact::input(&event.detail)
    } else {
        event.detail.clone()
    };

    kvorum_admin_api::AuditEvent {
        number: event.number,
        unix_ms: event.unix_ms,
        actor: event.actor.clone(),
        source: event.from.clone(),
        operation: event.operation.clone(),
        result: event.result.clone(),
        detail,
    }
}

impl Admin {
    /// Runs a change [to completion](run_to_completion), and records it with its result. `detail` names the object of the
    /// change for a person, and must not contain secrets.
    pub async fn audited<T, F>(
        self,
        actor: Actor,
        operation: AuditOperation,
        detail: String,
        change: impl FnOnce(Self, Actor) -> F,
    ) -> Result<T, AdminError>
    where
        T: Send + Sync + 'static,
        F: Future<Output = Result<T, AdminError>> + Send + 'static,
    {
        self.audited_with(actor, operation, |_| detail, change)
            .await
    }

    /// Like [`audited`](Self::audited), for a detail that depends on the result. `describe` gets `None` after a failure.
    pub async fn audited_with<T, F>(
        self,
        actor: Actor,
        operation: AuditOperation,
        describe: impl FnOnce(Option<&T>) -> String + Send + 'static,
        change: impl FnOnce(Self, Actor) -> F,
    ) -> Result<T, AdminError>
    where
        T: Send + Sync + 'static,
        F: Future<Output = Result<T, AdminError>> + Send + 'static,
    {
        let change = change(self.clone(), actor.clone());
        run_to_completion(async move {
            let result = change.await;
            let detail = describe(result.as_ref().ok());
            actor
                .record(&self.member, AuditRecord { operation, detail }, &result)
                .await;
            result
        })
        .await
    }
}

/// Runs `change` in its own task, so that it completes and is audited even if the client disconnects.
pub async fn run_to_completion<T: Send + 'static>(
    change: impl Future<Output = Result<T, AdminError>> + Send + 'static,
) -> Result<T, AdminError> {
    let change = kvorum_member::Admission::current().scope(change);
    let finished = tokio::spawn(kvorum_member::request_memory::inherit(Box::pin(change))).await;
    finished.unwrap_or_else(|error| Err(AdminError::new(ErrorCode::Internal, error.to_string())))
}
