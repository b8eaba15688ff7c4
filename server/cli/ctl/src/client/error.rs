//! Errors of connections and calls.

use std::fmt::Display;
use std::path::PathBuf;

use kvorum_pki::describe_pem_error;
use kvorum_pki::tls::CertificateFileError;
use rustls::pki_types::{InvalidDnsNameError, pem};
use tonic::Code;

/// Error loading the client's TLS files.
#[derive(Debug, thiserror::Error)]
pub enum TlsConfigError {
    #[error(
        "--cacert is missing: TLS requires the root certificate that signed the member's certificate"
    )]
    MissingCa,
    #[error("--cacert {}: {cause}", path.display())]
    InvalidRoot {
        path: PathBuf,
        cause: CertificateFileError,
    },
    #[error("--cert and --key must be specified together")]
    IncompleteKeyPair,
    #[error("--cert, --key: {0}")]
    InvalidKeyPair(rustls::Error),
    #[error("--key {}: {}", path.display(), describe_pem_error(cause))]
    Key { path: PathBuf, cause: pem::Error },
    #[error("{}: {}", path.display(), describe_pem_error(cause))]
    Certificate { path: PathBuf, cause: pem::Error },
    #[error("{}: no certificate found", .0.display())]
    NoCertificate(PathBuf),
}

/// Error establishing or using a connection to a member.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("{authority}: {reason}")]
    Connection { authority: String, reason: String },
    /// Nothing accepts connections at the address, as while a member restarts.
    #[error("{authority}: {reason}")]
    NotListening { authority: String, reason: String },
    /// The member is a learner, and another endpoint may be a voter.
    #[error("{authority}: the member is a learner")]
    Learner { authority: String },
    #[error(transparent)]
    TlsConfig(#[from] TlsConfigError),
    #[error(transparent)]
    InvalidHost(#[from] InvalidDnsNameError),
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error("{url}: {status}")]
    HttpStatus {
        url: String,
        status: http::StatusCode,
    },
}

impl ConnectError {
    pub(super) fn connection(authority: &str, reason: impl Display) -> Self {
        Self::Connection {
            authority: authority.to_owned(),
            reason: reason.to_string(),
        }
    }
}

/// Error of [`call`](crate::call).
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// No endpoint was reachable, so the request was not sent. Contains one error per endpoint.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Unreachable(Vec<ConnectError>),
    /// The connection failed during the call.
    #[error(transparent)]
    Transport(ConnectError),
    #[error("{authority}: request rejected (gRPC code {}): {message}", i32::from(*code))]
    Rejected {
        authority: String,
        code: Code,
        message: String,
    },
    #[error("{authority}: request timed out; it may still be executed")]
    Timeout { authority: String },
}
