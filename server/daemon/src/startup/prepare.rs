//! Prepares the data directory before the member opens it.

use anyhow::{Context as _, Result};
use kvorum_backup::remove_other_members;
use kvorum_pki::secret_files;
use kvorum_storage::data_dir::{IDENTITY, PKI};

use super::takeover_checks;
use crate::config::{EtcdSettings, HostSettings};
use crate::host::{process, systemd};

/// In etcd mode, takes over etcd's data and applies `force-new-cluster`. Also restricts the permissions of private
/// keys.
pub(super) fn run(settings: &HostSettings) -> Result<()> {
    if let Some(etcd) = &settings.etcd {
        prepare_as_etcd(settings, etcd)?;
    }

    let acme = settings
        .console_acme
        .as_ref()
        .map(|acme| acme.cache_dir.clone());
    for dir in acme.into_iter().chain([settings.data_dir.join(PKI)]) {
        if secret_files::restrict_all(&dir) {
            tracing::warn!(dir = %dir.display(), "private keys were accessible to other users; restricted them");
        }
    }

    Ok(())
}

fn prepare_as_etcd(settings: &HostSettings, etcd: &EtcdSettings) -> Result<()> {
    let _extended = systemd::extend_start();

    // etcd's rule: one and a half election timeouts, rounded up to seconds.
    let lease_ttl_min_s = (settings.timing.election_timeout * 3 / 2)
        .as_millis()
        .div_ceil(1000);
    etcd.dir.prepare(
        i64::try_from(lease_ttl_min_s).unwrap_or(i64::MAX),
        |stopped| takeover_checks::check(stopped, settings),
    )?;

    // The process restarts itself with the same flags for an upgrade or a replacement. Applying `force-new-cluster` again
    // would then remove the members that were added since the recovery.
    let should_force = etcd.force_new_cluster && !process::has_restarted();
    if should_force && settings.data_dir.join(IDENTITY).exists() {
        let forced =
            remove_other_members(&settings.data_dir).context("failed to force a new cluster")?;
        tracing::warn!(
            removed_members = forced.map_or(0, |forced| forced.removed.len()),
            "forced a single-member cluster; remove force-new-cluster before adding members"
        );
    }

    Ok(())
}
