//! Work on the data directory before a member opens it.

use kvorum_member::offline::remove_other_members;
use kvorum_pki::secret_files;

use crate::config::{Config, EtcdSettings};
use crate::data_dir::files::{MEMBER, PKI, check_restored};
use crate::host::systemd;

/// Takes over the data of an etcd and forces a new cluster, if the settings say so, and repairs the modes of keys.
///
/// # Errors
/// Returns an error if the member must not start with this directory.
pub(crate) fn prepare(settings: &Config) -> Result<(), String> {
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

    check_restored(&settings.data_dir)
}

fn prepare_as_etcd(settings: &Config, etcd: &EtcdSettings) -> Result<(), String> {
    let _extended = systemd::extend_start();

    // etcd's rule: one and a half election timeouts, rounded up to seconds.
    let lease_ttl_min_s = (settings.timing.election_timeout * 3 / 2)
        .as_millis()
        .div_ceil(1000);
    etcd.dir
        .prepare(i64::try_from(lease_ttl_min_s).unwrap_or(i64::MAX))?;

    if etcd.force_new_cluster && settings.data_dir.join(MEMBER).exists() {
        let forced = remove_other_members(&settings.data_dir);
        let forced = forced.map_err(|error| format!("failed to force a new cluster: {error}"))?;
        tracing::warn!(
            removed_members = forced.map_or(0, |forced| forced.removed.len()),
            "forced a cluster of this member alone; remove force-new-cluster before adding members"
        );
    }

    Ok(())
}
