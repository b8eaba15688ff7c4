//! Connection to a member: gRPC over HTTP/2, with or without TLS.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{io, mem};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::uri::{Authority, Scheme, Uri};
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use kvorum_pki::local_socket;
use kvorum_proto::healthpb::HealthCheckRequest;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::io::InspectReader;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service};

use crate::client::endpoint::Endpoint;
use crate::client::error::ConnectError;
use crate::client::tls::client_config;
use crate::client::tls_error::{self, Offered};
use crate::generated::healthpb::health_client::HealthClient;

/// Receive window of a stream.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// Receive window of the connection. h2 charges 256 bytes for each small buffered message and closes the connection
/// once they exceed half the window. A watch can buffer thousands.
const WINDOW_BYTES: u32 = 16 << 20;
/// How long to wait for a connection's close reason after a call has failed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Shortest ping interval that servers accept from a client.
const MIN_PING_INTERVAL: Duration = Duration::from_secs(10);
/// Time after which the next endpoint is tried beside one that has not responded. (RFC 8305, section 5)
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// A server's first frame has this type. (RFC 9113, sections 3.4 and 4.1)
const SETTINGS_FRAME: u8 = 4;
const FRAME_TYPE_OFFSET: usize = 3;
/// etcd's clients can recognize this error only by its text.
const NOT_FOR_LEARNER: &str = "etcdserver: rpc not supported for learner";

/// Connection to a member.
#[derive(Clone)]
pub(crate) struct Connection {
    authority: Authority,
    sender: SendRequest<Body>,
    /// Set to the close reason when the connection ends.
    closed: watch::Receiver<Option<String>>,
    /// Becomes `true` with the first HTTP/2 frame of the member.
    greeted: watch::Receiver<bool>,
    /// Auth token, sent with each request.
    pub(crate) token: Option<HeaderValue>,
}

impl Connection {
    async fn new(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        endpoint: &Endpoint,
    ) -> Result<Self, ConnectError> {
        let (use_tls, authority) = endpoint.authority();
        let offered = endpoint.offered(use_tls);
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES);
        if let Some((interval, timeout)) = endpoint.keep_alive {
            builder
                .keep_alive_interval(interval.max(MIN_PING_INTERVAL))
                .keep_alive_timeout(timeout);
        }

        let (greeting, greeted) = watch::channel(false);
        let mut is_first_read = true;
        let stream = InspectReader::new(stream, move |bytes: &[u8]| {
            if mem::take(&mut is_first_read)
                && bytes.get(FRAME_TYPE_OFFSET) == Some(&SETTINGS_FRAME)
            {
                greeting.send_replace(true);
            }
        });

        let handshake = builder.handshake(TokioIo::new(stream)).await;
        let (sender, connection) =
            handshake.map_err(|e| ConnectError::connection(&authority, root_cause(&e, offered)))?;
        let (close_sender, closed) = watch::channel(None);
        let was_greeted = greeted.clone();
        tokio::spawn(async move {
            let result = connection.await;
            let reason = match result {
                Err(error) if error.is_timeout() => "the member has stopped responding".to_owned(),
                // The member has accepted this client, so a hint about TLS would be false.
                _ if *was_greeted.borrow() => "the member closed the connection".to_owned(),
                Err(error) => root_cause(&error, offered),
                Ok(()) => root_cause(&io::Error::from(io::ErrorKind::UnexpectedEof), offered),
            };
            close_sender.send_replace(Some(reason));
        });

