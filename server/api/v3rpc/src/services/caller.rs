//! The caller of an RPC, passed to the tonic services in the request extensions.

use std::{net::IpAddr, sync::Arc};

use kvorum_member::{AuthInfo, CallerIdentity, MemberHandle};
use kvorum_proto::{
    AuditOperation,
    kvorumpb::{AuditEvent, PresentedKey},
};
use kvorum_telemetry::clients::instances::ClientConnection;
use tonic::{Request, Response};

use crate::access::credentials::Credentials;
use crate::error::Status;
use crate::limits::client::{ClientLimiter, OpenStreamGuard};
use crate::services::audit;
use crate::services::internal_client::InternalClient;

/// Result of a service method.
pub(crate) type Reply<M> = Result<Response<M>, tonic::Status>;

/// User, credentials and origin of a call that has passed its access rule.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) identity: CallerIdentity,
    /// For calls that check the user again later. `None` if that is not needed.
    pub(crate) credentials: Option<Box<Credentials>>,
    /// Client address. `None` for calls from within this process.
    pub(crate) from: Option<IpAddr>,
    /// User from the certificate of the connection. `None` for calls of the KV service.
    pub(crate) cert_user: Option<Arc<str>>,
    /// Key of the connection, if it is from the cluster CA. `None` for calls of the KV service.
    pub(crate) key: Option<Arc<PresentedKey>>,
    /// Entry of the connection in the table of instances.
    pub(crate) connection: Arc<ClientConnection>,
    /// True if the client wants a password to be stored, or an error, where etcd would discard it.
    pub(crate) rejects_discarded_password: bool,
    /// Counts a blocking call against the client's stream limit.
    pub(crate) stream_guard: Option<Arc<OpenStreamGuard<Arc<ClientLimiter>>>>,
}

impl Caller {
    /// Returns the identity for permission checks.
    pub(crate) const fn auth_info(&self) -> &AuthInfo {
        &self.identity.auth_info
    }

    /// Returns the audit record of a successful call.
    pub(crate) fn audit_event(
        &self,
        description: (AuditOperation, impl Into<String>),
    ) -> AuditEvent {
        audit::event(
            &self.identity,
            self.cert_user.as_deref(),
            self.from,
            description,
        )
    }

    /// Returns a client that acts for the caller. For blocking calls it holds a call permit during each step, and none
    /// in between.
    pub(crate) fn client(&self, handle: &MemberHandle) -> InternalClient {
        InternalClient {
            handle: handle.clone(),
            credentials: self.credentials.as_deref().cloned().unwrap_or_default(),
            from: self.from,
            connection: Arc::clone(&self.connection),
            stream_guard: self.stream_guard.clone(),
        }
    }
}

/// Returns the caller and the message of a request.
pub(crate) fn unpack<M>(mut request: Request<M>) -> Result<(Caller, M), tonic::Status> {
    let caller = request.extensions_mut().remove();
    // Inserted by `Services::call`.
    let caller = caller.ok_or_else(|| tonic::Status::internal("kvorum: request has no caller"))?;
    Ok((caller, request.into_inner()))
}

/// Converts a result of the member to a service reply.
pub(crate) fn to_reply<M>(result: Result<M, impl Into<Status>>) -> Reply<M> {
    result.map(Response::new).map_err(to_status)
}

/// Converts an error of the member, for `map_err`.
pub(crate) fn to_status(error: impl Into<Status>) -> tonic::Status {
    error.into().into()
}
