//! Connection of a command to a member: gRPC over HTTP/2, with or without TLS.

use std::error::Error;
use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::uri::{Authority, PathAndQuery, Scheme, Uri};
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use kvorum_pki::local_socket;
use prost::Message;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::Status;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::codegen::{BoxFuture, Service};
use tonic_prost::ProstCodec;

use crate::client::endpoint::Endpoint;
use crate::client::tls::client_config;
use crate::client::tls_error::{self, Offered};

/// Receive window of a stream.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// Receive window of the connection. Half of it is what small messages that wait may cost h2, 256 bytes each; with more, it
/// ends the connection. A watch can have thousands.
const WINDOW_BYTES: u32 = 16 << 20;
/// Time limit of [`call`].
const CALL_TIME: Duration = Duration::from_secs(30);
/// Time in which a connection ends after its calls broke off.
const END_TIME: Duration = Duration::from_secs(1);
/// Shortest interval of pings that servers accept from a client.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// Error of a request.
#[derive(Debug)]
pub enum CallError {
    /// No connection: the request may be sent to another member.
    Unreachable(String),
    /// The member has received the request; the text has the result.
    Failed(String),
}

/// TCP, or TLS over it.
trait PageStream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> PageStream for S {}

/// Sends one message and receives one.
///
/// # Errors
/// Returns an error if the member is unreachable or rejects the request.
pub async fn call<Q, A>(endpoint: &Endpoint, path: &str, request: Q) -> Result<A, CallError>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    let path = PathAndQuery::try_from(path).map_err(|e| CallError::Failed(text(e)))?;
    let connection = endpoint.connect().await.map_err(CallError::Unreachable)?;
    let mut grpc = Grpc::new(connection.service());
    let answer = async {
        // Connecting has waited for the same.
        let ready = grpc.ready().await;
        ready.map_err(|e| Status::from_error(Box::new(e)))?;
        let request = tonic::Request::new(request);
        grpc.unary(request, path, ProstCodec::default()).await
    };
    match tokio::time::timeout(CALL_TIME, answer).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) => {
            let reason = match connection.broken(&status).await {
                Some(reason) => reason,
                None => format!(
                    "{}: refused (gRPC code {}): {}",
                    connection.authority,
                    i32::from(status.code()),
                    status.message()
                ),
            };
            Err(CallError::Failed(reason))
        }
        Err(_) => Err(CallError::Failed(format!(
            "{}: no response in time; the request may still be executed",
            connection.authority
        ))),
    }
}

fn text(error: impl Display) -> String {
    error.to_string()
}

/// Connection to a member.
#[derive(Clone)]
pub(crate) struct Connection {
    authority: Authority,
    sender: SendRequest<Body>,
    /// Reason for the end of the connection.
    ended: watch::Receiver<Option<String>>,
    /// Token of the user, sent with each request.
    pub(crate) token: Option<HeaderValue>,
}

impl Connection {
    async fn new(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        endpoint: &Endpoint,
    ) -> Result<Self, String> {
        let (secure, authority) = endpoint.authority();
        let offered = endpoint.offered(secure);
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES);
        if let Some((interval, timeout)) = endpoint.keep_alive {
            builder
                .keep_alive_interval(interval.max(PING_INTERVAL_MIN))
                .keep_alive_timeout(timeout);
        }

        let opened = builder.handshake(TokioIo::new(stream)).await;
        let (sender, connection) =
            opened.map_err(|e| format!("{authority}: {}", cause(&e, offered)))?;
        let (end, ended) = watch::channel(None);
        tokio::spawn(async move {
            let reason = match connection.await {
                Err(error) => cause(&error, offered),
                Ok(()) => cause(&io::Error::from(io::ErrorKind::UnexpectedEof), offered),
            };
            end.send_replace(Some(reason));
        });

