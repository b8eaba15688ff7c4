//! What helps a store that runs out of room, and whether an alarm about it would come back.

use crate::{DiskReport, MemberReport, format};

/// Used part of the quota from which on there is advice, percent. Members log a warning from there on, too.
const TIGHT_PERCENT: u64 = 80;
/// Part of the quota that counts as room, percent.
const FREE_MIN_PERCENT: u64 = 1;
/// Room for the largest request that members accept by default, bytes. With less, the next one may raise the alarm again.
/// Of a small quota, an eighth is enough.
const REQUEST_BYTES_MAX: u64 = 3 << 19;

/// Means to make room.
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

/// Effect of a remedy in the present case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Benefit {
    /// It makes enough room.
    Enough,
    /// It makes some room.
    Partial,
    /// It makes no room, or none is needed after the others.
    Useless,
}

/// Advice about one remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advice {
    /// The remedy.
    pub remedy: Remedy,
    /// Its effect.
    pub benefit: Benefit,
    /// The reason, in sentences.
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

/// Returns the remedies for members that run out of room, in the order in which to try them; none while there is room.
/// `old_bytes` is the size of the old versions, which a compaction removes.
#[must_use]
pub fn advise(members: &[MemberReport<DiskReport>], old_bytes: u64) -> Vec<Advice> {
    let mut advice = Vec::new();
    let full = disks(members).filter(|(_, disk)| disk.is_full);
    advice.extend(full.map(|(name, disk)| {
        let free = format::bytes(disk.disk_free);
        let text = format!(
            "The file system of {name} has only {free} left, so {name} refuses writes and cannot compact. Delete other \
             files there, or enlarge it; writes then go on by themselves."
        );
        Advice::new(Remedy::FreeDisk, Benefit::Enough, text)
    }));

    let with_quota = disks(members).filter(|(_, disk)| disk.quota > 0);
    let Some((name, disk)) = with_quota.max_by_key(|(_, disk)| percent(disk.db_size, disk.quota))
    else {
        return advice;
    };
    if percent(disk.db_size, disk.quota) < TIGHT_PERCENT {
        return advice;
    }
    if disk.is_compacting {
        let text = format!("{name} is still removing the old versions of the last compaction.");
        advice.push(Advice::new(Remedy::Wait, Benefit::Enough, text));
        return advice;
    }

    let newest_bytes = disk.db_size.saturating_sub(old_bytes);
    let compact = match percent(newest_bytes, disk.quota) {
        ..TIGHT_PERCENT => Benefit::Enough,
        _ if percent(old_bytes, disk.quota) >= FREE_MIN_PERCENT => Benefit::Partial,
        _ => Benefit::Useless,
    };
    let is_enough = compact == Benefit::Enough;

    let sizes = format!(
        "Old versions take about {} of {}.",
        format::bytes(old_bytes.min(disk.db_size)),
        format::bytes(disk.db_size)
    );
    advice.push(Advice::new(Remedy::Compact, compact, sizes));

    let text =
        "kvorum does this by itself, and the quota counts the data, not the file.".to_owned();
    advice.push(Advice::new(Remedy::Defragment, Benefit::Useless, text));
    advice.push(advise_deletion(is_enough, newest_bytes));
    advice.push(advise_quota(is_enough, name, disk));
    advice
}

fn advise_deletion(is_compaction_enough: bool, newest_bytes: u64) -> Advice {
    let newest = format::bytes(newest_bytes);
    let (benefit, text) = if is_compaction_enough {
        (
            Benefit::Useless,
            format!("Not needed: the newest values take only about {newest}."),
        )
    } else {
        (
            Benefit::Enough,
            format!(
                "The newest values alone take about {newest}. Deleted keys give their room back with the next compaction."
            ),
        )
    };
    Advice::new(Remedy::DeleteKeys, benefit, text)
}

fn advise_quota(is_compaction_enough: bool, name: &str, disk: &DiskReport) -> Advice {
    let (benefit, text) = match (is_compaction_enough, disk.disk_free > disk.quota) {
        (true, _) => (Benefit::Useless, "Not needed.".to_owned()),
        (false, false) => (
            Benefit::Useless,
            format!(
                "The file system of {name} has only {} left, too little for a larger quota.",
                format::bytes(disk.disk_free)
            ),
        ),
        (false, true) => (
            Benefit::Enough,
            format!(
                "In the settings of every member, set quota-backend-bytes = \"{}\". Then restart one member after the \
                 other, as it cannot be changed while they run.",
                setting(disk.quota.saturating_mul(2))
            ),
        ),
    };
    Advice::new(Remedy::RaiseQuota, benefit, text)
}

/// Returns the part of a quota that must be free before an alarm is cleared, bytes.
fn room(quota: u64) -> u64 {
    let request_bytes = REQUEST_BYTES_MAX.min(quota / 8);
    request_bytes.max(quota / 100 * FREE_MIN_PERCENT)
}

