//! Connects `kvorum-backup` to the configuration.

use std::path::PathBuf;

use kvorum_backup::{AllowedPaths, HostConfig, RestoreOptions, S3Environment};

use crate::config::HostSettings;
use crate::startup::transport;

/// Peer URL of a single-member cluster. It is updated once the member has a reachable address.
const PEER_URL: &str = "http://localhost:2380";

/// Returns the backup configuration that the cluster settings cannot change.
pub(crate) fn host_config(settings: &HostSettings) -> HostConfig {
    HostConfig {
        allowed_paths: AllowedPaths {
            roots: settings.backup_allowed_paths.clone(),
            data_dir: settings.data_dir.clone(),
        },
        s3_environment: S3Environment::current(),
        key_file: settings.backup.key_file.clone(),
    }
}

/// Returns the options for restoring the configured member as the only member of a new cluster.
pub fn first_member(settings: &HostSettings) -> RestoreOptions {
    let mut peer_urls = transport::peer_urls(settings);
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
