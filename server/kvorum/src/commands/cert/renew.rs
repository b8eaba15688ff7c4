//! Renewal of client certificates by their holder, on the client port. The member decides whether one is due, so the
//! clock of this host does not matter.

use std::fs;
use std::path::{Path, PathBuf};

use clap::ArgMatches;
use kvorum_member::ca;
use kvorum_pki::secret_files::ADMIN_KEY;
use kvorum_pki::{
    CertificateChain, KeyPair, KeyPairChain, certificates_from_pem, csr, shell_quote,
};

use super::output_files::{self, OutputFiles};
use super::{certificates, operand, shown, usage_hint};
use crate::commands::endpoint::{data_dir, listed};
use crate::commands::output::time;
use crate::commands::{path_of, service, text_of};
use crate::data_dir::files::PKI;

/// Maximum number of saved endpoints that no member advertises.
const KNOWN_MAX: usize = 3;

/// Returns `true` if the flags, or a member on this host, provide an administrator for a named certificate.
pub(super) fn is_by_administrator(matches: &ArgMatches) -> bool {
    let Some(user) = matches.get_one::<String>("name") else {
        return false;
    };

    let own = path_of(matches, "out-dir")
        .join(format!("{user}.crt"))
        .canonicalize()
        .ok();
    let has_other_identity = match matches.get_one::<PathBuf>("cert") {
        Some(cert) => cert.canonicalize().ok() != own,
        None => data_dir(matches).join(PKI).join(ADMIN_KEY).exists(),
    };
    has_other_identity || matches.get_flag("admin") || matches.contains_id("ttl")
}

/// Renews the named certificate, or all in the directory that are due. One failure does not keep the others from it.
pub(super) fn run(matches: &ArgMatches) -> Result<String, String> {
    let dir = path_of(matches, "out-dir");
    let named = matches.get_one::<String>("name");
    let users = match named {
        Some(user) => vec![user.clone()],
        None if matches.get_flag("admin") || matches.contains_id("ttl") => {
            return Err("--admin and --ttl require the name of a certificate".into());
        }
        None => users_in(&dir)?,
    };

    let mut lines = Vec::new();
    let mut has_failed = false;
    for user in users {
        let renewed = OutputFiles::of(&dir, &user)
            .and_then(|output| renew(matches, &output, named.is_some()));
        has_failed |= renewed.is_err();
        lines.push(
            renewed.unwrap_or_else(|error| {
                format!("failed to renew the certificate of {user}: {error}")
            }),
        );
    }

    if has_failed {
        Err(lines.join("\n"))
    } else {
        Ok(lines.join("\n") + "\n")
    }
}

/// Returns the users with a key and a certificate of a cluster CA in a directory, at least one.
fn users_in(dir: &Path) -> Result<Vec<String>, String> {
    let entries = fs::read_dir(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let users = names.filter_map(|name| Some(name.strip_suffix(".key")?.to_owned()));
    let mut users: Vec<String> = users
        .filter(|user| user != "ca" && dir.join(format!("{user}.crt")).exists())
        .collect();
    users.sort();

    if users.is_empty() {
        Err(format!(
            "{} contains no client certificate: give the directory with --out-dir",
            dir.display()
        ))
    } else {
        Ok(users)
    }
}

/// Returns the key for the next certificate. The old one is kept by default, so that a client that reads both files
/// between two writes still gets a matching pair.
pub(super) fn next_key(matches: &ArgMatches, output: &OutputFiles) -> Result<KeyPair, String> {
    if !output.is_taken() {
        let file = output.key.display();
        let user = operand(&output.user);
        return Err(format!(
            "{file} does not exist: `kvorum cert client {user}` creates it"
        ));
    }
    if matches.get_flag("new-key") {
        KeyPair::generate().map_err(shown)
    } else {
        output_files::read_key(&output.key)
    }
}

fn renew(matches: &ArgMatches, output: &OutputFiles, is_forced: bool) -> Result<String, String> {
    let key = next_key(matches, output)?;
    let read = |path: &Path| {
        let failed = |error: String| format!("{}: {error}", path.display());
        let pem = fs::read(path).map_err(|error| failed(error.to_string()))?;
        certificates_from_pem(&pem).map_err(|error| failed(error.to_string()))
    };
    let chain = CertificateChain::new(read(&output.cert)?).map_err(shown)?;
    let old = KeyPairChain::new(output_files::read_key(&output.key)?, chain).map_err(shown)?;

    let known = match listed(&text_of(matches, "endpoints"), ',') {
        given if given.is_empty() => output.endpoints(),
        given => given,
    };
    let address = |url: &String| {
        url.trim_start_matches("https://")
            .trim_end_matches('/')
            .to_owned()
    };
    let addresses: Vec<String> = known.iter().map(address).collect();
    if addresses.is_empty() {
        return Err("the addresses of the members are unknown: give --endpoints once".into());
    }

    let csr_der = csr::create(&key).map_err(shown)?;
    let granted = ca::renew(&old, &read(&output.ca)?, &addresses, csr_der, is_forced)
        .map_err(|error| error.to_string())?;

    // This host may reach the members at other addresses than they advertise, so the known ones stay behind these.
    let mut endpoints = usage_hint::of_voters(granted.members);
    let others: Vec<String> = known
        .into_iter()
        .filter(|url| !endpoints.contains(url))
        .take(KNOWN_MAX)
        .collect();
    endpoints.extend(others);
    output.write_endpoints(&endpoints)?;

    let roots = certificates(granted.bundle_der);
    let cert = output.cert.display();
    if granted.chain_der.is_empty() {
        output.write_roots(&roots)?;
        return Ok(format!(
            "{cert} is not due; it is valid until {}",
            time::format_utc(old.chain.validity.not_after_unix)
        ));
    }

    let chain = CertificateChain::new(certificates(granted.chain_der)).map_err(shown)?;
    let renewed = KeyPairChain::new(key, chain).map_err(shown)?;
    output.write(&renewed, &roots)?;
    Ok(format!(
        "renewed {cert} until {}",
        time::format_utc(renewed.chain.validity.not_after_unix)
    ))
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

/// Returns the command that renews the certificates in a directory automatically.
pub(super) fn timer_hint(dir: &Path) -> String {
    format!(
        "\nautomatic renewal, where the package is installed:\n  systemctl enable --now {}\n",
        shell_quote(&timer_name(dir))
    )
}

/// Enables the timer if root runs this on a host with the package. Returns what was done, or is left to do.
pub(super) fn enable_timer(dir: &Path) -> String {
    if !service::is_ours() {
        return timer_hint(dir);
    }
    let name = timer_name(dir);
    match service::systemctl(&["--quiet", "enable", "--now", &name]) {
        Ok(_) => format!("\n{name} renews the certificate.\n"),
        Err(error) => format!("\nwarning: {error}\n{}", timer_hint(dir)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timer_is_named_as_systemd_escapes_the_path() {
        let name = timer_name(Path::new("/.a/my-app v1.2"));
        assert_eq!(name, r"kvorum-cert-renew@\x2ea-my\x2dapp\x20v1.2.timer");
    }
}
