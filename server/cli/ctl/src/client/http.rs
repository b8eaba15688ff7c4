//! HTTP/1 connection to a member. Unlike HTTP/2, a member serves it before it has found a leader.

use bytes::Bytes;
use http::{HeaderValue, Request, Response, header};
use http_body_util::BodyExt as _;
use http_body_util::combinators::BoxBody;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::client::connection::root_cause;
use crate::client::endpoint::Endpoint;
use crate::client::error::ConnectError;
use crate::client::tls_error::Offered;

/// Body of a request.
pub type HttpBody = BoxBody<Bytes, std::io::Error>;

/// Connection for one HTTP request.
pub struct HttpConnection {
    authority: String,
    offered: Offered,
    sender: SendRequest<HttpBody>,
    driver: JoinHandle<hyper::Result<()>>,
}

impl HttpConnection {
    /// Connects to a member's client port.
    ///
    /// # Errors
    /// Returns an error if the member is unreachable or not trusted. Nothing has been sent then.
    pub async fn connect(endpoint: &Endpoint) -> Result<Self, ConnectError> {
        let (use_tls, authority) = endpoint.authority();
        let offered = endpoint.offered(use_tls);
        let stream = endpoint.dial().await?;
        if !use_tls {
            return Self::new(stream, &authority, offered).await;
        }

        // The kernel accepts connections for a frozen process.
        let handshake = endpoint.tls_handshake(&authority, stream, b"http/1.1");
        let stream = timeout(endpoint.dial_timeout, handshake)
            .await
            .map_err(|_| ConnectError::connection(&authority, "TLS handshake timed out"))??;
        Self::new(stream, &authority, offered).await
    }

    /// Uses a connected Unix socket.
    ///
    /// # Errors
    /// Returns an error if the socket has been closed.
    pub async fn local(socket: UnixStream) -> Result<Self, ConnectError> {
        Self::new(socket, "localhost", Offered::Certificate).await
    }

    async fn new(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        authority: &str,
        offered: Offered,
    ) -> Result<Self, ConnectError> {
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        Ok(Self {
            authority: authority.to_owned(),
            offered,
            sender,
            driver: tokio::spawn(connection),
        })
    }

    /// Sends a request whose URI is a path, and returns the head of the response.
    ///
    /// # Errors
    /// Returns an error if the connection fails. The member may have executed the request.
    pub async fn send(
        mut self,
        mut request: Request<HttpBody>,
    ) -> Result<Response<Incoming>, ConnectError> {
        let host = HeaderValue::try_from(&self.authority).map_err(http::Error::from)?;
        request.headers_mut().insert(header::HOST, host);

        let error = match self.sender.send_request(request).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };

        // If the connection failed before the request was written, only its own result has the cause.
        drop(self.sender);
        let error = self
            .driver
            .await
            .ok()
            .and_then(Result::err)
            .unwrap_or(error);
        Err(ConnectError::connection(
            &self.authority,
            root_cause(&error, self.offered),
        ))
    }
}

impl Endpoint {
    /// Sends an HTTP GET request for a path such as `/metrics` and returns the body.
    pub(crate) async fn get(&self, path: &str) -> Result<String, ConnectError> {
        let request = Request::get(path).body(HttpBody::default())?;
        let response = HttpConnection::connect(self).await?.send(request).await?;
        if !response.status().is_success() {
            return Err(ConnectError::HttpStatus {
                url: format!("{}{path}", self.authority().1),
                status: response.status(),
            });
        }

        let body = response.into_body().collect().await?;
        Ok(String::from_utf8_lossy(&body.to_bytes()).into_owned())
    }
}
