//! Recommended actions for a store that is running out of space, and checks that an alarm would not recur.

use crate::assessment::health::member_label;
use crate::{DiskReport, MemberReport, Overview, QuotaSource, format};

/// Quota usage from which actions are recommended, in percent. Members also log a warning from this level.
const ADVICE_PERCENT: u64 = 80;
/// Smallest share of the quota that counts as free space, in percent.
const FREE_MIN_PERCENT: u64 = 1;
/// Largest request that members accept by default, in bytes. With less headroom, the next write could raise the alarm
/// again. For small quotas, an eighth of the quota is enough.
const REQUEST_BYTES_MAX: u64 = 3 << 19;

/// A disk holds a store of its size divided by this value. The state file takes up to 1.9 times the store's size, a
/// snapshot from the leader as much again, and the rest is for the log.
const DISK_BUDGET_SHARE: u64 = 5;

/// Returns the largest store for which a disk of this size always has space. Both are in bytes.
#[must_use]
pub const fn disk_budget(disk_bytes: u64) -> u64 {
    disk_bytes / DISK_BUDGET_SHARE
}

/// Returns `true` if a member with `free_bytes` on its disk could hold a store that grows from `db_size` to `quota`.
#[must_use]
pub const fn fits_quota(quota: u64, db_size: u64, free_bytes: u64) -> bool {
    quota <= disk_budget(free_bytes.saturating_add(db_size))
}

/// Returns `true` if the default quota was raised above the [`disk_budget`], because the store was already too large.
#[must_use]
pub const fn is_quota_raised(overview: &Overview) -> bool {
    let store = &overview.now.store;
    matches!(store.quota_source, QuotaSource::Disk(disk) if store.quota_bytes > disk_budget(disk.size_bytes))
}

/// Returns a sentence that explains the responding member's quota.
#[must_use]
pub fn describe_quota(overview: &Overview) -> String {
    let disk = match overview.now.store.quota_source {
        QuotaSource::Default => return "The quota is the default.".to_owned(),
        QuotaSource::Setting => return "The quota is set by quota-backend-bytes.".to_owned(),
        QuotaSource::Disk(disk) => disk,
    };

    let mut members = overview.members.iter();
    let owner = members.find(|member| member.id == disk.member_id);
    let name = owner.map_or_else(|| disk.member_id.to_string(), member_label);
    let size = format::bytes(disk.size_bytes);
    if is_quota_raised(overview) {
        format!(
            "The disk of {name} ({size}) is only large enough for a quota of {}. The database was already too large \
             for that, so a higher quota applies.",
            format::bytes(disk_budget(disk.size_bytes))
        )
    } else {
        format!("The quota is a fifth of the smallest voter's disk: {size} on {name}.")
    }
}

/// Action that frees space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// Free space on the file system of a member.
    FreeDisk,
    /// Wait for a compaction that is still removing old versions.
    Wait,
    /// Compact the history.
    Compact,
    /// Defragment the database, which etcd needs after a compaction.
    Defragment,
    /// Delete keys, then compact.
    DeleteKeys,
    /// Raise the quota.
    RaiseQuota,
}

/// Effect of a remedy in the current situation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Benefit {
    /// Frees enough space.
    Sufficient,
    /// Frees some space.
    Partial,
    /// Frees no space, or is unnecessary after the other remedies.
    Ineffective,
}

/// Advice about one remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advice {
    /// The remedy.
    pub remedy: Remedy,
    /// Its effect.
    pub benefit: Benefit,
    /// Explanation for the user.
    pub text: String,
}

impl Advice {
    const fn new(remedy: Remedy, benefit: Benefit, text: String) -> Self {
        Self {
            remedy,
            benefit,
            text,
        }
    }
}

