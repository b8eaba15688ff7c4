//! A member never starts more open than its configuration says.
//!
//! etcd ignores what it does not understand or cannot use, and kvorum then warns. If that is a setting that restricts
//! who may connect, it is an error instead.

use kvorum_settings::{PEER_TRUSTED_CA_FILE, TRUSTED_CA_FILE};

use super::flags::{self, EtcdFlag};
use super::values::switch;
use crate::config::error::ConfigError;
use crate::config::sources::{Collected, ConfigSource};
use crate::config::spelling::{closest, letters};

/// Flags without which a member accepts more.
const FLAGS: [&str; 14] = [
    "client-cert-auth",
    "client-cert-allowed-cn",
    "client-cert-allowed-hostname",
    "client-crl-file",
    "trusted-ca-file",
    "peer-client-cert-auth",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
    "peer-crl-file",
    "peer-trusted-ca-file",
    "cipher-suites",
    "tls-min-version",
    "cors",
    "host-whitelist",
];

/// Other names of restrictions: those in the configuration file, in etcd's Go structs, and in etcd 3.3.
const OTHER_NAMES: [&str; 9] = [
    "client-transport-security",
    "peer-transport-security",
    "allowed-cn",
    "allowed-hostname",
    "ClientTLSInfo",
    "PeerTLSInfo",
    "crl-file",
    "ca-file",
    "peer-ca-file",
];

/// A name may have one typo for this many letters.
const LETTERS_PER_TYPO: usize = 7;

/// Returns `true` if the flag is a restriction, whatever its value.
pub(super) fn is_flag(name: &str) -> bool {
    FLAGS.contains(&name)
}

/// Returns `true` if this value of a flag restricts access.
pub(super) fn is_set_by(flag: &EtcdFlag, value: &str, source: &ConfigSource) -> bool {
    is_flag(flag.name) && value != flag.default && is_on(value, source)
}

/// Returns the restriction whose name is close to this one.
pub(super) fn resembled_by(name: &str) -> Option<&'static str> {
    closest(name, FLAGS.into_iter().chain(OTHER_NAMES), LETTERS_PER_TYPO)
}

/// Returns `true` if an unknown setting may be a restriction that is misspelled or misplaced. The parts of a nested
/// name are separated by dots.
pub(super) fn may_be_meant_by(name: &str, value: &str, source: &ConfigSource) -> bool {
    let is_similar = |part: &str| resembled_by(part).is_some();

    let key = name.rsplit('.').next().unwrap_or_default();
    let is_other_flag = flags::find(key).is_some_and(|flag| !is_flag(flag.name));
    !is_other_flag && is_on(value, source) && name.split('.').any(is_similar)
}

/// Returns `true` if a setting only demands certificates, and the trusted CA of its side demands them anyway. Many guides
/// have `peer-client-cert-auth` in `peer-transport-security`, or the `ca-file` of etcd 3.3, beside a trusted CA.
pub(super) fn is_implied(name: &str, collected: &Collected) -> bool {
    let name = letters(name);
    let (trusted_ca, key) = match name.strip_prefix("peer") {
        Some(rest) => {
            let key = rest.trim_start_matches("transportsecurity");
            (PEER_TRUSTED_CA_FILE, key.trim_start_matches("peer"))
        }
        None => (
            TRUSTED_CA_FILE,
            name.trim_start_matches("clienttransportsecurity"),
        ),
    };

    matches!(key, "clientcertauth" | "cafile") && collected.get(trusted_ca).is_some()
}

/// Returns the error for restrictions that would have no effect.
pub(super) fn ignored(settings: &str, reason: &str) -> ConfigError {
    ConfigError::new(format!(
        "{settings}: would have no effect, and leave the member more open than configured: {reason}"
    ))
}

fn is_on(value: &str, source: &ConfigSource) -> bool {
    !value.is_empty() && switch(value, source) != Some(false)
}
