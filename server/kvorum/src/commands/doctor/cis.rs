//! Checks of the CIS Kubernetes benchmark that concern etcd, applied to kvorum.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use kvorum_pki::shell_quote as word;
use x509_parser::pem::Pem;

use super::config_match::mismatch;
use crate::config::{Config, ListenUrl, Scheme, TlsFilePaths, check_leaf};
use crate::host::file_owner::{OTHERS, group, mode, user};

/// Subdirectory of a data directory with the member's own certificates.
const PKI: &str = "pki";

/// Input of the checks.
#[derive(Debug)]
pub(super) struct CheckInput<'a> {
    /// Settings of the member.
    pub(super) settings: &'a Config,
    /// Configuration file, if one is used.
    pub(super) config: Option<PathBuf>,
    /// Certificate of the Kubernetes CA, which must not also be that of etcd.
    pub(super) kubernetes_ca: PathBuf,
}

/// Result of one check.
#[derive(Debug)]
pub(super) struct CheckResult {
    /// Number in the benchmark.
    pub(super) number: &'static str,
    /// Requirement.
    pub(super) asks: &'static str,
    /// Reason for passing, or for failing with the remedy.
    pub(super) verdict: Verdict,
}

type Verdict = Result<String, String>;

impl fmt::Display for CheckResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (word, reason) = match &self.verdict {
            Ok(reason) => ("PASS", reason),
            Err(reason) => ("FAIL", reason),
        };
        write!(f, "{word} {:<6} {}: {reason}", self.number, self.asks)
    }
}

/// Runs all checks in the order of the benchmark.
pub(super) fn check(subject: &CheckInput<'_>) -> Vec<CheckResult> {
    let line = |number, asks, verdict| CheckResult {
        number,
        asks,
        verdict,
    };
    let no_leaves = "there is no such setting: automatic certificates are signed by the cluster's own certificate \
                     authority, never by themselves";

    vec![
        line(
            "1.1.7",
            "the file that configures the store has mode 600 or stricter",
            config_mode(subject),
        ),
        line(
            "1.1.8",
            "that file is root's, or the member's",
            config_owner(subject),
        ),
        line(
            "1.1.11",
            "the data directory has mode 700 or stricter",
            data_mode(subject),
        ),
        line(
            "1.1.12",
            "the data directory is a service user's",
            data_owner(subject),
        ),
        line(
            "2.1",
            "clients are served with a certificate and a key",
            client_certificate(subject),
        ),
        line("2.2", "clients present a certificate", client_auth(subject)),
        line(
            "2.3",
            "no self-signed certificates for clients",
            Ok(no_leaves.to_owned()),
        ),
        line(
            "2.4",
            "members are served with a certificate and a key",
            peer_certificate(subject),
        ),
        line("2.5", "members present a certificate", peer_auth(subject)),
        line(
            "2.6",
            "no self-signed certificates for members",
            Ok(no_leaves.to_owned()),
        ),
        line(
            "2.7",
            "the store has its own certificate authority",
            own_authority(subject),
        ),
    ]
}

fn look(path: &Path) -> Result<Metadata, String> {
    fs::metadata(path).map_err(|error| format!("{}: {error}", path.display()))
}

/// Quotes a path for a shell.
fn quoted(path: &Path) -> String {
    word(&path.to_string_lossy())
}

fn config_mode(subject: &CheckInput<'_>) -> Verdict {
    let Some(path) = &subject.config else {
        return Ok("there is no such file".into());
    };

    let shown = path.display();
    let found = look(path)?;
    let mode = mode(&found);
    match mode & (OTHERS | 0o111) {
        0 => Ok(format!("{shown} has mode {mode:o}")),
        // Otherwise, the member could not read root's file.
        0o040 if members_ids(subject).is_some_and(|(_, gid)| gid == found.gid()) => Ok(format!(
            "{shown} has mode {mode:o}, and its group is the member's"
        )),
        _ => Err(format!(
            "{shown} has mode {mode:o}: chmod 600 {}",
            quoted(path)
        )),
    }
}

