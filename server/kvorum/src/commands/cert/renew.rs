//! Self-service renewal of client certificates over the client port. The member decides whether renewal is due, so the
//! local clock does not matter.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, anyhow, bail};
use kvorum_member::ca;
use kvorum_pki::secret_files::ADMIN_KEY;
use kvorum_pki::{CertificateChain, KeyPair, KeyPairChain, csr, safe_path, shell_quote};
use rustix::process::geteuid;

use super::output_files::{self, OutputFiles};
use super::{IssueArgs, RenewArgs, certificates, operand, usage_hint};
use crate::commands::output::time;
use crate::commands::service;
use crate::data_dir::files::PKI;
use crate::error_chain::error_chain;
use crate::host::file_owner::{as_user_of, with_own_group};

/// Maximum number of saved endpoints that no member advertises.
const EXTRA_ENDPOINTS_MAX: usize = 3;

/// Returns `true` if administrator credentials are available or required for renewing the certificate of `user`.
pub(super) fn is_by_administrator(args: &IssueArgs, user: &str) -> Result<bool> {
    let own_cert = args.out_dir.join(format!("{user}.crt")).canonicalize().ok();
    let has_other_identity = match args.cluster.options()?.cert {
        Some(cert) => cert.canonicalize().ok() != own_cert,
        None => args.cluster.data_dir().join(PKI).join(ADMIN_KEY).exists(),
    };
    Ok(has_other_identity || args.admin || args.ttl.is_some())
}

/// Renews the named certificate, or all certificates in the directory that are due. Continues after a failure.
pub(super) fn run(args: &RenewArgs) -> Result<String> {
    let dir = &args.issue.out_dir;
    let users = match &args.name {
        Some(user) => vec![user.clone()],
        None if args.issue.admin || args.issue.ttl.is_some() => {
            bail!("--admin and --ttl require a certificate name")
        }
        None => users_in(dir)?,
    };

    let mut lines = Vec::new();
    let mut has_failed = false;
    for user in users {
        let result = OutputFiles::new(dir, &user)
            .and_then(|output| renew_unprivileged(args, &output))
            .with_context(|| format!("failed to renew the certificate of {user}"));
        has_failed |= result.is_err();
        lines.push(result.unwrap_or_else(|error| error_chain(&error)));
    }

    if has_failed {
        bail!(lines.join("\n"));
    }
    Ok(lines.join("\n") + "\n")
}

/// Returns the users that have a key and a certificate in `dir`. Fails if there are none.
fn users_in(dir: &Path) -> Result<Vec<String>> {
    let entries = fs::read_dir(dir).with_context(|| format!("failed to read {}", dir.display()))?;
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let users = names.filter_map(|name| Some(name.strip_suffix(".key")?.to_owned()));
    let mut users: Vec<String> = users
        .filter(|user| user != "ca" && dir.join(format!("{user}.crt")).exists())
        .collect();
    users.sort();

    if users.is_empty() {
        bail!(
            "{} contains no client certificate; specify the directory with --out-dir",
            dir.display()
        );
    }
    Ok(users)
}

/// Returns the key for the next certificate. The old one is kept by default, so that a client that reads both files
/// between two writes still gets a matching pair.
pub(super) fn next_key(args: &RenewArgs, output: &OutputFiles) -> Result<KeyPair> {
    if !output.key_exists() {
        let file = output.key.display();
        let user = operand(&output.user);
        bail!("{file} does not exist; create it with `kvorum cert client {user}`");
    }

    if args.new_key {
        Ok(KeyPair::generate()?)
    } else {
        output_files::read_key(&output.key)
    }
}

/// Renews as the user who owns both the key and its directory, if there is one: that user chooses the endpoints and the
/// roots. Only root can renew a key that belongs to another user than its directory.
pub(super) fn renew_unprivileged(args: &RenewArgs, output: &OutputFiles) -> Result<String> {
    let dir_owner = safe_path::metadata(&output.dir)?.uid();
    match output.key.symlink_metadata() {
        Ok(key) if geteuid().is_root() && dir_owner != 0 && key.uid() == dir_owner => {
            as_user_of(&output.dir, with_own_group(dir_owner), || {
                renew(args, output)
            })
            .context("failed to switch to the owner of the key")?
        }
        _ => renew(args, output),
    }
}

