//! The default quota on small disks.
//!
//! Every voter stores all data, so the smallest disk limits the cluster. The limit follows the size of its file system,
//! not the free space, so that another program that fills one disk does not lower it.
//!
//! The sizes are in a replicated record. All members thus have the same quota, and keep it while a voter is absent.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_admin_api::QuotaDisk;
use kvorum_admin_api::space::disk_budget;
use kvorum_core::mvcc::MvccStore;
use kvorum_core::{Error, MemberId};
use kvorum_storage::DataDir;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::handle::{MaintenanceHandle, MemberHandle};
use crate::options::{CompactionPolicy, DEFAULT_QUOTA_BYTES};

/// Task record with the [`SmallDisks`] as JSON. It does not exist unless a voter has had a small disk.
const RECORD: &str = "small-disks";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Delay after a failed update. The members of a new cluster all try at the same time.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Sizes are rounded down to this, because some file systems report a slightly different one each time.
const SIZE_STEP_BYTES: u64 = 1 << 20;

/// The voters' disks that are too small for the default quota.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct SmallDisks {
    /// File system sizes in bytes, by member ID.
    sizes: BTreeMap<u64, u64>,
    /// Quota of a store that was already too large for the smallest disk, in bytes; otherwise 0.
    raised_quota: u64,
}

/// Returns the smallest quota under which a store of this size is not nearly full. Both are in bytes.
const fn with_headroom(store_bytes: u64) -> u64 {
    store_bytes + store_bytes / 3
}

impl SmallDisks {
    fn smallest(&self) -> Option<QuotaDisk> {
        let (id, size_bytes) = self.sizes.iter().min_by_key(|(_, size)| **size)?;
        Some(QuotaDisk {
            member_id: MemberId(*id),
            size_bytes: *size_bytes,
        })
    }

    /// Returns the store size that all disks can hold, in bytes.
    fn budget(&self) -> u64 {
        let smallest = self.smallest();
        smallest.map_or(DEFAULT_QUOTA_BYTES, |disk| disk_budget(disk.size_bytes))
    }

    fn quota(&self) -> u64 {
        let quota = self.budget().max(self.raised_quota);
        quota.min(DEFAULT_QUOTA_BYTES)
    }

    /// Records the size of a member's disk, and forgets the members that are not voters.
    fn update(&mut self, (own, disk_bytes): (u64, u64), voters: &[u64], store_bytes: u64) {
        let (budget_before, quota_before) = (self.budget(), self.quota());

        self.sizes.insert(own, disk_bytes);
        self.sizes
            .retain(|id, size| voters.contains(id) && disk_budget(*size) < DEFAULT_QUOTA_BYTES);

        if self.sizes.is_empty() || with_headroom(store_bytes) <= self.budget() {
            self.raised_quota = 0;
        } else if self.budget() < budget_before {
            // A new, smaller disk must not make a working store read-only.
            self.raised_quota = with_headroom(store_bytes).min(quota_before);
        }
    }
}

