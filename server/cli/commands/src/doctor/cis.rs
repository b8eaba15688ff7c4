//! The etcd checks of the CIS Kubernetes Benchmark, adapted to kvorum.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use kvorum_daemon::config::{HostSettings, ListenUrl, Scheme, TlsFilePaths, check_leaf};
use kvorum_daemon::host::file_owner::{OTHERS, group, ids, mode, user};
use kvorum_pki::{safe_path, shell_quote};
use kvorum_storage::data_dir::PKI;
use x509_parser::pem::Pem;

use super::config_match::check_settings_match;
use super::finding::{Verdict, outcome, skip};

#[derive(Debug)]
pub(super) struct CheckInput<'a> {
    pub(super) settings: &'a HostSettings,
    /// Configuration file, if one is used.
    pub(super) config: Option<PathBuf>,
    /// The Kubernetes CA, which must differ from the store's CA.
    pub(super) kubernetes_ca: PathBuf,
}

#[derive(Debug)]
pub(super) struct CheckResult {
    /// Number in the benchmark.
    pub(super) number: &'static str,
    pub(super) requirement: &'static str,
    pub(super) verdict: Verdict,
}

impl fmt::Display for CheckResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (label, detail) = outcome(&self.verdict);
        write!(
            f,
            "{label} {:<6} {}: {detail}",
            self.number, self.requirement
        )
    }
}

/// Runs all checks in the order of the benchmark.
pub(super) fn check(input: &CheckInput<'_>) -> Vec<CheckResult> {
    let result = |number, requirement, verdict| CheckResult {
        number,
        requirement,
        verdict,
    };
    let not_self_signed = "not applicable; automatic certificates are signed by the cluster CA";

    vec![
        result(
            "1.1.7",
            "config file has mode 600 or stricter",
            config_mode(input),
        ),
        result(
            "1.1.8",
            "config file is owned by root or the service user",
            config_owner(input),
        ),
        result(
            "1.1.11",
            "data directory has mode 700 or stricter",
            data_mode(input),
        ),
        result(
            "1.1.12",
            "data directory is owned by a service user",
            data_owner(input),
        ),
        result(
            "2.1",
            "client TLS certificate and key are configured",
            client_certificate(input),
        ),
        result(
            "2.2",
            "client certificates are required",
            client_auth(input),
        ),
        result(
            "2.3",
            "no self-signed certificates for clients",
            skip(not_self_signed),
        ),
        result(
            "2.4",
            "peer TLS certificate and key are configured",
            peer_certificate(input),
        ),
        result("2.5", "peer certificates are required", peer_auth(input)),
        result(
            "2.6",
            "no self-signed certificates for peers",
            skip(not_self_signed),
        ),
        result("2.7", "a dedicated CA is used", dedicated_ca(input)),
    ]
}

fn stat(path: &Path) -> Result<Metadata> {
    fs::metadata(path).with_context(|| path.display().to_string())
}

/// Quotes a path for a shell.
fn quoted(path: &Path) -> String {
    shell_quote(&path.to_string_lossy())
}

fn config_mode(input: &CheckInput<'_>) -> Verdict {
    let Some(path) = &input.config else {
        return skip("no config file is used");
    };

    let name = path.display();
    let metadata = stat(path)?;
    let mode = mode(&metadata);
    match mode & (OTHERS | 0o111) {
        0 => Ok(format!("{name} has mode {mode:o}")),
        // The service user needs group access to read a file owned by root.
        0o040 if member_ids(input).is_some_and(|(_, gid)| gid == metadata.gid()) => Ok(format!(
            "{name} has mode {mode:o}, and belongs to the member's group"
        )),
        _ => {
            let file = quoted(path);
            // With mode 600, the member could not read another user's file.
            match member_ids(input).filter(|(uid, _)| ![0, metadata.uid()].contains(uid)) {
                Some((_, gid)) => bail!(
                    "{name} has mode {mode:o}; run chgrp {} {file} && chmod 640 {file}",
                    group(gid)
                ),
                None => bail!("{name} has mode {mode:o}; run chmod 600 {file}"),
            }
        }
    }
}

