//! Connections from other members and joining machines: few at a time before their call, and each only for a while.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt as _};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kvorum_core::MemberId;
use kvorum_core::feature_level::SupportedLevels;
use kvorum_proto::kvorumpb::{
    HandshakeRejection as Reason, HandshakeRequest, JoinRequest, JoinResponse, PeerMessage,
    PeerPong, PeerRequest, PeerResponse, SnapshotPart, SnapshotProgress,
};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::{Instant, Interval, timeout_at};
use tokio_rustls::StartHandshake;
use tokio_util::io::InspectReader;
use tokio_util::task::AbortOnDropHandle;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Request, Response, Status, Streaming};
use tower::ServiceExt as _;

use super::connection::{BoxedPeerIo, MESSAGE_BYTES_MAX, describe};
use super::generated::peer_transport_server::{PeerTransport, PeerTransportServer};
use super::handshake::{self, CallKind, SERVER_VERSION};
use super::metrics::label;
use super::outbound::{PINGS, ping_ticks};
use super::tls::{Caller, PeerTls, PresentedCertificate, wait_revoked};
use super::transport_state::TransportState;
use super::{PeerEvent, rpc, snapshot};
use crate::clocks::monotonic::system_unix_ms;
use crate::net::connection_info::address_prefix;
use crate::net::stream_socket::{Acceptor, set_nodelay};

/// Maximum number of connections of strangers: those without an accepted call, and those of joining machines.
const PENDING_MAX: usize = 64;
/// Maximum number of calls of one kind from one member, without message streams.
const CALLS_MAX: usize = 8;
/// Longest message of a joining machine.
const JOIN_BYTES_MAX: usize = 64 << 10;
/// Longest request. tonic reads it before its handshake is checked, so any stranger can make a member allocate this much.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// Longest text of a stranger in the log.
const LOGGED_BYTES_MAX: usize = 256;
/// Silence after which a connection without a message stream is closed.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Unread bytes of a connection, and longest HTTP/2 frame. Each frame is written by itself, so that a batch of messages
/// should fit into one.
const WINDOW_BYTES: u32 = 16 << 20;
const FRAME_BYTES: u32 = 1 << 20;
/// Pause if no connection can be accepted, as when there are no file descriptors left.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Call on a connection. The member is 0 if it is unknown.
type AcceptedCall = (MemberId, CallKind);

struct InboundConnection {
    number: u64,
    /// Address of the other side, or its IPv6 network.
    source: IpAddr,
    /// `None` until a call was accepted.
    call: Option<AcceptedCall>,
    task: AbortHandle,
}

impl InboundConnection {
    fn is_stranger(&self) -> bool {
        self.call.is_none_or(|(_, kind)| kind == CallKind::Join)
    }
}

/// Open connections, oldest first.
#[derive(Default)]
pub(crate) struct InboundConnections {
    opened: u64,
    open: Vec<InboundConnection>,
}

impl InboundConnections {
    /// Adds a connection. If there are too many of strangers, the address with the most loses its oldest one: members make
    /// their call at once, and a flood from elsewhere does not interrupt them.
    fn open(&mut self, from: IpAddr, serve: impl FnOnce(u64) -> AbortHandle) {
        self.open.retain(|other| !other.task.is_finished());
        let strangers = self.open.iter().enumerate();
        let strangers = strangers.filter(|(_, other)| other.is_stranger());
        let mut counts = BTreeMap::<IpAddr, usize>::new();
        for (_, other) in strangers.clone() {
            *counts.entry(other.source).or_default() += 1;
        }

        if counts.values().sum::<usize>() >= PENDING_MAX
            && let Some((index, _)) =
                strangers.min_by_key(|(_, other)| Reverse(counts.get(&other.source)))
        {
            self.open.remove(index).task.abort();
        }

        self.opened += 1;
        self.open.push(InboundConnection {
            number: self.opened,
            source: address_prefix(from),
            call: None,
            task: serve(self.opened),
        });
    }

