//! Address of a member, and the certificates to use with it.

use std::path::PathBuf;
use std::time::Duration;

use crate::client::tls_error::Offered;

/// Member address with the client's certificates.
#[derive(Clone, Debug, Default)]
pub struct Endpoint {
    /// Address as `host:port` or URL.
    pub address: String,
    /// Root certificates for verifying the member.
    pub trusted_ca: Option<PathBuf>,
    /// Client certificate chain.
    pub cert: Option<PathBuf>,
    /// Client private key.
    pub key: Option<PathBuf>,
    /// Data directory of the member at `address`, if it runs on this host. Its Unix socket is tried first.
    pub data_dir: Option<PathBuf>,
    /// Skip verification of the member's certificate.
    pub skip_verification: bool,
    pub dial_timeout: Duration,
    /// Ping interval (at least 10 s) and ping timeout for idle connections.
    pub keep_alive: Option<(Duration, Duration)>,
}

impl Endpoint {
    /// Returns what this client presents to the member.
    pub(crate) fn offered(&self, use_tls: bool) -> Offered {
        match (use_tls, &self.cert) {
            (false, _) => Offered::Plaintext,
            (true, None) => Offered::TlsWithoutCertificate,
            (true, Some(_)) => Offered::Certificate,
        }
    }

    /// Returns whether the address uses TLS, and its `host:port`.
    pub(crate) fn authority(&self) -> (bool, &str) {
        let address = self.address.trim_end_matches('/');
        match (
            address.strip_prefix("https://"),
            address.strip_prefix("http://"),
        ) {
            (Some(rest), _) => (true, rest),
            (_, Some(rest)) => (false, rest),
            // As in etcdctl, certificate files imply TLS.
            _ => (
                self.trusted_ca.is_some() || self.cert.is_some() || self.skip_verification,
                address,
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_addresses_like_etcdctl() {
        let endpoint = |address: &str, ca: Option<&str>| Endpoint {
            address: address.into(),
            trusted_ca: ca.map(PathBuf::from),
            ..Endpoint::default()
        };
        assert_eq!(
            endpoint("localhost:2379", None).authority(),
            (false, "localhost:2379")
        );
        assert_eq!(
            endpoint("http://[::1]:2379/", None).authority(),
            (false, "[::1]:2379")
        );
        assert_eq!(endpoint("https://a:1", None).authority(), (true, "a:1"));
        assert_eq!(endpoint("a:1", Some("ca.pem")).authority(), (true, "a:1"));
    }
}
