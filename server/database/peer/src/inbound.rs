//! Inbound connections from members and joining hosts. Unauthenticated connections are limited in number and duration.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::stream::{self, BoxStream, Stream, StreamExt as _, TryStreamExt as _};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kvorum_core::MemberId;
use kvorum_core::replica::PeerChannel;
use kvorum_net::stream_socket::Acceptor;
use kvorum_proto::kvorumpb::peer_request::Request as RequestBody;
use kvorum_proto::kvorumpb::{
    FormationRequest, FormationResponse, HandshakeRejection as Reason, HandshakeRequest,
    JoinRequest, JoinResponse, PeerMessage, PeerPong, PeerRequest, PeerResponse, SnapshotPart,
    SnapshotProgress,
};
use kvorum_types::Timestamp;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{Instant, Interval, timeout_at};
use tokio_rustls::StartHandshake;
use tokio_util::io::InspectReader;
use tokio_util::task::AbortOnDropHandle;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Request, Response, Status, Streaming};
use tower::ServiceExt as _;

use crate::codec::MESSAGE_BYTES_MAX;
use crate::connection::BoxedPeerIo;
use crate::error::{TransportError, describe};
use crate::feature_levels::supported_levels;
use crate::generated::peer_transport_server::{PeerTransport, PeerTransportServer};
use crate::handshake::{CallKind, SERVER_VERSION};
use crate::history_feed::FeedPosition;
use crate::inbound_connections::AcceptedCall;
use crate::metrics::label;
use crate::outbound::{PINGS, ping_ticks};
use crate::repetition::PreviousMessage;
use crate::requests::JoinOrigin;
use crate::tls::{PeerTls, PresentedCertificate, RemoteParty, wait_revoked};
use crate::transport_state::TransportState;
use crate::{PeerEvent, handshake, rpc, snapshot};

/// Maximum message size for a joining host.
const JOIN_BYTES_MAX: usize = 64 << 10;
/// Maximum request size. tonic reads the request before its handshake is checked, so any client can make a member
/// allocate this much.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// Maximum length of untrusted text in a log line.
const LOGGED_BYTES_MAX: usize = 256;
/// Minimum idle timeout of a connection without a message stream.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// HTTP/2 flow control window and maximum frame size. Each frame is a separate write, so a batch of messages should fit
/// in one.
const WINDOW_BYTES: u32 = 16 << 20;
const FRAME_BYTES: u32 = 1 << 20;
/// Delay after `accept` fails, for example because file descriptors are exhausted.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Accepts connections for as long as the runtime runs.
pub(crate) async fn accept(state: Arc<TransportState>, listener: Acceptor, is_tls: bool) {
    loop {
        let accepted = listener.accept().await.and_then(|(socket, remote)| {
            // Register the socket with the runtime that runs the message streams.
            let _context = state.runtime.enter();
            Ok((TcpStream::from_std(socket)?, remote))
        });
        match accepted {
            Ok((socket, remote)) if is_tls => serve(&state, NewConnection::Tls(socket), remote),
            Ok((socket, remote)) => serve(&state, NewConnection::Plain(socket), remote),
            Err(error) => {
                tracing::warn!(%error, "failed to accept a peer connection");
                tokio::time::sleep(RETRY_AFTER).await;
            }
        }
    }
}

/// Connection before its handshake.
pub(crate) enum NewConnection {
    Plain(TcpStream),
    Tls(TcpStream),
    /// Accepted on the client port, and negotiated the join protocol.
    Enrollment(Box<StartHandshake<TcpStream>>),
}

/// Serves a connection in a task of the current runtime.
pub(crate) fn serve(state: &Arc<TransportState>, connection: NewConnection, remote: SocketAddr) {
    let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
    state.inbound.lock().open(remote.ip(), |number| {
        let service = PeerService {
            state: state.clone(),
            number,
            remote,
            caller: RemoteParty::Member(None),
            is_client_port: matches!(connection, NewConnection::Enrollment(_)),
            accepted: Mutex::default(),
        };
        tokio::spawn(service.serve(connection)).abort_handle()
    });
}