    /// Accepts the call of a connection. A message stream replaces the member's previous one.
    fn accept(&mut self, number: u64, call: AcceptedCall) -> Result<(), Reason> {
        let is_same = |other: &&InboundConnection| other.call == Some(call);
        let others = self.open.iter().filter(is_same);
        let others = others.filter(|other| !other.task.is_finished());
        match call.1 {
            CallKind::Control | CallKind::Append => others.for_each(|other| other.task.abort()),
            // Limited as strangers: if the last one were refused, anybody could keep all machines out.
            CallKind::Join => {}
            _ if others.count() >= CALLS_MAX => return Err(Reason::Busy),
            _ => {}
        }

        let own = self.open.iter_mut().find(|other| other.number == number);
        own.ok_or(Reason::Busy)?.call = Some(call);
        Ok(())
    }

    pub(crate) fn close_removed(&mut self, removed: &BTreeSet<MemberId>) {
        for connection in &self.open {
            if connection
                .call
                .is_some_and(|(from, _)| removed.contains(&from))
            {
                connection.task.abort();
            }
        }
    }
}

/// Accepts connections for as long as the runtime runs.
pub(crate) async fn accept(state: Arc<TransportState>, listener: Acceptor, is_tls: bool) {
    loop {
        let accepted = listener.accept().await.and_then(|(socket, remote)| {
            // The thread of the message streams polls the socket.
            let _context = state.runtime.enter();
            Ok((TcpStream::from_std(socket)?, remote))
        });
        match accepted {
            Ok((socket, remote)) if is_tls => serve(&state, NewConnection::Tls(socket), remote),
            Ok((socket, remote)) => serve(&state, NewConnection::Plain(socket), remote),
            Err(error) => {
                tracing::warn!(%error, "cannot accept a peer connection");
                tokio::time::sleep(RETRY_AFTER).await;
            }
        }
    }
}

/// Connection before its handshake.
pub(super) enum NewConnection {
    Plain(TcpStream),
    Tls(TcpStream),
    /// Accepted on the client port, and has asked for the join protocol.
    Enrollment(Box<StartHandshake<TcpStream>>),
}

