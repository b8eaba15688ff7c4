//! Accepted connection: detects TLS by the first byte and HTTP/2 or HTTP/1 by the preface, each within a timeout.

use std::io::{self, Cursor};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use bytes::{Bytes, BytesMut};
use kvorum_member::{ConnectionProgress, MemoryReservation};
use kvorum_net::{ConnectionSlot, stream_socket};
use kvorum_pki::Serial;
use kvorum_pki::tls::{describe_io_error, with_ended_chain};
use kvorum_telemetry::clients::instances::{ErrorCause, InstanceId, UnidentifiedReason};
use rustls::server::Acceptor;
use rustls_pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::LazyConfigAcceptor;

use crate::access::cert_connections::CertConnections;
use crate::access::client_identity::ClientIdentity;
use crate::connection::calls::CallExecutor;
use crate::connection::info::ConnectionInfo;
use crate::context::IoContext;
use crate::limits::client::{ClientKey, ClientLimiter};
use crate::limits::paced_reads::PacedReads;
use crate::limits::small_calls::SmallCalls;
use crate::limits::unread_responses::UnreadResponses;
use crate::listener::acceptor::HANDSHAKE_BYTES;
use crate::listener::charged_writes::ChargedWrites;
use crate::listener::handshake_failure::{reason_of_certificate, reason_of_handshake};
use crate::listener::rejection_log::RejectionLog;
use crate::listener::{http1, http2, https_redirect};
use crate::log_limit::LogLimit;
use crate::options::{ListenerConfig, ListenerScope, ServerOptions};
use crate::shutdown::ShutdownSignal;

/// First byte of a TLS record that carries a handshake.
const TLS_HANDSHAKE: u8 = 0x16;
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Maximum time for which a connection is held until the member is ready. gRPC clients reconnect after 20 s.
const HOLD_TIMEOUT: Duration = Duration::from_secs(60);
/// Time after which a connection is closed if the pool cannot keep it.
const BRIEF_LIFETIME: Duration = Duration::from_secs(1);
/// Maximum size of the frames that are read from a held connection.
const HELD_BYTES_MAX: usize = 4096;
/// Memory of a connection without open calls, in bytes. Most of it is buffers of HTTP/2 and TLS.
const CONNECTION_BYTES: usize = 40 * 1024;

/// State shared by the connections of one thread.
pub(crate) struct ConnectionContext {
    pub(crate) options: Arc<ServerOptions>,
    pub(crate) cert_connections: Rc<CertConnections>,
    pub(crate) service: Service,
    /// Log of rejected connections.
    pub(crate) rejection_log: RejectionLog,
    pub(crate) stall_log: LogLimit,
}

/// Service of all connections of one thread.
pub(crate) enum Service {
    /// etcd's API and the HTTP endpoints.
    Api(Rc<IoContext>),
    /// Any service over HTTP/1, such as the console.
    Router(Router),
}

/// Client of a connection.
struct ConnectedClient {
    remote: SocketAddr,
    /// Local address that the client connected to.
    reached: IpAddr,
    is_tls: bool,
    identity: ClientIdentity,
    /// `None` on the Unix socket.
    slot: Option<ConnectionSlot>,
    progress: Arc<ConnectionProgress>,
}

/// Serves one connection until it ends.
pub(crate) async fn serve(
    cx: Rc<ConnectionContext>,
    socket: TcpStream,
    config: Arc<ListenerConfig>,
    slot: ConnectionSlot,
    stop: ShutdownSignal,
) {
    // Without an address the client has disconnected.
    let Ok((remote, local)) = stream_socket::addresses(&socket) else {
        return;
    };
    let served = tokio::select! {
        biased;
        served = serve_socket(&cx, socket, (remote, local), &config, &slot, stop) => served,
        () = slot.evicted() => {
            Err(reject(&cx, &config, remote, "unauthenticated connection limit reached"))
        }
    };
    if let Err(error) = served {
        tracing::debug!(%remote, %error, "connection ended");
    }
}

