//! Handles requests from members that have lost their data and want to be replaced under a new ID.

use kvorum_core::auth::AuthInfo;
use kvorum_core::{Error, MemberId};
use kvorum_member::{MemberHandle, MembershipError, Replacement};
use kvorum_peer::IncomingRequest;
use kvorum_proto::kvorumpb::peer_response::Response as ResponseBody;
use kvorum_proto::kvorumpb::{
    PeerRedirect, PeerRejectionCode, PeerReplaceRequest, PeerReplaceResponse,
};

use crate::handle::MemberCa as _;
use crate::key_store::CaRequestError;

/// Attempt numbers up to this value may be timestamps, and are therefore predictable.
const PREDICTABLE_ATTEMPT_MAX: u64 = 1 << 36;

/// Reason for rejecting a replacement request.
#[derive(Debug, thiserror::Error)]
enum ReplaceError {
    #[error("a certificate request requires a random attempt number")]
    PredictableAttempt,
    #[error("the replacement has already started")]
    AlreadyStarted,
    #[error(transparent)]
    Membership(#[from] MembershipError),
    #[error(transparent)]
    Certificate(#[from] CaRequestError),
}

impl ReplaceError {
    const fn code(&self) -> PeerRejectionCode {
        match self {
            Self::Membership(MembershipError::Rejected(Error::MemberNotFound)) => {
                PeerRejectionCode::UnknownMember
            }
            _ => PeerRejectionCode::Unspecified,
        }
    }
}

/// Serves the replacement requests of peers for as long as the member runs. Until this is called, peers retry.
pub fn serve(handle: MemberHandle) -> impl Future<Output = ()> + Send + 'static {
    let mut requests = handle.cluster().replacement_requests();
    async move {
        while let Some((request, incoming)) = requests.recv().await {
            respond(handle.clone(), request, incoming);
        }
    }
}

fn respond(handle: MemberHandle, request: PeerReplaceRequest, incoming: IncomingRequest) {
    // The sender may already have been removed, if this is a retry.
    if incoming.from != Some(MemberId(request.old_member)) {
        return incoming.respond(ResponseBody::Rejected(
            "a member can only replace itself".into(),
        ));
    }

    tokio::spawn(async move {
        match replace(&handle, &request, incoming.certified).await {
            Ok(response) => incoming.respond(response),
            Err(error) => incoming.reject(error.code(), error.to_string()),
        }
    });
}

async fn replace(
    handle: &MemberHandle,
    request: &PeerReplaceRequest,
    is_certified: bool,
) -> Result<ResponseBody, ReplaceError> {
    // Certificates are issued only to peers that are authenticated by one.
    let needs_certificate = is_certified && !request.csr_der.is_empty();

    // The new ID is derived from the attempt number. IDs added by an operator use a timestamp, so a peer could guess
    // one and obtain that member's certificate.
    if needs_certificate && request.attempt <= PREDICTABLE_ATTEMPT_MAX {
        return Err(ReplaceError::PredictableAttempt);
    }

    let old = MemberId(request.old_member);
    let name = &request.name;
    tracing::info!(
        old_id = %old,
        name,
        "member requested its replacement"
    );

    // Read first, so that the entries of the replacement do not hide a longer log of the old member.
    let applied_index = handle.status().applied;
    let replacement = Replacement {
        old,
        peer_urls: request.peer_urls.clone(),
        attempt: request.attempt,
        is_automatic: true,
    };
    let added = match handle
        .cluster()
        .member_replace(&AuthInfo::internal(), replacement)
        .await
    {
        Ok(added) => added,
        // The peer retries.
        Err(MembershipError::Rejected(error)) if error.is_temporary() => {
            return Ok(ResponseBody::Redirect(PeerRedirect::default()));
        }
        Err(error) => return Err(error.into()),
    };

    let mut chain_der = Vec::new();
    if needs_certificate {
        // A member that has started already has its certificate, so this request is not from that member.
        if !added.member.name.is_empty() {
            return Err(ReplaceError::AlreadyStarted);
        }
        chain_der = handle
            .ca()
            .sign_member(&request.csr_der, &added.member, name)
            .await?;
    }

    Ok(ResponseBody::Replace(PeerReplaceResponse {
        cluster_id: handle.identity().cluster_id.0,
        member: Some(added.member),
        members: added.members,
        chain_der,
        applied_index,
    }))
}
