//! Outbound gRPC calls to members. Each call has its own connection, which is closed when the response is dropped.

use std::future::Future;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use http::Uri;
use http_body_util::BodyExt as _;
use hyper::body::{Bytes, Frame};
use hyper::client::conn::http2;
use hyper::rt::Executor;
use hyper_util::rt::{TokioIo, TokioTimer};
use kvorum_core::MemberId;
use kvorum_core::membership::PeerUrl;
use kvorum_proto::kvorumpb::{
    FormationRequest, FormationResponse, HandshakeRejection, HandshakeRequest, JoinRequest,
    JoinResponse,
};
use prost::Message as _;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::body::Body;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};
use tower::util::BoxService;

use crate::codec::MESSAGE_BYTES_MAX;
use crate::error::{TransportError, describe};
use crate::generated::peer_transport_client::PeerTransportClient;
use crate::host_names::look_up;
use crate::tls::{PresentedCertificate, dial_error, formation_error};
use crate::transport_state::{RemotePeer, TransportState};

/// HTTP/2 ping interval on an idle connection.
const KEEP_ALIVE: Duration = Duration::from_secs(2);

/// Time that the name server has to respond before a peer's last address is tried too.
const LOOKUP_HEAD_START: Duration = Duration::from_millis(250);

/// TCP, or TLS over it.
pub(crate) trait PeerIo: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> PeerIo for S {}
pub(crate) type BoxedPeerIo = Box<dyn PeerIo>;

/// Open connection, with the peer's certificate if it uses TLS, and its address unless it is a Unix socket.
type Connection = (
    BoxedPeerIo,
    Option<PresentedCertificate>,
    Option<SocketAddr>,
);

/// Client of one connection.
pub(crate) type PeerClient =
    PeerTransportClient<BoxService<http::Request<Body>, http::Response<Body>, hyper::Error>>;

/// Accepted call. Dropping it closes the connection.
pub(crate) struct Call<R> {
    pub(crate) response: R,
    pub(crate) certificate: Option<PresentedCertificate>,
    /// Address that accepted the connection; `None` for a Unix socket.
    pub(crate) address: Option<SocketAddr>,
    _connection: DropGuard,
}

/// Calls a peer, trying each of its URLs in turn. The response must start within the handshake timeout.
pub(crate) async fn call_peer<Q, R, F: Future<Output = Result<Response<R>, Status>>>(
    state: &TransportState,
    peer: &RemotePeer,
    message: impl Fn() -> Q,
    invoke: impl Fn(PeerClient, Request<Q>) -> F,
) -> Result<Call<R>, Status> {
    let mut failure = Status::unavailable("the member has no valid peer URL");
    let urls = peer.addresses.lock().candidates();
    for url in &urls {
        match call_in_time(state, url, peer.id, message(), &invoke).await {
            Err(error) if !is_final(&error) => failure = error,
            result => return result,
        }
    }

    // A reported URL may be outdated and time out. While the peer is down, that would only delay the next attempt.
    if !state.inbound.lock().has_stream_from(peer.id) {
        return Err(failure);
    }

    // For the same reason, a refusal at such a URL says nothing about the peer, and is only logged.
    let urls = peer.addresses.lock().fallbacks();
    for url in &urls {
        match call_in_time(state, url, peer.id, message(), &invoke).await {
            Ok(call) => {
                if state.should_log(format!("{} {url}", peer.id)) {
                    tracing::warn!(peer = %peer.id, %url, "connected to peer at a URL that is not in the member list");
                }
                return Ok(call);
            }
            Err(error) if is_final(&error) => return Err(error),
            Err(error) => {
                let error = describe(&error);
                if state.should_log(format!("{} {error}", peer.id)) {
                    tracing::info!(peer = %peer.id, error, "failed to connect to peer at its reported URL");
                }
            }
        }
    }

    Err(failure)
}