/// Service of one connection, for one call.
struct PeerService {
    state: Arc<TransportState>,
    /// Number of the connection.
    number: u64,
    remote: SocketAddr,
    caller: RemoteParty,
    is_client_port: bool,
    /// Reports the accepted call; `None` once a call has been accepted.
    accepted: Mutex<Option<oneshot::Sender<AcceptedCall>>>,
}

impl PeerService {
    /// Completes the TLS handshake on this thread, then serves a member's call on the message stream thread.
    async fn serve(mut self, connection: NewConnection) {
        let state = self.state.clone();
        let remote = self.remote;
        let deadline = Instant::now() + state.handshake_timeout();
        let accepted = timeout_at(deadline, self.accept_io(connection)).await;
        let served = match accepted.unwrap_or(Err(TransportError::HandshakeTimeout)) {
            Ok(io) if self.is_join_only() => self.serve_call(io, deadline).await,
            Ok(io) => {
                let serving = state.runtime.spawn(self.serve_call(io, deadline));
                // A join error means that this member is stopping.
                AbortOnDropHandle::new(serving).await.unwrap_or(Ok(()))
            }
            Err(reason) => Err(reason),
        };
        if let Err(reason) = served
            && state.should_log(format!("{} {reason}", remote.ip()))
        {
            if reason.is_routine() {
                tracing::info!(%remote, %reason, "connection on peer endpoint ended before a call");
            } else {
                tracing::warn!(%remote, %reason, "rejected connection on peer endpoint");
            }
        }
    }

    /// Serves the connection's only call. Fails if no call was accepted.
    async fn serve_call(self, io: BoxedPeerIo, deadline: Instant) -> Result<(), TransportError> {
        let state = self.state.clone();
        let received = Arc::new(AtomicU64::new(0));
        let counter = received.clone();
        let io = InspectReader::new(io, move |bytes: &[u8]| {
            counter.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        });
        let (accepted, call) = oneshot::channel();
        *self.accepted.lock() = Some(accepted);

        let certificate = self.certificate().cloned();
        let is_join_only = self.is_join_only();
        let server = PeerTransportServer::new(self);
        let service = service_fn(move |request: http::Request<Incoming>| {
            let bytes_max = match request.uri().path().rsplit('/').next() {
                _ if is_join_only => JOIN_BYTES_MAX,
                Some("Control" | "Append" | "Snapshot") => MESSAGE_BYTES_MAX,
                _ => REQUEST_BYTES_MAX,
            };
            server
                .clone()
                .max_decoding_message_size(bytes_max)
                .oneshot(request)
        });

        let http = http2::Builder::new(TokioExecutor::new())
            .max_concurrent_streams(1)
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .max_frame_size(FRAME_BYTES)
            .serve_connection(TokioIo::new(io), service);
        let mut http = pin!(http);
        let (from, kind) = tokio::select! {
            result = &mut http => return Ok(result?),
            Ok(call) = call => call,
            () = tokio::time::sleep_until(deadline) => return Err(TransportError::HandshakeTimeout),
        };

        // The connection ends with its call.
        http.as_mut().graceful_shutdown();
        let reason = tokio::select! {
            result = http => result.err().map(TransportError::from),
            reason = wait_idle(&state, from, kind, &received) => Some(reason),
            reason = wait_revoked(certificate.as_ref()) => Some(reason),
        };

        let peer = from.to_string();
        let reason = reason.map(|reason| reason.to_string());
        tracing::debug!(peer, ?kind, reason, "inbound peer connection closed");
        Ok(())
    }

    /// Accepts TLS and checks the protocol.
    async fn accept_io(
        &mut self,
        connection: NewConnection,
    ) -> Result<BoxedPeerIo, TransportError> {
        let hello = match connection {
            NewConnection::Plain(socket) => return Self::accept_plain(socket).await,
            NewConnection::Tls(socket) => PeerTls::read_hello(socket).await?,
            NewConnection::Enrollment(hello) => *hello,
        };

        let (io, caller) = self.state.tls.accept(hello).await?;
        self.caller = caller;
        Ok(Box::new(io))
    }

