//! Errors in the creation and parsing of keys and certificates.

/// Reasons why a key or certificate cannot be created or used.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// The system provided no random bytes.
    #[error("failed to obtain random bytes from the operating system: {0}")]
    Random(getrandom::Error),
    /// The private key is invalid or not supported.
    #[error("invalid private key: {0}")]
    Key(String),
    /// The certificate cannot be parsed.
    #[error("invalid certificate: {0}")]
    Certificate(String),
    /// The text contains no certificate.
    #[error("contains no certificate in PEM format")]
    NoCertificate,
    /// The certificate is not a CA certificate.
    #[error("not a CA certificate")]
    NotCa,
    /// The certificate does not match the key.
    #[error("the private key does not match the certificate")]
    KeyMismatch,
    /// The signing request is malformed or its signature is invalid.
    #[error("invalid certificate signing request: {0}")]
    Request(String),
    /// The name is neither a DNS name nor an IP address.
    #[error("invalid certificate name: {0:?} is neither a DNS name nor an IP address")]
    Name(String),
    /// The user name is invalid in a certificate.
    #[error("invalid name: {0}")]
    User(&'static str),
    /// The PEM text is malformed or incomplete.
    #[error("invalid PEM: {0}")]
    Pem(String),
    /// Malformed trust domain or serial number.
    #[error("{text:?} is not {expected}")]
    InvalidText {
        /// Invalid text.
        text: String,
        /// Expected format.
        expected: &'static str,
    },
    /// A time is out of range for a certificate, or the period ends before it starts.
    #[error("invalid certificate validity period: {0}")]
    InvalidValidity(String),
    /// Invalid addresses for a join token.
    #[error("invalid join token address {0:?}: expected host:port")]
    Address(String),
    /// The certificate could not be encoded.
    #[error("failed to create certificate: {0}")]
    Encode(#[from] rcgen::Error),
    /// Error of the TLS library.
    #[error("TLS configuration: {0}")]
    Tls(#[from] rustls::Error),
}
