//! Cluster service: lists and changes the members.

use kvorum_core::MemberId;
use kvorum_proto::etcdserverpb::*;
use tonic::{Request, Response};

use crate::generated::etcdserverpb::cluster_server::Cluster;
use crate::services::caller::{Reply, to_status, unpack};
use crate::services::service_context::ServiceContext;

impl ServiceContext {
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
        let urls = &request.peer_ur_ls;
        let is_learner = request.is_learner;
        let adding = self
            .handle
            .cluster()
            .member_add(caller.auth_info(), urls, is_learner);
        let added = adding.await.map_err(to_status)?;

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
        let removing = self.handle.cluster().member_remove(caller.auth_info(), id);
        Ok(Response::new(MemberRemoveResponse {
            members: removing.await.map_err(to_status)?,
            header: self.bare_header(),
        }))
    }

    async fn member_update(
        &self,
        request: Request<MemberUpdateRequest>,
    ) -> Reply<MemberUpdateResponse> {
        let (caller, request) = unpack(request)?;
        let id = MemberId(request.id);
        let urls = &request.peer_ur_ls;
        let updating = self
            .handle
            .cluster()
            .member_update(caller.auth_info(), id, urls);
        Ok(Response::new(MemberUpdateResponse {
            members: updating.await.map_err(to_status)?,
            header: self.bare_header(),
        }))
    }

    async fn member_promote(
        &self,
        request: Request<MemberPromoteRequest>,
    ) -> Reply<MemberPromoteResponse> {
        let (caller, request) = unpack(request)?;
        let id = MemberId(request.id);
        let promoting = self.handle.cluster().member_promote(caller.auth_info(), id);
        Ok(Response::new(MemberPromoteResponse {
            members: promoting.await.map_err(to_status)?,
            header: self.bare_header(),
        }))
    }
}