    /// Returns `true` if the connection can only be used for the join protocol.
    fn is_join_only(&self) -> bool {
        !matches!(self.caller, RemoteParty::Member(_))
    }

    fn certificate(&self) -> Option<&PresentedCertificate> {
        match &self.caller {
            RemoteParty::Member(certificate) => certificate.as_ref(),
            RemoteParty::Joining(_) | RemoteParty::Listed(_) => None,
        }
    }

    async fn accept_plain(socket: TcpStream) -> Result<BoxedPeerIo, TransportError> {
        let mut first = [0];
        if socket.peek(&mut first).await? == 0 {
            return Err(TransportError::ClosedDuringHandshake);
        }
        match first {
            // HTTP/2 begins with "PRI".
            [b'P'] => Ok(Box::new(socket)),
            [0x16] => Err(TransportError::UnexpectedTls),
            _ => Err(TransportError::UnknownProtocol),
        }
    }

    /// Accepts a call. Fails if the connection already had one, the call does not match the negotiated protocol, or the
    /// member has too many calls.
    fn accept(&self, call: AcceptedCall) -> Result<(), Reason> {
        let mut accepted = self.accepted.lock();
        if accepted.is_none() || self.is_join_only() != (call.1 == CallKind::Join) {
            return Err(Reason::Malformed);
        }
        self.state.inbound.lock().accept(self.number, call)?;
        let accepted = accepted.take().ok_or(Reason::Malformed)?;
        accepted.send(call).map_err(|_| Reason::Busy)
    }

    /// Returns the member named by the peer's certificate, if it is from the cluster CA.
    fn certified_member(&self) -> Option<MemberId> {
        self.certificate()?.member
    }

    /// Checks the handshake of a call, and returns the sender; `None` for a host without a cluster.
    fn check(&self, metadata: &MetadataMap, kind: CallKind) -> Result<Option<MemberId>, Status> {
        let hello = metadata
            .get_bin("kvorum-handshake-bin")
            .and_then(|hello| HandshakeRequest::decode(hello.to_bytes().ok()?).ok());
        // A missing handshake has protocol version 0, for which the check rejects it.
        let hello = hello.unwrap_or_default();
        let certified = self.certified_member();
        let identity = self.state.identity();
        let removed = self.state.removed.read().clone();
        let is_idle = self
            .state
            .local()
            .is_some_and(|own| own.is_awaiting_replacement);
        let checked = handshake::check(&hello, kind, identity, &removed).and_then(|from| {
            // A removed member must not gain access by omitting its ID from the handshake.
            let from = from.or(certified.filter(|id| removed.contains(id)));
            if certified.is_some() && from.is_some() && certified != from {
                return Err(Reason::Malformed);
            }
            // This includes requests, or a corrupt copy could have the healthy original replaced.
            if self.state.is_duplicate(&hello) {
                return Err(Reason::Duplicate);
            }
            if is_idle && kind != CallKind::Request {
                return Err(Reason::AwaitingReplacement);
            }

            self.accept((from.unwrap_or(MemberId(0)), kind))?;
            Ok(from)
        });

        // An unknown member of this cluster expects another one at this address, so this one may have been replaced.
        // If a member that awaits its replacement called back, the notice of its removal could reach its successor.
        let sender = MemberId(hello.from);
        let may_be_replaced = checked == Err(Reason::WrongMember)
            && !is_idle
            && certified.is_none_or(|certified| certified == sender)
            && self.state.peer(sender).is_none();
        if (checked.is_ok() || may_be_replaced)
            && matches!(kind, CallKind::Control | CallKind::Append)
        {
            self.state.learn(&hello);
        }

        checked.map_err(|reason| {
            let text = handshake::describe(reason, &hello, identity);
            let peer = MemberId(hello.from).to_string();
            let urls = hello.peer_urls.join(",");
            if reason != Reason::Starting && self.state.should_log(format!("{peer} {text}")) {
                let urls = &urls[..urls.floor_char_boundary(LOGGED_BYTES_MAX)];
                match reason {
                    // Scripts wait for this etcd log message.
                    Reason::WrongMember => tracing::warn!(
                        peer,
                        urls,
                        detail = text,
                        "ignored streaming request; ID mismatch"
                    ),
                    _ => tracing::warn!(
                        peer,
                        urls,
                        ?reason,
                        detail = text,
                        "rejected peer handshake"
                    ),
                }
            }

            let mut status = Status::permission_denied(text);
            let reason = MetadataValue::from(reason as i32);
            status.metadata_mut().insert("kvorum-rejection", reason);
            status
        })
    }