/// Returns the reason why the alarm `NOSPACE` would soon come back if it was cleared; `None` if there is room.
#[must_use]
pub fn find_alarm_obstacle(members: &[MemberReport<DiskReport>]) -> Option<String> {
    let is_full = |disk: &DiskReport| {
        let free = disk.quota.saturating_sub(disk.db_size);
        disk.quota > 0 && free <= room(disk.quota)
    };
    let (name, disk) = disks(members).find(|(_, disk)| is_full(disk))?;
    Some(format!(
        "the next write could raise the alarm again: {name} uses {} of its quota of {}; make room first",
        format::bytes(disk.db_size),
        format::bytes(disk.quota)
    ))
}

/// Returns the reason why a member with this free disk space does not take a snapshot file of this size for a check, in
/// bytes; `None` if it does.
#[must_use]
pub fn find_upload_obstacle(file_bytes: u64, disk_free: u64) -> Option<String> {
    let bytes_max = disk_free / 2;
    (file_bytes > bytes_max).then(|| {
        format!(
            "the file is larger than {}, half of the free disk space of this member: check it elsewhere with `kvorum \
             snapshot status FILE`",
            format::bytes(bytes_max)
        )
    })
}

/// Returns the members that have answered, with their names.
fn disks(members: &[MemberReport<DiskReport>]) -> impl Iterator<Item = (&str, &DiskReport)> {
    let answered = members.iter();
    answered.filter_map(|member| Some((member.member_name.as_str(), member.report()?)))
}

fn percent(part: u64, whole: u64) -> u64 {
    let percent = u128::from(part) * 100 / u128::from(whole.max(1));
    u64::try_from(percent).unwrap_or(u64::MAX)
}

/// Formats a size as the settings accept it, in the largest unit that fits.
fn setting(bytes: u64) -> String {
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
    use crate::MemberAnswer;

    const MIB: u64 = 1 << 20;

    /// Members `a`, which has a quota of 100 MiB, and `b`, which does not answer.
    fn members(disk: DiskReport) -> [MemberReport<DiskReport>; 2] {
        let disk = DiskReport {
            quota: 100 * MIB,
            ..disk
        };
        let report = |name: &str, answer| MemberReport {
            member_id: name.into(),
            member_name: name.into(),
            is_self: false,
            answer,
        };
        [
            report("a", MemberAnswer::Report(disk)),
            report("b", MemberAnswer::Missing("it does not answer".into())),
        ]
    }

    #[test]
    fn each_case_has_its_remedy() {
        use Benefit::{Enough, Partial, Useless};
        use Remedy::{Compact, Defragment, DeleteKeys, FreeDisk, RaiseQuota, Wait};

        let disk = |db_mib: u64, free_mib: u64| DiskReport {
            db_size: db_mib * MIB,
            disk_free: free_mib * MIB,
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
                (Defragment, Useless),
                (DeleteKeys, delete),
                (RaiseQuota, raise),
            ]
        };

        for (case, disk, old_mib, wanted) in [
            ("there is room", disk(79, 900), 70, vec![]),
            (
                "old versions take the room",
                disk(100, 900),
                60,
                usual(Enough, Useless, Useless),
            ),
            (
                "old versions take a part",
                disk(100, 900),
                10,
                usual(Partial, Enough, Enough),
            ),
            (
                "there are no old versions",
                disk(100, 900),
                0,
                usual(Useless, Enough, Enough),
            ),
            (
                "the disk is too small for a larger quota",
                disk(100, 50),
                0,
                usual(Useless, Enough, Useless),
            ),
            (
                "a compaction is running",
                is_compacting,
                60,
                vec![(Wait, Enough)],
            ),
            (
                "the file system is full",
                is_full,
                40,
                vec![(FreeDisk, Enough)],
            ),
        ] {
            let advice = advise(&members(disk), old_mib * MIB);
            let found: Vec<_> = advice.iter().map(|it| (it.remedy, it.benefit)).collect();
            assert_eq!(found, wanted, "{case}: {advice:?}");
        }

        let advice = advise(&members(disk(100, 900)), 0);
        assert!(advice[3].text.contains("quota-backend-bytes = \"200MiB\""));
    }

    #[test]
    fn an_alarm_is_cleared_only_if_it_stays_away() {
        let obstacle = |db_size| {
            find_alarm_obstacle(&members(DiskReport {
                db_size,
                ..DiskReport::default()
            }))
        };
        assert_eq!(obstacle(98 * MIB), None);

        let reason = obstacle(99 * MIB).expect("it would come back");
        assert!(
            reason.contains("a uses 99 MiB of its quota of 100 MiB"),
            "{reason}"
        );
    }
}
