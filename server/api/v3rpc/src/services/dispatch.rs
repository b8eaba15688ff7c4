//! Dispatch to the tonic services, which implement all RPCs except KV and the streams.
//!
//! `unary.rs` receives the message, within the limits of its client, and checks the access rule. The services validate,
//! call the member and map its errors.

use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Uri};
use http_body_util::{BodyExt as _, Full};
use kvorum_member::{Admission, MemberHandle};
use tonic::service::Routes;
use tower::ServiceExt as _;

use crate::error::Status;
use crate::generated::etcdserverpb::auth_server::AuthServer;
use crate::generated::etcdserverpb::cluster_server::ClusterServer;
use crate::generated::etcdserverpb::lease_server::LeaseServer;
use crate::generated::etcdserverpb::maintenance_server::MaintenanceServer;
use crate::generated::healthpb::health_server::HealthServer;
use crate::generated::v3electionpb::election_server::ElectionServer;
use crate::generated::v3lockpb::lock_server::LockServer;
use crate::grpc::framing;
use crate::options::AdminApi;
use crate::services::caller::Caller;
use crate::services::detached_tasks::DetachedTasks;
use crate::services::health::HealthService;
use crate::services::service_context::ServiceContext;

/// The services of one I/O thread.
pub(crate) struct Services {
    routes: Routes,
    pub(crate) context: Arc<ServiceContext>,
}

impl Services {
    /// Creates the services. Work that must outlive its call runs in `tasks`.
    pub(crate) fn new(
        handle: &MemberHandle,
        tasks: &DetachedTasks,
        admin_api: Option<AdminApi>,
    ) -> Self {
        let shared = Arc::new(ServiceContext {
            handle: handle.clone(),
            tasks: tasks.clone(),
            admin_api,
        });
        let context = || Arc::clone(&shared);

        // A candidate's value may be as large as any other. `unary.rs` has already checked the size.
        let election = ElectionServer::from_arc(context()).max_decoding_message_size(usize::MAX);
        let routes = Routes::new(AuthServer::from_arc(context()))
            .add_service(ClusterServer::from_arc(context()))
            .add_service(LeaseServer::from_arc(context()))
            .add_service(MaintenanceServer::from_arc(context()))
            .add_service(LockServer::from_arc(context()))
            .add_service(election)
            .add_service(HealthServer::new(HealthService));
        Self {
            routes: routes.prepare(),
            context: shared,
        }
    }

    /// Calls the method at `path`. Returns the response message with its prefix.
    pub(crate) async fn call(
        &self,
        path: &Uri,
        caller: Caller,
        message: &[u8],
    ) -> Result<Bytes, Status> {
        let mut request = Request::new(Full::new(framing::with_prefix(message)?));
        *request.uri_mut() = path.clone();
        request.extensions_mut().insert(caller);

        // Applications keep their access in a lockout, so their calls must not fail for it.
        let is_auth = path.path().starts_with("/etcdserverpb.Auth/");
        let admission = if is_auth {
            self.context.handle.admission()
        } else {
            Admission::default()
        };
        let result = admission.scope(self.routes.clone().oneshot(request)).await;
        let mut response = result.unwrap_or_else(|never| match never {});
        if let Some(error) = response.extensions_mut().remove::<tonic::Status>() {
            return Err(error.into());
        }

        let body = response.into_body().collect().await?;
        match body.trailers().and_then(tonic::Status::from_header_map) {
            Some(status) if status.code() != tonic::Code::Ok => Err(status.into()),
            _ => Ok(body.to_bytes()),
        }
    }
}
