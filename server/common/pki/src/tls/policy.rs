//! Protocol versions and cipher suites that a member accepts.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::version::{TLS12, TLS13};
use rustls::{CipherSuite, SupportedProtocolVersion};

use crate::crypto_provider::provider;

/// Version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// TLS 1.2.
    V12,
    /// TLS 1.3.
    V13,
}

/// Restrictions on TLS versions and cipher suites. The default has none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsPolicy {
    /// Minimum accepted version.
    pub min_version: TlsVersion,
    /// Maximum accepted version.
    pub max_version: TlsVersion,
    /// Accepted suites of TLS 1.2; `None` for all. As in Go, those of TLS 1.3 cannot be restricted.
    pub cipher_suites: Option<Vec<CipherSuite>>,
}

impl Default for TlsPolicy {
    fn default() -> Self {
        Self {
            min_version: TlsVersion::V12,
            max_version: TlsVersion::V13,
            cipher_suites: None,
        }
    }
}

impl TlsPolicy {
    /// Returns the suite with this IANA name, if it is implemented.
    #[must_use]
    pub fn cipher_suite(name: &str) -> Option<CipherSuite> {
        let provider = provider();
        let mut suites = provider
            .cipher_suites
            .iter()
            .map(rustls::SupportedCipherSuite::suite);
        suites.find(|suite| {
            // Go also accepts the ChaCha20 suite names without the hash suffix.
            let iana_name = suite.as_str().unwrap_or_default().replace("TLS13_", "TLS_");
            iana_name == name || (name.ends_with("POLY1305") && iana_name.starts_with(name))
        })
    }

    /// Returns `false` if no handshake could succeed.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        !self.versions().is_empty()
    }

    pub(super) fn provider(&self) -> CryptoProvider {
        let mut provider = Arc::unwrap_or_clone(provider());
        provider.cipher_suites.retain(|suite| match suite.tls13() {
            Some(_) => self.max_version == TlsVersion::V13,
            None => {
                let listed = self.cipher_suites.as_ref();
                self.min_version == TlsVersion::V12
                    && listed.is_none_or(|all| all.contains(&suite.suite()))
            }
        });
        provider
    }

    pub(super) fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let suites = self.provider().cipher_suites;
        let has_suite =
            |version: &&SupportedProtocolVersion| suites.iter().any(|s| s.version() == *version);
        [&TLS13, &TLS12].into_iter().filter(has_suite).collect()
    }
}
