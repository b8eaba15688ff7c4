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
    /// Never connect to `address`, because nothing would prove that the server there is the member of `data_dir`.
    pub is_socket_only: bool,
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

    /// Returns the address as a URL, without a user and password.
    #[must_use]
    pub fn url(&self) -> String {
        let (use_tls, authority) = self.authority();
        let scheme = if use_tls { "https" } else { "http" };
        format!("{scheme}://{authority}")
    }

    /// Returns whether the address uses TLS, and its `host:port`. As in Go, an empty host is this host.
    pub(crate) fn authority(&self) -> (bool, String) {
        let address = self.address.trim_end_matches('/');
        let (use_tls, authority) = match (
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
        };

        // etcdctl ignores a user and password in the URL too. Errors quote the authority, so it must not have them.
        let authority = authority.rsplit('@').next().unwrap_or_default();
        let default_host = if authority.starts_with(':') {
            "localhost"
        } else {
            ""
        };
        (use_tls, format!("{default_host}{authority}"))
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
        for (address, ca, use_tls, authority) in [
            ("localhost:2379", None, false, "localhost:2379"),
            ("http://[::1]:2379/", None, false, "[::1]:2379"),
            ("https://a:1", None, true, "a:1"),
            ("a:1", Some("ca.pem"), true, "a:1"),
            ("https://ada:secret@a:1", None, true, "a:1"),
            (":1", None, false, "localhost:1"),
            ("https://:1", None, true, "localhost:1"),
        ] {
            let expected = (use_tls, authority.to_owned());
            assert_eq!(endpoint(address, ca).authority(), expected);
        }
    }
}
