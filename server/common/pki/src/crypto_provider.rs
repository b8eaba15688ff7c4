//! Cryptography for TLS and for the verification of certificates.

use std::sync::{Arc, LazyLock};

use rustls::crypto::CryptoProvider;

/// Returns the algorithms for all TLS connections.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    // Created once, because each verification uses it.
    static PROVIDER: LazyLock<Arc<CryptoProvider>> =
        LazyLock::new(|| Arc::new(rustls::crypto::aws_lc_rs::default_provider()));

    Arc::clone(&PROVIDER)
}