/// Serves one connection of the Unix socket until it ends.
pub(crate) async fn serve_local(
    cx: Rc<ConnectionContext>,
    socket: UnixStream,
    stop: ShutdownSignal,
) {
    let Service::Api(api) = &cx.service else {
        return;
    };
    let Some(name) = kvorum_member::local_administrator(&socket, &api.handle.identity().name)
    else {
        return;
    };

    let config = ListenerConfig {
        tls: None,
        allow_plaintext: true,
        scope: ListenerScope::Client,
        is_loopback: true,
    };

    let client = ConnectedClient {
        remote: (Ipv4Addr::LOCALHOST, 0).into(),
        reached: Ipv4Addr::LOCALHOST.into(),
        is_tls: false,
        identity: ClientIdentity::local_admin(name),
        slot: None,
        progress: ConnectionProgress::new(),
    };
    if let Err(error) = serve_protocol(&cx, &config, client, socket, stop).await {
        tracing::debug!(%error, "local connection ended");
    }
}

async fn serve_socket(
    cx: &ConnectionContext,
    socket: TcpStream,
    (remote, local): (SocketAddr, SocketAddr),
    config: &ListenerConfig,
    slot: &ConnectionSlot,
    mut stop: ShutdownSignal,
) -> io::Result<()> {
    let deadline = Instant::now() + cx.options.handshake_timeout;
    let mut first = [0];
    if setup_step(deadline, &mut stop, socket.peek(&mut first)).await? == 0 {
        return Ok(());
    }

    // A TCP health probe sends nothing, so it has ended above, and is not listed.
    let record = |chain: Option<&[CertificateDer<'static>]>, reason| {
        record_rejection(cx, config, remote.ip(), chain, reason);
    };

    let is_tls = first == [TLS_HANDSHAKE];
    let mut client = ConnectedClient {
        remote,
        reached: local.ip(),
        is_tls,
        identity: ClientIdentity::Anonymous,
        slot: Some(slot.clone()),
        progress: ConnectionProgress::new(),
    };

    match &config.tls {
        Some(tls) if is_tls => {
            let handshake_error = |error: io::Error, chain| {
                if let Some(reason) = reason_of_handshake(&error) {
                    record(chain, reason);
                }

                let cause = error.get_ref();
                if cause.is_some_and(|cause| cause.is::<rustls::Error>()) {
                    reject(cx, config, remote, &describe_io_error(&error))
                } else {
                    // Clients that only disconnect, such as port probes, are not logged.
                    error
                }
            };

            let reserving = reserve_handshake(cx, config, remote.ip());
            let memory = setup_step(deadline, &mut stop, reserving).await?;
            let hello = LazyConfigAcceptor::new(Acceptor::default(), socket);
            let hello = setup_step(deadline, &mut stop, hello)
                .await
                .map_err(|error| handshake_error(error, None))?;
            let hello = match &cx.service {
                Service::Api(api)
                    if config.scope == ListenerScope::Client
                        && cx.cert_connections.has_cluster_ca() =>
                {
                    api.handle.transport().take_enrollment(hello, remote)
                }
                _ => Some(hello),
            };
            let Some(hello) = hello else { return Ok(()) };

            let accepting = hello.into_stream(Arc::clone(&tls.borrow()));
            let (stream, ended) =
                with_ended_chain(setup_step(deadline, &mut stop, accepting)).await;
            let stream = stream.map_err(|error| handshake_error(error, ended.as_deref()))?;
            drop(memory);

            let chain = stream.get_ref().1.peer_certificates();
            let identifying = async { Ok(cx.cert_connections.identify(chain, remote.ip()).await) };
            let identified = setup_step(deadline, &mut stop, identifying).await?;
            client.identity = identified.map_err(|reason| {
                record(chain, reason_of_certificate(&reason));
                reject(cx, config, remote, &reason.to_string())
            })?;

            // Boxed, because each future from here on has room for its own copy.
            serve_protocol(cx, config, client, Box::new(stream), stop).await
        }
        _ if !is_tls && config.allow_plaintext => {
            serve_protocol(cx, config, client, socket, stop).await
        }
        Some(_) if config.scope == ListenerScope::Console => {
            let router = https_redirect::router();
            http1::serve_router(
                router,
                (client.info(), client.slot, client.progress),
                socket,
                &cx.options,
                &client.identity,
                stop,
            )
            .await
        }
        _ => {
            // Resets the connection, so that the client fails immediately and not after a timeout.
            socket.set_zero_linger()?;
            let reason = if is_tls {
                record(None, UnidentifiedReason::UnexpectedTls);
                "client uses TLS, but this listener has no certificate"
            } else {
                record(None, UnidentifiedReason::NoTls);
                "client does not use TLS, but this listener requires it"
            };
            Err(reject(cx, config, remote, reason))
        }
    }
}

