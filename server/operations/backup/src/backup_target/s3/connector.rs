//! Sends the requests of `object_store` with kvorum's outbound client; its own would add a second TLS stack.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE};
use hyper::{Response, StatusCode};
use kvorum_pki::text_file;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use rustls::ClientConfig;

use super::checksum::UploadSigner;
use super::error::{CA_FILE, S3ConnectError, describe_response};
use super::retry::Retries;
use super::xml;
use crate::backup_target::purpose::Purpose;

#[derive(Debug)]
pub(super) struct S3Connector {
    /// Root certificates in PEM format, to use instead of those of the host.
    pub(super) ca: Option<String>,
    pub(super) purpose: Purpose,
    /// Set once the bucket is open, because that resolves the credentials.
    pub(super) signer: Arc<OnceLock<UploadSigner>>,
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
        Ok(HttpClient::new(S3Client {
            client: kvorum_net::Client::new(config),
            retries: Retries::new(self.purpose),
            signer: self.signer.clone(),
        }))
    }
}

#[derive(Debug)]
struct S3Client {
    client: kvorum_net::Client<HttpRequestBody>,
    retries: Retries,
    signer: Arc<OnceLock<UploadSigner>>,
}

#[async_trait]
impl HttpService for S3Client {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // `object_store` repeats no request that fails with this kind.
        const FINAL: HttpErrorKind = HttpErrorKind::Unknown;

        if let Some(signer) = self.signer.get() {
            let added = signer.add_checksum(&mut request).await;
            added.map_err(|error| HttpError::new(FINAL, error))?;
        }

        // Each of our requests may be repeated: files have unique names, and no write is conditional.
        let response = self.retries.run(|| self.attempt(request.clone())).await;
        response.map_err(|error| HttpError::new(FINAL, error))
    }
}

impl S3Client {
    async fn attempt(&self, request: HttpRequest) -> Result<HttpResponse, S3ConnectError> {
        let host = request.uri().host().unwrap_or_default().to_owned();
        let query = request.uri().query();
        let is_listing = query.is_some_and(|query| query.contains("list-type="));
        let response = self.client.send(request).await;
        let response = response.map_err(|error| S3ConnectError::new(host.clone(), error))?;

        let status = response.status();
        if is_transient(status) {
            let body = read_text(response.into_body()).await?;
            return Err(S3ConnectError::Unavailable(describe_response(
                status, &body,
            )));
        }
        if is_listing && status.is_success() {
            return read_listing(host, response).await;
        }

        // `object_store` resumes an interrupted download.
        let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }
}

fn is_transient(status: StatusCode) -> bool {
    match status {
        StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT => true,
        // MinIO reports a full disk with 507.
        StatusCode::NOT_IMPLEMENTED | StatusCode::INSUFFICIENT_STORAGE => false,
        _ => status.is_server_error(),
    }
}

async fn read_listing(
    host: String,
    response: Response<Incoming>,
) -> Result<HttpResponse, S3ConnectError> {
    // The web console of an S3 server responds like this, and the error of the XML parser would not show it.
    let content_type = response.headers().get(CONTENT_TYPE);
    if content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/html")) {
        return Err(S3ConnectError::WebPage { host });
    }

    let (mut head, body) = response.into_parts();
    let listing = xml::without_invalid_names(&read_text(body).await?);
    head.headers.remove(CONTENT_LENGTH);
    Ok(Response::from_parts(head, listing.into()))
}

async fn read_text(body: Incoming) -> Result<String, S3ConnectError> {
    let content = body.collect().await;
    let content = content.map_err(|error| S3ConnectError::Request(error.into()))?;
    Ok(String::from_utf8_lossy(&content.to_bytes()).into_owned())
}
