//! Unary requests from members and joining hosts: cluster information for a starting member, and leader-only
//! operations.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::MemberId;
use kvorum_core::membership::PeerUrl;
use kvorum_proto::kvorumpb::peer_request::Request as RequestBody;
use kvorum_proto::kvorumpb::peer_response::Response as ResponseBody;
use kvorum_proto::kvorumpb::{
    FormationRequest, FormationResponse, HandshakeRejection, HandshakeRequest, JoinRequest,
    JoinResponse, MemberHost, PeerRejectionCode, PeerRequest, PeerResponse, PeerRivalRequest,
};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Status;

use crate::connection::{PeerClient, call, rejection, set_handshake};
use crate::error::TransportError;
use crate::outbound::jittered;
use crate::requests::{
    HostRequest, IncomingFormation, IncomingJoin, IncomingRequest, IncomingRival, JoinOrigin,
    PeerRequestError,
};
use crate::tls::FormationOptions;
use crate::transport_state::TransportState;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Delay between attempts while members are starting or have no leader.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of redirects to a leader.
const REDIRECTS_MAX: u32 = 4;

/// Passes a request to the member and waits for its response.
pub(crate) async fn handle_request(
    state: &TransportState,
    from: Option<MemberId>,
    certified: bool,
    request: PeerRequest,
) -> PeerResponse {
    let wrap = |response| PeerResponse {
        response: Some(response),
        ..PeerResponse::default()
    };
    let Some(local) = state.local() else {
        return wrap(ResponseBody::Starting(true));
    };

    let (responder, receiver) = oneshot::channel();
    (local.requests)(IncomingRequest {
        from,
        certified,
        request,
        responder,
    });

    match timeout(RESPONSE_TIMEOUT, receiver).await {
        Ok(Ok(response)) => response,
        Ok(Err(_)) => wrap(ResponseBody::Rejected("unsupported request".into())),
        Err(_) => wrap(ResponseBody::Rejected("request timed out".into())),
    }
}

/// Passes a join request to the certificate manager and waits for its response. The host retries after an error.
pub(crate) async fn handle_join(
    state: &TransportState,
    request: JoinRequest,
    from: JoinOrigin,
) -> Result<JoinResponse, Status> {
    forward(state, |responder| {
        HostRequest::Join(IncomingJoin {
            request,
            from,
            responder,
        })
    })
    .await
}

/// Like [`handle_join`], for a host that has proven the secret of `options`.
pub(crate) async fn handle_formation(
    state: &TransportState,
    request: FormationRequest,
    from: SocketAddr,
    options: Arc<FormationOptions>,
) -> Result<FormationResponse, Status> {
    forward(state, |responder| {
        HostRequest::Formation(IncomingFormation {
            request,
            from,
            options,
            responder,
        })
    })
    .await
}

/// Like [`handle_join`], for a member that may belong to another cluster.
pub(crate) async fn handle_rival(
    state: &TransportState,
    request: PeerRivalRequest,
    from: MemberId,
) -> Result<PeerResponse, Status> {
    let incoming = |responder| {
        HostRequest::Rival(IncomingRival {
            request,
            from,
            responder,
        })
    };
    Ok(PeerResponse {
        response: Some(ResponseBody::Rival(forward(state, incoming).await?)),
        ..PeerResponse::default()
    })
}

/// Sends a request to the member that it names, and returns its state. The handshake names no cluster, or a member of
/// another one would reject the call.
pub(crate) async fn query_rival(
    state: &TransportState,
    url: &str,
    request: PeerRivalRequest,
) -> Result<MemberHost, TransportError> {
    let url = PeerUrl::parse(url).map_err(|_| TransportError::InvalidUrl)?;
    let expected = MemberId(request.member_id);
    let hello = HandshakeRequest {
        cluster_id: 0,
        from: 0,
        ..state.hello(None)
    };

    let request = PeerRequest {
        request: Some(RequestBody::Rival(request)),
    };
    let invoke = |mut client: PeerClient, mut request| async move {
        set_handshake(&mut request, &hello);
        client.request(request).await
    };
    let called = call(state, &url, None, request, invoke).await?;

    let certified = called.certificate.and_then(|presented| presented.member);
    match called.response.response {
        _ if certified != Some(expected) => Err(TransportError::NotMemberCertificate),
        Some(ResponseBody::Rival(member)) => Ok(member),
        _ => Err(TransportError::EmptyResponse),
    }
}

async fn forward<R>(
    state: &TransportState,
    request: impl FnOnce(oneshot::Sender<R>) -> HostRequest,
) -> Result<R, Status> {
    let joins = state
        .joins
        .get()
        .ok_or_else(|| Status::unavailable("the member is still starting"))?;
    let (responder, receiver) = oneshot::channel();
    let incoming = request(responder);

    // Waiting for queue space is bounded, because the number of join connections is limited.
    let exchange = async {
        joins.send(incoming).await.ok()?;
        receiver.await.ok()
    };
    let response = timeout(RESPONSE_TIMEOUT, exchange).await.ok().flatten();
    response.ok_or_else(|| Status::unavailable("request timed out"))
}

async fn request_at(
    state: &TransportState,
    url: &str,
    request: &PeerRequest,
) -> Result<(ResponseBody, PeerRejectionCode), TransportError> {
    let parsed = PeerUrl::parse(url).map_err(|_| TransportError::InvalidUrl)?;
    let invoke = |mut client: PeerClient, request| async move { client.request(request).await };
    let response = match call(state, &parsed, None, request.clone(), invoke).await {
        Err(status) if rejection(&status) == HandshakeRejection::Duplicate => {
            return Err(TransportError::Duplicate);
        }
        called => called?.response,
    };
    let code = response.rejection_code();
    Ok((
        response.response.ok_or(TransportError::EmptyResponse)?,
        code,
    ))
}

/// Sends a request to each URL in turn, following redirects to the leader. Retries while members are starting or have
/// no leader, until the timeout expires.
pub(crate) async fn send_request(
    state: &TransportState,
    urls: &[String],
    request: &PeerRequest,
    time_limit: Duration,
) -> Result<ResponseBody, PeerRequestError> {
    let deadline = Instant::now() + time_limit;
    let mut failure = None;
    loop {
        let mut next = urls.to_vec();
        let mut redirects = 0;
        while let Some(url) = next.pop() {
            let Ok(result) = timeout_at(deadline, request_at(state, &url, request)).await else {
                // Keep an earlier error, which is more informative.
                failure.get_or_insert_with(|| format!("{url}: timed out"));
                break;
            };
            failure = Some(match result {
                Ok((ResponseBody::Rejected(reason), code)) => {
                    return Err(PeerRequestError::from_rejection(code, reason));
                }
                Ok((ResponseBody::Starting(_), _)) => format!("{url} is still starting"),
                Ok((ResponseBody::Redirect(to), _)) => {
                    if redirects < REDIRECTS_MAX && to.leader != 0 {
                        redirects += 1;
                        next.extend(to.peer_urls);
                    }
                    format!("{url} has no leader")
                }
                Ok((response, _)) => return Ok(response),
                Err(TransportError::Duplicate) => return Err(PeerRequestError::Duplicate),
                Err(error) => format!("{url}: {error}"),
            });
        }

        if Instant::now() + RETRY_INTERVAL >= deadline {
            let none = || "no peer URLs".to_owned();
            return Err(PeerRequestError::Unreachable(failure.unwrap_or_else(none)));
        }

        sleep(jittered(RETRY_INTERVAL)).await;
    }
}