impl MaintenanceHandle<'_> {
    /// Adapts the default quota to the voters' disks, until the member stops. Without this task, it is 2 GiB.
    pub async fn limit_quota_to_disks(self) {
        let handle = self.handle;
        handle.ready().await;

        let mut disk_bytes = None;
        let mut is_first = true;
        while !handle.shared.is_stopping() {
            // On ZFS, the size shrinks when other datasets grow. So only an increase counts before the next start.
            let measured = DataDir::file_system_bytes(&handle.options().data_dir);
            disk_bytes = disk_bytes.max(measured.map(|bytes| bytes - bytes % SIZE_STEP_BYTES));

            match synchronize(handle, disk_bytes.unwrap_or(u64::MAX), is_first).await {
                Ok(disks) => {
                    is_first = false;
                    let settings = &handle.shared.settings;
                    settings.set_default_quota(disks.quota(), disks.smallest());
                    sleep(CHECK_INTERVAL).await;
                }
                Err(error) => {
                    tracing::debug!(%error, "failed to record the size of the disk; retrying");
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }
}

/// Brings the record up to date with this member's disk, and returns it.
async fn synchronize(
    handle: &MemberHandle,
    disk_bytes: u64,
    is_first: bool,
) -> Result<SmallDisks, Box<dyn std::error::Error + Send + Sync>> {
    let (version, recorded) = read_record(handle);
    let own = (handle.identity().member_id.0, disk_bytes);
    let members = handle.members().into_iter();
    let voters = Vec::from_iter(members.filter(|m| !m.is_learner).map(|voter| voter.id));

    let mut disks = recorded.clone();
    disks.update(own, &voters, peak_bytes(handle));
    if is_first && !disks.sizes.is_empty() && has_outgrown(handle, disks.quota()).await? {
        disks.raised_quota = with_headroom(peak_bytes(handle));
    }

    if disks != recorded {
        let value = serde_json::to_vec(&disks).expect("plain data");
        let settings = handle.settings();
        settings.put_record(RECORD, version, value.into()).await?;
    }
    Ok(disks)
}

/// Returns the size that the store reaches with its present keys, in bytes. With a fixed retention, the history is
/// wanted, and doubles between two compactions.
fn peak_bytes(handle: &MemberHandle) -> u64 {
    let store_bytes = handle.shared.store.read().size().total().unsigned_abs();
    match handle.shared.settings.compaction() {
        CompactionPolicy::BySize => store_bytes,
        CompactionPolicy::Never | CompactionPolicy::Retain(_) => 2 * store_bytes,
    }
}

fn read_record(handle: &MemberHandle) -> (u64, SmallDisks) {
    let (version, value) = handle.settings().record(RECORD).unwrap_or_default();
    (version, serde_json::from_slice(&value).unwrap_or_default())
}

/// Returns `true` if the store works although it exceeds `quota_bytes`. It has then grown under another quota, such as
/// a configured one that was removed before this start.
async fn has_outgrown(handle: &MemberHandle, quota_bytes: u64) -> Result<bool, Error> {
    let is_working = || !handle.space_status().has_alarm;
    if handle.shared.settings.is_quota_set() || !is_working() {
        return Ok(false);
    }

    // A higher quota keeps the writes working, so a fixed retention need not give way.
    let fits = |store: &MvccStore| store.size().total().unsigned_abs() < quota_bytes;
    if handle.shared.settings.compaction() != CompactionPolicy::BySize {
        return Ok(!fits(&handle.shared.store.read()));
    }

    // Under load, the history briefly exceeds any quota.
    Ok(!handle.shrink_until(fits).await? && is_working())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn smallest_voter_decides_until_it_is_removed() {
        let mut disks = SmallDisks::default();
        for own in [(1, 500 * MIB), (2, 900 * MIB), (3, 1 << 40), (4, 50 * MIB)] {
            disks.update(own, &[1, 2, 3], MIB);
        }
        assert_eq!(disks.quota(), 100 * MIB);

        disks.update((3, 1 << 40), &[2, 3], MIB);
        assert_eq!(disks.quota(), 180 * MIB);
        disks.update((3, 1 << 40), &[3], 1900 * MIB);
        assert_eq!(disks, SmallDisks::default());
    }

    #[test]
    fn large_store_keeps_headroom_without_growing_forever() {
        let mut disks = SmallDisks::default();
        let mut quota_after = |own, store_mib| {
            disks.update(own, &[1, 2], store_mib * MIB);
            disks.quota() / MIB
        };

        assert_eq!(quota_after((1, 500 * MIB), 150), 200);
        assert_eq!(quota_after((1, 500 * MIB), 199), 200);
        assert_eq!(quota_after((2, 400 * MIB), 199), 200);
        assert_eq!(quota_after((2, 400 * MIB), 61), 200);
        assert_eq!(quota_after((2, 400 * MIB), 60), 80);
        assert_eq!(quota_after((2, 400 * MIB), 79), 80);
    }
}
