//! State shared by the tonic services: the member, detached tasks, and the audit log.
//!
//! Changes to users or roles are audited. The records never contain secrets. Calls that an access rule
//! denies are not recorded, because unauthenticated clients could otherwise fill the audit log.

use kvorum_core::Error;
use kvorum_member::{Administrator, MemberHandle};
use kvorum_proto::{AuditOperation, etcdserverpb::ResponseHeader, kvorumpb::AuditEvent};

use crate::error::Status;
use crate::services::caller::Caller;
use crate::services::detached_tasks::DetachedTasks;

/// Implements all tonic services except health.
pub(crate) struct ServiceContext {
    pub(crate) handle: MemberHandle,
    pub(crate) tasks: DetachedTasks,
}

impl ServiceContext {
    /// Returns a response header with the current revision.
    pub(crate) fn header(&self) -> Option<ResponseHeader> {
        Some(self.handle.header(0))
    }

    /// Completes a change and writes its record, even if the client cancels the call. `operation` and `detail` describe
    /// the change.
    pub(crate) async fn run_audited<T: Send + 'static>(
        &self,
        caller: &Caller,
        (operation, detail): (AuditOperation, impl Into<String>),
        change: impl Future<Output = Result<T, Status>> + Send + 'static,
    ) -> Result<T, Status> {
        let name = caller
            .identity
            .administrator
            .as_ref()
            .map(Administrator::name);
        let name = name.or(caller.auth_info().user_name());
        let name = name.or(caller.cert_user.as_deref());
        let from = caller.from.map(|from| from.to_canonical().to_string());
        let event = AuditEvent {
            actor: name.unwrap_or("anonymous").to_owned(),
            from: from.unwrap_or_default(),
            operation: operation.into(),
            result: "ok".to_owned(),
            detail: detail.into(),
            ..AuditEvent::default()
        };

        let handle = self.handle.clone();
        let work = |_| async move {
            let result = change.await?;
            write(&handle, event).await;
            Ok(result)
        };
        self.tasks.run(work).await
    }
}

/// Writes the record of a completed change. If that fails, the change stands and a warning is logged.
async fn write(handle: &MemberHandle, event: AuditEvent) {
    let mut written = handle.audit(event.clone()).await;
    if written == Err(Error::LeaderChanged.into()) {
        written = handle.audit(event.clone()).await;
    }
    if let Err(error) = written {
        let AuditEvent {
            operation, actor, ..
        } = event;
        tracing::warn!(%error, operation, actor, "failed to write audit event");
    }
}
