//! Certificate and key files, validated at the start and not only at the first connection.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_member::peer::PeerTls;
use kvorum_pki::tls::{CertificateFileError, CertificateFiles, TlsPolicy, TrustedCa};
use rustls::ServerConfig;
use x509_parser::pem::Pem;
use x509_parser::prelude::{ASN1Time, GeneralName, X509Certificate};
use x509_parser::public_key::PublicKey;

use crate::config::error::ConfigError;
use crate::config::options;
use crate::config::parser::ConfigParser;

/// Paths of given certificate files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TlsFilePaths {
    /// Certificate chain, leaf first.
    pub(crate) cert: PathBuf,
    /// Private key of the leaf.
    pub(crate) key: PathBuf,
    /// Roots that certificates of the other side are verified with.
    pub(crate) trusted_ca: Option<PathBuf>,
    /// Revocation list, and certificate and key for outgoing connections.
    pub(crate) others: Vec<PathBuf>,
}

/// Names of the settings of one listener.
struct TlsKeys {
    cert: &'static str,
    key: &'static str,
    trusted_ca: &'static str,
    crl: &'static str,
    /// Settings that restrict the other side's certificate, and so need a CA.
    restrictions: &'static [&'static str],
}

const CLIENTS: TlsKeys = TlsKeys {
    cert: options::CERT_FILE,
    key: options::KEY_FILE,
    trusted_ca: options::TRUSTED_CA_FILE,
    crl: options::CLIENT_CRL_FILE,
    restrictions: &[
        options::CLIENT_CRL_FILE,
        options::CLIENT_CERT_ALLOWED_CN,
        options::CLIENT_CERT_ALLOWED_HOSTNAME,
    ],
};
const PEERS: TlsKeys = TlsKeys {
    cert: options::PEER_CERT_FILE,
    key: options::PEER_KEY_FILE,
    trusted_ca: options::PEER_TRUSTED_CA_FILE,
    crl: options::PEER_CRL_FILE,
    restrictions: &[
        options::PEER_CRL_FILE,
        options::PEER_CERT_ALLOWED_CN,
        options::PEER_CERT_ALLOWED_HOSTNAME,
    ],
};

/// Loads the certificate files for clients, if there are any.
pub(crate) fn read_clients(
    reader: &mut ConfigParser,
    policy: &TlsPolicy,
) -> Option<(Arc<ServerConfig>, TlsFilePaths)> {
    let key = options::CLIENT_CERT_AUTH;
    let uses_system = reader.etcd.is_some() && reader.is_set(key) && reader.flag(key)?;
    let without_file = if uses_system {
        TrustedCa::System
    } else {
        TrustedCa::Any
    };
    let (mut files, paths) = read_files(reader, &CLIENTS, without_file, policy)?;
    files.allowed_cns = reader.names(options::CLIENT_CERT_ALLOWED_CN)?;
    files.allowed_hostnames = reader.names(options::CLIENT_CERT_ALLOWED_HOSTNAME)?;

    let config = files.client_listener_config();
    let config = config
        .map_err(|error| report(reader, error, &CLIENTS, &paths))
        .ok()?;
    report_leaf(reader, CLIENTS.cert, &files.certificate_pem, false);
    Some((Arc::new(config), paths))
}

/// Loads the certificate files for members, if there are any.
pub(crate) fn read_peers(
    reader: &mut ConfigParser,
    policy: &TlsPolicy,
) -> Option<(PeerTls, TlsFilePaths)> {
    if reader.etcd.is_none() && !all_or_none(reader, &[PEERS.cert, PEERS.key, PEERS.trusted_ca]) {
        return None;
    }

    let without_file = match reader.etcd {
        Some(rules) if rules.peer_auto_tls => TrustedCa::Any,
        Some(rules) if !rules.peer_client_cert_auth => TrustedCa::SystemForServers,
        _ => TrustedCa::System,
    };
    let (mut files, mut paths) = read_files(reader, &PEERS, without_file, policy)?;
    files.allowed_cns = reader.names(options::PEER_CERT_ALLOWED_CN)?;
    files.allowed_hostnames = reader.names(options::PEER_CERT_ALLOWED_HOSTNAME)?;

    let cert = options::PEER_CLIENT_CERT_FILE;
    let key = options::PEER_CLIENT_KEY_FILE;
    if all_or_none(reader, &[cert, key]) && reader.is_set(cert) {
        files.client_pem = Some((read(reader, cert)?, read(reader, key)?));
        paths
            .others
            .extend([cert, key].into_iter().filter_map(|key| reader.path(key)));
    }

    if matches!(
        files.trusted_ca,
        TrustedCa::Any | TrustedCa::SystemForServers
    ) {
        let reason = "connecting members are not authenticated, so anyone who reaches the peer URL can read and change \
                      all data: give certificates of a CA, and peer-trusted-ca-file";
        reader.add_warning(PEERS.cert, reason);
    }

    let tls = PeerTls::new(&files)
        .map_err(|error| report(reader, error, &PEERS, &paths))
        .ok()?;
    report_leaf(
        reader,
        PEERS.cert,
        &files.certificate_pem,
        files.client_pem.is_none(),
    );
    Some((tls, paths))
}

