//! What the members tell each other about the backups. Task records are opaque to the state machine, so they need no
//! feature level.

use std::path::Path;
use std::time::Duration;

use kvorum_admin_api::backups::BackupInventory;
use kvorum_member::{MemberHandle, Record, SITE_RECORD};
use tracing::{debug, warn};

use crate::offline::{REPLACED_CLUSTERS_RECORD, ReplacedCluster};

/// Last revision that the target is known to have. Every member keeps the changes after it.
const SAVED_RECORD: Record<i64> = Record::text("backup-saved");
/// What the cluster has offered last.
const INVENTORY_RECORD: Record<BackupInventory> = Record::json("backup-inventory");
/// Number of ranges, of snapshots and of lost periods in that record.
const RECORDED_MAX: usize = 50;
/// No record is worth delaying the backups for.
const RECORD_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the value of a record. The backups continue without one that is unreadable, which [`replicate`] reports.
pub(super) fn read<T>(handle: &MemberHandle, record: &Record<T>) -> Option<T> {
    record.get(&handle.console()).ok()?
}

/// Edits a record. A failure costs no backup, and the next write of the record repairs it.
pub(super) async fn replicate<T>(
    handle: &MemberHandle,
    record: &Record<T>,
    edit: impl FnMut(&mut Option<T>),
) {
    match tokio::time::timeout(RECORD_TIMEOUT, record.update(handle, edit)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) if !error.is_temporary() => {
            warn!(%error, "failed to replicate a backup record")
        }
        _ => debug!("failed to replicate a backup record in time"),
    }
}

/// Returns the name of the site's folder, if the cluster has ever started a backup.
pub(super) fn site_name(handle: &MemberHandle) -> Option<String> {
    read(handle, &SITE_RECORD)
}

pub(super) fn saved_revision(handle: &MemberHandle) -> i64 {
    read(handle, &SAVED_RECORD).unwrap_or(0)
}

pub(super) fn replaced_clusters(handle: &MemberHandle) -> Vec<ReplacedCluster> {
    let replaced = read(handle, &REPLACED_CLUSTERS_RECORD);
    replaced.unwrap_or_default().clusters
}

/// Releases the changes up to `revision` on all members.
pub(super) async fn record_saved(handle: &MemberHandle, revision: i64) {
    if saved_revision(handle) < revision && handle.leader() != 0 {
        replicate(handle, &SAVED_RECORD, |saved| {
            *saved = Some(revision).max(*saved)
        })
        .await;
    }
}

pub(super) fn last_known_inventory(handle: &MemberHandle) -> Option<BackupInventory> {
    read(handle, &INVENTORY_RECORD)
}

/// Returns the last known inventory, if it is that of the site's folder in `target`.
pub(super) fn inventory_of(handle: &MemberHandle, target: &str) -> Option<BackupInventory> {
    let inventory = last_known_inventory(handle)?;
    let is_in_target = Path::new(&inventory.folder).parent() == Some(Path::new(target));
    is_in_target.then_some(inventory)
}

pub(super) async fn record_inventory(handle: &MemberHandle, mut inventory: BackupInventory) {
    inventory.is_last_known = true;
    inventory.timeline = None;
    inventory.ranges.truncate(RECORDED_MAX);
    inventory.snapshots.truncate(RECORDED_MAX);
    inventory.lost.truncate(RECORDED_MAX);

    replicate(handle, &INVENTORY_RECORD, |recorded| {
        *recorded = Some(inventory.clone())
    })
    .await;
}

/// Forgets the folder and its content. Backups that are set up later can then create it, and miss nothing.
pub(super) async fn forget_inventory(handle: &MemberHandle) {
    replicate(handle, &INVENTORY_RECORD, |recorded| *recorded = None).await;
}
