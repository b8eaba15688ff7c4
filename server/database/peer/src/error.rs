//! Errors of peer connections.

use std::error::Error;
use std::io;
use std::time::Duration;

use kvorum_pki::CertificateError;
use kvorum_pki::tls::describe_io_error;
use tonic::Status;

use crate::releases::OUTDATED_ADVICE;

/// Why a connection to or from a peer failed or was closed.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// TLS failure, described with the recommended action.
    #[error("{0}")]
    Tls(String),
    /// One side has rejected the other's certificate, described with the recommended action.
    #[error("{0}")]
    Untrusted(String),
    /// TCP, HTTP/2 or gRPC failure, described by its root cause.
    #[error("{0}")]
    Connection(String),
    #[error("another process is connected with this member's ID")]
    Duplicate,
    #[error("its bootstrap secret differs from this host's; copy the same file to both")]
    DifferentSecret,
    #[error(
        "this host has no usable bootstrap secret; check its members and bootstrap-secret-file settings"
    )]
    NoSecret,
    #[error(
        "the peer runs kvorum {0:.64}, which cannot run beside this version; {OUTDATED_ADVICE}"
    )]
    Outdated(String),
    #[error("failed to resolve {host}: {cause}")]
    Unresolved { host: String, cause: io::Error },
    #[error("invalid peer URL")]
    InvalidUrl,
    #[error("timed out")]
    Timeout,
    #[error("handshake timed out")]
    HandshakeTimeout,
    #[error("no data received for {} ms", .0.as_millis())]
    Unresponsive(Duration),
    #[error("the peer closed the connection; see its log for the reason")]
    ClosedDuringHandshake,
    #[error("the peer closed the stream")]
    StreamClosed,
    #[error("empty response")]
    EmptyResponse,
    #[error(
        "plain HTTP to peers is not allowed: use https:// peer URLs, or set peer-allow-plaintext on every member"
    )]
    PlaintextDisabled,
    #[error(
        "the peer uses TLS, but this member has no peer certificate: restart it with peer-cert-file, peer-key-file and peer-trusted-ca-file"
    )]
    TlsNotConfigured,
    #[error("received a TLS handshake on a plain HTTP peer address")]
    UnexpectedTls,
    #[error("unknown protocol: the remote side is not a member")]
    UnknownProtocol,
    #[error("this member has no certificate yet")]
    NoCertificate,
    #[error("this member cannot sign certificates yet")]
    CannotSign,
    #[error("invalid TLS server name {0:?}")]
    InvalidServerName(String),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error("the peer's certificate is revoked in peer-crl-file")]
    RevokedByCrl,
    #[error("client certificate authentication failed: it has none of the allowed names")]
    NameNotAllowed,
    #[error("the peer's certificate is not a member certificate")]
    NotMemberCertificate,
    #[error("not a peer certificate from a CA in peer-trusted-ca-file")]
    UntrustedCa,
    /// The certificate of an open connection is rejected by a newer TLS configuration.
    #[error("the peer's certificate is no longer accepted: {0}")]
    NoLongerAccepted(Box<Self>),
}

impl TransportError {
    pub(crate) fn tls(error: &io::Error) -> Self {
        Self::Tls(describe_io_error(error))
    }

    /// Converts a failure of a TLS handshake, in which the other side may just have closed the connection.
    pub(crate) fn handshake(error: &io::Error) -> Self {
        if is_closed(error) {
            Self::ClosedDuringHandshake
        } else {
            Self::tls(error)
        }
    }

    /// Returns `true` if an inbound connection ends this way during routine work: a TCP probe, a peer that stops, or a
    /// peer that dials this host while it joins.
    pub(crate) fn is_routine(&self) -> bool {
        match self {
            Self::Io(error) => is_closed(error),
            Self::ClosedDuringHandshake
            | Self::Connection(_)
            | Self::NoCertificate
            | Self::CannotSign => true,
            _ => false,
        }
    }
}

fn is_closed(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};

    matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof)
}

impl From<Status> for TransportError {
    fn from(status: Status) -> Self {
        Self::Connection(describe(&status))
    }
}

impl From<hyper::Error> for TransportError {
    fn from(error: hyper::Error) -> Self {
        Self::Connection(describe(&error))
    }
}

/// Returns the message of an error's root cause, which HTTP/2 errors hide.
pub(crate) fn describe(error: &(dyn Error + 'static)) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }

    let status = cause.downcast_ref::<Status>();
    status.map_or_else(|| cause.to_string(), |status| status.message().to_owned())
}