/// Returns the recommended actions in the order to try them; empty while there is enough space. `old_bytes` is the size
/// of the old versions that a compaction would remove.
#[must_use]
pub fn advise(members: &[MemberReport<DiskReport>], old_bytes: u64) -> Vec<Advice> {
    let mut advice = Vec::new();
    let full = disks(members).filter(|(_, disk)| disk.is_full);
    advice.extend(full.map(|(name, disk)| {
        let free = format::bytes(disk.disk_free_bytes);
        let text = format!(
            "The file system of {name} has only {free} free, so {name} rejects writes and cannot compact. Delete \
             other files there, or enlarge it; writes then resume automatically."
        );
        Advice::new(Remedy::FreeDisk, Benefit::Sufficient, text)
    }));

    let with_quota = disks(members).filter(|(_, disk)| disk.quota_bytes > 0);
    let Some((name, disk)) =
        with_quota.max_by_key(|(_, disk)| percent(disk.db_size, disk.quota_bytes))
    else {
        return advice;
    };
    if percent(disk.db_size, disk.quota_bytes) < ADVICE_PERCENT {
        return advice;
    }
    if disk.is_compacting {
        let text = format!("{name} is still removing old versions after the last compaction.");
        advice.push(Advice::new(Remedy::Wait, Benefit::Sufficient, text));
        return advice;
    }

    let live_bytes = disk.db_size.saturating_sub(old_bytes);
    let compact = match percent(live_bytes, disk.quota_bytes) {
        ..ADVICE_PERCENT => Benefit::Sufficient,
        _ if percent(old_bytes, disk.quota_bytes) >= FREE_MIN_PERCENT => Benefit::Partial,
        _ => Benefit::Ineffective,
    };
    let is_enough = compact == Benefit::Sufficient;

    let sizes = format!(
        "Old versions use about {} of {}.",
        format::bytes(old_bytes.min(disk.db_size)),
        format::bytes(disk.db_size)
    );
    advice.push(Advice::new(Remedy::Compact, compact, sizes));

    let text =
        "kvorum defragments automatically, and the quota applies to the data, not the file size."
            .to_owned();
    advice.push(Advice::new(Remedy::Defragment, Benefit::Ineffective, text));
    advice.push(advise_deletion(is_enough, live_bytes));
    advice.push(advise_quota(is_enough, name, disk));
    advice
}

fn advise_deletion(is_compaction_enough: bool, live_bytes: u64) -> Advice {
    let live = format::bytes(live_bytes);
    let (benefit, text) = if is_compaction_enough {
        (
            Benefit::Ineffective,
            format!("Not needed: current values use only about {live}."),
        )
    } else {
        (
            Benefit::Sufficient,
            format!(
                "Current values alone use about {live}. The space of deleted keys is reclaimed by the next compaction."
            ),
        )
    };
    Advice::new(Remedy::DeleteKeys, benefit, text)
}

fn advise_quota(is_compaction_enough: bool, name: &str, disk: &DiskReport) -> Advice {
    let (benefit, text) = match (
        is_compaction_enough,
        fits_quota(
            disk.quota_bytes.saturating_mul(2),
            disk.db_size,
            disk.disk_free_bytes,
        ),
    ) {
        (true, _) => (Benefit::Ineffective, "Not needed.".to_owned()),
        (false, false) => (
            Benefit::Ineffective,
            format!(
                "The file system of {name} has only {} free, too little for a larger quota.",
                format::bytes(disk.disk_free_bytes)
            ),
        ),
        (false, true) => (
            Benefit::Sufficient,
            format!(
                "Raise the quota to {}. It takes effect without a restart, except on members whose own configuration sets \
                 quota-backend-bytes.",
                setting(disk.quota_bytes.saturating_mul(2))
            ),
        ),
    };
    Advice::new(Remedy::RaiseQuota, benefit, text)
}

/// Returns how much of a quota must be free before the alarm is cleared, in bytes.
fn required_headroom(quota: u64) -> u64 {
    let request_bytes = REQUEST_BYTES_MAX.min(quota / 8);
    request_bytes.max(quota / 100 * FREE_MIN_PERCENT)
}

/// Returns `true` if a database of this size leaves enough of its quota free to clear the `NOSPACE` alarm. Sizes are in
/// bytes; a quota of 0 is no limit.
#[must_use]
pub fn has_headroom(db_size: u64, quota: u64) -> bool {
    quota == 0 || quota.saturating_sub(db_size) > required_headroom(quota)
}

/// Explains why the `NOSPACE` alarm would soon recur if cleared; `None` if there is enough space.
#[must_use]
pub fn alarm_clear_blocker(members: &[MemberReport<DiskReport>]) -> Option<String> {
    let (name, disk) =
        disks(members).find(|(_, disk)| !has_headroom(disk.db_size, disk.quota_bytes))?;
    Some(format!(
        "the next write could raise the alarm again: {name} uses {} of its quota of {}; free up space first",
        format::bytes(disk.db_size),
        format::bytes(disk.quota_bytes)
    ))
}

