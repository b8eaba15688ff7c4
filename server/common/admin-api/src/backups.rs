//! Backup status and contents, the connection test, and browsing.

use serde::{Deserialize, Serialize};

use crate::settings::SettingChanges;
use crate::{ByteString, KeySummary, Secret, format};

/// Backup status, reported by the member that takes the backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackupReport {
    /// Backup target: a directory, or `s3://BUCKET/PREFIX`.
    pub target: String,
    /// Time of the last snapshot that was read back and verified against the store, in Unix milliseconds.
    pub verified_unix_ms: Option<u64>,
    /// True if the last verified snapshot is too old.
    pub is_stale: bool,
    /// Latest revision that can be restored; 0 if it is not known.
    pub archived_revision: i64,
    /// The site's folder in the target, as `kvorum restore --from` takes it.
    pub folder: Option<String>,
    /// Time of the latest state that can be restored, in Unix milliseconds.
    pub latest_unix_ms: Option<u64>,
    /// Public half of the recovery key that restores the backups; `None` until the member has opened the target.
    pub recovery_public_key: Option<String>,
    /// True if the responding member cannot read the files, so that the other fields are the last known values.
    pub is_last_known: bool,
    /// True if the target is on the same file system as the member's data.
    pub is_on_data_disk: bool,
    /// True if backups are paused because the store needs the remaining space or inodes of that file system.
    #[serde(default)]
    pub is_out_of_space: bool,
    /// True if that file system has so little space left for backups that they have paused, or soon will.
    #[serde(default)]
    pub is_low_on_space: bool,
    /// Like `is_low_on_space`, for the inodes of that file system.
    #[serde(default)]
    pub is_low_on_inodes: bool,
    /// Number of change files queued on the member until the target is writable.
    pub pending_files: u64,
    /// True if no member can save backups now, for example without a quorum. The other fields then show what the
    /// responding member finds in the target, and a missing snapshot means "unknown".
    pub is_paused: bool,
    /// Last failure since the last success.
    pub last_error: Option<String>,
    /// Set while expired backups cannot be deleted. New backups are saved nevertheless.
    #[serde(default)]
    pub prune_failure: Option<PruneFailure>,
    /// The last loss, for a day after it was noticed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recent_loss: Option<LostPeriod>,
}

/// Failure to delete the backups that are past retention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PruneFailure {
    /// Time of the first failed attempt, in Unix milliseconds.
    pub since_unix_ms: u64,
    /// True once a retry has failed after the grace period.
    pub is_persistent: bool,
    /// Error of a failed attempt.
    pub error: String,
}

/// Response of `GetBackupOverview`. Available without a quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackupOverview {
    /// Backup settings that have a value on the responding member.
    pub settings: Vec<BackupSetting>,
    /// Directories of the responding member's host under which a backup directory may lie.
    pub allowed_paths: Vec<String>,
    /// True if the responding member's host defines the S3 connection, so that it ignores the `backup-s3-*` settings.
    pub is_s3_from_host: bool,
    /// Public half of the recovery key, as in its file; `None` until one is set up.
    pub recovery_public_key: Option<String>,
    /// Names of the members that can take backups.
    pub members: Vec<String>,
    /// Name of the member that `state` is from.
    pub member: String,
    /// State of the backups; `None` if no reachable member is taking them.
    pub state: Option<BackupState>,
    /// True if the check `backup-pruning` is dismissed, because the target is meant to deny deletions.
    #[serde(default)]
    pub is_immutable: bool,
}

impl BackupOverview {
    /// Returns the setting with this name, if it has a value.
    #[must_use]
    pub fn setting(&self, name: &str) -> Option<&BackupSetting> {
        self.settings.iter().find(|setting| setting.name == name)
    }
}

/// Effective value of a backup setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackupSetting {
    /// Name of the setting.
    pub name: String,
    /// Value; empty for a secret.
    pub value: String,
    /// True if the value is from the member's file, environment or flags.
    pub is_locked: bool,
}

