//! TLS configurations of the client listener, the console, the connections between members and the join listener.
//! Start at [`client_server_config`] for clients and at [`peer_tls_configs`] for members.
//!
//! A configuration is always replaced as a whole: the new one has a new session store and new ticket keys, so that
//! sessions from before cannot be resumed. A resumed session was verified only when it was created, so a listener identifies
//! its peer after each handshake, and again for as long as the connection is open.

mod bootstrap_secret;
mod ended_chain;
mod operator_files;
mod peer;
mod pinned;
mod policy;
mod self_signed;
mod server_config;
mod verifier;

use std::sync::Arc;

use tokio::sync::watch;

pub use bootstrap_secret::{BootstrapSecret, BootstrapSecretError};
pub use ended_chain::with_ended_chain;
pub use operator_files::{
    CertificateFileError, CertificateFiles, PeerCheck, TrustedCa, server_verifier,
};
pub use peer::{PeerAlpn, PeerTlsConfigs, join_server_config, peer_tls_configs};
pub use pinned::renewal_client_config;
pub use policy::{TlsPolicy, TlsVersion};
pub use self_signed::self_signed;
pub use server_config::{client_server_config, console_server_config, static_resolver};
pub use verifier::ClientCheck;

use crate::{CertificateError, certificate_error};

/// TLS configuration of a listener, read for each accepted connection. Clones share the same value.
pub type ReloadableTls = watch::Sender<Arc<rustls::ServerConfig>>;

/// ALPN protocols of the client listener, the preferred one first.
pub const CLIENT_PROTOCOLS: &[&[u8]] = &[b"h2", b"http/1.1"];
/// ALPN protocol between members. The version is incremented for incompatible changes.
pub const PEER_PROTOCOL: &[u8] = b"kvorum-peer/2";
/// ALPN protocol of joins, enrollments and renewals, on the peer port and the client port.
pub const JOIN_PROTOCOL: &[u8] = b"kvorum-join/4";
/// ALPN protocol between hosts that share a bootstrap secret, on the peer port.
pub const FORMATION_PROTOCOL: &[u8] = b"kvorum-formation/1";

/// Returns a verifier that accepts every server certificate, for clients that are configured to skip verification.
#[must_use]
pub fn accept_any_server() -> Arc<dyn rustls::client::danger::ServerCertVerifier> {
    Arc::new(verifier::ChainVerifier::new(|_, _| Ok(())))
}

/// Describes a handshake error, with the recommended action.
#[must_use]
pub fn describe_tls_error(error: &rustls::Error) -> String {
    use rustls::{AlertDescription as Alert, Error};

    let text = match error {
        Error::NoCertificatesPresented => return CertificateError::NoCertificate.to_string(),
        Error::InvalidCertificate(error) => return certificate_error::describe(error),
        Error::AlertReceived(Alert::CertificateRequired) => {
            "the peer requires a certificate, but none was presented"
        }
        Error::AlertReceived(Alert::UnknownCA) => {
            "the peer does not trust the CA of this certificate"
        }
        Error::AlertReceived(Alert::CertificateExpired) => {
            "the peer rejected this certificate as expired or not yet valid; check its expiry and both clocks"
        }
        Error::AlertReceived(Alert::CertificateRevoked) => {
            "the peer reports that this certificate was revoked"
        }
        // Starts with Go's error text, which etcd administrators search for.
        Error::AlertReceived(Alert::BadCertificate) => {
            "remote error: tls: bad certificate: the peer does not trust the CA of this certificate, or rejected \
             its name; see the peer's log"
        }
        Error::AlertReceived(Alert::CertificateUnknown) => {
            "the peer rejected this certificate; see the peer's log"
        }
        Error::AlertReceived(Alert::NoApplicationProtocol) | Error::NoApplicationProtocol => {
            "no common application protocol; check the port and the version"
        }
        Error::InvalidMessage(_) => {
            return format!(
                "the peer is not using TLS ({error}); check that both sides use https://"
            );
        }
        other => return other.to_string(),
    };
    text.to_owned()
}

/// Describes the I/O error of a TLS acceptor or connector.
#[must_use]
pub fn describe_io_error(error: &std::io::Error) -> String {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    inner.map_or_else(|| error.to_string(), describe_tls_error)
}

#[cfg(test)]
mod tests;
