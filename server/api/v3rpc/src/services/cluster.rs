//! Cluster service: lists and changes the members.

use kvorum_core::MemberId;
use kvorum_member::Admission;
use kvorum_proto::{AuditOperation, etcdserverpb::*};
use tonic::{Request, Response};

use crate::generated::etcdserverpb::cluster_server::Cluster;
use crate::services::audit;
use crate::services::caller::{Reply, to_status, unpack};
use crate::services::service_context::ServiceContext;

impl ServiceContext {
    /// Returns a member's name and ID for the audit log.
    pub(super) fn describe_member(&self, id: MemberId) -> String {
        let mut members = self.handle.members().into_iter();
        match members.find(|member| member.id == id.0 && !member.name.is_empty()) {
            Some(member) => format!("{}, id {:x}", member.name, id.0),
            None => format!("id {:x}", id.0),
        }
    }

    /// Returns a header without a revision, as etcd does for this service.
    fn bare_header(&self) -> Option<ResponseHeader> {
        Some(ResponseHeader {
            revision: 0,
            ..self.handle.header(0)
        })
    }
}

#[tonic::async_trait]
impl Cluster for ServiceContext {
    async fn member_list(&self, request: Request<MemberListRequest>) -> Reply<MemberListResponse> {
        let (caller, request) = unpack(request)?;
        let listing = self
            .handle
            .cluster()
            .member_list(caller.auth_info(), request.linearizable);
        Ok(Response::new(MemberListResponse {
            members: listing.await.map_err(to_status)?,
            header: self.bare_header(),
        }))
    }

    async fn member_add(&self, request: Request<MemberAddRequest>) -> Reply<MemberAddResponse> {
        let (caller, request) = unpack(request)?;
        let description = (AuditOperation::MemberAdded, request.peer_urls.join(","));
        let adding = self.run_audited(&caller, description, async move |handle, by| {
            handle
                .cluster()
                .member_add(&by, &request.peer_urls, request.is_learner)
                .await
        });
        let added = adding.await?;

        Ok(Response::new(MemberAddResponse {
            header: self.bare_header(),
            member: Some(added.member),
            members: added.members,
        }))
    }

    async fn member_remove(
        &self,
        request: Request<MemberRemoveRequest>,
    ) -> Reply<MemberRemoveResponse> {
        let (caller, request) = unpack(request)?;
        let id = MemberId(request.id);
        let detail = self.describe_member(id);

        let members = if id == self.handle.identity().member_id {
            // A member that has removed itself can no longer write to the audit log.
            let event = caller.audit_event((AuditOperation::MemberRemovalRequested, detail));
            audit::write(&self.handle, event).await;

            // Handing over the unsaved changes may outlast the client's deadline.
            let (handle, by) = (self.handle.clone(), caller.auth_info().clone());
            let removing = Admission::current().scope(async move {
                let members = handle.cluster().member_remove(&by, id).await;
                members.map_err(Into::into)
            });
            self.tasks.run(|_| removing).await?
        } else {
            let description = (AuditOperation::MemberRemoved, detail);
            let removing = self.run_audited(&caller, description, async move |handle, by| {
                handle.cluster().member_remove(&by, id).await
            });
            removing.await?
        };

        Ok(Response::new(MemberRemoveResponse {
            members,
            header: self.bare_header(),
        }))
    }

    async fn member_update(
        &self,
        request: Request<MemberUpdateRequest>,
    ) -> Reply<MemberUpdateResponse> {
        let (caller, request) = unpack(request)?;
        let id = MemberId(request.id);
        let urls = request.peer_urls;
        let detail = format!("{} to {}", self.describe_member(id), urls.join(","));
        let description = (AuditOperation::MemberUpdated, detail);
        let updating = self.run_audited(&caller, description, async move |handle, by| {
            handle.cluster().member_update(&by, id, &urls).await
        });
        Ok(Response::new(MemberUpdateResponse {
            members: updating.await?,
            header: self.bare_header(),
        }))
    }

    async fn member_promote(
        &self,
        request: Request<MemberPromoteRequest>,
    ) -> Reply<MemberPromoteResponse> {
        let (caller, request) = unpack(request)?;
        let id = MemberId(request.id);
        let description = (AuditOperation::MemberPromoted, self.describe_member(id));
        let promoting = self.run_audited(&caller, description, async move |handle, by| {
            handle.cluster().member_promote(&by, id).await
        });
        Ok(Response::new(MemberPromoteResponse {
            members: promoting.await?,
            header: self.bare_header(),
        }))
    }
}