/// Like [`call`], but fails unless the response starts within the handshake timeout.
async fn call_in_time<Q, R, F: Future<Output = Result<Response<R>, Status>>>(
    state: &TransportState,
    url: &PeerUrl,
    to: MemberId,
    message: Q,
    invoke: impl FnOnce(PeerClient, Request<Q>) -> F,
) -> Result<Call<R>, Status> {
    let calling = call(state, url, Some(to), message, invoke);
    let result = timeout(state.handshake_timeout(), calling).await;
    result.unwrap_or_else(|_| Err(Status::unavailable(format!("{url}: timed out"))))
}

/// Returns `true` for a rejection on which this member must act, so that the failure of another URL must not hide it.
fn is_final(status: &Status) -> bool {
    use HandshakeRejection::{AwaitingReplacement, Duplicate, Removed};

    matches!(rejection(status), Removed | Duplicate | AwaitingReplacement)
}

/// Connects to a member and makes a call. If `to` is `None`, any member at the URL is accepted.
pub(crate) async fn call<Q, R, F: Future<Output = Result<Response<R>, Status>>>(
    state: &TransportState,
    url: &PeerUrl,
    to: Option<MemberId>,
    message: Q,
    invoke: impl FnOnce(PeerClient, Request<Q>) -> F,
) -> Result<Call<R>, Status> {
    let connecting = timeout(state.handshake_timeout(), connect(state, url, to)).await;
    let (io, certificate, address) = connecting
        .unwrap_or(Err(TransportError::Timeout))
        .map_err(|reason| connect_failure(url, &reason))?;
    let certified = certificate.as_ref().and_then(|presented| presented.member);
    if let (Some(to), Some(other)) = (to, certified)
        && other != to
    {
        state.found_at(other, to, url.to_string());
        if state.removed.read().contains(&other) {
            // The member rejects the call in any case.
            let _ = timeout(state.handshake_timeout(), introduce(state, io, to)).await;
        }

        let to = to.0;
        let other = other.0;
        let text = format!("{url}: expected member {to:x}, found {other:x}");
        return Err(Status::unavailable(text));
    }

    let (client, connection) = start_http(io).await?;
    let response = invoke(client, with_handshake(state, to, message)).await?;
    if let (Some(to), Some(address)) = (to, address) {
        state.host_names.remember(url, to, address);
    }

    Ok(Call {
        response: response.into_inner(),
        certificate,
        address,
        _connection: connection,
    })
}

fn with_handshake<Q>(state: &TransportState, to: Option<MemberId>, message: Q) -> Request<Q> {
    let mut request = Request::new(message);
    set_handshake(&mut request, &state.hello(to));
    request
}

pub(crate) fn set_handshake<Q>(request: &mut Request<Q>, hello: &HandshakeRequest) {
    let hello = MetadataValue::from_bytes(&hello.encode_to_vec());
    request
        .metadata_mut()
        .insert_bin("kvorum-handshake-bin", hello);
}

/// Sends only the handshake for `to` to the removed member at its address, which then calls back and learns of its
/// removal. An old image of a first member knows no peer, and would otherwise serve alone forever.
async fn introduce(state: &TransportState, io: BoxedPeerIo, to: MemberId) -> Result<(), Status> {
    let (mut client, _connection) = start_http(io).await?;
    let request = with_handshake(state, Some(to), futures_util::stream::empty());
    client.control(request).await.map(drop)
}

/// Metadata key that marks the status of a refused connection.
const REFUSED: &str = "kvorum-refused";
/// Metadata key that marks the status of a connection with a rejected certificate.
const UNTRUSTED: &str = "kvorum-untrusted";

fn connect_failure(url: &PeerUrl, error: &TransportError) -> Status {
    let mut status = Status::unavailable(format!("{url}: {error}"));
    let key = match error {
        TransportError::Io(error) if error.kind() == ErrorKind::ConnectionRefused => REFUSED,
        TransportError::Untrusted(_) => UNTRUSTED,
        _ => return status,
    };
    status.metadata_mut().insert(key, MetadataValue::from(1));
    status
}

