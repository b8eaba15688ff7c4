//! What takes a member's disk space.

use serde::{Deserialize, Serialize};

use super::forecast::Forecast;
use crate::ByteString;

/// Disk usage of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DiskReport {
    /// Data directory.
    pub data_dir: String,
    /// Size of the file system with the data directory, in bytes.
    pub disk_size_bytes: u64,
    /// Free space on that file system, in bytes.
    pub disk_free_bytes: u64,
    /// Size of the Raft log files, in bytes.
    pub log_bytes: u64,
    /// Size of the state store file, in bytes.
    pub state_bytes: u64,
    /// Logical size of the database, in bytes.
    pub db_size: u64,
    /// Part of `db_size` that is in use, in bytes.
    pub db_size_in_use: u64,
    /// Size above which writes are rejected, in bytes; 0 for no limit.
    pub quota_bytes: u64,
    /// True if the member rejects writes because the file system is full.
    pub is_full: bool,
    /// True while a compaction is removing old versions.
    pub is_compacting: bool,
    /// True if the `NOSPACE` alarm is active, so all members reject writes.
    pub has_alarm: bool,
    /// Always true, and sent only because members of 0.6.0 require the field. A later release will omit it.
    #[serde(default)]
    pub is_growth_unknown: bool,
    /// True if little space is left before the disk is full.
    pub is_low: bool,
    /// Used space of the file system as `df` shows it, in bytes.
    pub disk_used_bytes: u64,
    /// Space of kvorum's own files in the data directory, in bytes.
    pub data_dir_bytes: u64,
    /// When the disk or the quota will be full; `None` on a member of 0.6.0.
    #[serde(default)]
    pub forecast: Option<Forecast>,
}

/// Storage used under a prefix, as it counts toward the quota.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StorageUsage {
    /// Size of all retained versions, in bytes. What `folders` lacks of it is in smaller folders.
    pub bytes: u64,
    /// The largest folders, largest first.
    pub folders: Vec<PrefixUsage>,
    /// The largest keys, largest first. Each has the key as its `prefix`, and 0 `keys` if it is deleted.
    pub largest_keys: Vec<PrefixUsage>,
}

/// Storage used by the keys with a common prefix, including all retained versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PrefixUsage {
    /// The prefix with its delimiter.
    pub prefix: ByteString,
    /// True for the keys directly under this prefix, which are in no folder.
    pub is_direct: bool,
    /// Number of keys.
    pub keys: u64,
    /// Number of retained versions, including the latest.
    pub versions: u64,
    /// Size, in bytes.
    pub bytes: u64,
}
