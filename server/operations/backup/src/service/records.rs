//! What the members tell each other about the backups. Task records are opaque to the state machine, so they need no
//! feature level.

use std::path::Path;
use std::time::Duration;

use kvorum_admin_api::backups::BackupInventory;
use kvorum_member::{MemberHandle, SITE_RECORD};
use prost::Message as _;
use tracing::debug;

use crate::offline::{REPLACED_CLUSTERS_RECORD, ReplacedCluster, ReplacedClusters};

/// Last revision that the target is known to have, in decimal. Every member keeps the changes after it.
const SAVED_RECORD: &str = "backup-saved";
/// What the cluster has offered last, as JSON.
const INVENTORY_RECORD: &str = "backup-inventory";
/// Number of ranges, of snapshots and of lost periods in that record.
const RECORDED_MAX: usize = 50;
/// No record is worth delaying the backups for.
const RECORD_TIMEOUT: Duration = Duration::from_secs(3);

/// Replaces a record. A failure costs no backup, and the next write of the record repairs it.
pub(super) async fn replicate(handle: &MemberHandle, name: &str, value: Vec<u8>) {
    let records = handle.settings();
    let version = records.record(name).map_or(0, |(version, _)| version);

    let put = records.put_record(name, version, value.into());
    let recorded = tokio::time::timeout(RECORD_TIMEOUT, put).await;
    if !matches!(recorded, Ok(Ok(_))) {
        debug!(name, "failed to replicate a backup record");
    }
}

/// Returns the name of the site's folder, if the cluster has ever started a backup.
pub(super) fn site_name(handle: &MemberHandle) -> Option<String> {
    String::from_utf8(handle.settings().record(SITE_RECORD)?.1.to_vec()).ok()
}

pub(super) fn saved_revision(handle: &MemberHandle) -> i64 {
    let (_, value) = handle.settings().record(SAVED_RECORD).unwrap_or_default();
    String::from_utf8_lossy(&value).parse().unwrap_or(0)
}

pub(super) fn replaced_clusters(handle: &MemberHandle) -> Vec<ReplacedCluster> {
    let record = handle.settings().record(REPLACED_CLUSTERS_RECORD);
    let (_, value) = record.unwrap_or_default();
    ReplacedClusters::decode(value).unwrap_or_default().clusters
}

/// Releases the changes up to `revision` on all members.
pub(super) async fn record_saved(handle: &MemberHandle, revision: i64) {
    if saved_revision(handle) < revision && handle.leader() != 0 {
        replicate(handle, SAVED_RECORD, revision.to_string().into()).await;
    }
}

pub(super) fn last_known_inventory(handle: &MemberHandle) -> Option<BackupInventory> {
    serde_json::from_slice(&handle.settings().record(INVENTORY_RECORD)?.1).ok()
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

    let value = serde_json::to_vec(&inventory).expect("plain data");
    replicate(handle, INVENTORY_RECORD, value).await;
}

/// Forgets the folder and its content. Backups that are set up later can then create it, and miss nothing.
pub(super) async fn forget_inventory(handle: &MemberHandle) {
    replicate(handle, INVENTORY_RECORD, Vec::new()).await;
}
