//! Descriptions of leader changes, shared by the console and the command line.

use crate::assessment::health::Severity;
use crate::availability::describe_duration;
use crate::{LeaderChange, LeaderChangeCause, format};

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
}
