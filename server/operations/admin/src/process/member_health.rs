//! What a member contributes to the health checks of the cluster.

use kvorum_admin_api::health::{CheckName, HealthCheck};
use kvorum_admin_api::{BackupReport, MemberId};
use serde::{Deserialize, Serialize};

/// Checks that each member evaluates for itself.
pub(crate) const MEMBER_CHECKS: [CheckName; 14] = [
    CheckName::ServerCertificate,
    CheckName::DiskSpace,
    CheckName::MemoryLimit,
    CheckName::SlowDisk,
    CheckName::ErrorRate,
    CheckName::RestartPending,
    CheckName::DataLoss,
    CheckName::MemberRebuilt,
    CheckName::Formation,
    CheckName::CertificateRenewal,
    CheckName::ClientCertificate,
    CheckName::AccessControl,
    CheckName::StuckWatcher,
    CheckName::SettingNotApplied,
];

/// Report of one member. Sent between members as JSON, so field names must stay stable.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MemberHealth {
    /// Those of [`MEMBER_CHECKS`] that do not pass.
    pub(crate) checks: Vec<HealthCheck>,
    /// Logical size of the database, in bytes.
    pub(crate) db_size: u64,
    /// Effective quota, in bytes; 0 for no limit.
    pub(crate) quota: u64,
    /// True if the member's own configuration sets the quota.
    pub(crate) is_quota_locked: bool,
    /// Free disk space, in bytes; `None` before the first measurement.
    pub(crate) disk_free_bytes: Option<u64>,
    /// Revision of the smallest compaction that resolves the `quota` check; `None` if none does, or none is needed.
    pub(crate) compact_revision: Option<i64>,
    /// IDs of the members that this one has not reached for some seconds.
    pub(crate) unreachable: Vec<MemberId>,
    /// Number of recent leader changes that a failure caused.
    pub(crate) failovers: usize,
    /// True if a backup target is configured.
    pub(crate) has_backup_target: bool,
    /// True if the setting `restore-drill` is on.
    pub(crate) is_restore_drill: bool,
    /// Backup status, if this member takes the backups.
    pub(crate) backups: Option<BackupReport>,
}
