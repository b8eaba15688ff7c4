//! Checks of the quota and of etcd's alarms, with the action that resolves them.

use kvorum_admin_api::health::CheckSeverity::{Critical, Warning};
use kvorum_admin_api::health::{CheckName, CheckRemedy, HealthCheck, member_label};
use kvorum_admin_api::space::{describe_quota, fits_quota, has_headroom, is_quota_raised};
use kvorum_admin_api::{Alarm, CompactRequest, MemberStatus, format};

use super::cluster_input::ClusterInput;
use super::tracker::{Tracker, link};
use crate::process::member_health::MemberHealth;

/// Use of the quota at which the check fails, and down to which it keeps failing.
const QUOTA_FAIL: f64 = 0.8;
pub(super) const QUOTA_CLEAR: f64 = 0.75;
const NOSPACE: &str = "NOSPACE";

/// Returns the used share of a quota; 0 without a quota.
pub(super) fn usage(db_size: u64, quota: u64) -> f64 {
    if quota == 0 {
        0.0
    } else {
        db_size as f64 / quota as f64
    }
}

pub(super) fn quota(input: &ClusterInput<'_>, tracker: &Tracker) -> Option<HealthCheck> {
    let name = CheckName::Quota;
    let used = |report: &MemberHealth| usage(report.db_size, report.quota);
    let reports = input.reporting().map(|(_, report)| report);
    let Some(fullest) = reports.max_by(|a, b| used(a).total_cmp(&used(b))) else {
        return Some(HealthCheck::unknown(name));
    };

    let trends = input
        .reporting()
        .filter_map(|(_, report)| report.quota_trend);
    let soonest = trends.min_by_key(|trend| trend.full_in_s);
    let forecast = soonest.map(|trend| format!("{} ", trend.of_quota().text));

    // A member that has not reported has the same data, so its quota is not awaited.
    if used(fullest) < tracker.threshold(name, "", QUOTA_FAIL, QUOTA_CLEAR) {
        let detail = forecast? + "Writes are then rejected. Find out which keys grow.";
        let check = HealthCheck::new(name, Warning, "Quota filling up", detail);
        return Some(check.with_remedy(link("View storage", "/storage")));
    }

    let (remedy, advice) = quota_remedy(input, fullest);
    let detail = format!(
        "The database uses {} of its quota ({} of {}); at 100 % writes are rejected. {}{advice}",
        format::percent(used(fullest)),
        format::bytes(fullest.db_size),
        format::bytes(fullest.quota),
        forecast.unwrap_or_default(),
    );
    Some(HealthCheck::new(name, Warning, "Quota nearly full", detail).with_remedy(remedy))
}

/// Reports an explicit retention that has given way to writes.
pub(super) fn shortened_retention(input: &ClusterInput<'_>) -> Option<HealthCheck> {
    let mut reports = input.reporting();
    let (member, _) = reports.find(|(_, report)| report.is_retention_shortened)?;

    let detail = format!(
        "The history that auto-compaction-retention asks for does not fit into the quota, the memory or the disk of {}. \
         Its oldest part was compacted to keep accepting writes. Shorten the retention, or raise the limit.",
        member_label(member)
    );
    let check = HealthCheck::new(
        CheckName::HistoryShortened,
        Warning,
        "History shortened",
        detail,
    );
    Some(
        check
            .about(&member.name)
            .with_remedy(link("View storage", "/storage")),
    )
}

/// Reports a store that was too large for the smallest disk when that disk became known.
pub(super) fn small_disk(input: &ClusterInput<'_>) -> Option<HealthCheck> {
    if !is_quota_raised(input.overview) {
        return None;
    }

    let detail = format!(
        "{} If that member falls behind, it may lack the space to catch up. Enlarge the disk, or delete keys.",
        describe_quota(input.overview)
    );
    let check = HealthCheck::new(CheckName::DiskSpace, Warning, "Disk too small", detail);
    Some(check.with_remedy(link("View storage", "/storage")))
}

/// Returns the action that resolves the `quota` check, and a sentence that explains the choice.
fn quota_remedy(input: &ClusterInput<'_>, fullest: &MemberHealth) -> (CheckRemedy, String) {
    if let Some(revision) = fullest.compact_revision {
        let alarms = &input.overview.alarms;
        let request = CompactRequest {
            revision,
            clear_alarm: alarms.iter().any(|alarm| alarm.kind == NOSPACE),
        };
        let advice = "Compacting old versions frees enough space.";
        return (CheckRemedy::Compact(request), advice.to_owned());
    }

    // The quota may have been lowered to far below the size.
    let mut bytes = fullest.quota.saturating_mul(2);
    while usage(fullest.db_size, bytes) >= QUOTA_CLEAR {
        bytes = bytes.saturating_mul(2);
    }

    match raise_blocker(input, bytes) {
        None => (
            CheckRemedy::RaiseQuota { bytes },
            "Most of it is current values, and there is enough disk space for a larger quota."
                .to_owned(),
        ),
        Some(advice) => (link("View storage", "/storage"), advice),
    }
}

/// Explains why setting the cluster's quota to `bytes` would not help; `None` if it would.
fn raise_blocker(input: &ClusterInput<'_>, bytes: u64) -> Option<String> {
    let find = |is_blocking: &dyn Fn(&MemberStatus, &MemberHealth) -> bool| {
        let mut members = input.reporting();
        let found = members.find(|(member, report)| is_blocking(member, report));
        found.map(|(member, _)| member_label(member))
    };

    if let Some(member) = find(&|_, report| {
        let is_too_small = |free| !fits_quota(bytes, report.db_size, free);
        report.disk_free_bytes.is_some_and(is_too_small)
    }) {
        return Some(format!(
            "The disk of {member} is too small for a larger quota: delete keys and compact, or enlarge the disk."
        ));
    }

    let member = find(&|_, report| {
        report.is_quota_locked && usage(report.db_size, report.quota) >= QUOTA_CLEAR
    })?;
    Some(format!(
        "Delete keys and compact, or raise quota-backend-bytes in the configuration of {member}."
    ))
}

/// Returns one check for each type of active alarm.
pub(super) fn alarms(input: &ClusterInput<'_>) -> Vec<HealthCheck> {
    let mut alarms: Vec<_> = input.overview.alarms.iter().collect();
    alarms.sort_by_key(|alarm| &alarm.kind);
    alarms.dedup_by_key(|alarm| alarm.kind.clone());

    let mut reports = input.reporting().map(|(_, report)| report);
    let lacking = reports.find(|report| !has_headroom(report.db_size, report.quota));
    let check = |alarm: &Alarm| {
        let clear = CheckRemedy::ClearAlarm(alarm.clone());
        let (title, detail, remedy) = match (alarm.kind.as_str(), lacking) {
            (NOSPACE, None) => (
                "Out of space",
                "Writes are rejected until the alarm is cleared. There is enough space again.".to_owned(),
                clear,
            ),
            (NOSPACE, Some(report)) => {
                let (remedy, advice) = quota_remedy(input, report);
                let detail = format!("Writes are rejected because the database has reached its quota. {advice}");
                ("Out of space", detail, remedy)
            }
            _ => (
                "Corruption alarm",
                "All changes are rejected because a client raised this alarm. Clear it if the data is correct.".to_owned(),
                clear,
            ),
        };
        HealthCheck::new(CheckName::Alarm, Critical, title, detail)
            .about(&alarm.kind)
            .with_remedy(remedy)
    };

    alarms.into_iter().map(check).collect()
}
