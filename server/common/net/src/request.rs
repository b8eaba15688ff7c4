//! HTTP requests, directly or through a proxy.

use std::error::Error;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{HOST, HeaderValue, PROXY_AUTHORIZATION};
use hyper::http::uri::PathAndQuery;
use hyper::{Request, Response, StatusCode, Uri};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::pool::Pool;
use crate::progress::ProgressTimeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Outside a cloud, nothing responds at the address of the metadata service.
const LINK_LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Time without a byte in either direction after which a request fails. It includes the time in which a slow link
/// drains the buffers of the kernel and of proxies, which is invisible here.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Limit of the response headers.
const HEADER_BYTES_MAX: usize = 64 << 10;

/// Failure of a request. It contains no path, header or proxy credentials.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum RequestError {
    #[error("invalid URL")]
    InvalidUrl,
    #[error("failed to connect to {server}: {source}")]
    Connect { server: String, source: io::Error },
    #[error("TLS handshake with {server} failed: {source}")]
    Tls { server: String, source: io::Error },
    #[error("unsupported proxy {0}: use an http:// URL in the proxy variables")]
    UnsupportedProxy(String),
    #[error("proxy {proxy} rejected the connection to {server} with {status}")]
    ProxyRejected {
        proxy: String,
        server: String,
        status: StatusCode,
    },
    #[error("HTTP request failed: {0}{cause}", cause = .0.source().map(|cause| format!(": {cause}")).unwrap_or_default())]
    Http(#[from] hyper::Error),
}

/// Sends one request on a connection of its own.
///
/// # Errors
/// See [`Client::send`].
pub async fn send<B>(
    request: Request<B>,
    tls: &Arc<ClientConfig>,
) -> Result<Response<Incoming>, RequestError>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    Client::new(tls.clone()).send(request).await
}

/// HTTP client that keeps its connections open for later requests.
#[derive(Debug)]
pub struct Client<B> {
    tls: Arc<ClientConfig>,
    pool: Pool<B>,
}

impl<B> Client<B>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    /// Creates a client that verifies servers with `tls`.
    #[must_use]
    pub fn new(tls: Arc<ClientConfig>) -> Self {
        Self {
            tls,
            pool: Pool::new(),
        }
    }

    /// Sends a request to its absolute URL. There is no time limit as long as the transfer makes progress.
    ///
    /// # Errors
    /// Fails unless the server sends response headers. Redirects are not followed. A server may close an idle connection
    /// just as it is used again, so repeat a request that has failed with [`RequestError::Http`].
    pub async fn send(&self, mut request: Request<B>) -> Result<Response<Incoming>, RequestError> {
        let uri = request.uri().clone();
        let proxy = proxy_for(&uri)?;
        address(&mut request, proxy.as_ref())?;

        let origin = format!("{}://{}", uri.scheme_str().unwrap_or("http"), server(&uri));
        let (response, sender) = match self.pool.take(&origin) {
            Some(mut sender) => {
                // What has closed this connection has probably closed the others too.
                let response = sender.send_request(request).await;
                (response.inspect_err(|_| self.pool.clear())?, sender)
            }
            None => self.connect_and_send(&uri, proxy, request).await?,
        };

        self.pool.add(origin, sender);
        Ok(response)
    }

    async fn connect_and_send(
        &self,
        uri: &Uri,
        proxy: Option<Intercept>,
        request: Request<B>,
    ) -> Result<(Response<Incoming>, SendRequest<B>), RequestError> {
        let socket = connect(proxy.as_ref().map_or(uri, Intercept::uri)).await?;
        match proxy {
            _ if !is_tls(uri) => exchange(socket, request).await,
            Some(proxy) => {
                let tunnel = open_tunnel(socket, &proxy, uri).await?;
                exchange(start_tls(tunnel, uri, &self.tls).await?, request).await
            }
            None => exchange(start_tls(socket, uri, &self.tls).await?, request).await,
        }
    }
}

/// Gives a request with an absolute URL the target and the headers that its first hop expects.
fn address<B>(request: &mut Request<B>, proxy: Option<&Intercept>) -> Result<(), RequestError> {
    let uri = request.uri().clone();
    let authority = uri.authority().ok_or(RequestError::InvalidUrl)?.as_str();
    let authority = HeaderValue::from_str(authority).map_err(|_| RequestError::InvalidUrl)?;
    request.headers_mut().entry(HOST).or_insert(authority);

    match proxy {
        // Many proxies allow tunnels to port 443 only, so a plain request goes to the proxy with its whole URL.
        Some(proxy) if !is_tls(&uri) => authorize(request, proxy),
        _ => {
            let path = uri.path_and_query().map_or("/", PathAndQuery::as_str);
            let path = if path.starts_with('/') {
                path.to_owned()
            } else {
                format!("/{path}")
            };
            *request.uri_mut() = path.parse().map_err(|_| RequestError::InvalidUrl)?;
        }
    }
    Ok(())
}