/// Serves a connection in a task of the current runtime.
pub(super) fn serve(state: &Arc<TransportState>, connection: NewConnection, remote: SocketAddr) {
    let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
    state.inbound.lock().open(remote.ip(), |number| {
        let service = PeerService {
            state: state.clone(),
            number,
            remote,
            caller: Caller::Member(None),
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
    caller: Caller,
    is_client_port: bool,
    /// Receives the call; `None` once there was one.
    accepted: Mutex<Option<oneshot::Sender<AcceptedCall>>>,
}

impl PeerService {
    /// Accepts TLS in this thread, and serves a member in that of the message streams.
    async fn serve(mut self, connection: NewConnection) {
        let state = self.state.clone();
        let remote = self.remote;
        let deadline = Instant::now() + state.handshake_limit();
        let accepted = timeout_at(deadline, self.accept_io(connection)).await;
        let served = match accepted.unwrap_or_else(|_| Err(late())) {
            Ok(io) if self.joins() => self.serve_call(io, deadline).await,
            Ok(io) => {
                let serving = state.runtime.spawn(self.serve_call(io, deadline));
                // An error means that this member stops.
                AbortOnDropHandle::new(serving).await.unwrap_or(Ok(()))
            }
            Err(reason) => Err(reason),
        };
        if let Err(reason) = served
            && state.should_log(format!("{} {reason}", remote.ip()))
        {
            tracing::warn!(%remote, reason, "rejected connection on peer endpoint");
        }
    }

    /// Serves the only call of a connection. The error is a reason for which there was none.
    async fn serve_call(self, io: BoxedPeerIo, deadline: Instant) -> Result<(), String> {
        let state = self.state.clone();
        let received = Arc::new(AtomicU64::new(0));
        let counter = received.clone();
        let io = InspectReader::new(io, move |bytes: &[u8]| {
            counter.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        });
        let (accepted, call) = oneshot::channel();
        *self.accepted.lock() = Some(accepted);

        let certificate = self.certificate().cloned();
        let joins = self.joins();
        let server = PeerTransportServer::new(self);
        let service = service_fn(move |request: http::Request<Incoming>| {
            let bytes_max = match request.uri().path().rsplit('/').next() {
                _ if joins => JOIN_BYTES_MAX,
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
            ended = &mut http => return ended.map_err(|error| describe(&error)),
            Ok(call) = call => call,
            () = tokio::time::sleep_until(deadline) => return Err(late()),
        };

        // The connection ends with its call.
        http.as_mut().graceful_shutdown();
        let reason = tokio::select! {
            ended = http => ended.err().map(|error| describe(&error)),
            reason = wait_silence(&state, from, kind, &received) => Some(reason),
            reason = wait_revoked(certificate.as_ref()) => Some(reason),
        };

        let peer = format!("{:x}", from.0);
        tracing::debug!(peer, ?kind, reason, "a connection from a peer has ended");
        Ok(())
    }

    /// Accepts TLS and checks the protocol.
    async fn accept_io(&mut self, connection: NewConnection) -> Result<BoxedPeerIo, String> {
        let hello = match connection {
            NewConnection::Plain(socket) => return Self::accept_plain(socket).await,
            NewConnection::Tls(socket) => {
                set_nodelay(&socket).map_err(|error| error.to_string())?;
                PeerTls::read_hello(socket).await?
            }
            NewConnection::Enrollment(hello) => *hello,
        };

        let (io, caller) = self.state.tls.accept(hello).await?;
        self.caller = caller;
        Ok(Box::new(io))
    }

    /// Returns `true` if the connection can only be used for the join protocol.
    fn joins(&self) -> bool {
        matches!(self.caller, Caller::Joining(_))
    }

    fn certificate(&self) -> Option<&PresentedCertificate> {
        match &self.caller {
            Caller::Member(certificate) => certificate.as_ref(),
            Caller::Joining(_) => None,
        }
    }

    async fn accept_plain(socket: TcpStream) -> Result<BoxedPeerIo, String> {
        let failed = |error: std::io::Error| error.to_string();
        set_nodelay(&socket).map_err(failed)?;
        let mut first = [0];
        socket.peek(&mut first).await.map_err(failed)?;
        match first {
            // HTTP/2 begins with "PRI".
            [b'P'] => Ok(Box::new(socket)),
            [0x16] => Err("it uses TLS, and this peer address is plain HTTP".into()),
            _ => Err("it is no member: something else uses the peer address".into()),
        }
    }

    /// Accepts the call, unless it is the second one, the machine may only join, or the member has too many.
    fn accept(&self, call: AcceptedCall) -> Result<(), Reason> {
        let mut accepted = self.accepted.lock();
        if accepted.is_none() || self.joins() != (call.1 == CallKind::Join) {
            return Err(Reason::Malformed);
        }
        self.state.inbound.lock().accept(self.number, call)?;
        let accepted = accepted.take().ok_or(Reason::Malformed)?;
        accepted.send(call).map_err(|_| Reason::Busy)
    }

    /// Returns the member that a certificate of the cluster's own CA names.
    fn certified_member(&self) -> Option<MemberId> {
        self.certificate()?.member
    }

    /// Checks the handshake of a call, and returns the sender; `None` for a machine without a cluster.
    fn check(&self, metadata: &MetadataMap, kind: CallKind) -> Result<Option<MemberId>, Status> {
        let hello = metadata.get_bin("kvorum-handshake-bin");
        let hello = hello.and_then(|hello| HandshakeRequest::decode(hello.to_bytes().ok()?).ok());
        let hello = hello.unwrap_or_default();
        let certified = self.certified_member();
        let identity = self.state.identity();
        let removed = self.state.removed.read().clone();
        let checked = handshake::check(&hello, kind, identity, &removed).and_then(|from| {
            // A removed member that does not say who it is gets no more than one that does.
            let from = from.or(certified.filter(|id| removed.contains(id)));
            if certified.is_some() && from.is_some() && certified != from {
                return Err(Reason::Malformed);
            }
            if kind != CallKind::Request && self.state.is_duplicate(&hello) {
                return Err(Reason::Duplicate);
            }

            self.accept((from.unwrap_or_default(), kind))?;
            Ok(from)
        });
        if checked.is_ok() && matches!(kind, CallKind::Control | CallKind::Append) {
            self.state.learn(&hello);
        }

        checked.map_err(|reason| {
            let text = handshake::describe(reason, &hello, identity);
            let from = format!("{:x}", hello.from);
            let urls = hello.peer_urls.join(",");
            if reason != Reason::Starting && self.state.should_log(format!("{from} {text}")) {
                let urls = &urls[..urls.floor_char_boundary(LOGGED_BYTES_MAX)];
                match reason {
                    // etcd's text, for which scripts wait.
                    Reason::WrongMember => tracing::warn!(
                        from,
                        urls,
                        detail = text,
                        "ignored streaming request; ID mismatch"
                    ),
                    _ => tracing::warn!(from, urls, ?reason, "refused a peer, and told it: {text}"),
                }
            }

            let mut status = Status::permission_denied(text);
            let reason = MetadataValue::from(reason as i32);
            status.metadata_mut().insert("kvorum-rejection", reason);
            status
        })
    }

    /// Receives messages while the response is read.
    fn receive(&self, request: Request<Streaming<PeerMessage>>, kind: CallKind) -> Pongs {
        let from = self.check(request.metadata(), kind)?.unwrap_or_default();
        let ticks = ping_ticks(self.state.silence_limit());
        let receiver = (self.state.clone(), request.into_inner(), ticks);
        let pongs = stream::unfold(receiver, move |mut receiver| async move {
            let (state, messages, ticks) = &mut receiver;
            let pong = next_pong(state, from, messages, ticks).await?;
            Some((pong, receiver))
        });
        Ok(Response::new(pongs.boxed()))
    }
}

fn late() -> String {
    "it did not complete the handshake in time".to_owned()
}

type ResponseStream<T> = BoxStream<'static, Result<T, Status>>;
type Pongs = Result<Response<ResponseStream<PeerPong>>, Status>;

/// Passes messages on until there is something to send: the echo of a ping, or a sign of life. The echo alone would not
/// do, as a ping may wait behind large messages.
async fn next_pong(
    state: &TransportState,
    from: MemberId,
    messages: &mut Streaming<PeerMessage>,
    ticks: &mut Interval,
) -> Option<Result<PeerPong, Status>> {
    let pong = |is_echo| PeerPong {
        is_echo,
        applied: state.progress().applied,
        server_version: SERVER_VERSION.into(),
        feature_level_min: SupportedLevels::THIS_BUILD.min.0,
        feature_level_max: SupportedLevels::THIS_BUILD.max.0,
        unix_ms: Some(system_unix_ms()),
        boot: state.identity().unwrap_or_default().boot,
    };
    loop {
        let received = tokio::select! {
            biased;
            received = messages.message() => received,
            _ = ticks.tick() => return Some(Ok(pong(false))),
        };
        let message = match received.transpose()? {
            Ok(PeerMessage { body: None }) => return Some(Ok(pong(true))),
            Ok(message) => message,
            Err(status) => {
                // A lost connection is nothing unreadable.
                let lost = [Code::Unknown, Code::Unavailable, Code::Cancelled];
                if !lost.contains(&status.code()) {
                    let failures = &state.metrics.received_failures;
                    failures.with_label_values(&label(from)).inc();
                    let peer = format!("{:x}", from.0);
                    let error = describe(&status);
                    tracing::warn!(peer, error, "a peer's connection is unreadable");
                }

                return Some(Err(status));
            }
        };
        state.notify(PeerEvent::Message { from, message });
    }
}

/// Counts the bytes from a peer, and returns the reason once none have come for too long. Counts ticks rather than time:
/// a process that was stopped has not listened, and must not take that for silence.
async fn wait_silence(
    state: &TransportState,
    from: MemberId,
    kind: CallKind,
    received: &AtomicU64,
) -> String {
    let limit = match kind {
        CallKind::Control | CallKind::Append => state.silence_limit(),
        _ => state.silence_limit().max(SILENCE_MAX),
    };
    let total = state.metrics.received_bytes.with_label_values(&label(from));
    let mut ticks = ping_ticks(limit);
    let mut silent_ticks = 0;
    while silent_ticks <= PINGS {
        ticks.tick().await;
        let bytes = received.swap(0, Ordering::Relaxed);
        total.inc_by(bytes);
        silent_ticks = if bytes == 0 { silent_ticks + 1 } else { 0 };
    }

    format!("nothing came for {} ms", limit.as_millis())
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
        let from = self.check(request.metadata(), CallKind::Snapshot)?;
        let state = self.state.clone();
        let from = from.unwrap_or_default();
        let progress = snapshot::receive(state, from, request.into_inner());
        Ok(Response::new(progress.boxed()))
    }

    async fn request(
        &self,
        request: Request<PeerRequest>,
    ) -> Result<Response<PeerResponse>, Status> {
        let from = self.check(request.metadata(), CallKind::Request)?;
        let certified = from.is_some() && self.certified_member().is_some();
        let response = rpc::answer(&self.state, from, certified, request.into_inner());
        Ok(Response::new(response.await))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let accepted = self.accept((MemberId(0), CallKind::Join));
        accepted
            .map_err(|_| Status::permission_denied("this connection cannot be used to join"))?;

        let origin = rpc::JoinOrigin {
            address: self.remote,
            is_client_port: self.is_client_port,
            certificate: match &self.caller {
                Caller::Joining(serial) => serial.clone(),
                Caller::Member(_) => None,
            },
        };
        let response = rpc::answer_join(&self.state, request.into_inner(), origin);
        response.await.map(Response::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Registry with connections whose tasks run until they are aborted.
    #[derive(Default)]
    struct Registry {
        inbound: InboundConnections,
        tasks: Vec<tokio::task::JoinHandle<()>>,
    }

    impl Registry {
        fn open(&mut self) -> u64 {
            self.open_from(1)
        }

        fn open_from(&mut self, host: u8) -> u64 {
            let task = tokio::spawn(std::future::pending());
            self.inbound
                .open([192, 0, 2, host].into(), |_| task.abort_handle());
            self.tasks.push(task);
            self.tasks.len() as u64
        }

        fn call(&mut self, from: u64, kind: CallKind) -> Result<(), Reason> {
            let number = self.open();
            self.inbound.accept(number, (MemberId(from), kind))
        }

        /// Returns the indexes of the connections that were closed.
        async fn closed(&self) -> Vec<usize> {
            tokio::task::yield_now().await;
            let is_closed = |index: &usize| self.tasks[*index].is_finished();
            (0..self.tasks.len()).filter(is_closed).collect()
        }
    }

    #[tokio::test]
    async fn a_message_stream_replaces_the_previous_one() {
        let mut registry = Registry::default();
        for (from, kind) in [
            (1, CallKind::Append),
            (1, CallKind::Control),
            (2, CallKind::Append),
        ] {
            registry.call(from, kind).expect("accepted");
        }

        assert_eq!(registry.closed().await, [0; 0]);
        registry.call(1, CallKind::Append).expect("accepted");
        assert_eq!(registry.closed().await, [0]);

        registry.inbound.close_removed(&[MemberId(1)].into());
        assert_eq!(registry.closed().await, [0, 1, 3]);
    }

    #[tokio::test]
    async fn requests_are_limited_by_member() {
        let mut registry = Registry::default();
        for _ in 0..CALLS_MAX {
            registry.call(1, CallKind::Request).expect("accepted");
        }

        assert_eq!(registry.call(1, CallKind::Request), Err(Reason::Busy));
        registry.call(1, CallKind::Append).expect("accepted");
        registry.call(2, CallKind::Request).expect("accepted");
        registry.tasks[0].abort();
        registry.closed().await;
        registry.call(1, CallKind::Request).expect("one has ended");
    }

    #[tokio::test]
    async fn a_crowd_of_strangers_closes_its_own_oldest() {
        let mut registry = Registry::default();
        registry.call(1, CallKind::Append).expect("accepted");
        registry.open_from(2);
        for _ in 0..PENDING_MAX / 2 {
            registry.call(0, CallKind::Join).expect("accepted");
            registry.open();
        }
        registry.call(0, CallKind::Join).expect("there is room");
        assert_eq!(registry.closed().await, [2, 3]);
    }
}
