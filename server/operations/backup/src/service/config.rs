//! Settings of the backup service.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kvorum_member::settings::SettingsView;
use kvorum_pki::recovery_key::BackupKey;
use kvorum_settings::BACKUP_TARGET;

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

/// The part of the configuration that only the host can change.
#[derive(Clone, Debug, Default)]
pub struct HostConfig {
    /// Where the cluster settings may place backups, and the data directory.
    pub allowed_paths: AllowedPaths,
    /// Whether the environment has S3 credentials or an endpoint; see [`Self::S3_VARIABLES`].
    pub has_s3_environment: bool,
    /// Value of `backup-key-file`.
    pub key_file: Option<PathBuf>,
}

impl HostConfig {
    /// Environment variables that define the S3 connection.
    pub const S3_VARIABLES: [&str; 4] = [
        "AWS_ACCESS_KEY_ID",
        "AWS_ENDPOINT",
        "AWS_ENDPOINT_URL",
        "AWS_ENDPOINT_URL_S3",
    ];

    /// Returns `true` if this process has one of the [`S3_VARIABLES`](Self::S3_VARIABLES).
    #[must_use]
    pub fn is_s3_in_environment() -> bool {
        let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        Self::S3_VARIABLES.iter().any(is_set)
    }

    /// Returns the member's data directory.
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.allowed_paths.data_dir
    }

    /// Returns `true` if the S3 connection comes from the host. The `backup-s3-*` settings are then ignored as a whole,
    /// so that credentials from one source are never sent to the endpoint from the other.
    #[must_use]
    pub fn defines_s3(&self, view: &SettingsView) -> bool {
        self.has_s3_environment || view.is_local(BACKUP_TARGET)
    }
}
