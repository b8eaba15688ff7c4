//! One request on a new connection, directly or through a proxy.

use std::error::Error;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::{Body, Incoming};
use hyper::client::conn::http1;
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

use crate::progress::ProgressTimeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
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

/// Sends a request to its absolute URL. There is no time limit as long as the transfer makes progress.
///
/// # Errors
/// Fails unless the server sends response headers. Redirects are not followed.
pub async fn send<B>(
    mut request: Request<B>,
    tls: &Arc<ClientConfig>,
) -> Result<Response<Incoming>, RequestError>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let uri = request.uri().clone();
    let authority = uri.authority().ok_or(RequestError::InvalidUrl)?.as_str();
    let authority = HeaderValue::from_str(authority).map_err(|_| RequestError::InvalidUrl)?;
    request.headers_mut().entry(HOST).or_insert(authority);

    let proxy = proxy_for(&uri)?;
    let is_tls = uri.scheme_str() == Some("https");
    match &proxy {
        // Many proxies allow tunnels to port 443 only, so a plain request goes to the proxy with its whole URL.
        Some(proxy) if !is_tls => authorize(&mut request, proxy),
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

    let socket = connect(proxy.as_ref().map_or(&uri, Intercept::uri)).await?;
    match proxy {
        _ if !is_tls => exchange(socket, request).await,
        Some(proxy) => {
            let tunnel = open_tunnel(socket, &proxy, &uri).await?;
            exchange(start_tls(tunnel, &uri, tls).await?, request).await
        }
        None => exchange(start_tls(socket, &uri, tls).await?, request).await,
    }
}

fn proxy_for(uri: &Uri) -> Result<Option<Intercept>, RequestError> {
    // Only this host reaches its cloud's metadata service, which issues its credentials.
    if host(uri)
        .parse()
        .is_ok_and(|ip: std::net::Ipv4Addr| ip.is_link_local())
    {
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
    let default = if uri.scheme_str() == Some("https") {
        443
    } else {
        80
    };
    format!(
        "{}:{}",
        uri.host().unwrap_or_default(),
        uri.port_u16().unwrap_or(default)
    )
}

async fn connect(uri: &Uri) -> Result<ProgressTimeout<TcpStream>, RequestError> {
    let server = server(uri);
    let connected = timeout(CONNECT_TIMEOUT, crate::dial::connect(&server)).await;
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

    let response = exchange(socket, request).await?;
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
) -> Result<Response<Incoming>, RequestError>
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
            Ok(response?)
        }
        // The request receives the connection's error.
        _ = &mut connection => {
            drop(connection);
            Ok(response.await?)
        }
    }
}
