//! What a member contributes to the health checks of the cluster.

use kvorum_admin_api::health::{CheckName, HealthCheck};
use kvorum_admin_api::{BackupReport, Forecast, MemberId, Trend};
use kvorum_member::MemoryUsage;
use serde::{Deserialize, Deserializer, Serialize};

/// Report of one member. Sent between members as JSON, so field names must stay stable.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MemberHealth {
    /// Those of the member's own checks that do not pass.
    #[serde(deserialize_with = "known_checks")]
    pub(crate) checks: Vec<HealthCheck>,
    /// Logical size of the database, in bytes. With the retention `auto`, it excludes the history.
    pub(crate) db_size: u64,
    /// Effective quota, in bytes; 0 for no limit.
    pub(crate) quota: u64,
    /// True if the member's own configuration sets the quota.
    pub(crate) is_quota_locked: bool,
    /// Free disk space, in bytes; `None` before the first measurement.
    pub(crate) disk_free_bytes: Option<u64>,
    /// When its disk or the quota will be full. The other members get it with a query of the disk.
    #[serde(skip)]
    pub(crate) forecast: Forecast,
    /// The growth toward the quota, if that is a warning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) quota_trend: Option<Trend>,
    /// Revision of the smallest compaction that resolves the `quota` check; `None` if none does, or none is needed.
    pub(crate) compact_revision: Option<i64>,
    /// IDs of the members that this one has not reached for some seconds.
    pub(crate) unreachable: Vec<MemberId>,
    /// Number of recent leader changes that a failure caused.
    pub(crate) failovers: usize,
    /// True if a backup target is configured.
    pub(crate) has_backup_target: bool,
    /// True if this member has taken over the data directory of an etcd member.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_taken_over: bool,
    /// True if the setting `restore-drill` is on.
    pub(crate) is_restore_drill: bool,
    /// Backup status, if this member takes the backups.
    pub(crate) backups: Option<BackupReport>,
    /// Time for which this member has seen the backups fail, in seconds. A member that has restarted continues from it.
    pub(crate) backups_failed_for_s: u64,
    /// Hosts in this member's `members` setting.
    pub(crate) listed_hosts: Vec<ListedHost>,
    /// Snapshot transfers with each peer that has had one.
    pub(crate) transfers: Vec<TransferReport>,
    /// Memory pool.
    pub(crate) memory: MemoryReport,
    /// True if this member has not caught up with a leader since its start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_starting: bool,
    /// Changes whenever this member has seen something that may be an outage.
    pub(crate) outages: u64,
    /// True if this member has recently rejected an instance, which may therefore be failing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_rejections: bool,
    /// True if this member has recently compacted history that an explicit retention asks for.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_retention_shortened: bool,
}

/// A [`MemoryUsage`] as its capacity, stored and standing memory, in bytes. Reports are most of the traffic between idle
/// members, so it has no field names.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MemoryReport(u64, u64, u64);

impl From<MemoryUsage> for MemoryReport {
    fn from(usage: MemoryUsage) -> Self {
        Self(
            usage.capacity_bytes as u64,
            usage.stored_bytes as u64,
            usage.standing_bytes as u64,
        )
    }
}

impl MemoryReport {
    pub(crate) fn usage(self) -> MemoryUsage {
        MemoryUsage::reported(self.0, self.1, self.2)
    }
}

/// Host that should be a voter, because the `members` setting lists it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ListedHost {
    pub(crate) name: String,
    pub(crate) peer_url: String,
    /// Why it is not a member, and what to do; `None` if it is one, or has not been queried yet.
    pub(crate) absence: Option<String>,
}

/// Snapshot transfers between the reporting member and one peer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct TransferReport {
    pub(crate) peer: MemberId,
    /// Number of transfers that were completed.
    pub(crate) completed: u32,
    /// Number of transfers that failed.
    pub(crate) failed: u32,
    /// Why the last transfer failed; `None` if it did not.
    pub(crate) last_error: Option<String>,
    /// Time since a transfer last advanced, in seconds; `None` if none has.
    pub(crate) idle_s: Option<u64>,
}

/// Skips the checks of a later release, so that the rest of its report still counts during an upgrade.
fn known_checks<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<HealthCheck>, D::Error> {
    let checks = Vec::<serde_json::Value>::deserialize(deserializer)?;
    let known = checks
        .into_iter()
        .filter_map(|check| serde_json::from_value::<HealthCheck>(check).ok())
        .filter(|check| check.name != CheckName::Other);
    Ok(known.collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reads_the_fields_of_0_6_0_with_a_check_of_a_later_release() {
        let known = HealthCheck::unknown(CheckName::SlowDisk);
        let mut later = json!(known);
        later["name"] = json!("not-invented-yet");
        let report = json!({
            "checks": [later, known], "db_size": 1, "quota": 2, "is_quota_locked": false, "disk_free_bytes": 3,
            "compact_revision": null, "unreachable": [], "failovers": 0, "has_backup_target": false,
            "is_restore_drill": false, "backups": null, "backups_failed_for_s": 0, "listed_hosts": [],
            "transfers": [], "memory": [3, 2, 1], "put_bytes": 4, "outages": 0,
        });

        let report: MemberHealth = serde_json::from_value(report).expect("a valid report");
        assert_eq!(report.checks, [known]);
    }
}
