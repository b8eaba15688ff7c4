//! HTTP client for S3. It uses the server's TLS stack, because `object_store`'s own client would add a second one.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use http_body_util::BodyExt as _;
use hyper::Uri;
use hyper::client::conn::http1;
use hyper::header::{HOST, HeaderValue};
use hyper::http::uri::{Authority, PathAndQuery};
use hyper_util::rt::TokioIo;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CertificateError, ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// Environment variable that names a private CA bundle, as in the AWS CLI.
const CA_FILE: &str = "AWS_CA_BUNDLE";
/// EC2 instance metadata service, which is queried for credentials if the environment has none.
const INSTANCE_METADATA_HOST: &str = "169.254.169.254";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Long enough to send a 5 MiB part over a slow link and receive the response headers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// Opens a new connection for each request, as requests are infrequent.
#[derive(Debug)]
pub(crate) struct S3Connector {
    /// Root certificates in PEM format, to use instead of those of the host.
    pub(super) ca: Option<String>,
}

/// Error connecting to the S3 server.
#[derive(Debug, thiserror::Error)]
pub(crate) enum S3ConnectError {
    #[error("{CA_FILE}={}: {reason}", path.display())]
    CaFile { path: PathBuf, reason: String },
    #[error("failed to connect to S3 server {host}: {source}")]
    Unreachable {
        host: String,
        source: std::io::Error,
    },
    /// The environment has no credentials, and the instance metadata service is unreachable.
    #[error(
        "no S3 credentials found: enter the access keys in the backup settings, or set AWS_ACCESS_KEY_ID and \
         AWS_SECRET_ACCESS_KEY"
    )]
    NoCredentials,
    #[error(
        "the certificate of S3 server {host} is signed by an unknown authority: enter its root certificate in \
         the backup settings (backup-s3-ca), or set {CA_FILE} to a PEM file with it"
    )]
    UnknownIssuer { host: String },
    #[error("the certificate of S3 server {host} is invalid: {source}")]
    Certificate { host: String, source: rustls::Error },
}

impl S3ConnectError {
    /// Converts a handshake error, giving certificate errors a specific message.
    fn from_handshake(host: &str, error: std::io::Error) -> HttpError {
        let tls = error.get_ref().and_then(|inner| inner.downcast_ref());
        let host = host.to_owned();
        match tls {
            Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
                connect_error(Self::UnknownIssuer { host })
            }
            Some(source @ rustls::Error::InvalidCertificate(_)) => {
                let source = source.clone();
                connect_error(Self::Certificate { host, source })
            }
            _ => connect_error(error),
        }
    }
}

/// Loads the root certificates from `AWS_CA_BUNDLE` if set, and from the system store otherwise.
fn root_store() -> Result<RootCertStore, S3ConnectError> {
    let mut root_store = RootCertStore::empty();
    let Some(path) = std::env::var_os(CA_FILE).filter(|path| !path.is_empty()) else {
        root_store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        return Ok(root_store);
    };

    let path = PathBuf::from(path);
    let invalid = |reason: String| S3ConnectError::CaFile {
        path: path.clone(),
        reason,
    };
    let certificates = CertificateDer::pem_file_iter(&path).map_err(|e| invalid(e.to_string()))?;
    for certificate in certificates {
        let added = certificate.map(|certificate| root_store.add(certificate));
        added
            .map_err(|error| invalid(error.to_string()))?
            .map_err(|error| invalid(error.to_string()))?;
    }

    if root_store.is_empty() {
        Err(invalid("no PEM certificate found".to_owned()))
    } else {
        Ok(root_store)
    }
}

/// Parses root certificates in PEM format. Returns `None` if there are none, or if one is invalid.
pub(crate) fn parse_roots(pem: &str) -> Option<RootCertStore> {
    let mut root_store = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        root_store.add(certificate.ok()?).ok()?;
    }
    (!root_store.is_empty()).then_some(root_store)
}

fn config_error(error: impl std::error::Error + Send + Sync + 'static) -> object_store::Error {
    object_store::Error::Generic {
        store: "S3",
        source: Box::new(error),
    }
}

impl HttpConnector for S3Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(config_error)?;
        let root_store = match &self.ca {
            Some(pem) => parse_roots(pem).unwrap_or_else(RootCertStore::empty),
            None => root_store().map_err(config_error)?,
        };
        let config = config
            .with_root_certificates(root_store)
            .with_no_client_auth();
        Ok(HttpClient::new(S3Client(TlsConnector::from(Arc::new(
            config,
        )))))
    }
}

struct S3Client(TlsConnector);

impl std::fmt::Debug for S3Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("S3Client").finish_non_exhaustive()
    }
}

#[async_trait]
impl HttpService for S3Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let uri = request.uri();
        let connecting = tokio::time::timeout(CONNECT_TIMEOUT, self.open(uri)).await;
        let mut sender = connecting.map_err(|error| dial_error(uri, error.into()))??;
        let sending = sender.send_request(to_origin_form(request)?);
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, sending).await;
        let response = response
            .map_err(|e| timeout_error(&e))?
            .map_err(transport_error)?;
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(transport_error))))
    }
}

fn timeout_error(error: &tokio::time::error::Elapsed) -> HttpError {
    HttpError::new(
        HttpErrorKind::Timeout,
        std::io::Error::other(error.to_string()),
    )
}

fn transport_error(error: hyper::Error) -> HttpError {
    HttpError::new(HttpErrorKind::Interrupted, error)
}

fn connect_error(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Connect, error)
}

fn dial_error(uri: &Uri, source: std::io::Error) -> HttpError {
    let host = uri.authority().map_or("", Authority::as_str).to_owned();
    connect_error(match uri.host() {
        Some(INSTANCE_METADATA_HOST) => S3ConnectError::NoCredentials,
        _ => S3ConnectError::Unreachable { host, source },
    })
}

/// Moves the host from the URI to the `Host` header, as origin servers expect.
fn to_origin_form(mut request: HttpRequest) -> Result<HttpRequest, HttpError> {
    let authority = request.uri().authority().map_or("", Authority::as_str);
    let host = HeaderValue::from_str(authority).map_err(connect_error)?;
    request.headers_mut().entry(HOST).or_insert(host);
    let path = request
        .uri()
        .path_and_query()
        .map_or("/", PathAndQuery::as_str);
    *request.uri_mut() = path.parse::<Uri>().map_err(connect_error)?;
    Ok(request)
}

impl S3Client {
    async fn open(&self, uri: &Uri) -> Result<http1::SendRequest<HttpRequestBody>, HttpError> {
        let host = uri.host().unwrap_or_default();
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let is_tls = uri.scheme_str() != Some("http");
        let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let socket = TcpStream::connect((host, port)).await;
        let socket = socket.map_err(|error| dial_error(uri, error))?;
        if !is_tls {
            return handshake(socket).await;
        }

        let name = ServerName::try_from(host.to_owned()).map_err(connect_error)?;
        let connected = self.0.connect(name, socket).await;
        handshake(connected.map_err(|error| S3ConnectError::from_handshake(host, error))?).await
    }
}

async fn handshake(
    socket: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
) -> Result<http1::SendRequest<HttpRequestBody>, HttpError> {
    let (sender, connection) = http1::handshake(TokioIo::new(socket))
        .await
        .map_err(transport_error)?;
    // Connection errors are also reported to the pending request.
    tokio::spawn(connection);
    Ok(sender)
}
