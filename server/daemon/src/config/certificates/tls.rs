//! Certificate and key files. They are validated at startup rather than on the first connection.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_admin_api::Timestamp;
use kvorum_peer::PeerTls;
use kvorum_pki::text_file;
use kvorum_pki::tls::{CertificateFileError, CertificateFiles, TlsPolicy, TrustedCa};
use kvorum_settings as catalog;
use rustls::ServerConfig;
use x509_parser::pem::Pem;
use x509_parser::prelude::{GeneralName, X509Certificate};
use x509_parser::public_key::PublicKey;

use crate::config::error::{ConfigError, InvalidValue};
use crate::config::parser::ConfigParser;

/// Paths of operator-provided certificate files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFilePaths {
    /// Certificate chain, leaf first.
    pub cert: PathBuf,
    /// Private key of the leaf.
    pub key: PathBuf,
    /// CA for verifying the remote side.
    pub trusted_ca: Option<PathBuf>,
    /// Revocation list, and certificate and key for outgoing connections.
    pub(crate) others: Vec<PathBuf>,
}

/// Setting names for one kind of listener.
pub(crate) struct TlsKeys {
    cert: &'static str,
    key: &'static str,
    trusted_ca: &'static str,
    crl: &'static str,
    /// Settings that restrict the remote certificate and therefore require a CA.
    restrictions: &'static [&'static str],
}

pub(crate) const CLIENTS: TlsKeys = TlsKeys {
    cert: catalog::CERT_FILE,
    key: catalog::KEY_FILE,
    trusted_ca: catalog::TRUSTED_CA_FILE,
    crl: catalog::CLIENT_CRL_FILE,
    restrictions: &[
        catalog::CLIENT_CRL_FILE,
        catalog::CLIENT_CERT_ALLOWED_CN,
        catalog::CLIENT_CERT_ALLOWED_HOSTNAME,
    ],
};
pub(crate) const PEERS: TlsKeys = TlsKeys {
    cert: catalog::PEER_CERT_FILE,
    key: catalog::PEER_KEY_FILE,
    trusted_ca: catalog::PEER_TRUSTED_CA_FILE,
    crl: catalog::PEER_CRL_FILE,
    restrictions: &[
        catalog::PEER_CRL_FILE,
        catalog::PEER_CERT_ALLOWED_CN,
        catalog::PEER_CERT_ALLOWED_HOSTNAME,
    ],
};

/// Loads the certificate files for clients, if there are any.
pub(crate) fn read_clients(
    parser: &mut ConfigParser,
    policy: &TlsPolicy,
) -> Option<(Arc<ServerConfig>, TlsFilePaths)> {
    let key = catalog::CLIENT_CERT_AUTH;
    let uses_system = parser.etcd.is_some() && parser.is_set(key) && parser.flag(key)?;
    let default_ca = if uses_system {
        TrustedCa::System
    } else {
        TrustedCa::Any
    };
    let (mut files, paths) = read_files(parser, &CLIENTS, default_ca, policy)?;
    files.allowed_cns = parser.names(catalog::CLIENT_CERT_ALLOWED_CN)?;
    files.allowed_hostnames = parser.names(catalog::CLIENT_CERT_ALLOWED_HOSTNAME)?;

    let config = files
        .client_listener_config()
        .map_err(|error| report(parser, error, &CLIENTS, &paths))
        .ok()?;
    report_leaf(parser, CLIENTS.cert, &files.certificate_pem, false);
    Some((Arc::new(config), paths))
}

/// Loads the certificate files for peers, if there are any.
pub(crate) fn read_peers(
    parser: &mut ConfigParser,
    policy: &TlsPolicy,
) -> Option<(PeerTls, TlsFilePaths)> {
    if parser.etcd.is_none() && !all_or_none(parser, &[PEERS.cert, PEERS.key, PEERS.trusted_ca]) {
        return None;
    }

    let default_ca = match parser.etcd {
        Some(rules) if rules.peer_auto_tls => TrustedCa::Any,
        Some(rules) if !rules.peer_client_cert_auth => TrustedCa::SystemForServers,
        _ => TrustedCa::System,
    };
    let (mut files, mut paths) = read_files(parser, &PEERS, default_ca, policy)?;
    files.allowed_cns = parser.names(catalog::PEER_CERT_ALLOWED_CN)?;
    files.allowed_hostnames = parser.names(catalog::PEER_CERT_ALLOWED_HOSTNAME)?;

    let cert = catalog::PEER_CLIENT_CERT_FILE;
    let key = catalog::PEER_CLIENT_KEY_FILE;
    if all_or_none(parser, &[cert, key]) && parser.is_set(cert) {
        files.client_pem = Some((read(parser, cert)?, read(parser, key)?));
        paths
            .others
            .extend([cert, key].into_iter().filter_map(|key| parser.path(key)));
    }

    if matches!(
        files.trusted_ca,
        TrustedCa::Any | TrustedCa::SystemForServers
    ) {
        let reason = "peers are not authenticated, so anyone who can reach the peer URL can read and modify all data; \
                      use CA-signed certificates and set peer-trusted-ca-file";
        parser.add_warning(PEERS.cert, reason);
    }

    let tls = PeerTls::new(&files)
        .map_err(|error| report(parser, error, &PEERS, &paths))
        .ok()?;
    report_leaf(
        parser,
        PEERS.cert,
        &files.certificate_pem,
        files.client_pem.is_none(),
    );
    Some((tls, paths))
}