        let mut connection = Self {
            authority: Authority::try_from(authority).map_err(|e| format!("{authority}: {e}"))?,
            sender,
            ended,
            token: None,
        };
        match connection.sender.ready().await {
            Ok(()) => Ok(connection),
            Err(error) => Err(connection.describe_end(text(error)).await),
        }
    }

    /// Returns the transport for a generated client.
    pub(crate) fn service(&self) -> Sender {
        Sender {
            authority: self.authority.clone(),
            sender: self.sender.clone(),
            token: self.token.clone(),
        }
    }

    /// Describes why the call broke off; `None` if the member has answered it with this status.
    pub(crate) async fn broken(&self, status: &Status) -> Option<String> {
        let error = text(status.source()?);
        Some(self.describe_end(error).await)
    }

    /// Describes why the connection ended. The error of the call itself says only that it is closed.
    async fn describe_end(&self, error: String) -> String {
        let mut ended = self.ended.clone();
        let reason = tokio::time::timeout(END_TIME, ended.wait_for(Option::is_some)).await;
        let reason = match reason {
            Ok(Ok(reason)) => reason.clone(),
            _ => None,
        };
        format!("{}: {}", self.authority, reason.unwrap_or(error))
    }
}

/// hyper's connection as a service.
#[derive(Clone)]
pub(crate) struct Sender {
    authority: Authority,
    sender: SendRequest<Body>,
    token: Option<HeaderValue>,
}

impl Service<Request<Body>> for Sender {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _task: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        // A call on a closed connection fails with its reason, which tonic would drop here.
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

/// Describes a broken connection. With TLS 1.3 a member rejects the client certificate after the client has completed the
/// handshake.
fn cause(error: &(dyn Error + 'static), offered: Offered) -> String {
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
    /// Returns the page at a path, such as `/metrics`.
    ///
    /// # Errors
    /// Returns an error if the member is unreachable or has no such page.
    pub(crate) async fn get(&self, path: &str) -> Result<String, String> {
        let (secure, authority) = self.authority();
        let stream = self.dial().await?;
        let stream: Box<dyn PageStream> = if secure {
            Box::new(self.secure(authority, stream, b"http/1.1").await?)
        } else {
            Box::new(stream)
        };
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(text)?;
        tokio::spawn(connection);

        let request = Request::get(path).header("host", authority);
        let request = request.body(Empty::<Bytes>::new()).map_err(text)?;
        let response = sender.send_request(request).await.map_err(text)?;
        if !response.status().is_success() {
            return Err(format!("{authority}{path}: {}", response.status()));
        }

        let body = response.into_body().collect().await.map_err(text)?;
        Ok(String::from_utf8_lossy(&body.to_bytes()).into_owned())
    }

    /// Connects to the member.
    ///
    /// # Errors
    /// Returns an error if the member is unreachable or one of the two does not accept the other's certificate.
    pub(crate) async fn connect(&self) -> Result<Connection, String> {
        let local = self.data_dir.as_ref().map(|dir| {
            let socket = local_socket::connect(dir, local_socket::CLIENT_SOCKET)?;
            socket.set_nonblocking(true)?;
            UnixStream::from_std(socket)
        });
        if let Some(Ok(socket)) = local {
            return Connection::new(socket, self).await;
        }

        let (secure, authority) = self.authority();
        let stream = self.dial().await?;
        if secure {
            Connection::new(self.secure(authority, stream, b"h2").await?, self).await
        } else {
            Connection::new(stream, self).await
        }
    }

    async fn dial(&self) -> Result<TcpStream, String> {
        let (_, authority) = self.authority();
        let dialling = async {
            let stream = TcpStream::connect(authority).await?;
            stream.set_nodelay(true)?;
            io::Result::Ok(stream)
        };
        match tokio::time::timeout(self.dial_timeout, dialling).await {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(error)) => Err(format!("{authority}: {error}")),
            Err(_) => Err(format!("{authority}: no connection in time")),
        }
    }

    async fn secure(
        &self,
        authority: &str,
        stream: TcpStream,
        protocol: &[u8],
    ) -> Result<TlsStream<TcpStream>, String> {
        let host = authority
            .rsplit_once(':')
            .map_or(authority, |(host, _)| host);
        let host = host
            .trim_start_matches('[')
            .trim_end_matches(']')
            .to_owned();
        let name = ServerName::try_from(host).map_err(text)?;
        let mut config = client_config(self).await?;
        config.alpn_protocols = vec![protocol.to_vec()];

        let connector = TlsConnector::from(Arc::new(config));
        let stream = connector.connect(name, stream).await;
        stream.map_err(|e| {
            let ca = self.trusted_ca.as_deref();
            let offered = self.offered(true);
            let reason = tls_error::describe_io_error(&e, ca, offered);
            format!("{authority}: TLS: {reason}")
        })
    }
}
