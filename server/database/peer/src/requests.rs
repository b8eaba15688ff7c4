//! Requests that the transport hands to its owner, and the errors of those that it sends.

use std::net::SocketAddr;
use std::sync::Arc;

use kvorum_core::MemberId;
use kvorum_proto::kvorumpb::formation_response::Result as FormationResult;
use kvorum_proto::kvorumpb::join_response::Result as JoinResult;
use kvorum_proto::kvorumpb::peer_response::Response as ResponseBody;
use kvorum_proto::kvorumpb::{
    FormationRequest, FormationResponse, JoinRequest, JoinResponse, MemberHost, PeerRejectionCode,
    PeerRequest, PeerResponse, PeerRivalRequest,
};
use tokio::sync::oneshot;

use crate::tls::FormationOptions;

/// Error from a peer request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerRequestError {
    /// No peer responded in time.
    #[error("failed to reach a peer: {0}")]
    Unreachable(String),
    /// A member rejected the request.
    #[error("{0}")]
    Rejected(String),
    /// A member rejected the request, because the cluster does not have the member that it names.
    #[error("{0}")]
    UnknownMember(String),
    /// A peer is connected to another process with this member's ID.
    #[error(
        "another process is connected to the cluster with this member's ID: this data directory is a copy. Stop the \
         other process before starting this one, or delete the copy"
    )]
    Duplicate,
    /// This member is stopping.
    #[error("the member is stopping")]
    Stopping,
}

impl PeerRequestError {
    /// Returns the error for a peer's rejection.
    pub(crate) fn from_rejection(code: PeerRejectionCode, reason: String) -> Self {
        match code {
            PeerRejectionCode::UnknownMember => Self::UnknownMember(reason),
            PeerRejectionCode::Unspecified => Self::Rejected(reason),
        }
    }
}

/// Request received from a peer. Dropping it rejects the request.
#[derive(Debug)]
pub struct IncomingRequest {
    /// Sender, or `None` for a host without a cluster, which may only query the member list.
    pub from: Option<MemberId>,
    /// Whether the sender is identified by a certificate from the cluster CA.
    pub certified: bool,
    pub request: PeerRequest,
    pub(crate) responder: oneshot::Sender<PeerResponse>,
}

impl IncomingRequest {
    /// Sends the response.
    pub fn respond(self, response: ResponseBody) {
        self.send(response, PeerRejectionCode::Unspecified);
    }

    /// Rejects the request with a code on which the peer can act, and a reason for its log.
    pub fn reject(self, code: PeerRejectionCode, reason: String) {
        self.send(ResponseBody::Rejected(reason), code);
    }

    fn send(self, response: ResponseBody, code: PeerRejectionCode) {
        // The peer may have disconnected.
        let _ = self.responder.send(PeerResponse {
            response: Some(response),
            rejection_code: code.into(),
        });
    }
}

/// Connection on which a join request has arrived.
pub struct JoinOrigin {
    pub address: SocketAddr,
    pub is_client_port: bool,
    /// Client certificate whose key the sender holds. It may have expired.
    pub certificate: Option<rustls_pki_types::CertificateDer<'static>>,
}

/// Request received from a joining host. Dropping it rejects the request.
pub struct IncomingJoin {
    pub request: JoinRequest,
    pub from: JoinOrigin,
    pub(crate) responder: oneshot::Sender<JoinResponse>,
}

impl IncomingJoin {
    pub fn respond(self, result: JoinResult) {
        let result = Some(result);
        // If the host has disconnected, it will retry.
        let _ = self.responder.send(JoinResponse { result });
    }
}

/// Request received from a host with the bootstrap secret. Dropping it rejects the request.
pub struct IncomingFormation {
    pub request: FormationRequest,
    pub from: SocketAddr,
    /// Options whose secret the sender has proven.
    pub options: Arc<FormationOptions>,
    pub(crate) responder: oneshot::Sender<FormationResponse>,
}

impl IncomingFormation {
    pub fn respond(self, result: FormationResult) {
        let result = Some(result);
        // If the host has disconnected, it will retry.
        let _ = self.responder.send(FormationResponse { result });
    }
}

/// Request received from a member with the same CA, whichever cluster it belongs to. Dropping it rejects the request.
pub struct IncomingRival {
    pub request: PeerRivalRequest,
    /// Member that the sender's certificate names.
    pub from: MemberId,
    pub(crate) responder: oneshot::Sender<MemberHost>,
}

impl IncomingRival {
    pub fn respond(self, state: MemberHost) {
        // If the sender has disconnected, it will query again.
        let _ = self.responder.send(state);
    }
}

/// Request of a host that need not be a member.
pub enum HostRequest {
    Join(IncomingJoin),
    Formation(IncomingFormation),
    Rival(IncomingRival),
}