/// Returns `true` if all of the settings are given or none. Otherwise it adds an error.
fn all_or_none(reader: &mut ConfigParser, keys: &[&'static str]) -> bool {
    let (given, missing): (Vec<&str>, Vec<&str>) = keys.iter().partition(|key| reader.is_set(key));
    let is_consistent = given.is_empty() || missing.is_empty();
    if !is_consistent {
        let given = given.join(" and ");
        let missing = missing.join(", ");
        reader.problems.push(ConfigError::new(format!(
            "{missing}: missing: needed with {given}"
        )));
    }

    is_consistent
}

/// Reads the files of a listener. `without_file` is the CA of the other side if no file has one.
fn read_files(
    reader: &mut ConfigParser,
    keys: &TlsKeys,
    without_file: TrustedCa,
    policy: &TlsPolicy,
) -> Option<(CertificateFiles, TlsFilePaths)> {
    let has_ca = reader.is_set(keys.trusted_ca);
    let is_verified = has_ca || (reader.is_set(keys.cert) && without_file == TrustedCa::System);
    for key in keys.restrictions {
        if reader.is_set(key) && !is_verified {
            reader.add_error(
                key,
                &format!("cannot be enforced without {}: add that", keys.trusted_ca),
            );
        }
    }

    let required = [keys.cert, keys.key, keys.trusted_ca];
    if !all_or_none(reader, required.split_at(2 + usize::from(has_ca)).0) {
        return None;
    }

    let paths = TlsFilePaths {
        cert: reader.optional_path(keys.cert)?,
        key: reader.optional_path(keys.key)?,
        trusted_ca: reader.optional_path(keys.trusted_ca),
        others: reader.optional_path(keys.crl).into_iter().collect(),
    };

    let files = CertificateFiles {
        certificate_pem: read(reader, keys.cert)?,
        key_pem: read(reader, keys.key)?,
        trusted_ca: if has_ca {
            TrustedCa::Pem(read(reader, keys.trusted_ca)?)
        } else {
            without_file
        },
        crl: if reader.is_set(keys.crl) {
            Some(read(reader, keys.crl)?)
        } else {
            None
        },
        policy: policy.clone(),
        ..CertificateFiles::default()
    };

    let pem = &files.key_pem;
    if contains(pem, b"BEGIN ENCRYPTED PRIVATE KEY") || contains(pem, b"Proc-Type: 4,ENCRYPTED") {
        let reason = "is encrypted, and no password can be entered: give an unencrypted key in a file of mode 0600";
        reader.add_error(keys.key, reason);
        return None;
    }

    if let TrustedCa::Pem(pem) = &files.trusted_ca
        && let Some(reason) = unsupported_root(pem)
    {
        reader.add_warning(keys.trusted_ca, &reason);
    }

    Some((files, paths))
}

fn read(reader: &mut ConfigParser, key: &'static str) -> Option<Vec<u8>> {
    reader.read(key, |path| {
        std::fs::read(path).map_err(|error| error.to_string())
    })
}

/// Adds an error for the setting that names an unusable file.
fn report(
    reader: &mut ConfigParser,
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
            (keys.key, unrelated(&paths.cert))
        }
        CertificateFileError::Pair(other) => (keys.cert, other.to_string()),
    };
    reader.add_error(key, &reason);
}

