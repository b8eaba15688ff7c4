//! HTTP connections to S3 with the TLS library of the server, as that of `object_store` would be a second one.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use http_body_util::BodyExt as _;
use hyper::Uri;
use hyper::client::conn::http1;
use hyper::header::{HOST, HeaderValue};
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

/// Variable with the file of a private CA, as Amazon's own programs have it.
const CA_FILE: &str = "AWS_CA_BUNDLE";
/// Server that tells machines of Amazon their access keys. It is asked if no variable has them.
const AMAZON_METADATA: &str = "169.254.169.254";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for sending a part of 5 MiB on a slow line, and for the beginning of the response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// Opens a connection for each request: there are few.
#[derive(Debug)]
pub(crate) struct S3Connector;

/// Reason for which there is no connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum S3ConnectError {
    /// The file of a private CA cannot be used.
    #[error("{CA_FILE}={}: {reason}", path.display())]
    CaFile {
        /// File.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// Nothing answers at the address.
    #[error("the S3 server {host} cannot be reached: {source}")]
    Unreachable {
        /// Name of the server.
        host: String,
        /// Error of the system.
        source: std::io::Error,
    },
    /// There are no access keys, and this is no machine of Amazon, which has some.
    #[error("there are no access keys for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")]
    NoAccessKeys,
    /// The server has the certificate of another CA.
    #[error(
        "the S3 server {host} has a certificate of an unknown authority: set {CA_FILE} to the PEM file with the root \
         certificate of its authority"
    )]
    UnknownIssuer {
        /// Name of the server.
        host: String,
    },
    /// The certificate is not valid.
    #[error("the S3 server {host} has no valid certificate: {source}")]
    Certificate {
        /// Name of the server.
        host: String,
        /// What is wrong.
        source: rustls::Error,
    },
}

impl S3ConnectError {
    /// Returns the reason if the handshake failed because of the certificate, and otherwise the error itself.
    fn from_handshake(host: &str, error: std::io::Error) -> HttpError {
        let tls = error.get_ref().and_then(|it| it.downcast_ref());
        let host = host.to_owned();
        match tls {
            Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
                unreachable(Self::UnknownIssuer { host })
            }
            Some(source @ rustls::Error::InvalidCertificate(_)) => {
                let source = source.clone();
                unreachable(Self::Certificate { host, source })
            }
            _ => unreachable(error),
        }
    }
}

/// Returns the certificates of the file in `AWS_CA_BUNDLE`, or else those of the system.
fn roots() -> Result<RootCertStore, S3ConnectError> {
    let mut roots = RootCertStore::empty();
    let Some(path) = std::env::var_os(CA_FILE).filter(|path| !path.is_empty()) else {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        return Ok(roots);
    };

    let path = PathBuf::from(path);
    let invalid = |reason: String| S3ConnectError::CaFile {
        path: path.clone(),
        reason,
    };
    let certificates = CertificateDer::pem_file_iter(&path).map_err(|e| invalid(e.to_string()))?;
    for certificate in certificates {
        let added = certificate.map(|it| roots.add(it));
        added
            .map_err(|error| invalid(error.to_string()))?
            .map_err(|error| invalid(error.to_string()))?;
    }

    if roots.is_empty() {
        Err(invalid("it has no certificate in PEM format".to_owned()))
    } else {
        Ok(roots)
    }
}

fn not_configured(error: impl std::error::Error + Send + Sync + 'static) -> object_store::Error {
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
            .map_err(not_configured)?;
        let roots = roots().map_err(not_configured)?;
        let config = config.with_root_certificates(roots).with_no_client_auth();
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
        let mut sender = connecting.map_err(|error| no_connection(uri, error.into()))??;
        let sending = sender.send_request(to_origin_form(request)?);
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, sending).await;
        let response = response.map_err(|e| late(&e))?.map_err(broken)?;
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(broken))))
    }
}

fn late(error: &tokio::time::error::Elapsed) -> HttpError {
    HttpError::new(
        HttpErrorKind::Timeout,
        std::io::Error::other(error.to_string()),
    )
}

fn broken(error: hyper::Error) -> HttpError {
    HttpError::new(HttpErrorKind::Interrupted, error)
}

fn unreachable(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Connect, error)
}

fn no_connection(uri: &Uri, source: std::io::Error) -> HttpError {
    let host = uri.authority().map_or("", |it| it.as_str()).to_owned();
    unreachable(match uri.host() {
        Some(AMAZON_METADATA) => S3ConnectError::NoAccessKeys,
        _ => S3ConnectError::Unreachable { host, source },
    })
}

/// Moves the host from the address into a header, as servers expect it.
fn to_origin_form(mut request: HttpRequest) -> Result<HttpRequest, HttpError> {
    let authority = request.uri().authority().map_or("", |it| it.as_str());
    let host = HeaderValue::from_str(authority).map_err(unreachable)?;
    request.headers_mut().entry(HOST).or_insert(host);
    let path = request.uri().path_and_query().map_or("/", |it| it.as_str());
    *request.uri_mut() = path.parse::<Uri>().map_err(unreachable)?;
    Ok(request)
}

impl S3Client {
    async fn open(&self, uri: &Uri) -> Result<http1::SendRequest<HttpRequestBody>, HttpError> {
        let host = uri.host().unwrap_or_default();
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let is_tls = uri.scheme_str() != Some("http");
        let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let socket = TcpStream::connect((host, port)).await;
        let socket = socket.map_err(|error| no_connection(uri, error))?;
        if !is_tls {
            return start(socket).await;
        }

        let name = ServerName::try_from(host.to_owned()).map_err(unreachable)?;
        let connected = self.0.connect(name, socket).await;
        start(connected.map_err(|error| S3ConnectError::from_handshake(host, error))?).await
    }
}

async fn start(
    socket: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
) -> Result<http1::SendRequest<HttpRequestBody>, HttpError> {
    let (sender, connection) = http1::handshake(TokioIo::new(socket))
        .await
        .map_err(broken)?;
    // Its errors also end the request.
    tokio::spawn(connection);
    Ok(sender)
}
