//! Checks before etcd's data is converted. After a failure, etcd can still be started on its files.

use anyhow::{Context as _, Result, anyhow, bail};
use kvorum_backup::StoppedEtcd;
use kvorum_core::membership::PeerUrl;
use kvorum_pki::text_file;

use crate::config::HostSettings;
use crate::config::certificates::tls::unsupported_root;
use crate::error_chain::error_chain;

/// Fails if an in-place takeover would lose keys, or lock out peers or clients.
pub fn check(etcd: &StoppedEtcd, settings: &HostSettings) -> Result<()> {
    check_v2_keys(etcd, settings)?;
    if settings.takeover_skips.certificates {
        return Ok(());
    }

    check_client_ca(settings)
        .and_then(|()| check_peer_certificate(etcd, settings))
        .map_err(|error| with_advice(&error, "Replace the certificates", "certificates"))
}

/// Fails if there are keys of the v2 API, which no conversion keeps.
pub fn check_v2_keys(etcd: &StoppedEtcd, settings: &HostSettings) -> Result<()> {
    if settings.takeover_skips.v2_keys {
        return Ok(());
    }

    let problem = match etcd.v2_keys() {
        Ok(keys) => match keys.first() {
            Some(first) => anyhow!(
                "keys of the v2 API would be lost: found {}, such as {first:?}",
                keys.len()
            ),
            None => return Ok(()),
        },
        Err(error) => anyhow!(error).context("failed to check for keys of the v2 API"),
    };
    Err(with_advice(
        &problem,
        "Move their applications to the v3 API and delete the v2 keys",
        "v2-keys",
    ))
}

fn with_advice(problem: &anyhow::Error, remedy: &str, check: &str) -> anyhow::Error {
    anyhow!(
        "{}\netcd's files are unchanged. {remedy}, or set KVORUM_TAKEOVER_SKIP_CHECKS={check} to continue anyway",
        error_chain(problem)
    )
}

fn check_client_ca(settings: &HostSettings) -> Result<()> {
    let files = settings.tls_files.as_ref();
    let Some(path) = files.and_then(|files| files.trusted_ca.as_ref()) else {
        return Ok(());
    };

    let pem =
        text_file::read(path).with_context(|| format!("failed to read {}", path.display()))?;
    match unsupported_root(&pem) {
        Some(reason) => bail!("{}: {reason}", path.display()),
        None => Ok(()),
    }
}

/// Checks that peers would accept this member's certificate. They are stopped or still run etcd, but normally trust the
/// same CA as this member, so it tests a TLS handshake with itself.
fn check_peer_certificate(etcd: &StoppedEtcd, settings: &HostSettings) -> Result<()> {
    let members = etcd.members();
    let Some(tls) = settings.peers.tls.as_ref().filter(|_| members.len() > 1) else {
        return Ok(());
    };

    let own = members
        .iter()
        .filter(|member| member.id == etcd.member_id().0);
    let urls = own.flat_map(|member| &member.peer_urls);
    let results = urls.filter_map(|url| PeerUrl::parse(url).ok()).map(|url| {
        if !url.is_https {
            return Ok(());
        }
        tls.connect_to_self(url.server_name())
            .with_context(|| format!("peers would reject this member's certificate at {url}"))
    });

    // Peers try all URLs, so one is enough.
    results.reduce(Result::or).unwrap_or(Ok(()))
}
