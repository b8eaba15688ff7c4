//! Calls to members. Each has a connection of its own, which is closed when its response is dropped.

use std::future::Future;
use std::time::Duration;

use http::Uri;
use http_body_util::BodyExt as _;
use hyper::body::{Bytes, Frame};
use hyper::client::conn::http2;
use hyper::rt::Executor;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioIo, TokioTimer};
use kvorum_core::MemberId;
use kvorum_core::membership::PeerUrl;
use kvorum_proto::kvorumpb::{HandshakeRejection, JoinRequest, JoinResponse};
use prost::Message as _;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::body::Body;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};
use tower::Service as _;
use tower::util::BoxService;

use super::generated::peer_transport_client::PeerTransportClient;
use super::tls::{PresentedCertificate, describe_dial_error};
use super::transport_state::{RemotePeer, TransportState};

/// Longest message: the largest request that a member may be configured to accept, and room around it.
pub(crate) const MESSAGE_BYTES_MAX: usize = 72 << 20;
/// Interval of pings while a call has nothing to send.
const KEEP_ALIVE: Duration = Duration::from_secs(2);

/// TCP, or TLS over it.
pub(crate) trait PeerIo: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> PeerIo for S {}
pub(crate) type BoxedPeerIo = Box<dyn PeerIo>;

/// Client of one connection.
pub(crate) type PeerClient =
    PeerTransportClient<BoxService<http::Request<Body>, http::Response<Body>, hyper::Error>>;

/// Accepted call. Dropping it closes the connection.
pub(crate) struct Call<R> {
    pub(crate) response: R,
    pub(crate) certificate: Option<PresentedCertificate>,
    _connection: DropGuard,
}

/// Calls a peer at the first of its URLs at which that works. The response must begin at once.
pub(crate) async fn call_peer<Q, R, F: Future<Output = Result<Response<R>, Status>>>(
    state: &TransportState,
    peer: &RemotePeer,
    message: impl Fn() -> Q,
    make: impl Fn(PeerClient, Request<Q>) -> F,
) -> Result<Call<R>, Status> {
    let mut failure = Status::unavailable("the member has no valid peer URL");
    let urls = peer.addresses.lock().candidates();
    for url in &urls {
        let calling = call(state, url, Some(peer.id), message(), &make);
        match timeout(state.handshake_limit(), calling).await {
            Ok(Ok(call)) => return Ok(call),
            Ok(Err(error)) => failure = error,
            Err(_) => failure = Status::unavailable(format!("{url}: no answer in time")),
        }
    }

    Err(failure)
}

/// Connects to a member and makes a call. `None` calls whoever responds.
pub(crate) async fn call<Q, R, F: Future<Output = Result<Response<R>, Status>>>(
    state: &TransportState,
    url: &PeerUrl,
    to: Option<MemberId>,
    message: Q,
    make: impl FnOnce(PeerClient, Request<Q>) -> F,
) -> Result<Call<R>, Status> {
    let connecting = timeout(state.handshake_limit(), connect(state, url)).await;
    let (io, certificate) = connecting
        .unwrap_or_else(|_| Err("no answer in time".into()))
        .map_err(|reason| Status::unavailable(format!("{url}: {reason}")))?;
    let certified = certificate.as_ref().and_then(|presented| presented.member);
    if let (Some(to), Some(other)) = (to, certified)
        && other != to
    {
        state.found_at(other, to, url.to_string());
        let to = to.0;
        let other = other.0;
        let text = format!("{url}: {other:x} answers where {to:x} was expected");
        return Err(Status::unavailable(text));
    }

    let (client, connection) = start_http(io).await?;
    let hello = MetadataValue::from_bytes(&state.hello(to).encode_to_vec());
    let mut request = Request::new(message);
    let metadata = request.metadata_mut();
    metadata.insert_bin("kvorum-handshake-bin", hello);

    let response = make(client, request).await?;
    Ok(Call {
        response: response.into_inner(),
        certificate,
        _connection: connection,
    })
}

/// Returns the reason for which a member has rejected a call; unspecified for other errors.
pub(crate) fn rejection(status: &Status) -> HandshakeRejection {
    let number = status.metadata().get("kvorum-rejection");
    let number = number.and_then(|number| number.to_str().ok()?.parse::<i32>().ok());
    HandshakeRejection::try_from(number.unwrap_or_default()).unwrap_or_default()
}

/// Describes an error by its first cause, which HTTP/2 errors hide.
pub(crate) fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    let status = cause.downcast_ref::<Status>();
    status.map_or_else(|| cause.to_string(), |status| status.message().to_owned())
}

/// Sends a join request to a member whose root certificate the join token pins.
///
/// # Errors
/// Returns the reason for which there is no response.
pub async fn send_join_request(
    stream: TlsStream<TcpStream>,
    request: JoinRequest,
) -> Result<JoinResponse, String> {
    // With TLS 1.3, only the first bytes tell whether the member accepts a client certificate.
    let mut stream = BufReader::with_capacity(1, stream);
    stream
        .fill_buf()
        .await
        .map_err(|error| kvorum_pki::tls::describe_io_error(&error))?;

    let (mut client, _connection) = start_http(Box::new(stream))
        .await
        .map_err(|e| describe(&e))?;
    let joined = client.join(request).await.map(Response::into_inner);
    joined.map_err(|error| describe(&error))
}

async fn connect(
    state: &TransportState,
    url: &PeerUrl,
) -> Result<(BoxedPeerIo, Option<PresentedCertificate>), String> {
    if !url.is_https && !url.is_unix && !state.options.allow_plain {
        let text = "plain HTTP to peers is not allowed: use https:// peer URLs, or set peer-allow-plain on every member";
        return Err(text.into());
    }

    let socket = dial(state, url).await?;
    if !url.is_https {
        return Ok((Box::new(socket), None));
    }

    let (stream, certificate) = state.tls.connect(url.server_name(), socket).await?;
    // With TLS 1.3, only the first bytes tell whether the other side accepts this member's certificate.
    let mut stream = BufReader::with_capacity(1, stream);
    let first = stream.fill_buf().await;
    match first.map_err(|error| describe_dial_error(&error))? {
        [] => Err("it closed the connection; its log says why".into()),
        _ => Ok((Box::new(stream), certificate)),
    }
}

async fn dial(state: &TransportState, url: &PeerUrl) -> Result<TcpStream, String> {
    if url.is_unix {
        let connected = crate::net::stream_socket::connect_unix(&url.host).await;
        return connected.map_err(|error| error.to_string());
    }

    let mut connector = HttpConnector::new();
    connector.enforce_http(false);
    connector.set_nodelay(true);

    // Shared by the addresses of the host, so that one that does not respond leaves time for the next.
    connector.set_connect_timeout(Some(state.handshake_limit()));

    // Lets the kernel notice a peer that acknowledges nothing.
    connector.set_tcp_user_timeout(Some(state.silence_limit()));
    let uri = Uri::try_from(url.to_string()).map_err(|error| error.to_string())?;
    let connected = connector.call(uri).await;
    Ok(connected.map_err(|error| describe(&error))?.into_inner())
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
    let settings = settings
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

/// Details of a gRPC status, which are not used, and on which tonic panics if they are not in base64.
const STATUS_DETAILS: &str = "grpc-status-details-bin";

fn without_details(mut frame: Frame<Bytes>) -> Frame<Bytes> {
    if let Some(trailers) = frame.trailers_mut() {
        trailers.remove(STATUS_DETAILS);
    }
    frame
}