/// Returns `true` if all or none of the settings are set, and records an error otherwise.
fn all_or_none(parser: &mut ConfigParser, keys: &[&'static str]) -> bool {
    let (given, missing): (Vec<&str>, Vec<&str>) = keys.iter().partition(|key| parser.is_set(key));
    let is_consistent = given.is_empty() || missing.is_empty();
    if !is_consistent {
        let given = given.join(" and ");
        let missing = missing.join(", ");
        parser.problems.push(ConfigError::new(format!(
            "{missing}: missing; required with {given}"
        )));
    }

    is_consistent
}

/// Reads a listener's files. `default_ca` is used to verify the remote side if no CA file is set.
fn read_files(
    parser: &mut ConfigParser,
    keys: &TlsKeys,
    default_ca: TrustedCa,
    policy: &TlsPolicy,
) -> Option<(CertificateFiles, TlsFilePaths)> {
    let has_ca = parser.is_set(keys.trusted_ca);
    let is_verified = has_ca || (parser.is_set(keys.cert) && default_ca == TrustedCa::System);
    for key in keys.restrictions {
        if parser.is_set(key) && !is_verified {
            parser.add_error(
                key,
                &format!("cannot be enforced without {}", keys.trusted_ca),
            );
        }
    }

    let required = [keys.cert, keys.key, keys.trusted_ca];
    if !all_or_none(parser, required.split_at(2 + usize::from(has_ca)).0) {
        return None;
    }

    let paths = paths(parser, keys).filter(|_| parser.reads_files)?;
    let files = CertificateFiles {
        certificate_pem: read(parser, keys.cert)?,
        key_pem: read(parser, keys.key)?,
        trusted_ca: if has_ca {
            TrustedCa::Pem(read(parser, keys.trusted_ca)?)
        } else {
            default_ca
        },
        crl: if parser.is_set(keys.crl) {
            Some(read(parser, keys.crl)?)
        } else {
            None
        },
        policy: policy.clone(),
        ..CertificateFiles::default()
    };

    let pem = &files.key_pem;
    if contains(pem, b"BEGIN ENCRYPTED PRIVATE KEY") || contains(pem, b"Proc-Type: 4,ENCRYPTED") {
        let reason =
            "is encrypted, which is not supported; provide an unencrypted key with mode 0600";
        parser.add_error(keys.key, reason);
        return None;
    }

    if let TrustedCa::Pem(pem) = &files.trusted_ca
        && let Some(reason) = unsupported_root(pem)
    {
        parser.add_warning(keys.trusted_ca, &reason);
    }

    Some((files, paths))
}

fn paths(parser: &mut ConfigParser, keys: &TlsKeys) -> Option<TlsFilePaths> {
    Some(TlsFilePaths {
        cert: parser.optional_path(keys.cert)?,
        key: parser.optional_path(keys.key)?,
        trusted_ca: parser.optional_path(keys.trusted_ca),
        others: parser.optional_path(keys.crl).into_iter().collect(),
    })
}

/// Returns a listener's paths if the parser reads no files. The other settings depend on whether there are any.
pub(crate) fn unread_paths(parser: &mut ConfigParser, keys: &TlsKeys) -> Option<TlsFilePaths> {
    if parser.reads_files {
        return None;
    }
    paths(parser, keys)
}

fn read(parser: &mut ConfigParser, key: &'static str) -> Option<Vec<u8>> {
    parser.read(key, |path| text_file::read(path).map_err(InvalidValue::new))
}

/// Records an error for the setting whose file is invalid.
fn report(
    parser: &mut ConfigParser,
    error: CertificateFileError,
    keys: &TlsKeys,
    paths: &TlsFilePaths,
) {
    let (key, reason) = match error {
        CertificateFileError::Certificate(reason) => (keys.cert, reason),
        CertificateFileError::Key(reason) => (keys.key, reason),
        CertificateFileError::TrustedCa(reason) => (keys.trusted_ca, reason),
        CertificateFileError::Crl(reason) => (keys.crl, reason),
        CertificateFileError::Pair(rustls::Error::InconsistentKeys(_)) => {
            (keys.key, key_mismatch(&paths.cert))
        }
        CertificateFileError::Pair(other) => (keys.cert, other.to_string()),
    };
    parser.add_error(key, &reason);
}

/// Reports why the remote side would reject a certificate. The validity period never prevents startup: the clock may be
/// wrong, and a renewed file is loaded without a restart.
fn report_leaf(parser: &mut ConfigParser, key: &'static str, pem: &[u8], is_peer: bool) {
    if let Err(reason) = with_leaf(pem, |leaf| check_purpose(leaf, is_peer)) {
        parser.tolerate(key, &reason.to_string());
    } else if let Err(reason) = with_leaf(pem, check_validity) {
        parser.add_warning(key, &reason.to_string());
    }
}

/// Returns a warning if a root has an RSA key size that Go accepts but rustls does not.
pub(crate) fn unsupported_root(pem: &[u8]) -> Option<String> {
    let mut blocks = Pem::iter_from_buffer(pem).filter_map(Result::ok);
    blocks.find_map(|block| {
        let root = block.parse_x509().ok()?;
        let bits = match root.public_key().parsed().ok()? {
            PublicKey::RSA(key) => Some(key.key_size()).filter(|bits| !(2040..=8192).contains(bits))?,
            _ => return None,
        };
        Some(format!(
            "certificates issued by {} will be rejected: its RSA key has {bits} bits (supported: 2048 to 8192)",
            root.subject()
        ))
    })
}

fn key_mismatch(cert: &Path) -> String {
    format!(
        "the key does not match the certificate in {}",
        cert.display()
    )
}

fn contains(text: &[u8], needle: &[u8]) -> bool {
    text.windows(needle.len()).any(|window| window == needle)
}

fn with_leaf(
    pem: &[u8],
    check: impl FnOnce(&X509Certificate<'_>) -> Result<(), InvalidValue>,
) -> Result<(), InvalidValue> {
    let block = first_certificate(pem).map_err(|error| format!("invalid certificate: {error}"))?;
    let leaf = block
        .parse_x509()
        .map_err(|error| format!("invalid certificate: {error}"))?;
    check(&leaf)
}

fn check_purpose(leaf: &X509Certificate<'_>, is_peer: bool) -> Result<(), InvalidValue> {
    match leaf.subject_alternative_name() {
        Ok(Some(names)) if !names.value.general_names.is_empty() => {}
        _ => {
            return Err(
                "has no subject alternative name, so clients will reject it; reissue it with the DNS names and \
                 addresses that clients connect to"
                    .into(),
            );
        }
    }
    match leaf.extended_key_usage() {
        Ok(Some(usage)) if !usage.value.server_auth && !usage.value.any => {
            Err("not a server certificate: its extended key usage lacks serverAuth".into())
        }
        Ok(Some(usage)) if is_peer && !usage.value.client_auth && !usage.value.any => Err(
            "cannot be used by peers, which also connect as clients: its extended key usage lacks clientAuth".into(),
        ),
        _ => Ok(()),
    }
}

/// Returns the names and addresses of the first certificate.
pub(crate) fn names_in(pem: &[u8]) -> Result<Vec<String>, InvalidValue> {
    let block = first_certificate(pem)?;
    let leaf = block.parse_x509().map_err(InvalidValue::new)?;
    let extension = leaf.subject_alternative_name().map_err(InvalidValue::new)?;
    let names = extension
        .iter()
        .flat_map(|names| &names.value.general_names)
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
            GeneralName::IPAddress(bytes) => address(bytes).map(|address| address.to_string()),
            _ => None,
        });
    Ok(names.collect())
}

fn first_certificate(pem: &[u8]) -> Result<Pem, InvalidValue> {
    let mut blocks = Pem::iter_from_buffer(pem).filter_map(Result::ok);
    let first = blocks.find(|block| block.label == "CERTIFICATE");
    first.ok_or_else(|| "no certificate".into())
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let v6 = <[u8; 16]>::try_from(bytes).map(IpAddr::from);
    v4.or(v6).ok()
}

fn check_validity(leaf: &X509Certificate<'_>) -> Result<(), InvalidValue> {
    let validity = leaf.validity();
    let [from, until] = [validity.not_before, validity.not_after]
        .map(|time| Timestamp::from_unix_s(time.timestamp()));
    let now = Timestamp::now();
    if now > until {
        return Err(format!("expired on {until}; renew it").into());
    }
    if now < from {
        return Err(format!("not valid before {from}; check this host's clock").into());
    }

    Ok(())
}