/// Returns `true` if a call failed because one side rejected the other's certificate.
pub(crate) fn is_untrusted(status: &Status) -> bool {
    status.metadata().contains_key(UNTRUSTED)
}

/// Returns `true` if a call failed because nothing listens at the peer's address, or only a process that is starting.
pub(crate) fn is_refused(status: &Status) -> bool {
    status.metadata().contains_key(REFUSED) || rejection(status) == HandshakeRejection::Starting
}

/// Returns the handshake rejection in a status, or `Unspecified` for other errors.
pub(crate) fn rejection(status: &Status) -> HandshakeRejection {
    let number = status
        .metadata()
        .get("kvorum-rejection")
        .and_then(|number| number.to_str().ok()?.parse::<i32>().ok());
    let known = number.and_then(|number| HandshakeRejection::try_from(number).ok());
    known.unwrap_or(HandshakeRejection::Unspecified)
}

/// Sends a join request to a member whose root certificate the join token pins.
pub async fn send_join_request(
    stream: TlsStream<TcpStream>,
    request: JoinRequest,
) -> Result<JoinResponse, TransportError> {
    // With TLS 1.3, a rejected client certificate is only reported on the first read.
    let mut stream = BufReader::with_capacity(1, stream);
    stream
        .fill_buf()
        .await
        .map_err(|error| TransportError::tls(&error))?;

    let (mut client, _connection) = start_http(Box::new(stream)).await?;
    Ok(client.join(request).await?.into_inner())
}

/// Sends a request to a host that proves to have the same bootstrap secret.
pub(crate) async fn send_formation_request(
    state: &TransportState,
    url: &str,
    request: FormationRequest,
) -> Result<FormationResponse, TransportError> {
    let options = state.tls.formation().ok_or(TransportError::NoSecret)?;
    let secret = options.secret.as_ref().ok_or(TransportError::NoSecret)?;
    let url = PeerUrl::parse(url).map_err(|_| TransportError::InvalidUrl)?;
    let socket = dial(state, look_up(&url, state.lookup_timeout()).await?).await?;

    // The secret identifies the peer, so no server name is sent.
    let connector = TlsConnector::from(secret.client.clone());
    let connecting = connector.connect(std::net::Ipv4Addr::UNSPECIFIED.into(), socket);
    let stream = timeout(state.handshake_timeout(), connecting)
        .await
        .map_err(|_| TransportError::HandshakeTimeout)?
        .map_err(|error| formation_error(&error))?;

    let (mut client, _connection) = start_http(Box::new(stream)).await?;
    Ok(client.formation(request).await?.into_inner())
}

async fn connect(
    state: &TransportState,
    url: &PeerUrl,
    to: Option<MemberId>,
) -> Result<Connection, TransportError> {
    if !url.is_https && !url.is_unix && !state.options.allow_plaintext {
        return Err(TransportError::PlaintextDisabled);
    }
    if url.is_https && state.options.tls.is_none() {
        return Err(TransportError::TlsNotConfigured);
    }

    if url.is_unix {
        let socket = kvorum_net::stream_socket::connect_unix(&url.host).await?;
        return secure(state, url, socket).await;
    }

    let without_lookup = async {
        sleep(LOOKUP_HEAD_START).await;
        connect_to_last_address(state, url, to).await
    };
    let resolved = tokio::select! {
        resolved = state.host_names.resolve(url, state.lookup_timeout()) => resolved,
        Some(connection) = without_lookup => return Ok(connection),
    };

    match resolved {
        Ok(addresses) => secure(state, url, dial(state, addresses).await?).await,
        Err(error) => connect_to_last_address(state, url, to).await.ok_or(error),
    }
}

