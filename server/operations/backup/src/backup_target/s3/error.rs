//! Errors of S3 requests, described for an administrator.

use std::error::Error as _;
use std::path::PathBuf;

use hyper::StatusCode;
use kvorum_net::RequestError;
use kvorum_pki::redact;
use object_store::RetryError;
use rustls::CertificateError;

use super::xml;

/// Environment variable that names a private CA bundle, as in the AWS CLI.
pub(super) const CA_FILE: &str = "AWS_CA_BUNDLE";
/// EC2 instance metadata service, which is queried for credentials if the environment has none.
const INSTANCE_METADATA_HOST: &str = "169.254.169.254";
/// Maximum length of an error message from an S3 server, in characters.
const MESSAGE_CHARS_MAX: usize = 400;

/// Error connecting to the S3 server.
#[derive(Debug, thiserror::Error)]
pub(super) enum S3ConnectError {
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
    /// The server is overloaded or has failed, as its response describes.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Request(RequestError),
}

impl S3ConnectError {
    pub(super) fn new(host: String, error: RequestError) -> Self {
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

    /// Returns `true` if the same request may succeed later.
    pub(super) const fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::NoCredentials | Self::Unavailable(_) | Self::Request(_)
        )
    }
}

/// Extracts the actionable part of an error: the connection failure, or the server's response.
pub(crate) fn describe(error: &object_store::Error) -> String {
    let sources = || std::iter::successors(error.source(), |error| (*error).source());
    if let Some(error) = sources().find_map(|inner| inner.downcast_ref::<S3ConnectError>()) {
        return error.to_string();
    }

    match sources().find_map(|inner| inner.downcast_ref::<RetryError>()) {
        Some(failed) => match failed.status() {
            Some(status) => describe_response(status, failed.body().unwrap_or_default()),
            None => sanitize(&failed.source().unwrap_or(failed).to_string()),
        },
        None => sanitize(&error.to_string()),
    }
}

/// Describes an error response. Ceph sends a code without a message, and a proxy neither of them.
pub(super) fn describe_response(status: StatusCode, body: &str) -> String {
    let mut parts = Vec::from_iter(xml::text(body, "Code"));
    parts.extend(xml::text(body, "Message"));
    parts.retain(|part| !part.is_empty());

    if parts.is_empty() {
        return format!("HTTP {status}");
    }
    format!("{} (HTTP {})", sanitize(&parts.join(": ")), status.as_u16())
}

/// A message may quote an endpoint with a password, and it reaches health checks and notifications.
fn sanitize(message: &str) -> String {
    let message = redact::message(message);
    message.chars().take(MESSAGE_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_is_described_by_what_it_has() {
        for (body, expected) in [
            (
                "<Error><Code>AccessDenied</Code><Message>a &amp; b</Message></Error>",
                "AccessDenied: a & b (HTTP 403)",
            ),
            (
                "<Error><Code>QuotaExceeded</Code><Message></Message></Error>",
                "QuotaExceeded (HTTP 403)",
            ),
            ("<html>Blocked</html>", "HTTP 403 Forbidden"),
        ] {
            assert_eq!(describe_response(StatusCode::FORBIDDEN, body), expected);
        }
    }
}
