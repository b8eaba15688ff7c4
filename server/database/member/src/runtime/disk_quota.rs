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

use crate::duty::{Duty, Failure, Needs};
use crate::handle::MemberHandle;
use crate::options::{CompactionPolicy, DEFAULT_QUOTA_BYTES};
use crate::record::{Record, RecordError};

/// Does not exist unless a voter has had a small disk.
const RECORD: Record<SmallDisks> = Record::json("small-disks");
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

/// Adapts the default quota to the voters' disks. Without this duty, it is 2 GiB.
#[derive(Debug, Default)]
pub struct DiskQuota {
    /// Largest size of this member's disk since the start.
    disk_bytes: Option<u64>,
    has_recorded: bool,
}

impl Duty for DiskQuota {
    const NAME: &'static str = "record the size of the disk";
    const INTERVAL: Duration = Duration::from_secs(1);
    const NEEDS: Needs = Needs::Ready;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        // On ZFS, the size shrinks when other datasets grow. So only an increase counts before the next start.
        let measured = DataDir::file_system_bytes(&member.options().data_dir);
        let measured = measured.map(|bytes| bytes - bytes % SIZE_STEP_BYTES);
        self.disk_bytes = self.disk_bytes.max(measured);

        // If the record is unreadable, at least this member's own disk limits its quota.
        let recorded = RECORD.get(&member.console()).unwrap_or_default();
        let mut disks = self.with_own_disk(member, recorded.unwrap_or_default());
        let is_outgrown = !self.has_recorded
            && !disks.sizes.is_empty()
            && has_outgrown(member, disks.quota()).await?;

        let edit = |recorded: &mut Option<SmallDisks>| {
            disks = self.with_own_disk(member, recorded.clone().unwrap_or_default());
            if is_outgrown {
                disks.raised_quota = with_headroom(peak_bytes(member));
            }
            if recorded.is_some() || disks != SmallDisks::default() {
                *recorded = Some(disks.clone());
            }
        };
        let result = RECORD.update(member, edit).await;

        if matches!(result, Ok(()) | Err(RecordError::Unreadable(_))) {
            self.has_recorded = true;
            let settings = &member.shared.settings;
            settings.set_default_quota(disks.quota(), disks.smallest());
        }
        Ok(result?)
    }
}

impl DiskQuota {
    fn with_own_disk(&self, member: &MemberHandle, mut disks: SmallDisks) -> SmallDisks {
        let disk_bytes = self.disk_bytes.unwrap_or(u64::MAX);
        let members = member.members().into_iter();
        let voters = members.filter(|member| !member.is_learner);
        let voters = Vec::from_iter(voters.map(|voter| voter.id));

        let own = (member.identity().member_id.0, disk_bytes);
        disks.update(own, &voters, peak_bytes(member));
        disks
    }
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