/// Status and contents of the backups, as one member sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackupState {
    /// Status of the backup service.
    pub report: BackupReport,
    /// Contents of the target; `None` if it has not been listed yet.
    pub inventory: Option<BackupInventory>,
    /// True while a snapshot is requested or being saved.
    pub is_saving: bool,
}

impl BackupState {
    /// Returns the newest snapshots, newest first.
    #[must_use]
    pub fn snapshots(&self) -> &[BackupSnapshot] {
        let inventory = self.inventory.as_ref();
        inventory.map_or(&[], |inventory| &inventory.snapshots)
    }

    /// Describes the snapshot that was saved and verified since the state `before`.
    ///
    /// # Errors
    /// Returns the reason if there is none.
    pub fn describe_new_snapshot(&self, before: &Self) -> Result<String, String> {
        // After a failure, a snapshot that `before` lacks may be an old one from another list.
        if let Some(problem) = &self.report.last_error {
            return Err(problem.clone());
        }

        let is_new = |snapshot: &&BackupSnapshot| {
            before
                .snapshots()
                .iter()
                .all(|old| old.name != snapshot.name)
        };
        match self.snapshots().iter().find(is_new) {
            Some(BackupSnapshot { name, revision, .. }) if !self.report.is_last_known => {
                Ok(format!("Saved and verified {name} at revision {revision}."))
            }
            _ => Err("the backup member or its settings have changed; try again".to_owned()),
        }
    }
}

/// Contents of a site's folder in the backup target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackupInventory {
    /// Path or URL of the folder, for `kvorum restore --from`.
    pub folder: String,
    /// Time at which the target was listed, in Unix milliseconds.
    pub listed_unix_ms: i64,
    /// True if the responding member cannot read the files, and this is the last list of the member that could.
    pub is_last_known: bool,
    /// Periods in which every revision can be restored, one for each timeline, newest first.
    pub ranges: Vec<RestorableRange>,
    /// The newest snapshots, newest first.
    pub snapshots: Vec<BackupSnapshot>,
    /// Number of all snapshots.
    pub snapshot_count: u64,
    /// Total size of all snapshots.
    pub snapshot_bytes: u64,
    /// ID of the timeline that the cluster is writing; `None` while the backups are paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline: Option<String>,
    /// Periods within the retention that the backups should have, but that cannot be restored, newest first.
    #[serde(default)]
    pub lost: Vec<LostPeriod>,
    /// ID of the cluster that has saved the newest period, in hexadecimal; `None` if it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
}

/// Revisions whose files are missing from the target, or were never saved. Both ends are inclusive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LostPeriod {
    /// First revision.
    pub from_revision: i64,
    /// Start of the period, in Unix milliseconds.
    pub from_unix_ms: i64,
    /// Last revision.
    pub to_revision: i64,
    /// End of the period, in Unix milliseconds.
    pub to_unix_ms: i64,
    /// Time at which the loss was noticed, in Unix milliseconds.
    pub noticed_unix_ms: i64,
}

impl LostPeriod {
    /// Returns the times and the revisions as text.
    #[must_use]
    pub fn describe(&self) -> String {
        format!(
            "{} to {} (revisions {} to {})",
            format::moment(self.from_unix_ms),
            format::moment(self.to_unix_ms),
            self.from_revision,
            self.to_revision
        )
    }
}

/// Period without gaps in the backups. Both ends are inclusive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RestorableRange {
    /// ID of the timeline.
    pub timeline: String,
    /// First revision.
    pub from_revision: i64,
    /// Time of the first revision's snapshot, in Unix milliseconds.
    pub from_unix_ms: i64,
    /// Last revision.
    pub to_revision: i64,
    /// Time of the last change or snapshot, in Unix milliseconds.
    pub to_unix_ms: i64,
}

