//! Descriptions of leader changes and disk forecasts, shared by the console and the command line.

use crate::assessment::health::Severity;
use crate::availability::describe_duration;
use crate::{DiskReport, LeaderChange, LeaderChangeCause, format};

/// A disk that will be full within this many seconds fails the `disk-space` check.
pub const FULL_SOON_S: u64 = 6 * 3600;
/// Forecasts beyond a year are meaningless.
const PREDICTABLE_S: u64 = 365 * 86_400;

/// Describes a leader change, its cause, and how long the cluster had no leader.
#[must_use]
pub fn explain_leader_change(change: &LeaderChange) -> String {
    let pause = match change.leaderless_ms {
        None | Some(0) => String::new(),
        Some(_) => format!(" No leader for {}.", describe_pause(change)),
    };
    format!(
        "{}: {}.{pause}",
        describe_succession(change),
        describe_cause(change)
    )
}

/// Returns the time without a leader as a phrase, such as "1.4 s", "up to 53 s" or "an unknown time".
#[must_use]
pub fn describe_pause(change: &LeaderChange) -> String {
    let is_upper_bound = matches!(
        change.cause,
        LeaderChangeCause::Resumed {
            is_upper_bound: true,
            ..
        }
    );
    describe_duration(change.leaderless_ms, is_upper_bound)
}

/// Returns how much attention a leader change deserves: none if it was planned, and most if the leader crashed.
#[must_use]
pub const fn leader_change_severity(cause: &LeaderChangeCause) -> Severity {
    use LeaderChangeCause as Cause;

    match cause {
        Cause::Started | Cause::Stopped | Cause::Arbiter | Cause::Requested { .. } => {
            Severity::Good
        }
        Cause::Unknown | Cause::Recovered | Cause::Unresponsive { .. } | Cause::SlowDisk => {
            Severity::Warning
        }
        Cause::Resumed { after, .. } if after.is_shutdown() => Severity::Good,
        Cause::Crashed | Cause::Corrupt | Cause::Resumed { .. } => Severity::Critical,
    }
}

/// Returns a phrase such as "b took over from a".
#[must_use]
pub fn describe_succession(change: &LeaderChange) -> String {
    let leader = &change.leader;
    let previous = &change.previous;
    match previous.as_str() {
        "" => format!("{leader} became the leader"),
        _ if previous == leader => format!("{leader} was reelected"),
        _ => format!("{leader} took over from {previous}"),
    }
}

/// Returns a phrase such as "a crashed or refused connections".
#[must_use]
pub fn describe_cause(change: &LeaderChange) -> String {
    let previous = match change.previous.as_str() {
        "" => "the previous leader",
        name => name,
    };
    match &change.cause {
        LeaderChangeCause::Unknown => "cause unknown".to_owned(),
        LeaderChangeCause::Started => "initial election".to_owned(),
        LeaderChangeCause::Recovered => "forced recovery".to_owned(),
        LeaderChangeCause::Resumed { after, .. } => after.describe(false),
        LeaderChangeCause::Unresponsive { duration_ms } => {
            let duration = format::short_duration(*duration_ms);
            format!("{previous} was unresponsive for {duration}")
        }
        LeaderChangeCause::Crashed => format!("{previous} crashed or refused connections"),
        LeaderChangeCause::Stopped => {
            format!("{previous} transferred leadership before shutting down")
        }
        LeaderChangeCause::SlowDisk => {
            format!("{previous} transferred leadership because its disk stalled")
        }
        LeaderChangeCause::Arbiter => {
            format!("{previous} transferred leadership because it is an arbiter")
        }
        LeaderChangeCause::Corrupt => {
            format!(
                "{previous} transferred leadership because its data diverged from the other members'"
            )
        }
        LeaderChangeCause::Requested { by } if by.is_empty() => {
            "transfer requested by a client".to_owned()
        }
        LeaderChangeCause::Requested { by } => format!("transfer requested by {by}"),
    }
}

