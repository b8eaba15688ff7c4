//! TLS version and cipher suite settings.

use kvorum_pki::tls::{TlsPolicy, TlsVersion};
use kvorum_settings as catalog;

use crate::config::error::InvalidValue;
use crate::config::parser::ConfigParser;

/// Suites that Go supports but rustls does not, because they lack forward secrecy or AEAD.
const UNSUPPORTED_SUITES: [&str; 16] = [
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
];

pub(crate) fn read(parser: &mut ConfigParser) -> Option<TlsPolicy> {
    let min_version = parser.read(catalog::TLS_MIN_VERSION, version);
    let max_version = parser.read(catalog::TLS_MAX_VERSION, version);
    let names = parser.names(catalog::CIPHER_SUITES)?;

    let is_known = |name: &&String| TlsPolicy::cipher_suite(name).is_some();
    let (known, others): (Vec<_>, Vec<_>) = names.iter().partition(is_known);
    if let Some(unknown) = others
        .iter()
        .find(|name| !UNSUPPORTED_SUITES.contains(&name.as_str()))
    {
        parser.add_error(
            catalog::CIPHER_SUITES,
            &format!("unexpected TLS cipher suite {unknown:?}"),
        );
    } else if !others.is_empty() {
        let reason = format!("ignoring unsupported cipher suites: {others:?}");
        parser.add_warning(catalog::CIPHER_SUITES, &reason);
    }

    let suites = known
        .into_iter()
        .filter_map(|name| TlsPolicy::cipher_suite(name));
    let policy = TlsPolicy {
        min_version: min_version?,
        max_version: max_version?,
        cipher_suites: (!names.is_empty()).then(|| suites.collect()),
    };
    if policy.min_version > policy.max_version {
        parser.add_error(catalog::TLS_MIN_VERSION, "is greater than tls-max-version");
    } else if !policy.is_usable() {
        parser.add_error(
            catalog::CIPHER_SUITES,
            "contains no supported TLS 1.2 suite; add one with ECDHE and GCM",
        );
    }

    policy.is_usable().then_some(policy)
}

/// Rejects a policy that excludes TLS 1.3, which peer connections always use with the cluster CA.
pub(crate) fn check_for_cluster_ca(parser: &mut ConfigParser, policy: &TlsPolicy) {
    if policy.max_version < TlsVersion::V13 {
        parser.add_error(
            catalog::TLS_MAX_VERSION,
            "the cluster CA requires TLS 1.3 between peers; remove this setting",
        );
    }
}

fn version(text: &str) -> Result<TlsVersion, InvalidValue> {
    match text {
        "TLS1.2" => Ok(TlsVersion::V12),
        "TLS1.3" => Ok(TlsVersion::V13),
        _ => Err("use TLS1.2 or TLS1.3".into()),
    }
}
