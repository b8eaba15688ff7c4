//! Backup status.

use serde::{Deserialize, Serialize};

/// Backup status, reported by the member that takes the backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackupReport {
    /// Backup target: a directory, or `s3://BUCKET/PREFIX`.
    #[serde(rename = "place")]
    pub target: String,
    /// Time of the last snapshot that was read back and verified against the store, in Unix milliseconds.
    #[serde(rename = "proven_unix_ms")]
    pub verified_unix_ms: Option<u64>,
    /// True if the last verified snapshot is too old.
    #[serde(rename = "is_old")]
    pub is_stale: bool,
    /// Latest revision that can be restored; 0 if it is not known.
    pub archived_revision: i64,
    /// This cluster's folder in the target, as `kvorum restore --from` takes it.
    #[serde(default)]
    pub folder: Option<String>,
    /// Time of the latest state that can be restored, in Unix milliseconds.
    #[serde(default)]
    pub latest_unix_ms: Option<u64>,
    /// True if restoring the latest state requires a private key.
    #[serde(default)]
    pub is_encrypted: bool,
    /// Number of change files queued on the member until the target is writable.
    #[serde(rename = "waiting_files")]
    pub pending_files: u64,
    /// True if no member can save backups now, for example without a quorum. The other fields then show what the
    /// responding member finds in the target, and a missing snapshot means "unknown".
    #[serde(default)]
    pub is_paused: bool,
    /// Last failure since the last success.
    pub problem: Option<String>,
}