fn config_owner(subject: &CheckInput<'_>) -> Verdict {
    let Some(path) = &subject.config else {
        return Ok("there is no such file".into());
    };

    let shown = path.display();
    let found = look(path)?;
    let uid = found.uid();
    let gid = found.gid();
    let owner = format!("{}:{}", user(uid), group(gid));
    let (member, members_group) = members_ids(subject).unwrap_or_default();
    if [0, member].contains(&uid) && [0, members_group].contains(&gid) {
        Ok(format!("{shown} is {owner}"))
    } else {
        Err(format!(
            "{shown} is {owner}: chown root:root {}",
            quoted(path)
        ))
    }
}

/// Returns the user and group of the member.
fn members_ids(subject: &CheckInput<'_>) -> Option<(u32, u32)> {
    let dir = fs::metadata(&subject.settings.data_dir).ok()?;
    Some((dir.uid(), dir.gid()))
}

fn data_mode(subject: &CheckInput<'_>) -> Verdict {
    let dir = &subject.settings.data_dir;
    for path in [dir.clone(), dir.join(PKI)] {
        let found = match look(&path) {
            // Members with certificates of the operator have no such directory.
            Err(_) if path.ends_with(PKI) && !path.exists() => continue,
            found => found?,
        };
        let shown = path.display();
        let mode = mode(&found);
        if mode & OTHERS != 0 {
            return Err(format!(
                "{shown} has mode {mode:o}: chmod 700 {}",
                quoted(&path)
            ));
        }
    }

    let mode = mode(&look(dir)?);
    Ok(format!("{} has mode {mode:o}", dir.display()))
}

fn data_owner(subject: &CheckInput<'_>) -> Verdict {
    let dir = &subject.settings.data_dir;
    let found = look(dir)?;
    let shown = dir.display();
    let owner = user(found.uid());
    if found.uid() == 0 {
        return Err(format!(
            "{shown} is root's: run the member as a user of its own, and chown -R that user {}",
            quoted(dir)
        ));
    }

    let foreign = foreign(dir, found.uid()).map_err(|error| format!("{shown}: {error}"))?;
    match foreign {
        Some(path) => Err(format!(
            "{shown} is {owner}'s, but not {}: chown -R {owner} {}",
            path.display(),
            quoted(dir)
        )),
        None => Ok(format!("{shown} and all in it is {owner}'s")),
    }
}