fn config_owner(input: &CheckInput<'_>) -> Verdict {
    let Some(path) = &input.config else {
        return skip("no config file is used");
    };

    let name = path.display();
    let metadata = stat(path)?;
    let uid = metadata.uid();
    let gid = metadata.gid();
    let owner = format!("{}:{}", user(uid), group(gid));
    let (member, member_gid) = member_ids(input).unwrap_or_default();
    if [0, member].contains(&uid) && [0, member_gid].contains(&gid) {
        Ok(format!("{name} is owned by {owner}"))
    } else {
        bail!(
            "{name} is owned by {owner}; run chown root:{} {}",
            group(member_gid),
            quoted(path)
        )
    }
}

/// Returns the member's user and group IDs, taken from its data directory.
fn member_ids(input: &CheckInput<'_>) -> Option<(u32, u32)> {
    let dir = fs::metadata(&input.settings.data_dir).ok()?;

    // `chown USER` leaves a directory that root has created in root's group.
    let own = ids(&user(dir.uid())).filter(|_| dir.gid() == 0);
    Some(own.unwrap_or((dir.uid(), dir.gid())))
}

fn data_mode(input: &CheckInput<'_>) -> Verdict {
    let dir = &input.settings.data_dir;
    for path in [dir.clone(), dir.join(PKI)] {
        let metadata = match stat(&path) {
            // The directory does not exist if the operator provides all certificates.
            Err(_) if path.ends_with(PKI) && !path.exists() => continue,
            metadata => metadata?,
        };
        let name = path.display();
        let mode = mode(&metadata);
        if mode & OTHERS != 0 {
            bail!("{name} has mode {mode:o}; run chmod 700 {}", quoted(&path));
        }
    }

    let mode = mode(&stat(dir)?);
    Ok(format!("{} has mode {mode:o}", dir.display()))
}

fn data_owner(input: &CheckInput<'_>) -> Verdict {
    let dir = &input.settings.data_dir;
    let metadata = stat(dir)?;
    let name = dir.display();
    let owner = user(metadata.uid());
    if metadata.uid() == 0 {
        bail!(
            "{name} is owned by root; run the member as a dedicated user, and run chown -R USER {}",
            quoted(dir)
        );
    }

    match find_foreign_file(dir, metadata.uid()).with_context(|| name.to_string())? {
        Some(path) => bail!(
            "{name} is owned by {owner}, but {} is not; run chown -R {owner} {}",
            path.display(),
            quoted(dir)
        ),
        None => Ok(format!("{name} and its contents are owned by {owner}")),
    }
}

