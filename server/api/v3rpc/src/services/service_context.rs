//! State shared by the tonic services: the member, detached tasks, and the audit log.

use kvorum_member::{Administrator, Admission};
use kvorum_member::{AuthInfo, MemberHandle};
use kvorum_proto::{AuditOperation, etcdserverpb::ResponseHeader};

use crate::error::Status;
use crate::options::AdminApi;
use crate::services::audit;
use crate::services::caller::Caller;
use crate::services::detached_tasks::DetachedTasks;

/// Implements all tonic services except health.
pub(crate) struct ServiceContext {
    pub(crate) handle: MemberHandle,
    pub(crate) tasks: DetachedTasks,
    pub(crate) admin_api: Option<AdminApi>,
}

impl ServiceContext {
    /// Returns a response header with the current revision.
    pub(crate) fn header(&self) -> Option<ResponseHeader> {
        Some(self.handle.header(0))
    }

    /// Completes a change with the caller's permissions and writes its record, even if the client cancels the call.
    pub(crate) async fn run_audited<T, E, F>(
        &self,
        caller: &Caller,
        description: (AuditOperation, impl Into<String>),
        change: impl FnOnce(MemberHandle, AuthInfo) -> F,
    ) -> Result<T, Status>
    where
        T: Send + 'static,
        E: Into<Status>,
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        let event = caller.audit_event(description);
        let handle = self.handle.clone();
        let change = change(handle.clone(), caller.auth_info().clone());

        let administrator = caller.identity.administrator.as_ref();
        let root_user = administrator.and_then(Administrator::root_user);
        let admission = Admission::current().relying_on(caller.key.as_deref(), root_user);

        let work = |_| async move {
            let confirmed = async {
                handle.confirm_admission(true).await?;
                change.await.map_err(Into::<Status>::into)
            };
            let result = admission.scope(confirmed).await?;
            audit::write(&handle, event).await;
            Ok(result)
        };
        self.tasks.run(work).await
    }
}
