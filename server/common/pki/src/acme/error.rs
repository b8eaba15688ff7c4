//! Errors of ACME settings and orders. The messages are shown in the console and include the recommended action.

use std::path::PathBuf;

use kvorum_types::shell_quote;
use rustls_acme::acme::AcmeError as ProtocolError;

use crate::PkiError;
use crate::secret_files::SecretFileError;

/// Maximum number of names in one certificate.
pub(super) const NAMES_MAX: usize = 100;

/// Names for which no public certificate can be ordered.
#[derive(Debug, thiserror::Error)]
pub enum AcmeNamesError {
    /// There are no names, or too many.
    #[error("a public certificate requires 1 to {NAMES_MAX} names, not {0}")]
    Count(usize),
    /// The name is not a fully qualified DNS name.
    #[error(
        "{0:?} is not a DNS name that a public CA can certify: use fully qualified names, without IP addresses or \
         wildcards"
    )]
    NotPublic(String),
}

/// Failure to load or order a certificate.
#[derive(Debug, thiserror::Error)]
pub(super) enum AcmeError {
    #[error("order skipped: failed to store the time of the next order: {0}")]
    StoreNextOrder(SecretFileError),
    #[error("the order timed out after 10 minutes")]
    Timeout,
    #[error("the new certificate is already due for renewal: correct the clock of this host")]
    AlreadyDue,
    #[error(
        "failed to connect to the CA at {url}: check that this host can reach it, and set console-acme-ca-file if it \
         is a private CA ({error})"
    )]
    Connect {
        url: String,
        error: Box<ProtocolError>,
    },
    #[error("console-acme-ca-file: {0}")]
    Roots(#[from] kvorum_net::RootsError),
    #[error(
        "the CA failed to validate {name}. It always connects to port 443 of {name}: check that the DNS record points \
         to this console, that the console listens on port 443 or that port is forwarded to it, and that the firewall \
         allows it. CA response: {detail}"
    )]
    Validation { name: String, detail: String },
    #[error("the CA rejected the order: {0}")]
    Rejected(String),
    /// The key is not replaced automatically, because the CA's rate limits apply per account.
    #[error(
        "the ACME account key in {0} is corrupt: restore the file, or create a new account with rm {path}",
        path = shell_quote(.0)
    )]
    CorruptAccountKey(String),
    #[error("{}: {error}", path.display())]
    InvalidCertificate { path: PathBuf, error: PkiError },
    #[error(transparent)]
    File(#[from] SecretFileError),
    #[error(transparent)]
    Pki(#[from] PkiError),
}