/// Returns a file in a directory that belongs to another user, if there is one.
fn find_foreign_file(dir: &Path, uid: u32) -> std::io::Result<Option<PathBuf>> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if metadata.uid() != uid {
            return Ok(Some(entry.path()));
        }
        if metadata.is_dir()
            && let Some(path) = find_foreign_file(&entry.path(), uid)?
        {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

fn client_certificate(input: &CheckInput<'_>) -> Verdict {
    let settings = input.settings;
    check_settings_match(settings)?;

    let plain = settings.listen.clients.iter().find(|client| client.plain);
    if let Some(client) = plain {
        bail!(
            "clients are served without TLS at {}; use an https:// URL in listen-client-urls",
            client.address
        );
    }

    certificate(input, settings.tls_files.as_ref(), false)
}

fn certificate(input: &CheckInput<'_>, files: Option<&TlsFilePaths>, is_peer: bool) -> Verdict {
    let own = input.settings.data_dir.join(PKI).join("node.pem");
    let (cert, key) = match files {
        Some(files) => (&files.cert, &files.key),
        None => (&own, &own),
    };
    let pem = safe_path::read(cert).with_context(|| cert.display().to_string())?;
    check_leaf(&pem, is_peer).with_context(|| cert.display().to_string())?;

    let name = key.display();
    let mode = mode(&stat(key)?);
    match mode & OTHERS {
        0 => Ok(format!("{} and its key {name}", cert.display())),
        _ => bail!(
            "the key {name} has mode {mode:o}; run chmod 600 {}",
            quoted(key)
        ),
    }
}

fn client_auth(input: &CheckInput<'_>) -> Verdict {
    let settings = input.settings;
    client_certificate(input)?;
    match &settings.tls_files {
        None if !settings.trust.client_cert_auth => {
            bail!("client certificates are optional; remove --client-cert-auth=false")
        }
        None => Ok("verified against the cluster CA".into()),
        Some(TlsFilePaths {
            trusted_ca: Some(ca),
            ..
        }) => Ok(format!("verified against the CA in {}", ca.display())),
        Some(_) => bail!(
            "client certificates are optional; set --trusted-ca-file to the CA that signs them"
        ),
    }
}

fn no_peers(settings: &HostSettings) -> Verdict {
    check_settings_match(settings)?;
    skip("no peer listener is configured")
}

fn peer_certificate(input: &CheckInput<'_>) -> Verdict {
    let settings = input.settings;
    if settings.listen.peers.is_empty() {
        return no_peers(settings);
    }

    let plain = |url: &&ListenUrl| url.scheme == Scheme::Http;
    if let Some(url) = settings.listen.peers.iter().find(plain) {
        bail!(
            "peers are served without TLS at {}; use an https:// URL in listen-peer-urls",
            url.address
        );
    }

    certificate(input, settings.peers.tls_files.as_ref(), true)
}

fn peer_auth(input: &CheckInput<'_>) -> Verdict {
    if input.settings.listen.peers.is_empty() {
        return no_peers(input.settings);
    }
    peer_certificate(input)?;
    if input.settings.peers.allow_plaintext {
        bail!("peers may connect without TLS; remove --peer-allow-plaintext")
    } else {
        Ok("always enforced".into())
    }
}

fn dedicated_ca(input: &CheckInput<'_>) -> Verdict {
    let settings = input.settings;
    let own = settings.data_dir.join(PKI).join("ca.pem");
    let ca_file = |files: &Option<TlsFilePaths>| match files {
        Some(files) => files.trusted_ca.clone(),
        None => Some(own.clone()),
    };
    let mut authorities = Vec::new();
    if settings.listen.clients.iter().any(|client| client.tls) {
        authorities.push(ca_file(&settings.tls_files).context("client certificates are optional")?);
    }

    let secure = |url: &ListenUrl| url.scheme == Scheme::Https;
    if settings.listen.peers.iter().any(secure) {
        authorities.extend(ca_file(&settings.peers.tls_files));
    }

    let Some(first) = authorities.first() else {
        bail!("TLS is disabled, so no CA is used");
    };

    // Read these first, so that a missing CA file fails the check even on a host without Kubernetes.
    let read = |path: &PathBuf| anyhow::Ok((path.clone(), public_keys(path)?));
    let ours: Vec<_> = authorities.iter().map(read).collect::<Result<_, _>>()?;
    let kubernetes = &input.kubernetes_ca;
    if !kubernetes.exists() {
        return skip(format!(
            "{}; not compared, because {} does not exist",
            first.display(),
            kubernetes.display()
        ));
    }

    let theirs = public_keys(kubernetes)?;
    if let Some((same, _)) = ours.iter().find(|(_, keys)| !keys.is_disjoint(&theirs)) {
        bail!(
            "{} and {} contain the same CA, so every Kubernetes certificate grants access to the store; use a separate \
             CA",
            same.display(),
            kubernetes.display()
        );
    }

    Ok(format!(
        "{} differs from {}",
        first.display(),
        kubernetes.display()
    ))
}

/// Returns the public keys of all certificates in a file, which identify a CA even if its certificate was renewed.
fn public_keys(path: &Path) -> Result<BTreeSet<Vec<u8>>> {
    let context = || path.display().to_string();
    let pem = safe_path::read(path).with_context(context)?;
    let mut keys = BTreeSet::new();
    for block in Pem::iter_from_buffer(&pem) {
        let block = block.with_context(context)?;
        let certificate = block.parse_x509().with_context(context)?;
        keys.insert(certificate.public_key().raw.to_vec());
    }

    if keys.is_empty() {
        bail!("{}: contains no certificate", path.display())
    } else {
        Ok(keys)
    }
}
