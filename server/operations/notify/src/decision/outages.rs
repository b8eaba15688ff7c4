//! Outages that have ended. If no member was running, or not for long enough, no alert has reported them.

use std::time::Duration;

use kvorum_admin_api::availability::Outage;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_admin_api::notifications::{AlertChange, AlertEvent};
use kvorum_types::Timestamp;

use super::ledger::{Ledger, OUTAGE};
use super::observation::shorten;

/// An outage is reported only this long after its end, while the ledger still shows whether it was.
const AGE_MAX: Duration = Duration::from_hours(1);
/// Only this many of the latest outages are reported, for the same reason.
const OUTAGES_MAX: usize = 5;
/// Time by which an alert may seem to precede its outage, because different members have timed them.
const START_TOLERANCE_MS: u64 = 5000;
const CAUSE_BYTES_MAX: usize = 400;

/// An outage that has ended.
#[derive(Clone, Debug)]
pub struct EndedOutage {
    /// ID of its notification. Every member must derive the same, so that a new leader does not repeat it.
    pub id: String,
    /// Start, duration and cause.
    pub outage: Outage,
    /// When the cluster accepted writes again.
    pub end: Timestamp,
    /// Time since then. It is by the cluster time, which is usable even if this member's clock is not set.
    pub age: Duration,
}

/// Returns the first of the `outages`, which are oldest first, that needs a notification.
pub(super) fn next_due<'a>(outages: &'a [EndedOutage], ledger: &Ledger) -> Option<&'a EndedOutage> {
    let latest = &outages[outages.len().saturating_sub(OUTAGES_MAX)..];
    latest.iter().find(|ended| {
        let start_ms = ended
            .outage
            .start_unix_ms
            .saturating_sub(START_TOLERANCE_MS);
        ended.age < AGE_MAX
            && !ended.outage.is_routine()
            && ledger.entry(&ended.id).is_none()
            && !ledger.has_reported(
                CheckName::Quorum.as_str(),
                (start_ms, ended.end.unsigned_ms()),
            )
    })
}

/// Describes an outage. Like a replaced member, it is a notice: the cluster is healthy again.
pub(super) fn change(ended: &EndedOutage) -> AlertChange {
    let outage = &ended.outage;
    let detail = format!(
        "The cluster was last seen working at {}, and resumed at {}. Cause: {}.",
        Timestamp::from_unsigned_ms(outage.start_unix_ms),
        ended.end,
        shorten(&outage.describe_cause(), CAUSE_BYTES_MAX)
    );

    AlertChange {
        event: AlertEvent::Firing,
        check: OUTAGE.to_owned(),
        subject: String::new(),
        severity: CheckSeverity::Advice,
        title: format!("Down for {}", outage.describe_duration()),
        detail,
        since_unix_ms: outage.start_unix_ms,
    }
}