/// Waits for the memory of a TLS handshake on a client listener.
async fn reserve_handshake(
    cx: &ConnectionContext,
    config: &ListenerConfig,
    from: IpAddr,
) -> io::Result<Option<(MemoryReservation, Arc<ClientLimiter>)>> {
    let (Service::Api(api), ListenerScope::Client | ListenerScope::Http) =
        (&cx.service, config.scope)
    else {
        return Ok(None);
    };

    let key = ClientKey::new(&ClientIdentity::Anonymous, from);
    // All handshakes from an address share its account for as long as one of them keeps the limiter.
    let limiter = api.limiters.handshakes.get(key);
    let reserved = Arc::clone(&limiter.memory).reserve_exact(HANDSHAKE_BYTES);
    Ok(Some((reserved.await.map_err(io::Error::other)?, limiter)))
}

/// Serves a connection to the API, and charges its client for it. Probes and administrators get through even if the pool
/// is full.
async fn serve_api(
    cx: &ConnectionContext,
    api: &Rc<IoContext>,
    info: ConnectionInfo,
    (socket, read_ahead): (impl AsyncRead + AsyncWrite + Unpin + Send + 'static, Bytes),
    mut stop: ShutdownSignal,
) -> io::Result<()> {
    let is_free =
        info.scope == ListenerScope::Metrics || info.identity.is_administrator(&api.handle);
    let memory = if is_free {
        Ok(None)
    } else {
        api.hold_memory(&info, CONNECTION_BYTES).await.map(Some)
    };

    // A probe on the client port looks like any client until it has sent its request. So a connection that may not stay is
    // still served for a moment, with the memory of a request. Its streams are rejected, as they would stay too.
    let is_brief = memory.is_err();
    let (end, ended) = ShutdownSignal::new();
    let mut _reservation = None;
    if is_brief {
        if let Some(from) = info.from {
            cx.rejection_log.log(from, "memory limit reached");
        }
        let reserved = Arc::clone(&info.limiter.memory).try_reserve_exact(CONNECTION_BYTES);
        _reservation = Some(reserved.ok_or(io::ErrorKind::OutOfMemory)?);
        stop = ended;
    }

    let mut socket = ChargedWrites::new(socket, info.limiter.memory.stream_buffers());
    let mut served = pin!(async {
        if read_ahead != HTTP2_PREFACE {
            return http1::serve_gateway(Rc::clone(api), info, rewind(socket, read_ahead), stop)
                .await;
        }

        let deadline = Instant::now() + HOLD_TIMEOUT;
        let read_ahead = setup_step(deadline, &mut stop, hold(api, is_brief, &mut socket)).await?;
        let socket = PacedReads::new(socket, info.small_calls.clone());
        http2::serve(Rc::clone(api), info, socket, read_ahead, stop).await
    });
    if !is_brief {
        return served.await;
    }

    if let Ok(closed) = timeout(BRIEF_LIFETIME, &mut served).await {
        return closed;
    }
    end.send_replace(true);
    timeout(api.options.drain_timeout, served).await?
}

/// Puts bytes that were read back in front of a socket.
fn rewind(
    socket: impl AsyncRead + AsyncWrite + Send,
    read_ahead: Bytes,
) -> impl AsyncRead + AsyncWrite + Unpin + Send {
    let (reader, writer) = tokio::io::split(socket);
    tokio::io::join(Cursor::new(read_ahead).chain(reader), writer)
}

/// Runs one step of connection setup, until the deadline or until the listener stops.
async fn setup_step<T>(
    deadline: Instant,
    stop: &mut ShutdownSignal,
    step: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    tokio::select! {
        biased;
        result = timeout_at(deadline, step) => result?,
        () = stop.wait() => Err(io::ErrorKind::ConnectionAborted.into()),
    }
}

/// Records a connection to the API that has failed. A revoked or expired `chain` counts for its user, and anything else
/// is listed with its `reason`.
fn record_rejection(
    cx: &ConnectionContext,
    config: &ListenerConfig,
    address: IpAddr,
    chain: Option<&[CertificateDer<'static>]>,
    reason: UnidentifiedReason,
) {
    let (Service::Api(api), ListenerScope::Client | ListenerScope::Http) =
        (&cx.service, config.scope)
    else {
        return;
    };
    let instances = api.handle.telemetry().instances();

    let authenticator = cx.options.client_authenticator.as_ref();
    let ended = authenticator.zip(chain);
    let ended = ended.and_then(|(authenticator, chain)| authenticator.ended_client(chain));
    let Some((holder, is_expired)) = ended else {
        return instances.reject_unidentified(address, reason);
    };

    // The hosts of a removed application may keep trying for years.
    let users = api.handle.auth().store();
    let exists = |user: &&str| !holder.is_admin() && users.user(user).is_some();
    let Some(user) = holder.user().filter(exists) else {
        return instances.reject_unidentified(address, reason);
    };

    let key_id = key_id(api, &holder.key_sha256, holder.serial.as_bytes());
    let cause = if is_expired {
        ErrorCause::CertificateExpired
    } else {
        ErrorCause::CertificateRevoked
    };
    instances.reject_certificate(InstanceId::new(user, address, Some(key_id)), cause);
}

/// Returns the serial number of a key's first certificate, which stays the same when the certificate is renewed. For a key
/// without a record, that is the `presented` one.
fn key_id(cx: &IoContext, sha256: &[u8], presented: &[u8]) -> String {
    let ca_state = cx.handle.ca_state();
    let record = ca_state.client_keys.get(sha256);
    Serial::from_bytes(record.map_or(presented, |key| &key.id[..])).to_string()
}

/// Logs why a connection is rejected, and returns the reason as an error.
fn reject(
    cx: &ConnectionContext,
    config: &ListenerConfig,
    remote: SocketAddr,
    reason: &str,
) -> io::Error {
    // Not logged for the console: browsers reject its certificate until the user accepts it.
    if config.scope != ListenerScope::Console {
        cx.rejection_log.log(remote.ip(), reason);
    }
    io::Error::new(io::ErrorKind::ConnectionRefused, reason)
}

async fn serve_protocol(
    cx: &ConnectionContext,
    config: &ListenerConfig,
    client: ConnectedClient,
    mut socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    mut stop: ShutdownSignal,
) -> io::Result<()> {
    let deadline = Instant::now() + cx.options.header_timeout;
    let read_ahead = setup_step(deadline, &mut stop, read_preface(&mut socket)).await?;

    // The client has presented a certificate, or this listener requires none. From here on, the per-client limits apply.
    if let (Some(slot), ListenerScope::Client | ListenerScope::Http) = (&client.slot, config.scope)
    {
        slot.authenticate();
    }

    let (remote, progress) = (client.remote, Arc::clone(&client.progress));
    let socket = progress.track(socket);
    let supervised = match &cx.service {
        Service::Api(api) => {
            let info = client.api_info(api, config);
            let (calls, responses) = (info.small_calls.clone(), Arc::clone(&info.unread_responses));
            let holds_buffers = || calls.is_charged() || responses.is_charged();
            let serving = pin!(serve_api(cx, api, info, (socket, read_ahead), stop));
            progress.supervise(serving, holds_buffers).await
        }
        Service::Router(router) => {
            let serving = pin!(http1::serve_router(
                router.clone(),
                (client.info(), client.slot, client.progress),
                rewind(socket, read_ahead),
                &cx.options,
                &client.identity,
                stop,
            ));
            progress.supervise(serving, || false).await
        }
    };

    supervised.unwrap_or_else(|reason| {
        if let Some(suppressed) = cx.stall_log.take_suppressed(Instant::now().into_std()) {
            tracing::warn!(%remote, %reason, suppressed, "closed stalled connection");
        }
        Ok(())
    })
}

impl ConnectedClient {
    /// Returns the connection info for a router.
    fn info(&self) -> kvorum_member::ConnectionInfo {
        kvorum_member::ConnectionInfo {
            address: self.remote.ip(),
            local_address: Some(self.reached),
            admin: self.identity.administrator(),
            key: self.identity.key(),
        }
    }

    /// Returns the connection info for API calls.
    fn api_info(self, cx: &IoContext, config: &ListenerConfig) -> ConnectionInfo {
        let from = self.remote.ip();
        let limiter = (cx.limiters.clients).get(ClientKey::new(&self.identity, from));

        // Administrators are no instances of an application.
        let is_administrator = self.identity.administrator().is_some();
        let key = self.identity.key().filter(|_| !is_administrator);
        let certificate = key
            .as_ref()
            .map(|key| (key.user.as_str(), key_id(cx, &key.sha256, &key.serial)));
        let instances = cx.handle.telemetry().instances();
        let memory = limiter.memory.on_connection(&self.progress);

        ConnectionInfo {
            client: Arc::new(instances.connect(from, certificate)),
            scope: config.scope,
            is_loopback: config.is_loopback,
            is_tls: self.is_tls,
            identity: self.identity,
            from: Some(from),
            port: self.remote.port(),
            small_calls: SmallCalls::new(&memory),
            limiter,
            unread_responses: UnreadResponses::new(&memory),
            progress: self.progress,
            memory,
            read_receipt: Arc::default(),
            calls: CallExecutor::default(),
            is_multiplexed: false,
        }
    }
}

/// Delays the HTTP/2 handshake until the member serves applications or the client sends a request. Returns all that the
/// client has sent, including the preface.
///
/// A gRPC load balancer uses a connection only after the server's settings have arrived, so it avoids this member
/// meanwhile, as it avoids an etcd that has not joined. Probes, scrapers and our own commands do not wait for settings.
async fn hold(
    cx: &IoContext,
    is_brief: bool,
    socket: &mut (impl AsyncRead + Unpin),
) -> io::Result<Bytes> {
    let serves_applications = async || {
        cx.handle.ready().await;
        cx.handle.wait_withdrawn(false).await;
    };

    let mut received = BytesMut::from(HTTP2_PREFACE);
    while received.len() < HELD_BYTES_MAX && !has_request(&received[HTTP2_PREFACE.len()..]) {
        tokio::select! {
            biased;
            () = serves_applications(), if !is_brief => break,
            read = socket.read_buf(&mut received) => if read? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            },
        }
    }

    Ok(received.freeze())
}

/// Returns `true` if these HTTP/2 frames include the start of a HEADERS frame. (RFC 9113, 4.1)
fn has_request(mut frames: &[u8]) -> bool {
    const FRAME_HEADER_BYTES: usize = 9;
    const HEADERS: u8 = 1;

    while let [high, middle, low, kind, ..] = *frames {
        if kind == HEADERS {
            return true;
        }
        let payload_bytes = u32::from_be_bytes([0, high, middle, low]) as usize;
        frames = frames
            .get(FRAME_HEADER_BYTES + payload_bytes..)
            .unwrap_or_default();
    }

    false
}

/// Reads the complete HTTP/2 preface, or the first bytes that differ from it.
async fn read_preface(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let mut head = BytesMut::with_capacity(HTTP2_PREFACE.len());
    while head.len() < HTTP2_PREFACE.len() && HTTP2_PREFACE.starts_with(&head) {
        let missing = (HTTP2_PREFACE.len() - head.len()) as u64;
        if (&mut *socket).take(missing).read_buf(&mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(head.freeze())
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    async fn preface_of(chunks: &[&[u8]]) -> io::Result<Bytes> {
        let (mut client, mut server) = tokio::io::duplex(64);
        let (read, ()) = tokio::join!(read_preface(&mut server), async {
            for chunk in chunks {
                client.write_all(chunk).await.expect("open");
                tokio::task::yield_now().await;
            }
            drop(client);
        });
        read
    }

    #[tokio::test]
    async fn detects_split_http2_preface() {
        for cut in 1..HTTP2_PREFACE.len() {
            let (left, right) = HTTP2_PREFACE.split_at(cut);
            let read = preface_of(&[left, right, b"frames"])
                .await
                .expect("complete");
            assert_eq!(read, HTTP2_PREFACE);
        }
    }

    #[tokio::test]
    async fn detects_http1_at_first_mismatch() {
        let read = preface_of(&[b"PUT / HTTP/1.1\r\n"]).await.expect("decided");
        assert_eq!(&read[..], b"PUT / HTTP/1.1\r\n");
        let read = preface_of(&[b"P", b"O"]).await.expect("decided");
        assert_eq!(&read[..], b"PO");
        assert!(preface_of(&[b"PRI * HT"]).await.is_err());
    }
}
