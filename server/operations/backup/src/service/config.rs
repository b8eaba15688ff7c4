//! Settings of the backup service.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kvorum_member::settings::SettingsView;
use kvorum_pki::recovery_key::BackupKey;
use kvorum_settings::{BACKUP_S3_ENDPOINT, BACKUP_TARGET};

use crate::backup_target::{AllowedPaths, S3Config, TargetConfig};

/// Settings of the backup service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupConfig {
    /// A directory, or `s3://BUCKET/PREFIX`.
    pub target: String,
    /// Restriction on the directory; `None` if the host's own configuration names it.
    pub allowed_paths: Option<AllowedPaths>,
    /// S3 connection from the cluster settings; `None` to use the environment.
    pub s3: Option<S3Config>,
    /// Interval between snapshots.
    pub interval: Duration,
    /// How long backups are kept.
    pub retention: Duration,
    /// Name of the member that saves backups; the leader if `None`.
    pub member: Option<String>,
    /// The members' part of the recovery key. Without it, only the connection can be tested.
    pub key: Option<BackupKey>,
    /// Whether this is a restored cluster that must not write to its original's backups.
    pub is_drill: bool,
}

impl BackupConfig {
    pub(super) fn target_config(&self) -> TargetConfig {
        TargetConfig {
            location: self.target.clone(),
            allowed: self.allowed_paths.clone(),
            s3: self.s3.clone(),
        }
    }
}

/// What the `AWS_*` variables say about the connection to S3.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum S3Environment {
    #[default]
    None,
    /// An access key, and no endpoint.
    AccessKey,
    Endpoint,
}

impl S3Environment {
    /// Reads the variables of this process.
    #[must_use]
    pub fn current() -> Self {
        let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let endpoints = ["AWS_ENDPOINT", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"];

        if endpoints.into_iter().any(is_set) {
            Self::Endpoint
        } else if is_set("AWS_ACCESS_KEY_ID") {
            Self::AccessKey
        } else {
            Self::None
        }
    }
}

/// The part of the configuration that only the host can change.
#[derive(Clone, Debug, Default)]
pub struct HostConfig {
    /// Where the cluster settings may place backups, and the data directory.
    pub allowed_paths: AllowedPaths,
    pub s3_environment: S3Environment,
    /// Value of `backup-key-file`.
    pub key_file: Option<PathBuf>,
}

impl HostConfig {
    /// Returns the member's data directory.
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.allowed_paths.data_dir
    }

    /// Returns `true` if the S3 connection comes from the host. The `backup-s3-*` settings are then ignored as a whole,
    /// so that credentials from one source are never sent to the endpoint from the other. A host without an endpoint would
    /// turn to Amazon, so it gives way to a configured one.
    #[must_use]
    pub fn defines_s3(&self, view: &SettingsView) -> bool {
        match self.s3_environment {
            S3Environment::Endpoint => true,
            _ if view.get(BACKUP_S3_ENDPOINT).is_some() => false,
            S3Environment::AccessKey => true,
            S3Environment::None => view.is_local(BACKUP_TARGET),
        }
    }
}
