//! Connects `kvorum-backup` to the configuration and the process lifecycle.

use std::fmt::Display;
use std::path::PathBuf;

use kvorum_backup::{AllowedPaths, HostConfig, RestoreOptions, auto_restore};
use tracing::error;

use crate::config::Config;
use crate::exit::ProcessExit;
use crate::host::{process, systemd};
use crate::member_pki;

/// Peer URL of a single-member cluster. It is updated once the member has a reachable address.
const PEER_URL: &str = "http://localhost:2380";

/// Returns the backup configuration that the cluster settings cannot change.
pub(crate) fn host_config(settings: &Config) -> HostConfig {
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());

    HostConfig {
        allowed_paths: AllowedPaths {
            roots: settings.backup_allowed_paths.clone(),
            data_dir: settings.data_dir.clone(),
        },
        has_s3_environment: HostConfig::S3_VARIABLES.iter().any(is_set),
        key_file: settings.backup.key_file.clone(),
    }
}

/// Returns the options for restoring the configured member as the only member of a new cluster.
pub(crate) fn first_member(settings: &Config) -> RestoreOptions {
    let mut peer_urls = member_pki::peer_urls(settings);
    if peer_urls.is_empty() {
        peer_urls.push(PEER_URL.to_owned());
    }

    RestoreOptions {
        file: PathBuf::new(),
        data_dir: settings.data_dir.clone(),
        name: settings.name.clone(),
        initial_cluster: [(settings.name.clone(), peer_urls.clone())].into(),
        peer_urls,
        token: settings.cluster.token.clone(),
        skip_hash_check: false,
        bump_revision: 0,
        pki_dir: None,
        site: None,
    }
}

/// Restores the member if the previous start detected corruption. Otherwise enables automatic restore for this start
/// (see `process::restart_for_restore`).
///
/// # Errors
/// Returns an exit code that makes systemd restart the member, as the backup target may become available again.
pub(crate) fn prepare_auto_restore(settings: &Config) -> Result<(), ProcessExit> {
    let data_dir = &settings.data_dir;
    let failed = |error: &dyn Display| {
        error!(%error, "failed to restore the latest backup; the corrupt files are kept");
        ProcessExit::DiskFailed
    };
    auto_restore::swap_in(data_dir).map_err(|error| failed(&error))?;

    let target = settings
        .backup
        .target
        .as_ref()
        .filter(|_| settings.backup.auto_restore);
    let (Some(target), Some(source)) = (target, auto_restore::source(data_dir)) else {
        return Ok(());
    };

    // If the member list itself is corrupt, the recorded source implies a single-member cluster.
    let is_alone = match kvorum_member::planned_identity(data_dir, &[], "") {
        Ok(identity) => identity.is_alone,
        Err(error) => error.is_corruption(),
    };
    if !is_alone {
        return Ok(());
    }

    let Some(reason) = process::found_corruption() else {
        process::enable_restore();
        return Ok(());
    };

    let _progress = systemd::extend_start();
    auto_restore::restore(first_member(settings), target, &source, &reason)
        .map_err(|error| failed(&error))?;
    auto_restore::swap_in(data_dir).map_err(|error| failed(&error))
}
