//! Connection to a member: gRPC over HTTP/2, with or without TLS.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::uri::{Authority, Scheme, Uri};
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use kvorum_pki::local_socket;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service};

use crate::client::endpoint::Endpoint;
use crate::client::error::ConnectError;
use crate::client::tls::client_config;
use crate::client::tls_error::{self, Offered};

/// Receive window of a stream.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// Receive window of the connection. h2 charges 256 bytes for each small buffered message and closes the connection
/// once they exceed half the window. A watch can buffer thousands.
const WINDOW_BYTES: u32 = 16 << 20;
/// How long to wait for a connection's close reason after a call has failed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Shortest ping interval that servers accept from a client.
const MIN_PING_INTERVAL: Duration = Duration::from_secs(10);

/// Connection to a member.
#[derive(Clone)]
pub(crate) struct Connection {
    authority: Authority,
    sender: SendRequest<Body>,
    /// Set to the close reason when the connection ends.
    closed: watch::Receiver<Option<String>>,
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

        let handshake = builder.handshake(TokioIo::new(stream)).await;
        let (sender, connection) =
            handshake.map_err(|e| ConnectError::connection(authority, root_cause(&e, offered)))?;
        let (close_sender, closed) = watch::channel(None);
        tokio::spawn(async move {
            let reason = match connection.await {
                Err(error) => root_cause(&error, offered),
                Ok(()) => root_cause(&io::Error::from(io::ErrorKind::UnexpectedEof), offered),
            };
            close_sender.send_replace(Some(reason));
        });

        let mut connection = Self {
            authority: Authority::try_from(authority)
                .map_err(|e| ConnectError::connection(authority, e))?,
            sender,
            closed,
            token: None,
        };
        match connection.sender.ready().await {
            Ok(()) => Ok(connection),
            Err(error) => Err(connection.close_reason(error.to_string()).await),
        }
    }

    /// Returns the transport for a generated client.
    pub(crate) fn authority(&self) -> &Authority {
        &self.authority
    }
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
            Connection::new(self.tls_handshake(authority, stream, b"h2").await?, self).await
        } else {
            Connection::new(stream, self).await
        }
    }

    pub(super) async fn dial(&self) -> Result<TcpStream, ConnectError> {
        let (_, authority) = self.authority();
        let connect = async {
            let stream = kvorum_outbound::connect(authority).await?;
            stream.set_nodelay(true)?;
            io::Result::Ok(stream)
        };
        match tokio::time::timeout(self.dial_timeout, connect).await {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(error)) => Err(ConnectError::connection(authority, error)),
            Err(_) => Err(ConnectError::connection(authority, "connection timed out")),
        }
    }

    pub(super) async fn tls_handshake(
        &self,
        authority: &str,
        stream: TcpStream,
        protocol: &[u8],
    ) -> Result<TlsStream<TcpStream>, ConnectError> {
        let host = authority
            .rsplit_once(':')
            .map_or(authority, |(host, _)| host);
        let host = host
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