        let mut connection = Self {
            authority: Authority::try_from(authority.as_str())
                .map_err(|e| ConnectError::connection(&authority, e))?,
            sender,
            closed,
            greeted,
            token: None,
        };
        match connection.sender.ready().await {
            Ok(()) => Ok(connection),
            Err(error) => Err(connection.close_reason(error.to_string()).await),
        }
    }

    /// Waits until the member has sent anything. The kernel accepts connections for a frozen process too.
    async fn wait_for_greeting(mut self) -> Result<Self, ConnectError> {
        if self
            .greeted
            .wait_for(|is_greeted| *is_greeted)
            .await
            .is_ok()
        {
            return Ok(self);
        }
        Err(self.close_reason("connection closed".to_owned()).await)
    }

    /// Fails if the member is a learner, which rejects almost every request. A voter never becomes one.
    async fn reject_learner(self) -> Result<Self, ConnectError> {
        // Unlike `Status`, this call needs no credentials. Any other error is left to the command's own request.
        let mut health = HealthClient::new(self.service());
        match health.check(HealthCheckRequest::default()).await {
            Err(status) if status.message() == NOT_FOR_LEARNER => Err(ConnectError::Learner {
                authority: self.authority.to_string(),
            }),
            _ => Ok(self),
        }
    }

    /// Returns `true` if the member has accepted this connection.
    pub(crate) fn is_greeted(&self) -> bool {
        *self.greeted.borrow()
    }

    pub(crate) fn authority(&self) -> &Authority {
        &self.authority
    }

    /// Returns the transport for a generated client.
    pub(crate) fn service(&self) -> Transport {
        Transport {
            authority: self.authority.clone(),
            sender: self.sender.clone(),
            token: self.token.clone(),
        }
    }

    /// Returns the transport error behind a status, or `None` if the member itself sent the status.
    pub(crate) async fn transport_error(&self, status: &Status) -> Option<ConnectError> {
        let error = status.source()?.to_string();
        Some(self.close_reason(error).await)
    }

    /// Returns the reason why the connection closed, as the call's own error says only that it is closed.
    async fn close_reason(&self, error: String) -> ConnectError {
        let mut closed = self.closed.clone();
        let reason = tokio::time::timeout(CLOSE_TIMEOUT, closed.wait_for(Option::is_some)).await;
        let reason = match reason {
            Ok(Ok(reason)) => reason.clone(),
            _ => None,
        };
        ConnectError::connection(self.authority.as_str(), reason.unwrap_or(error))
    }
}

/// Adapts a hyper connection to the `Service` interface of the generated clients.
#[derive(Clone)]
pub struct Transport {
    authority: Authority,
    sender: SendRequest<Body>,
    token: Option<HeaderValue>,
}

impl Service<Request<Body>> for Transport {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _task: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        // Let the call itself fail on a closed connection, as tonic would discard the cause here.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let mut uri = std::mem::take(request.uri_mut()).into_parts();
        uri.scheme = Some(Scheme::HTTP);
        uri.authority = Some(self.authority.clone());
        // Scheme, authority and path together are always a valid URI.
        *request.uri_mut() = Uri::from_parts(uri).unwrap_or_default();
        if let Some(token) = &self.token {
            request.headers_mut().insert("token", token.clone());
        }
        Box::pin(self.sender.send_request(request))
    }
}

