//! Settings of the backup service.

use std::time::Duration;

use crate::format::PublicKey;

/// Settings of the backup service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupConfig {
    /// A directory, or `s3://BUCKET/PREFIX`.
    pub target: String,
    /// Interval between snapshots.
    pub interval: Duration,
    /// How long backups are kept.
    pub retention: Duration,
    /// Name of the member that saves backups; the leader if `None`.
    pub member: Option<String>,
    /// Recipients of encrypted backups. Backups are not encrypted if this is empty.
    pub public_keys: Vec<PublicKey>,
    /// Whether a single-member cluster replaces corrupt files with the latest backup.
    pub auto_restore: bool,
}