/// Explains why a snapshot file is too large to upload for verification; `None` if it fits. Sizes are in bytes.
#[must_use]
pub fn upload_blocker(file_bytes: u64, disk_free_bytes: u64) -> Option<String> {
    let bytes_max = disk_free_bytes / 2;
    (file_bytes > bytes_max).then(|| {
        format!(
            "the file is larger than {}, half of this member's free disk space: verify it elsewhere with `kvorum \
             snapshot status FILE`",
            format::bytes(bytes_max)
        )
    })
}

/// Returns the names and disk reports of the members that responded.
fn disks(members: &[MemberReport<DiskReport>]) -> impl Iterator<Item = (&str, &DiskReport)> {
    let members = members.iter();
    members.filter_map(|member| Some((member.member_name.as_str(), member.report()?)))
}

fn percent(part: u64, total: u64) -> u64 {
    let percent = u128::from(part) * 100 / u128::from(total.max(1));
    u64::try_from(percent).unwrap_or(u64::MAX)
}

/// Formats a size as the settings accept it, in the largest unit that fits.
#[must_use]
pub fn setting(bytes: u64) -> String {
    const UNITS: [(u64, &str); 3] = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    let unit = UNITS
        .into_iter()
        .find(|(size, _)| bytes.is_multiple_of(*size));
    unit.map_or_else(
        || bytes.to_string(),
        |(size, unit)| format!("{}{unit}", bytes / size),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemberResponse;

    const MIB: u64 = 1 << 20;

    /// Members `a`, which has a quota of 100 MiB, and `b`, which is unreachable.
    fn members(disk: DiskReport) -> [MemberReport<DiskReport>; 2] {
        let disk = DiskReport {
            quota_bytes: 100 * MIB,
            ..disk
        };
        let report = |name: &str, response| MemberReport {
            member_id: name.parse().expect("the name is hexadecimal"),
            member_name: name.into(),
            is_self: false,
            response,
        };
        [
            report("a", MemberResponse::Report(disk)),
            report("b", MemberResponse::Missing("unreachable".into())),
        ]
    }

    #[test]
    fn recommends_remedies() {
        use Benefit::{Ineffective, Partial, Sufficient};
        use Remedy::{Compact, Defragment, DeleteKeys, FreeDisk, RaiseQuota, Wait};

        let disk = |db_mib: u64, free_mib: u64| DiskReport {
            db_size: db_mib * MIB,
            disk_free_bytes: free_mib * MIB,
            ..DiskReport::default()
        };
        let is_full = DiskReport {
            is_full: true,
            ..disk(50, 1)
        };

        let is_compacting = DiskReport {
            is_compacting: true,
            ..disk(100, 900)
        };
        let usual = |compact, delete, raise| {
            vec![
                (Compact, compact),
                (Defragment, Ineffective),
                (DeleteKeys, delete),
                (RaiseQuota, raise),
            ]
        };

        for (case, disk, old_mib, expected) in [
            ("enough space", disk(79, 900), 70, vec![]),
            (
                "old versions use most of the space",
                disk(100, 900),
                60,
                usual(Sufficient, Ineffective, Ineffective),
            ),
            (
                "old versions use some of the space",
                disk(100, 900),
                10,
                usual(Partial, Sufficient, Sufficient),
            ),
            (
                "there are no old versions",
                disk(100, 900),
                0,
                usual(Ineffective, Sufficient, Sufficient),
            ),
            (
                "the disk is too small for a larger quota",
                disk(100, 50),
                0,
                usual(Ineffective, Sufficient, Ineffective),
            ),
            (
                "a compaction is running",
                is_compacting,
                60,
                vec![(Wait, Sufficient)],
            ),
            (
                "the file system is full",
                is_full,
                40,
                vec![(FreeDisk, Sufficient)],
            ),
        ] {
            let advice = advise(&members(disk), old_mib * MIB);
            let found: Vec<_> = advice
                .iter()
                .map(|item| (item.remedy, item.benefit))
                .collect();
            assert_eq!(found, expected, "{case}: {advice:?}");
        }

        let advice = advise(&members(disk(100, 900)), 0);
        assert!(advice[3].text.contains("Raise the quota to 200MiB"));
    }

    #[test]
    fn clearing_alarm_requires_headroom() {
        let obstacle = |db_size| {
            alarm_clear_blocker(&members(DiskReport {
                db_size,
                ..DiskReport::default()
            }))
        };
        assert_eq!(obstacle(98 * MIB), None);

        let reason = obstacle(99 * MIB).expect("the alarm would recur");
        assert!(
            reason.contains("a uses 99 MiB of its quota of 100 MiB"),
            "{reason}"
        );
    }
}