    /// Like [`check`](Self::check), for a call that only members may make.
    fn check_member(&self, metadata: &MetadataMap, kind: CallKind) -> Result<MemberId, Status> {
        let from = self.check(metadata, kind)?;
        from.ok_or_else(|| Status::permission_denied("only members may make this call"))
    }

    /// Receives messages for as long as the response stream is polled.
    fn receive(&self, request: Request<Streaming<PeerMessage>>, kind: CallKind) -> Pongs {
        let from = self.check_member(request.metadata(), kind)?;
        let ticks = ping_ticks(idle_timeout(&self.state, kind));
        let position = matches!(kind, CallKind::Control).then(FeedPosition::default);
        let mut previous = PreviousMessage::default();
        let messages = request
            .into_inner()
            .map_ok(move |message| previous.expand(message));
        let receiver = (self.state.clone(), messages, ticks, position);
        let pongs = stream::unfold(receiver, move |mut receiver| async move {
            let (state, messages, ticks, position) = &mut receiver;
            let mut pong = next_pong(state, from, messages, ticks).await?;
            if let (Ok(pong), Some(position)) = (&mut pong, position) {
                pong.history = state.history.encode_new(position);
                let progress = state.progress();
                pong.leader = progress.leader;
                pong.log_wait_ms = progress.log_wait.as_millis().try_into().unwrap_or(u64::MAX);
                pong.is_disk_full = progress.is_disk_full;
                pong.resources = state.local().and_then(|local| (local.resources)());
                pong.unix_ms = Some(Timestamp::now().unix_ms());
            }

            Some((pong, receiver))
        });

        // Only the first pong has the fields that never change.
        let mut run_id = self.state.identity().map(|own| own.run_id);
        let level_max = supported_levels().offered(self.state.options.feature_level_limit);
        let pongs = pongs.map(move |mut pong| {
            if let (Ok(pong), Some(run_id)) = (&mut pong, run_id.take()) {
                pong.server_version = SERVER_VERSION.into();
                pong.feature_level_max = level_max.0;
                pong.run_id = run_id;
            }
            pong
        });
        Ok(Response::new(pongs.boxed()))
    }
}

type ResponseStream<T> = BoxStream<'static, Result<T, Status>>;
type Pongs = Result<Response<ResponseStream<PeerPong>>, Status>;

/// Forwards messages until there is a pong to send: the echo of a ping, or a periodic keep-alive. Echoes alone are not
/// enough, because a ping may be queued behind large messages.
async fn next_pong(
    state: &TransportState,
    from: MemberId,
    messages: &mut (impl Stream<Item = Result<PeerMessage, Status>> + Unpin),
    ticks: &mut Interval,
) -> Option<Result<PeerPong, Status>> {
    let pong = |is_echo| PeerPong {
        is_echo,
        applied: state.progress().applied,
        ..PeerPong::default()
    };
    loop {
        let received = tokio::select! {
            biased;
            received = messages.next() => received,
            _ = ticks.tick() => return Some(Ok(pong(false))),
        };
        let message = match received? {
            Ok(PeerMessage { body: None }) => {
                // No keep-alive is needed while the pings arrive on time.
                ticks.reset_after(ticks.period() * 3 / 2);
                return Some(Ok(pong(true)));
            }
            Ok(message) => message,
            Err(status) => {
                // A lost connection does not count as a receive failure.
                let lost = [Code::Unknown, Code::Unavailable, Code::Cancelled];
                if !lost.contains(&status.code()) {
                    let failures = &state.metrics.received_failures;
                    failures.with_label_values(&label(from)).inc();
                    let peer = from.to_string();
                    let error = describe(&status);
                    tracing::warn!(peer, error, "failed to read from peer");
                }

                return Some(Err(status));
            }
        };
        state.notify(PeerEvent::Message { from, message });
    }
}