/// Returns a file in a directory that belongs to another user, if there is one.
fn foreign(dir: &Path, uid: u32) -> std::io::Result<Option<PathBuf>> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if metadata.uid() != uid {
            return Ok(Some(entry.path()));
        }
        if metadata.is_dir()
            && let Some(path) = foreign(&entry.path(), uid)?
        {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

fn client_certificate(subject: &CheckInput<'_>) -> Verdict {
    let settings = subject.settings;
    if let Some(reason) = mismatch(settings) {
        return Err(reason);
    }

    let plain = settings.listen.clients.iter().find(|client| client.plain);
    if let Some(client) = plain {
        return Err(format!(
            "clients are served without TLS at {}: make it an https:// URL in listen-client-urls",
            client.address
        ));
    }

    certificate(subject, settings.tls_files.as_ref(), false)
}

fn certificate(subject: &CheckInput<'_>, named: Option<&TlsFilePaths>, dials: bool) -> Verdict {
    let own = subject.settings.data_dir.join(PKI).join("node.pem");
    let (cert, key) = match named {
        Some(named) => (&named.cert, &named.key),
        None => (&own, &own),
    };
    let pem = fs::read(cert).map_err(|error| format!("{}: {error}", cert.display()))?;
    check_leaf(&pem, dials).map_err(|reason| format!("{} {reason}", cert.display()))?;

    let shown = key.display();
    let mode = mode(&look(key)?);
    match mode & OTHERS {
        0 => Ok(format!("{} and its key {shown}", cert.display())),
        _ => Err(format!(
            "the key {shown} has mode {mode:o}: chmod 600 {}",
            quoted(key)
        )),
    }
}

fn client_auth(subject: &CheckInput<'_>) -> Verdict {
    let settings = subject.settings;
    client_certificate(subject)?;
    match &settings.tls_files {
        None if !settings.trust.client_cert_auth => {
            Err("client certificates are optional: remove --client-cert-auth=false".into())
        }
        None => Ok("of the cluster's own certificate authority".into()),
        Some(TlsFilePaths {
            trusted_ca: Some(ca),
            ..
        }) => Ok(format!("of the certificate authority in {}", ca.display())),
        Some(_) => Err(
            "client certificates are optional: give --trusted-ca-file, the certificate authority that signs them"
                .into(),
        ),
    }
}

fn no_peers(settings: &Config) -> Verdict {
    match mismatch(settings) {
        Some(reason) => Err(reason),
        None => Ok("these settings have no listener for members".into()),
    }
}

fn peer_certificate(subject: &CheckInput<'_>) -> Verdict {
    let settings = subject.settings;
    if settings.listen.peers.is_empty() {
        return no_peers(settings);
    }

    let plain = |url: &&ListenUrl| url.scheme == Scheme::Http;
    if let Some(url) = settings.listen.peers.iter().find(plain) {
        return Err(format!(
            "members are served without TLS at {}: make it an https:// URL in listen-peer-urls",
            url.address
        ));
    }

    certificate(subject, settings.peers.tls_files.as_ref(), true)
}

fn peer_auth(subject: &CheckInput<'_>) -> Verdict {
    if subject.settings.listen.peers.is_empty() {
        return no_peers(subject.settings);
    }
    peer_certificate(subject)?;
    if subject.settings.peers.allow_plain {
        Err("connections between members may be without TLS: remove --peer-allow-plain".into())
    } else {
        Ok("always".into())
    }
}

fn own_authority(subject: &CheckInput<'_>) -> Verdict {
    let settings = subject.settings;
    let own = settings.data_dir.join(PKI).join("ca.pem");
    let of = |named: &Option<TlsFilePaths>| match named {
        Some(named) => named.trusted_ca.clone(),
        None => Some(own.clone()),
    };
    let mut authorities = Vec::new();
    if settings.listen.clients.iter().any(|client| client.tls) {
        authorities.push(of(&settings.tls_files).ok_or("client certificates are optional")?);
    }

    let secure = |url: &ListenUrl| url.scheme == Scheme::Https;
    if settings.listen.peers.iter().any(secure) {
        authorities.extend(of(&settings.peers.tls_files));
    }

    let Some(first) = authorities.first() else {
        return Err("without TLS there is no certificate authority".into());
    };

    // A missing file contains no CA, whatever Kubernetes uses.
    let read = |path: &PathBuf| Ok::<_, String>((path.clone(), public_keys(path)?));
    let ours: Vec<_> = authorities.iter().map(read).collect::<Result<_, _>>()?;
    let kubernetes = &subject.kubernetes_ca;
    if !kubernetes.exists() {
        return Ok(format!(
            "{}; there is no {} here to compare it with",
            first.display(),
            kubernetes.display()
        ));
    }

    let theirs = public_keys(kubernetes)?;
    if let Some((same, _)) = ours.iter().find(|(_, keys)| !keys.is_disjoint(&theirs)) {
        return Err(format!(
            "{} and {} contain the same certificate authority, so every certificate of Kubernetes gives access to the \
             store: use a separate one",
            same.display(),
            kubernetes.display()
        ));
    }

    Ok(format!(
        "{} differs from {}",
        first.display(),
        kubernetes.display()
    ))
}

/// Returns the public keys of all certificates in a file, which identify a CA even if its certificate was renewed.
fn public_keys(path: &Path) -> Result<BTreeSet<Vec<u8>>, String> {
    let told = |error: &dyn fmt::Display| format!("{}: {error}", path.display());
    let pem = fs::read(path).map_err(|error| told(&error))?;
    let mut keys = BTreeSet::new();
    for block in Pem::iter_from_buffer(&pem) {
        let block = block.map_err(|error| told(&error))?;
        let certificate = block.parse_x509().map_err(|error| told(&error))?;
        keys.insert(certificate.public_key().raw.to_vec());
    }

    if keys.is_empty() {
        Err(told(&"holds no certificate"))
    } else {
        Ok(keys)
    }
}
