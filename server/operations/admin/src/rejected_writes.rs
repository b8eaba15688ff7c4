//! Records the periods in which a working cluster rejects the writes of all clients.
//!
//! They are no outages, because reads and deletions continue. The leader knows of them from the replicated state, so they need
//! no witnesses.

use std::time::Duration;

use kvorum_admin_api::availability::WriteRejection;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_core::feature_level::FeatureLevel;
use kvorum_member::duty::{Duty, Failure, Needs};
use kvorum_member::{MemberHandle, Record};
use kvorum_proto::etcdserverpb::AlarmType;
use kvorum_telemetry::history::availability::PAUSES_MAX;

use crate::context::Admin;

/// The periods, oldest first. Only the last one can be open.
const RECORD: Record<Vec<WriteRejection>> = Record::json("rejected-writes");
/// A period that begins within this many milliseconds of the end of the previous one continues it.
const ADJOINING_MS: u64 = 5000;

/// Notes when the rejections begin and end.
pub struct RejectionRecorder;

impl Duty for RejectionRecorder {
    const NAME: &'static str = "record rejected writes";
    const INTERVAL: Duration = Duration::from_secs(1);
    const NEEDS: Needs = Needs::Leader;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        if member.feature_level().level < FeatureLevel::V0_7 {
            return Ok(());
        }

        let (reason, now_ms) = (reason(member), member.time().now.unsigned_ms());
        let observe = |periods: &mut Option<Vec<_>>| {
            if periods.is_some() || reason.is_some() {
                observe(periods.get_or_insert_default(), reason, now_ms);
            }
        };
        Ok(RECORD.update(member, observe).await?)
    }
}

/// Returns the recorded periods, oldest first. If the record is unreadable, which the duty reports, there are none.
pub(crate) fn recorded(admin: &Admin) -> Vec<WriteRejection> {
    let member = &admin.member;
    if member.feature_level().level >= FeatureLevel::V0_7 {
        return RECORD
            .get(&member.console())
            .ok()
            .flatten()
            .unwrap_or_default();
    }

    // Without the record, only an alarm that is still active is known.
    let checks = admin.overview().checks;
    let alarm = checks
        .iter()
        .find(|check| check.name == CheckName::Alarm && check.severity.is_alert());
    let mut periods = Vec::new();
    if let Some(alarm) = alarm {
        observe(&mut periods, reason(member), alarm.since_unix_ms);
    }
    periods
}

/// Returns why writes are rejected now. Full disks are an outage.
fn reason(member: &MemberHandle) -> Option<&'static str> {
    let alarms = member.status().alarms;
    let is_raised = |kind| alarms.iter().any(|alarm| alarm.alarm() == kind);
    // A member that is too small fails the same check, but the writes continue.
    let is_index_full = || {
        let too_small = member.cluster().too_small_members();
        let mut checks = member.local_checks().failing().into_iter();
        checks.any(|check| {
            check.name == CheckName::MemoryLimit && check.severity == CheckSeverity::Critical
        }) && !too_small.contains(&member.identity().member_id)
    };

    if is_raised(AlarmType::Corrupt) {
        Some("corruption alarm")
    } else if is_raised(AlarmType::Nospace) {
        Some("quota exceeded")
    } else {
        is_index_full().then_some("key index full")
    }
}

fn observe(periods: &mut Vec<WriteRejection>, reason: Option<&str>, now_ms: u64) {
    if let Some(last) = periods.last_mut() {
        let adjoins =
            (last.end_unix_ms).is_none_or(|end_ms| now_ms.abs_diff(end_ms) <= ADJOINING_MS);
        if adjoins && reason == Some(&last.reason) {
            last.end_unix_ms = None;
            return;
        }
        last.end_unix_ms.get_or_insert(now_ms);
    }

    periods.extend(reason.map(|reason| WriteRejection {
        start_unix_ms: now_ms,
        end_unix_ms: None,
        reason: reason.to_owned(),
    }));
    periods.drain(..periods.len().saturating_sub(PAUSES_MAX));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn period_ends_once_and_continues_only_after_a_short_break() {
        let mut periods = Vec::new();
        for second in 0..300 {
            let is_rejecting = matches!(second, 10..100 | 102..190 | 250..);
            observe(
                &mut periods,
                is_rejecting.then_some("quota exceeded"),
                second * 1000,
            );
        }

        assert_eq!(
            Vec::from_iter(periods.iter().map(|period| period.describe(300_000))),
            [
                "Writes rejected for 3 min: quota exceeded",
                "Writes rejected for 50 s so far: quota exceeded"
            ]
        );
    }
}