/// Describes the root cause of a connection failure. It may be a TLS error: with TLS 1.3, the member rejects a client
/// certificate only after the client has completed the handshake.
pub(super) fn root_cause(error: &(dyn Error + 'static), offered: Offered) -> String {
    let mut deepest = error;
    loop {
        if let Some(error) = deepest.downcast_ref::<io::Error>() {
            return tls_error::describe_io_error(error, None, offered);
        }
        match deepest.source() {
            Some(source) => deepest = source,
            None => return deepest.to_string(),
        }
    }
}

/// Connects to the first member that responds within `timeout`, and skips learners if there are several endpoints. Returns
/// its position in `endpoints` too.
///
/// A member that has had no leader since its start is silent until it gets a request. It is used if there is no other.
///
/// # Errors
/// Returns one error for each endpoint. No request has been sent then.
pub(crate) async fn first_responding(
    endpoints: &[Endpoint],
    timeout: Duration,
) -> Result<(usize, Connection), Vec<ConnectError>> {
    let attempt = |position: usize| async move {
        let connected = connect_within(&endpoints[position], timeout, endpoints.len() > 1);
        (position, connected.await)
    };

    let mut untried = 0..endpoints.len();
    let mut attempts = FuturesUnordered::new();
    let mut errors = BTreeMap::new();
    let mut silent = BTreeMap::new();
    while errors.len() < endpoints.len() {
        attempts.extend(untried.next().map(attempt));
        match tokio::time::timeout(ATTEMPT_DELAY, attempts.next()).await {
            Ok(Some((position, Ok(Reached::Serving(connection))))) => {
                return Ok((position, connection));
            }
            Ok(Some((position, Ok(Reached::Silent(connection))))) => {
                errors.insert(position, no_response(&endpoints[position]));
                silent.insert(position, connection);
            }
            Ok(Some((position, Err(error)))) => drop(errors.insert(position, error)),
            Ok(None) | Err(_) => {}
        }
    }

    // The caller may prefer a learner, which at least responds.
    let has_learner = errors
        .values()
        .any(|error| matches!(error, ConnectError::Learner { .. }));
    let fallback = silent.pop_first().filter(|_| !has_learner);
    fallback.ok_or_else(|| errors.into_values().collect())
}

/// Member that has accepted a connection.
enum Reached {
    /// It serves requests, or was not tested.
    Serving(Connection),
    /// It has not responded in time.
    Silent(Connection),
}

async fn connect_within(
    endpoint: &Endpoint,
    timeout: Duration,
    has_alternative: bool,
) -> Result<Reached, ConnectError> {
    let deadline = Instant::now() + timeout;
    let connected = timeout_at(deadline, endpoint.connect()).await;
    let connection = connected.map_err(|_| no_response(endpoint))??;
    // Without an alternative, the request's own timeout applies.
    if !has_alternative {
        return Ok(Reached::Serving(connection));
    }

    let probe = async {
        connection
            .clone()
            .wait_for_greeting()
            .await?
            .reject_learner()
            .await
    };
    match timeout_at(deadline, probe).await {
        Ok(probed) => probed.map(Reached::Serving),
        Err(_) => Ok(Reached::Silent(connection)),
    }
}

fn no_response(endpoint: &Endpoint) -> ConnectError {
    ConnectError::connection(&endpoint.authority().1, "the member does not respond")
}

impl Endpoint {
    /// Connects to the member, preferring its Unix socket if it runs on this host.
    pub(crate) async fn connect(&self) -> Result<Connection, ConnectError> {
        let local = self.data_dir.as_ref().map(|dir| {
            let socket = local_socket::connect(dir, local_socket::CLIENT_SOCKET)?;
            socket.set_nonblocking(true)?;
            UnixStream::from_std(socket)
        });
        if let Some(Ok(socket)) = local {
            return Connection::new(socket, self).await;
        }

        let (use_tls, authority) = self.authority();
        let stream = self.dial().await?;
        if use_tls {
            Connection::new(self.tls_handshake(&authority, stream, b"h2").await?, self).await
        } else {
            Connection::new(stream, self).await
        }
    }

    pub(super) async fn dial(&self) -> Result<TcpStream, ConnectError> {
        if let Some(dir) = self.data_dir.as_ref().filter(|_| self.is_socket_only) {
            return Err(ConnectError::NotListening {
                authority: dir.display().to_string(),
                reason: "no member responds on its socket".to_owned(),
            });
        }

        let (_, authority) = self.authority();
        let connect = kvorum_net::connect(&authority);
        match tokio::time::timeout(self.dial_timeout, connect).await {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                Err(ConnectError::NotListening {
                    authority,
                    reason: error.to_string(),
                })
            }
            Ok(Err(error)) => Err(ConnectError::connection(&authority, error)),
            Err(_) => Err(ConnectError::connection(&authority, "connection timed out")),
        }
    }

    pub(super) async fn tls_handshake(
        &self,
        authority: &str,
        stream: TcpStream,
        protocol: &[u8],
    ) -> Result<TlsStream<TcpStream>, ConnectError> {
        let without_port = authority
            .rsplit_once(':')
            .map_or(authority, |(host, _)| host);
        let host = without_port
            .trim_start_matches('[')
            .trim_end_matches(']')
            .to_owned();
        let name = ServerName::try_from(host)?;
        let mut config = client_config(self).await?;
        config.alpn_protocols = vec![protocol.to_vec()];

        let connector = TlsConnector::from(Arc::new(config));
        let stream = connector.connect(name, stream).await;
        stream.map_err(|e| {
            let ca = self.trusted_ca.as_deref();
            let offered = self.offered(true);
            let reason = tls_error::describe_io_error(&e, ca, offered);
            ConnectError::connection(authority, format_args!("TLS: {reason}"))
        })
    }
}
