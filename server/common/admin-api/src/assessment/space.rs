//! Whether the space will last, the quota that fits a disk, and checks that an alarm would not recur.

use std::cmp::Reverse;

use crate::assessment::health::{CheckName, HealthCheck, member_label, needing_attention};
use crate::verdict::{Finding, Verdict};
use crate::{DiskReport, MemberReport, Overview, QuotaSource, format};

/// Smallest share of the quota that counts as free space, in percent.
const FREE_MIN_PERCENT: u64 = 1;
/// Largest request that members accept by default, in bytes. With less headroom, the next write could raise the alarm
/// again. For small quotas, an eighth of the quota is enough.
const REQUEST_BYTES_MAX: u64 = 3 << 19;

/// A disk holds a store of its size divided by this value. The state file takes up to 1.9 times the store's size, a
/// snapshot from the leader as much again, and the rest is for the log.
const DISK_BUDGET_DIVISOR: u64 = 5;

/// Says whether the disks of these members and the quota will last. `checks` are the cluster's health checks.
#[must_use]
pub fn verdict(members: &[MemberReport<DiskReport>], checks: &[HealthCheck]) -> Finding {
    let reported = members.iter().filter_map(|member| {
        let disk = member.report()?;
        let rank = disk.forecast.unwrap_or_default().rank();
        Some((disk_verdict(disk, &member.label()), rank))
    });

    let quota = needing_attention(checks).find(|check| check.name == CheckName::Quota);
    let quota = quota.map(|check| (Verdict::Warning.because(&check.detail), (u64::MAX, 0)));

    let all = reported.chain(quota);
    let worst = all.max_by_key(|(finding, rank)| (finding.verdict, Reverse(*rank)));
    let nothing = || Verdict::Unknown.because("No member has reported its disk.");
    let missing = members.iter().filter(|member| member.report().is_none());
    worst
        .map_or_else(nothing, |(finding, _)| finding)
        .without(&Vec::from_iter(missing.map(MemberReport::label)))
}

fn disk_verdict(disk: &DiskReport, name: &str) -> Finding {
    let usage = || {
        let others = disk.disk_used_bytes.saturating_sub(disk.data_dir_bytes);
        format!(
            "{name} has {} left. Other files use {} of its disk, and kvorum {}.",
            format::bytes(disk.disk_free_bytes),
            format::bytes(others),
            format::bytes(disk.data_dir_bytes)
        )
    };

    match disk.forecast {
        _ if disk.is_full => Verdict::Critical.because(usage()),
        _ if disk.has_alarm => {
            Verdict::Critical.because("Writes are rejected, because the alarm NOSPACE is active.")
        }
        forecast if disk.is_low => {
            let trend = forecast.and_then(|forecast| forecast.disk);
            let time = trend.map(|trend| format!(" {}", trend.of_disk(name).text));
            Verdict::Warning.because(usage() + &time.unwrap_or_default())
        }
        Some(forecast) => forecast.finding(name),
        None => Verdict::Unknown.because(format!("There is no forecast from {name}.")),
    }
}

/// Returns the largest store for which a disk of this size always has space. Both are in bytes.
#[must_use]
pub const fn disk_budget(disk_bytes: u64) -> u64 {
    disk_bytes / DISK_BUDGET_DIVISOR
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

/// Returns the names and disk reports of the members that responded.
fn disks(members: &[MemberReport<DiskReport>]) -> impl Iterator<Item = (&str, &DiskReport)> {
    let members = members.iter();
    members.filter_map(|member| Some((member.member_name.as_str(), member.report()?)))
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