fn is_tls(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}

/// Returns `true` for the address of a cloud's metadata service, which issues this host's credentials.
fn is_link_local(uri: &Uri) -> bool {
    host(uri)
        .parse()
        .is_ok_and(|ip: std::net::Ipv4Addr| ip.is_link_local())
}

fn proxy_for(uri: &Uri) -> Result<Option<Intercept>, RequestError> {
    if is_link_local(uri) {
        return Ok(None);
    }

    match Matcher::from_env().intercept(uri) {
        Some(proxy) if proxy.uri().scheme_str() != Some("http") => {
            Err(RequestError::UnsupportedProxy(proxy.uri().to_string()))
        }
        proxy => Ok(proxy),
    }
}

fn authorize<B>(request: &mut Request<B>, proxy: &Intercept) {
    let header = proxy
        .basic_auth()
        .map(|value| (PROXY_AUTHORIZATION, value.clone()));
    request.headers_mut().extend(header);
}

fn host(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_matches(['[', ']'])
}

/// Returns `HOST:PORT`.
fn server(uri: &Uri) -> String {
    let default = if is_tls(uri) { 443 } else { 80 };
    format!(
        "{}:{}",
        uri.host().unwrap_or_default(),
        uri.port_u16().unwrap_or(default)
    )
}

async fn connect(uri: &Uri) -> Result<ProgressTimeout<TcpStream>, RequestError> {
    let server = server(uri);
    let limit = if is_link_local(uri) {
        LINK_LOCAL_CONNECT_TIMEOUT
    } else {
        CONNECT_TIMEOUT
    };

    let connected = timeout(limit, crate::dial::connect(&server)).await;
    match connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        Ok(socket) => Ok(ProgressTimeout::new(socket, IDLE_TIMEOUT)),
        Err(source) => Err(RequestError::Connect { server, source }),
    }
}

trait Socket: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Socket for T {}

async fn open_tunnel(
    socket: impl Socket,
    proxy: &Intercept,
    uri: &Uri,
) -> Result<TokioIo<hyper::upgrade::Upgraded>, RequestError> {
    let server = server(uri);
    let mut request = Request::connect(&server)
        .header(HOST, &server)
        .body(String::new())
        .map_err(|_| RequestError::InvalidUrl)?;
    authorize(&mut request, proxy);

    let (response, _) = exchange(socket, request).await?;
    if !response.status().is_success() {
        return Err(RequestError::ProxyRejected {
            proxy: self::server(proxy.uri()),
            server,
            status: response.status(),
        });
    }
    Ok(TokioIo::new(hyper::upgrade::on(response).await?))
}

async fn start_tls<S: Socket>(
    socket: S,
    uri: &Uri,
    tls: &Arc<ClientConfig>,
) -> Result<tokio_rustls::client::TlsStream<S>, RequestError> {
    let name = ServerName::try_from(host(uri).to_owned()).map_err(|_| RequestError::InvalidUrl)?;
    let connected = TlsConnector::from(tls.clone()).connect(name, socket).await;
    connected.map_err(|source| RequestError::Tls {
        server: server(uri),
        source,
    })
}

async fn exchange<B>(
    socket: impl Socket,
    request: Request<B>,
) -> Result<(Response<Incoming>, SendRequest<B>), RequestError>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let mut builder = http1::Builder::new();
    let handshake = builder
        .max_buf_size(HEADER_BYTES_MAX)
        .handshake(TokioIo::new(socket));
    let (mut sender, connection) = handshake.await?;

    // Until the response arrives, the connection has no task of its own, so that it ends with a canceled request.
    let mut connection = Box::pin(connection.with_upgrades());
    let mut response = pin!(sender.send_request(request));
    tokio::select! {
        response = &mut response => {
            tokio::spawn(connection);
            Ok((response?, sender))
        }
        // The request receives the connection's error.
        _ = &mut connection => {
            drop(connection);
            Ok((response.await?, sender))
        }
    }
}