fn idle_timeout(state: &TransportState, kind: CallKind) -> Duration {
    match kind {
        CallKind::Control => state.stream_timeout(PeerChannel::Control),
        CallKind::Append => state.stream_timeout(PeerChannel::Append),
        _ => state.idle_timeout().max(IDLE_TIMEOUT),
    }
}

/// Counts the bytes received from a peer and returns once the connection has been idle for too long. Counts ticks
/// instead of elapsed time, so that a pause of this process is not mistaken for an unresponsive peer.
async fn wait_idle(
    state: &TransportState,
    from: MemberId,
    kind: CallKind,
    received: &AtomicU64,
) -> TransportError {
    let limit = idle_timeout(state, kind);
    let total = state.metrics.received_bytes.with_label_values(&label(from));
    let mut ticks = ping_ticks(limit);
    let mut idle_ticks = 0;
    while idle_ticks <= PINGS {
        ticks.tick().await;
        let bytes = received.swap(0, Ordering::Relaxed);
        total.inc_by(bytes);
        idle_ticks = if bytes == 0 { idle_ticks + 1 } else { 0 };
    }

    TransportError::Unresponsive(limit)
}

#[tonic::async_trait]
impl PeerTransport for PeerService {
    type ControlStream = ResponseStream<PeerPong>;
    type AppendStream = ResponseStream<PeerPong>;
    type SnapshotStream = ResponseStream<SnapshotProgress>;

    async fn control(&self, request: Request<Streaming<PeerMessage>>) -> Pongs {
        self.receive(request, CallKind::Control)
    }

    async fn append(&self, request: Request<Streaming<PeerMessage>>) -> Pongs {
        self.receive(request, CallKind::Append)
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<SnapshotPart>>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        let from = self.check_member(request.metadata(), CallKind::Snapshot)?;
        let state = self.state.clone();
        let progress = snapshot::receive(state, from, request.into_inner());
        Ok(Response::new(progress.boxed()))
    }

    async fn request(
        &self,
        request: Request<PeerRequest>,
    ) -> Result<Response<PeerResponse>, Status> {
        let from = self.check(request.metadata(), CallKind::Request)?;
        let request = request.into_inner();
        if let Some(RequestBody::Rival(request)) = &request.request
            && let Some(sender) = self.certified_member()
        {
            let response = rpc::handle_rival(&self.state, request.clone(), sender);
            return response.await.map(Response::new);
        }

        let certified = from.is_some() && self.certified_member().is_some();
        let response = rpc::handle_request(&self.state, from, certified, request);
        Ok(Response::new(response.await))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let accepted = self.accept((MemberId(0), CallKind::Join));
        accepted
            .map_err(|_| Status::permission_denied("this connection cannot be used to join"))?;

        let origin = JoinOrigin {
            address: self.remote,
            is_client_port: self.is_client_port,
            certificate: match &self.caller {
                RemoteParty::Joining(certificate) => certificate.clone(),
                RemoteParty::Member(_) | RemoteParty::Listed(_) => None,
            },
        };
        let response = rpc::handle_join(&self.state, request.into_inner(), origin);
        response.await.map(Response::new)
    }

    async fn formation(
        &self,
        request: Request<FormationRequest>,
    ) -> Result<Response<FormationResponse>, Status> {
        let (RemoteParty::Listed(options), Ok(())) =
            (&self.caller, self.accept((MemberId(0), CallKind::Join)))
        else {
            return Err(Status::permission_denied(
                "this call requires the bootstrap secret",
            ));
        };

        let request = request.into_inner();
        let response = rpc::handle_formation(&self.state, request, self.remote, options.clone());
        response.await.map(Response::new)
    }
}
