//! Self-service renewal of client certificates over the client port. The member decides whether renewal is due, so the
//! local clock does not matter.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, anyhow, bail};
use kvorum_daemon::error_chain::error_chain;
use kvorum_daemon::host::file_owner::{as_user_of, with_own_group};
use kvorum_pki::{CertificateChain, KeyPair, KeyPairChain, csr, safe_path};
use kvorum_trust::JoinError;
use kvorum_types::shell_quote;
use rustix::process::geteuid;

use super::output_files::{self, OutputFiles};
use super::{RenewArgs, certificates, usage_hint};
use crate::service;

/// Maximum number of saved endpoints that no member advertises.
const EXTRA_ENDPOINTS_MAX: usize = 3;

/// How to renew a certificate.
pub(super) struct Renewal {
    /// Client URLs to use instead of the saved ones; empty for those.
    pub(super) endpoints: Vec<String>,
    /// True to renew a certificate that is not due.
    pub(super) is_forced: bool,
    pub(super) new_key: bool,
}

/// Renews the named certificate, or all certificates in the directory that are due. Continues after a failure.
pub(super) fn run(args: &RenewArgs) -> Result<String> {
    let dir = &args.out_dir();
    let users = match &args.name {
        Some(user) => vec![user.clone()],
        None => users_in(dir)?,
    };
    let renewal = Renewal {
        endpoints: args.cluster.explicit_urls(),
        is_forced: args.name.is_some(),
        new_key: args.new_key,
    };

    let mut lines = Vec::new();
    let mut has_failed = false;
    for user in users {
        let result = OutputFiles::new(dir, &user)
            .and_then(|output| renew_unprivileged(&renewal, &output))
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
pub(super) fn users_in(dir: &Path) -> Result<Vec<String>> {
    let entries = fs::read_dir(dir).with_context(|| format!("failed to read {}", dir.display()))?;
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let mut users: Vec<String> = names
        .filter_map(|name| Some(name.strip_suffix(".key")?.to_owned()))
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
fn next_key(output: &OutputFiles, is_new: bool) -> Result<KeyPair> {
    if !output.key_exists() {
        let file = output.key.display();
        bail!("{file} does not exist; specify its directory with --out-dir");
    }

    if is_new {
        Ok(KeyPair::generate()?)
    } else {
        output_files::read_key(&output.key)
    }
}

/// Renews as the user who owns both the key and its directory, if there is one: that user chooses the endpoints and the
/// roots. Only root can renew a key that belongs to another user than its directory.
pub(super) fn renew_unprivileged(renewal: &Renewal, output: &OutputFiles) -> Result<String> {
    let dir_owner = safe_path::metadata(&output.dir)?.uid();
    match output.key.symlink_metadata() {
        Ok(key) if geteuid().is_root() && dir_owner != 0 && key.uid() == dir_owner => {
            as_user_of(&output.dir, with_own_group(dir_owner), || {
                renew(renewal, output)
            })
            .context("failed to switch to the owner of the key")?
        }
        _ => renew(renewal, output),
    }
}

fn renew(renewal: &Renewal, output: &OutputFiles) -> Result<String> {
    let key = next_key(output, renewal.new_key)?;
    let (old, old_roots) = output.read()?;

    let known = match renewal.endpoints.clone() {
        urls if urls.is_empty() => output.endpoints(),
        urls => urls,
    };
    let addresses: Vec<String> = known.iter().map(|url| address(url)).collect();
    if addresses.is_empty() {
        bail!(
            "no member addresses are saved with this certificate\nIf it was issued with --ttl, it cannot be renewed: issue a new \
             one. With --managed, the member renews it. For any other, specify --endpoints"
        );
    }

    let csr_der = csr::create(&key)?;
    let granted = kvorum_trust::renew(&old, &old_roots, &addresses, csr_der, renewal.is_forced)
        .map_err(|error| match error {
            // A member rejects a revoked user in the TLS handshake, which cannot carry the reason.
            JoinError::RenewalFailed(_) => anyhow!("{error}\nIf a member rejects the certificate, `kvorum cert list` shows whether it is revoked. One that a lockout has rejected is no longer listed"),
            error => anyhow!(error),
        })?;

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
            old.chain.validity.not_after
        ));
    }

    let chain = CertificateChain::new(certificates(granted.chain_der))?;
    let renewed = KeyPairChain::new(key, chain)?;
    output.write(&renewed, &roots)?;
    Ok(describe_renewal(output, &renewed))
}

fn describe_renewal(output: &OutputFiles, renewed: &KeyPairChain) -> String {
    format!(
        "renewed {}; valid until {}",
        output.cert.display(),
        renewed.chain.validity.not_after
    )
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
pub(super) fn timer_hint(dir: &Path, command: &str) -> String {
    format!(
        "\nTo renew it automatically, run `kvorum {command} renew` in its directory every day. With the kvorum package:\n  \
         systemctl enable --now {}\n",
        shell_quote(&timer_name(dir))
    )
}

/// Enables the timer if running as root on a host with the package. Returns a confirmation or instructions.
pub(super) fn enable_timer(dir: &Path, command: &str) -> String {
    if !service::can_manage() {
        return timer_hint(dir, command);
    }
    let name = timer_name(dir);
    match service::systemctl(&["--quiet", "enable", "--now", &name]) {
        Ok(_) => format!("\nEnabled automatic renewal with {name}.\n"),
        Err(error) => format!(
            "\nwarning: {}\n{}",
            error_chain(&error),
            timer_hint(dir, command)
        ),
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