/// Connects to the address at which a URL has last worked, if the same member is still there.
///
/// The address may belong to any host by now. A refusal or a rejected certificate therefore says nothing about the
/// peer, and must not reach the caller, which would act on it.
async fn connect_to_last_address(
    state: &TransportState,
    url: &PeerUrl,
    to: Option<MemberId>,
) -> Option<Connection> {
    let last = state
        .host_names
        .last_address(url)
        .filter(|_| url.is_https)?;
    let socket = dial(state, vec![last.address]).await.ok()?;
    let (io, certificate, address) = secure(state, url, socket).await.ok()?;

    // A certificate of the operator's CA names no member, but TLS has verified its host name.
    let expected = to.unwrap_or(last.member);
    let is_expected = certificate
        .as_ref()?
        .member
        .is_none_or(|member| member == expected);
    is_expected.then_some((io, certificate, address))
}

/// Starts TLS on a socket if its URL requires it.
async fn secure(
    state: &TransportState,
    url: &PeerUrl,
    socket: TcpStream,
) -> Result<Connection, TransportError> {
    let address = socket.peer_addr().ok().filter(|_| !url.is_unix);
    if !url.is_https {
        return Ok((Box::new(socket), None, address));
    }

    let (stream, certificate) = state.tls.connect(url.server_name(), socket).await?;
    // With TLS 1.3, a rejection of this member's certificate is only reported on the first read.
    let mut stream = BufReader::with_capacity(1, stream);
    let first = stream.fill_buf().await;
    match first.map_err(|error| dial_error(&error))? {
        [] => Err(TransportError::ClosedDuringHandshake),
        _ => Ok((Box::new(stream), certificate, address)),
    }
}

async fn dial(
    state: &TransportState,
    addresses: Vec<SocketAddr>,
) -> Result<TcpStream, TransportError> {
    let socket = kvorum_net::connect_to_any(addresses).await?;

    // Lets the kernel detect a peer that stops acknowledging data. Some sandboxes lack the option; pings still work there.
    let timeout_ms = u32::try_from(state.idle_timeout().as_millis()).unwrap_or(u32::MAX);
    let _ = rustix::net::sockopt::set_tcp_user_timeout(&socket, timeout_ms);
    Ok(socket)
}

/// Runs the tasks of a connection until its guard is dropped.
#[derive(Clone)]
struct ConnectionTasks(CancellationToken);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for ConnectionTasks {
    fn execute(&self, task: F) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(task));
    }
}

/// Starts HTTP/2 on a connection that this side has opened.
pub(crate) async fn start_http(io: BoxedPeerIo) -> Result<(PeerClient, DropGuard), Status> {
    let tasks = ConnectionTasks(CancellationToken::new());
    let guard = tasks.0.clone().drop_guard();
    let mut settings = http2::Builder::new(tasks.clone());
    settings
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEP_ALIVE);
    let started = settings.handshake(TokioIo::new(io)).await;
    let (mut requests, http) = started.map_err(|error| Status::from_error(error.into()))?;
    tasks.execute(async move { drop(http.await) });

    let client = tower::service_fn(move |request| {
        let response = requests.send_request(request);
        async move {
            let mut response = response.await?;
            response.headers_mut().remove(STATUS_DETAILS);
            Ok(response.map(|body| Body::new(body.map_frame(without_details))))
        }
    });

    let origin = Uri::from_static("http://member");
    let client = PeerTransportClient::with_origin(BoxService::new(client), origin);
    Ok((client.max_decoding_message_size(MESSAGE_BYTES_MAX), guard))
}

/// Header with gRPC status details. It is stripped, because it is unused and tonic panics if it is not valid base64.
const STATUS_DETAILS: &str = "grpc-status-details-bin";

fn without_details(mut frame: Frame<Bytes>) -> Frame<Bytes> {
    if let Some(trailers) = frame.trailers_mut() {
        trailers.remove(STATUS_DETAILS);
    }
    frame
}