/// Snapshot in the backup target that was read back and matched the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackupSnapshot {
    /// File name.
    pub name: String,
    /// ID of its timeline.
    pub timeline: String,
    /// Store revision.
    pub revision: i64,
    /// Time, in Unix milliseconds.
    pub unix_ms: i64,
    /// File size.
    pub bytes: u64,
}

/// Response of `GenerateRecoveryKey`. Neither part is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NewRecoveryKey {
    /// Contents of the key file, for the administrator to keep outside of the cluster.
    pub recovery_key: Secret,
    /// Value for the setting `backup-key`, which makes the key effective.
    pub backup_key: Secret,
}

/// Request to test the backup target that would be effective after changing settings. Nothing is saved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BackupTestRequest {
    /// New values of `backup-*` settings; null removes one. Empty to test the current target.
    pub changes: SettingChanges,
}

/// Result of the connection test on one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackupTestResult {
    /// Name of the member.
    pub member: String,
    /// Reason for the failure; `None` if the member could write, read, list and delete a file.
    pub error: Option<String>,
    /// True if the member was not tested because it is unreachable.
    pub is_unreachable: bool,
    /// True if only the deletion has failed, as in an immutable target. The member can save backups.
    pub is_deletion_error: bool,
}

/// Request to open the backups at a time or a revision. With neither, the latest state is opened.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, default)]
pub struct OpenBackupRequest {
    /// Time, in Unix milliseconds.
    pub unix_ms: Option<i64>,
    /// Store revision.
    pub revision: Option<i64>,
    /// ID of the timeline; by default the cluster's own for a time, and the newest one that has a revision.
    pub timeline: Option<String>,
}

/// Reference to an open backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BackupViewRef {
    /// ID of the view, which names its timeline and its revision.
    pub view: String,
}

/// State of a view. Members of release 0.6.0 open it in the background.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackupViewStatus {
    /// Bytes read from the backup target so far.
    pub read_bytes: u64,
    /// Revision of the view, once it is ready.
    pub revision: Option<i64>,
    /// Reason why the backup could not be opened.
    pub error: Option<String>,
}

/// One page of the folders and keys in an open backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackupListing {
    /// Folders and keys, in key order.
    pub entries: Vec<BackupEntry>,
    /// Cursor of the next page, if there is one.
    pub next_cursor: Option<String>,
    /// If keys with the prefix were deleted, the last revision at which they still had their final values. Only on the
    /// first page.
    pub before_deletion: Option<i64>,
}

/// Folder or key in an open backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackupEntry {
    /// The key, or the prefix of the folder.
    pub key: ByteString,
    /// True for a folder.
    pub is_folder: bool,
    /// Number of keys that exist at the view's revision.
    pub keys: u64,
    /// Number of keys that were deleted before the view's revision, and can be found at an earlier one.
    pub deleted_keys: u64,
    /// Total size of the values.
    pub bytes: u64,
    /// Start of the value, or the kind and name of a Kubernetes object; `None` for a folder, a deleted key or a masked value.
    pub value: Option<String>,
    /// For an existing key, its row as in a listing of the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<KeySummary>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_snapshot_in_a_new_list_is_not_reported_as_saved() {
        let snapshot = BackupSnapshot {
            name: "snapshot".to_owned(),
            timeline: "1".to_owned(),
            revision: 1,
            unix_ms: 1,
            bytes: 1,
        };
        let before = BackupState::default();
        let mut after = BackupState {
            inventory: Some(BackupInventory {
                snapshots: vec![snapshot],
                ..BackupInventory::default()
            }),
            ..BackupState::default()
        };
        assert!(after.describe_new_snapshot(&before).is_ok());

        after.report.is_last_known = true;
        assert!(after.describe_new_snapshot(&before).is_err());

        after.report.is_last_known = false;
        after.report.last_error = Some("no space".to_owned());
        assert_eq!(
            after.describe_new_snapshot(&before),
            Err("no space".to_owned())
        );
    }
}