/// Reports why the other side will reject a certificate. Dates never prevent the start: the clock may be wrong, and a
/// renewed file is loaded without a restart.
fn report_leaf(reader: &mut ConfigParser, key: &'static str, pem: &[u8], dials: bool) {
    if let Err(reason) = with_leaf(pem, |leaf| check_purpose(leaf, dials)) {
        reader.tolerate(key, &reason);
    } else if let Err(reason) = with_leaf(pem, check_validity) {
        reader.add_warning(key, &reason);
    }
}

/// Describes a CA whose signatures Go verifies and ring does not.
fn unsupported_root(pem: &[u8]) -> Option<String> {
    let mut blocks = Pem::iter_from_buffer(pem).filter_map(Result::ok);
    blocks.find_map(|block| {
        let root = block.parse_x509().ok()?;
        let bits = match root.public_key().parsed().ok()? {
            PublicKey::RSA(key) => Some(key.key_size()).filter(|bits| !(2040..=8192).contains(bits))?,
            _ => return None,
        };
        Some(format!(
            "certificates of {} are rejected: its RSA key has {bits} bits, and 2048 to 8192 are supported",
            root.subject()
        ))
    })
}

fn unrelated(cert: &Path) -> String {
    format!(
        "this key does not belong to the certificate in {}: give a matching pair",
        cert.display()
    )
}

fn contains(text: &[u8], word: &[u8]) -> bool {
    text.windows(word.len()).any(|window| window == word)
}

/// Checks a certificate for problems that would make the other side reject it. Members need it for outgoing
/// connections, too.
pub(crate) fn check_leaf(pem: &[u8], dials: bool) -> Result<(), String> {
    with_leaf(pem, |leaf| {
        check_validity(leaf).and_then(|()| check_purpose(leaf, dials))
    })
}

fn with_leaf(
    pem: &[u8],
    check: impl FnOnce(&X509Certificate<'_>) -> Result<(), String>,
) -> Result<(), String> {
    let unreadable = |reason: String| format!("is not a certificate that can be read: {reason}");
    let leaf = first_certificate(pem).map_err(unreadable)?;
    let leaf = leaf.parse_x509();
    check(&leaf.map_err(|error| unreadable(error.to_string()))?)
}

fn check_purpose(leaf: &X509Certificate<'_>, dials: bool) -> Result<(), String> {
    match leaf.subject_alternative_name() {
        Ok(Some(names)) if !names.value.general_names.is_empty() => {}
        _ => {
            return Err(
                "has no subject alternative name, so no client accepts it: issue it with the DNS names and addresses \
                        that clients connect to"
                    .to_owned(),
            );
        }
    }
    match leaf.extended_key_usage() {
        Ok(Some(usage)) if !usage.value.server_auth && !usage.value.any => {
            Err("is not meant for servers: its extended key usage lacks serverAuth".to_owned())
        }
        Ok(Some(usage)) if dials && !usage.value.client_auth && !usage.value.any => Err(
            "cannot be used by members, which also connect as clients: its extended key usage lacks clientAuth"
                .to_owned(),
        ),
        _ => Ok(()),
    }
}

/// Returns the names and addresses of the first certificate.
pub(crate) fn names_in(pem: &[u8]) -> Result<Vec<String>, String> {
    let leaf = first_certificate(pem)?;
    let leaf = leaf.parse_x509().map_err(|error| error.to_string())?;
    let names = leaf.subject_alternative_name();
    let names = names.map_err(|error| error.to_string())?;
    let names = names.iter().flat_map(|names| &names.value.general_names);
    let names = names.filter_map(|name| match name {
        GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
        GeneralName::IPAddress(bytes) => address(bytes).map(|address| address.to_string()),
        _ => None,
    });
    Ok(names.collect())
}

fn first_certificate(pem: &[u8]) -> Result<Pem, String> {
    let mut blocks = Pem::iter_from_buffer(pem).filter_map(Result::ok);
    let first = blocks.find(|block| block.label == "CERTIFICATE");
    first.ok_or_else(|| "no certificate".to_owned())
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let four = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let sixteen = <[u8; 16]>::try_from(bytes).map(IpAddr::from);
    four.or(sixteen).ok()
}

fn check_validity(leaf: &X509Certificate<'_>) -> Result<(), String> {
    let validity = leaf.validity();
    let now = ASN1Time::now();
    if now > validity.not_after {
        return Err(format!("expired on {}: renew it", validity.not_after));
    }
    if now < validity.not_before {
        let from = validity.not_before;
        return Err(format!(
            "is valid only from {from}: check the clock of this machine"
        ));
    }

    Ok(())
}
