//! Sends the requests of `object_store` with kvorum's outbound client; its own would add a second TLS stack.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use http_body_util::BodyExt as _;
use hyper::header::CONTENT_TYPE;
use kvorum_net::RequestError;
use kvorum_pki::text_file;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use rustls::{CertificateError, ClientConfig};

/// Environment variable that names a private CA bundle, as in the AWS CLI.
const CA_FILE: &str = "AWS_CA_BUNDLE";
/// EC2 instance metadata service, which is queried for credentials if the environment has none.
const INSTANCE_METADATA_HOST: &str = "169.254.169.254";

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
    #[error(
        "{host} responds with a web page instead of a list of files: check the S3 endpoint (backup-s3-endpoint or \
         AWS_ENDPOINT_URL), including its port"
    )]
    WebPage { host: String },
    #[error("{0}")]
    Request(RequestError),
}

impl S3ConnectError {
    fn new(host: String, error: RequestError) -> Self {
        let tls = match &error {
            RequestError::Tls { source, .. } => {
                source.get_ref().and_then(|inner| inner.downcast_ref())
            }
            _ => None,
        };

        match tls {
            _ if host == INSTANCE_METADATA_HOST => Self::NoCredentials,
            Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
                Self::UnknownIssuer { host }
            }
            Some(source @ rustls::Error::InvalidCertificate(_)) => Self::Certificate {
                host,
                source: source.clone(),
            },
            _ => Self::Request(error),
        }
    }
}

impl S3Connector {
    fn tls_config(&self) -> Result<Arc<ClientConfig>, Box<dyn std::error::Error + Send + Sync>> {
        let file = std::env::var_os(CA_FILE).filter(|path| !path.is_empty() && self.ca.is_none());
        let Some(path) = file.map(PathBuf::from) else {
            return Ok(kvorum_net::tls_config(
                self.ca.as_deref().map(str::as_bytes),
            )?);
        };

        let pem = text_file::read(&path).map_err(|error| error.to_string());
        let config = pem
            .and_then(|pem| kvorum_net::tls_config(Some(&pem)).map_err(|error| error.to_string()));
        Ok(config.map_err(|reason| S3ConnectError::CaFile { path, reason })?)
    }
}

impl HttpConnector for S3Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        let config = self
            .tls_config()
            .map_err(|source| object_store::Error::Generic {
                store: "S3",
                source,
            })?;
        Ok(HttpClient::new(S3Client(config)))
    }
}

#[derive(Debug)]
struct S3Client(Arc<ClientConfig>);

#[async_trait]
impl HttpService for S3Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let host = request.uri().host().unwrap_or_default().to_owned();
        let is_listing = request
            .uri()
            .query()
            .is_some_and(|query| query.contains("list-type="));
        let response = kvorum_net::send(request, &self.0).await.map_err(|error| {
            // `object_store` repeats an interrupted request only if it is idempotent.
            let is_sent = matches!(error, RequestError::Http(_));
            let kind = if is_sent {
                HttpErrorKind::Interrupted
            } else {
                HttpErrorKind::Connect
            };
            HttpError::new(kind, S3ConnectError::new(host.clone(), error))
        })?;

        // The web console of an S3 server responds like this, and the error of the XML parser would not show it.
        let content_type = response.headers().get(CONTENT_TYPE);
        let is_page = content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/html"));
        if is_listing && is_page && response.status().is_success() {
            let error = S3ConnectError::WebPage { host };
            return Err(HttpError::new(HttpErrorKind::Decode, error));
        }

        let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }
}