/// Forecasts when a member's quota or disk will be full at the current growth rate, whichever comes first.
#[must_use]
pub fn predict_full_disk(disk: &DiskReport) -> (Severity, String) {
    if disk.is_full {
        let text = "The file system is almost full: writes are rejected until space is freed.";
        return (Severity::Critical, text.to_owned());
    }
    if disk.quota_bytes > 0 && disk.db_size >= disk.quota_bytes {
        let text = "The database has reached its quota: writes are rejected.";
        return (Severity::Critical, text.to_owned());
    }
    if disk.has_alarm {
        let text = "The NOSPACE alarm is active: writes are rejected until it is cleared.";
        return (Severity::Critical, text.to_owned());
    }

    let database = (disk.quota_full_in_s, "the database will reach its quota");
    let file_system = (disk.disk_full_in_s, "the file system will be full");
    let first = [database, file_system]
        .into_iter()
        .filter_map(|(left_s, event)| Some((left_s?, event)))
        .min();
    let Some((left_s, event)) = first else {
        let text = match disk.forecast_horizon_s {
            Some(horizon_s) => format!(
                "Not full within {} at the current rate. The history allows no longer forecast.",
                format::approximate_duration(horizon_s)
            ),
            None if disk.is_growth_unknown => {
                "No forecast yet: it requires ten minutes of history.".to_owned()
            }
            None => "No significant growth.".to_owned(),
        };
        return (Severity::Good, text);
    };

    if left_s > PREDICTABLE_S {
        let text = "Not full within a year at the current rate.";
        return (Severity::Good, text.to_owned());
    }

    // As in the health checks, the quota is judged by its usage and not by a forecast.
    let severity = match disk.disk_full_in_s {
        Some(..FULL_SOON_S) => Severity::Warning,
        _ => Severity::Good,
    };
    let left = format::approximate_duration(left_s);
    let text =
        format!("At the current rate, {event} in about {left}. Writes will then be rejected.");
    (severity, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describes_leader_changes() {
        let change = |leader: &str, previous: &str, leaderless_ms, cause| {
            explain_leader_change(&LeaderChange {
                leader: leader.into(),
                previous: previous.into(),
                leaderless_ms,
                cause,
                ..LeaderChange::default()
            })
        };

        let unresponsive = LeaderChangeCause::Unresponsive { duration_ms: 1200 };
        let by = |by: &str| LeaderChangeCause::Requested { by: by.into() };
        for (text, expected) in [
            (
                change("c", "a", Some(1400), unresponsive.clone()),
                "c took over from a: a was unresponsive for 1.2 s. No leader for 1.4 s.",
            ),
            (
                change("a", "a", None, unresponsive),
                "a was reelected: a was unresponsive for 1.2 s.",
            ),
            (
                change("a", "", None, LeaderChangeCause::Started),
                "a became the leader: initial election.",
            ),
            (
                change("b", "", Some(30), LeaderChangeCause::Stopped),
                "b became the leader: the previous leader transferred leadership before shutting down. No \
                 leader for 30 ms.",
            ),
            (
                change("b", "a", Some(0), by("root")),
                "b took over from a: transfer requested by root.",
            ),
            (
                change("b", "a", None, by("")),
                "b took over from a: transfer requested by a client.",
            ),
        ] {
            assert_eq!(text, expected);
        }
    }

    #[test]
    fn forecasts_earliest_limit() {
        let disk = DiskReport {
            db_size: 10,
            quota_bytes: 100,
            quota_full_in_s: Some(3 * 86_400),
            disk_full_in_s: Some(9 * 86_400),
            ..DiskReport::default()
        };

        let soon = DiskReport {
            disk_full_in_s: Some(3600),
            ..disk.clone()
        };
        let slow = DiskReport {
            quota_full_in_s: None,
            disk_full_in_s: Some(u64::MAX),
            ..disk.clone()
        };

        let idle = DiskReport {
            disk_full_in_s: None,
            ..slow.clone()
        };
        let young = DiskReport {
            forecast_horizon_s: Some(2400),
            ..idle.clone()
        };
        let full = DiskReport {
            db_size: 100,
            ..disk.clone()
        };

        let new = DiskReport {
            is_growth_unknown: true,
            ..idle.clone()
        };
        let alarmed = DiskReport {
            has_alarm: true,
            ..new.clone()
        };

        for (disk, severity, text) in [
            (
                disk,
                Severity::Good,
                "At the current rate, the database will reach its quota in about 3 days. Writes will then be rejected.",
            ),
            (
                soon,
                Severity::Warning,
                "At the current rate, the file system will be full in about 60 minutes. Writes will then be rejected.",
            ),
            (
                slow,
                Severity::Good,
                "Not full within a year at the current rate.",
            ),
            (idle, Severity::Good, "No significant growth."),
            (
                young,
                Severity::Good,
                "Not full within 40 minutes at the current rate. The history allows no longer forecast.",
            ),
            (
                full,
                Severity::Critical,
                "The database has reached its quota: writes are rejected.",
            ),
            (
                new,
                Severity::Good,
                "No forecast yet: it requires ten minutes of history.",
            ),
            (
                alarmed,
                Severity::Critical,
                "The NOSPACE alarm is active: writes are rejected until it is cleared.",
            ),
        ] {
            assert_eq!(predict_full_disk(&disk), (severity, text.to_owned()));
        }
    }
}