fn renew(args: &RenewArgs, output: &OutputFiles) -> Result<String> {
    let key = next_key(args, output)?;
    let (old, old_roots) = output.read()?;

    let known = match args.issue.cluster.explicit_urls() {
        urls if urls.is_empty() => output.endpoints(),
        urls => urls,
    };
    let addresses: Vec<String> = known.iter().map(|url| address(url)).collect();
    if addresses.is_empty() {
        bail!("no member addresses are saved; specify --endpoints");
    }

    let csr_der = csr::create(&key)?;
    let is_forced = args.name.is_some();
    let granted = ca::renew(&old, &old_roots, &addresses, csr_der, is_forced)
        .map_err(|error| anyhow!(error))?;

    // This host may reach the members at addresses they do not advertise, so keep the known ones as a fallback.
    let mut endpoints = usage_hint::voter_urls(granted.members);
    let others: Vec<String> = known
        .into_iter()
        .filter(|url| !endpoints.contains(url))
        .take(EXTRA_ENDPOINTS_MAX)
        .collect();
    endpoints.extend(others);
    output.write_endpoints(&endpoints)?;

    let roots = certificates(granted.bundle_der);
    let cert = output.cert.display();
    if granted.chain_der.is_empty() {
        output.write_roots(&roots)?;
        return Ok(format!(
            "{cert} is not due for renewal; valid until {}",
            time::format_utc(old.chain.validity.not_after_unix)
        ));
    }

    let chain = CertificateChain::new(certificates(granted.chain_der))?;
    let renewed = KeyPairChain::new(key, chain)?;
    output.write(&renewed, &roots)?;
    Ok(format!(
        "renewed {cert}; valid until {}",
        time::format_utc(renewed.chain.validity.not_after_unix)
    ))
}

/// Returns the host and port of a client URL.
pub(super) fn address(url: &str) -> String {
    url.trim_start_matches("https://")
        .trim_end_matches('/')
        .to_owned()
}

/// Returns the name of the packaged timer for a directory, escaped as by `systemd-escape --path`.
fn timer_name(dir: &Path) -> String {
    let path = dir.as_os_str().as_encoded_bytes();
    let bytes = path.strip_prefix(b"/").unwrap_or(path).iter().enumerate();
    let escaped = bytes.map(|(position, byte)| match byte {
        b'/' => "-".to_owned(),
        b'.' if position > 0 => ".".to_owned(),
        b'_' | b':' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' => char::from(*byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    });
    format!("kvorum-cert-renew@{}.timer", escaped.collect::<String>())
}

/// Returns instructions for enabling automatic renewal of the certificates in `dir`.
pub(super) fn timer_hint(dir: &Path) -> String {
    format!(
        "\nTo enable automatic renewal (requires the kvorum package):\n  systemctl enable --now {}\n",
        shell_quote(&timer_name(dir))
    )
}

/// Enables the timer if running as root on a host with the package. Returns a confirmation or instructions.
pub(super) fn enable_timer(dir: &Path) -> String {
    if !service::can_manage() {
        return timer_hint(dir);
    }
    let name = timer_name(dir);
    match service::systemctl(&["--quiet", "enable", "--now", &name]) {
        Ok(_) => format!("\nEnabled automatic renewal with {name}.\n"),
        Err(error) => format!("\nwarning: {}\n{}", error_chain(&error), timer_hint(dir)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timer_name_uses_systemd_escaping() {
        let name = timer_name(Path::new("/.a/my-app v1.2"));
        assert_eq!(name, r"kvorum-cert-renew@\x2ea-my\x2dapp\x20v1.2.timer");
    }
}
