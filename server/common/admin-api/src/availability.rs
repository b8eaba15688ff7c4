//! Whether the site was down: its outages, the times in which it rejected writes, and the downtime of each host.

use serde::{Deserialize, Serialize};

use crate::format;
use crate::health_summary::Severity;

const DAY_MS: u64 = 86_400_000;
/// Longest shutdown that is routine work. It leaves time to reboot a host.
const ROUTINE_MS_MAX: u64 = 5 * 60_000;

/// Outages and downtime of the last 14 days.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Availability {
    /// Start of the period that the records cover, in Unix milliseconds. It includes all of the first outage.
    pub since_unix_ms: u64,
    /// End of that period, which is the time of this report.
    pub until_unix_ms: u64,
    /// Periods in which the cluster accepted no writes, oldest first. An ordinary failover is too short to be one.
    pub outages: Vec<Outage>,
    /// Current members and then removed ones, by name, so that a host keeps its record when it is replaced.
    pub hosts: Vec<HostAvailability>,
    /// Periods in which the cluster worked, but rejected the writes of all clients, oldest first.
    #[serde(default)]
    pub rejections: Vec<WriteRejection>,
}

/// A period in which the cluster rejected the writes of all clients. It is stored as JSON in the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WriteRejection {
    /// Start, in Unix milliseconds.
    pub start_unix_ms: u64,
    /// End, in Unix milliseconds; `None` if it continues.
    pub end_unix_ms: Option<u64>,
    /// The reason, as a phrase such as "quota exceeded".
    pub reason: String,
}

impl WriteRejection {
    /// Returns its start and its end, which is `now_ms` while it continues.
    #[must_use]
    pub fn period(&self, now_ms: u64) -> (u64, u64) {
        let end_ms = self.end_unix_ms.unwrap_or(now_ms);
        (self.start_unix_ms, end_ms.max(self.start_unix_ms))
    }

    /// Returns a line such as "Writes rejected for 3 min: quota exceeded".
    #[must_use]
    pub fn describe(&self, now_ms: u64) -> String {
        let (start_ms, end_ms) = self.period(now_ms);
        format!(
            "Writes rejected for {}{}: {}",
            format::short_duration(end_ms - start_ms),
            self.end_unix_ms.map_or(" so far", |_| ""),
            self.reason
        )
    }
}

/// An outage or a [`WriteRejection`], as it is listed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interruption {
    /// Start and end, in Unix milliseconds.
    pub period: (u64, u64),
    /// Its duration and cause.
    pub text: String,
}

/// A period in which the cluster accepted no writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Outage {
    /// Last moment at which the cluster is known to have worked, in Unix milliseconds.
    pub start_unix_ms: u64,
    /// Duration so far; `None` if the clocks cannot tell it.
    pub duration_ms: Option<u64>,
    /// True if the members may have stopped after `start_unix_ms`, as after a power failure, so that the outage may have
    /// been shorter than `duration_ms`.
    #[serde(default)]
    pub is_upper_bound: bool,
    /// True if it has not ended.
    pub is_ongoing: bool,
    /// True if it is ongoing and no majority of the voters has responded, so that the others may still be serving.
    #[serde(default)]
    pub is_unconfirmed: bool,
    /// What the members observed.
    pub cause: OutageCause,
}

/// Reason for an [`Outage`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum OutageCause {
    /// No member was running.
    AllStopped {
        /// True if the members were shut down, and false if they crashed or lost power.
        was_shutdown: bool,
    },
    /// Too few voters could reach each other, or store writes.
    NoQuorum {
        /// Names of the voters that the reporting member could not reach, or whose disks had stalled; empty if the cause
        /// is unknown.
        unreachable: Vec<String>,
    },
    /// A majority was connected, but had no leader.
    NoLeader,
}

/// When one host was part of the cluster, and when it was down.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HostAvailability {
    /// Name of its member.
    pub name: String,
    /// First moment of the period at which a member had this name, in Unix milliseconds.
    pub since_unix_ms: u64,
    /// Periods in which it was stopped or unreachable, oldest first.
    pub down: Vec<Downtime>,
    /// Time since which no member has had this name, in Unix milliseconds; `None` for a current member.
    #[serde(default)]
    pub removed_unix_ms: Option<u64>,
}

/// A period in which a host was stopped or unreachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Downtime {
    /// Start, in Unix milliseconds.
    pub start_unix_ms: u64,
    /// End, in Unix milliseconds; `None` if the host is still down.
    pub end_unix_ms: Option<u64>,
}

impl Availability {
    /// Returns one line such as "Down twice in 14 days, for 3 min 7 s".
    #[must_use]
    pub fn summary(&self) -> String {
        let confirmed = self.summarize_confirmed() + &self.summarize_rejections();
        match self.outages.iter().find(|outage| outage.is_unconfirmed) {
            Some(outage) => format!(
                "{confirmed}; this member has had no quorum for {}",
                describe_duration(outage.duration_ms, outage.is_upper_bound)
            ),
            None => confirmed,
        }
    }

    /// Returns the outages and the rejections, oldest first.
    #[must_use]
    pub fn interruptions(&self) -> Vec<Interruption> {
        let now_ms = self.until_unix_ms;
        let outages = self.outages.iter().map(|outage| Interruption {
            period: outage.period(now_ms),
            text: outage.describe(),
        });
        let rejections = self.rejections.iter().map(|rejection| Interruption {
            period: rejection.period(now_ms),
            text: rejection.describe(now_ms),
        });

        let mut all = Vec::from_iter(outages.chain(rejections));
        all.sort_by_key(|interruption| interruption.period);
        all
    }

    /// Returns a clause such as "; writes rejected once, for 3 min", or nothing.
    fn summarize_rejections(&self) -> String {
        if self.rejections.is_empty() {
            return String::new();
        }

        let periods = (self.rejections.iter()).map(|one| one.period(self.until_unix_ms));
        let total_ms = periods.map(|(start_ms, end_ms)| end_ms - start_ms).sum();
        format!(
            "; writes rejected {}, for {}",
            describe_count(self.rejections.len()),
            format::short_duration(total_ms)
        )
    }

    /// Summarizes the outages that are known to have affected the whole cluster.
    fn summarize_confirmed(&self) -> String {
        let outages = || self.outages.iter().filter(|outage| !outage.is_unconfirmed);
        let period = match self.until_unix_ms.saturating_sub(self.since_unix_ms) {
            ms if ms < 2 * DAY_MS => format::duration(ms),
            ms => format!("{} days", ms.saturating_add(DAY_MS / 2) / DAY_MS),
        };
        let times = match outages().count() {
            0 if !self.outages.is_empty() => return format!("No confirmed outage in {period}"),
            0 => return format!("No outage in {period}"),
            count => describe_count(count),
        };

        let known = || outages().filter_map(|outage| outage.duration_ms);
        let total_ms = known().reduce(u64::saturating_add);
        let is_upper_bound =
            outages().any(|outage| outage.is_upper_bound && outage.duration_ms.is_some());
        let total = describe_duration(total_ms, is_upper_bound);

        let mut text = format!("Down {times} in {period}, for {total}");
        if total_ms.is_some() && known().count() < outages().count() {
            text += " plus an unknown time";
        }
        if outages().any(|outage| outage.is_ongoing) {
            text += "; still down";
        }
        text
    }
}

impl Outage {
    /// Returns its start and its end. An ongoing one lasts until `now_ms`, and one of unknown duration is a moment.
    #[must_use]
    pub fn period(&self, now_ms: u64) -> (u64, u64) {
        let end_ms = (self.start_unix_ms).saturating_add(self.duration_ms.unwrap_or(0));
        if self.is_ongoing {
            (self.start_unix_ms, end_ms.max(now_ms))
        } else {
            (self.start_unix_ms, end_ms)
        }
    }

    /// Returns a line such as "Down for 2 min 14 s: no quorum, because b and c were unavailable".
    #[must_use]
    pub fn describe(&self) -> String {
        let scope = if self.is_unconfirmed {
            " on this member"
        } else {
            ""
        };
        format!(
            "Down{scope} for {}: {}",
            self.describe_duration(),
            self.describe_cause()
        )
    }

    /// Returns a phrase such as "53 s", "up to 2 min" or "an unknown time".
    #[must_use]
    pub fn describe_duration(&self) -> String {
        let duration = describe_duration(self.duration_ms, self.is_upper_bound);
        if self.is_ongoing {
            format!("{duration} so far")
        } else {
            duration
        }
    }

    /// Returns the cause as a phrase, with the reason for a missing duration.
    #[must_use]
    pub fn describe_cause(&self) -> String {
        let cause = self.cause.describe(self.is_ongoing);
        match self.duration_ms {
            Some(_) => cause,
            None => format!("{cause}; the clocks were not set, or had moved backward"),
        }
    }

    /// Returns `true` for a short shutdown, such as the restart of a single member. No one needs to act on it.
    #[must_use]
    pub fn is_routine(&self) -> bool {
        self.cause.is_shutdown() && self.duration_ms.is_some_and(|ms| ms <= ROUTINE_MS_MAX)
    }

    /// Returns how much attention it deserves; `None` if it is routine.
    #[must_use]
    pub fn severity(&self) -> Option<Severity> {
        let severity = if self.cause.is_shutdown() {
            Severity::Warning
        } else {
            Severity::Critical
        };
        (!self.is_routine()).then_some(severity)
    }
}

impl OutageCause {
    /// Returns `true` if all members were shut down, which someone has planned.
    #[must_use]
    pub const fn is_shutdown(&self) -> bool {
        matches!(self, Self::AllStopped { was_shutdown: true })
    }

    /// Returns a phrase such as "no quorum, because b and c were unavailable".
    pub(crate) fn describe(&self, is_ongoing: bool) -> String {
        let (was, were) = if is_ongoing {
            ("is", "are")
        } else {
            ("was", "were")
        };

        match self {
            Self::AllStopped { was_shutdown: true } => "all members were shut down".to_owned(),
            Self::AllStopped { .. } => "all members stopped at once, without a shutdown".to_owned(),
            Self::NoQuorum { unreachable } => match unreachable.split_last() {
                None if is_ongoing => "no majority commits writes; the cause is unknown".to_owned(),
                None => "no majority committed writes; the cause is unknown".to_owned(),
                Some((only, [])) => format!("no quorum, because {only} {was} unavailable"),
                Some((last, rest)) => format!(
                    "no quorum, because {} and {last} {were} unavailable",
                    rest.join(", ")
                ),
            },
            Self::NoLeader => format!("no leader, although a majority {was} connected"),
        }
    }
}

fn describe_count(count: usize) -> String {
    match count {
        1 => "once".to_owned(),
        2 => "twice".to_owned(),
        count => format!("{count} times"),
    }
}

/// Formats a duration in milliseconds that may be unknown, or only an upper bound.
#[must_use]
pub fn describe_duration(duration_ms: Option<u64>, is_upper_bound: bool) -> String {
    match duration_ms {
        None => "an unknown time".to_owned(),
        // Rounded up, so that it remains a bound.
        Some(ms) if is_upper_bound => {
            format!("up to {}", format::duration(ms.saturating_add(999)))
        }
        Some(ms) => format::short_duration(ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outage(duration_ms: Option<u64>, cause: OutageCause) -> Outage {
        Outage {
            start_unix_ms: 0,
            duration_ms,
            is_upper_bound: matches!(
                cause,
                OutageCause::AllStopped {
                    was_shutdown: false
                }
            ),
            is_ongoing: false,
            is_unconfirmed: false,
            cause,
        }
    }

    fn stop(duration_ms: Option<u64>, was_shutdown: bool) -> Outage {
        outage(duration_ms, OutageCause::AllStopped { was_shutdown })
    }

    fn lost_quorum() -> Outage {
        let unreachable = vec!["b".to_owned(), "c".to_owned()];
        outage(Some(134_000), OutageCause::NoQuorum { unreachable })
    }

    #[test]
    fn summary_claims_only_what_is_known() {
        let summary = |until_unix_ms, outages| {
            let availability = Availability {
                until_unix_ms,
                outages,
                ..Availability::default()
            };
            availability.summary()
        };
        let fortnight = |outages| summary(14 * DAY_MS, outages);

        assert_eq!(summary(300_000, vec![]), "No outage in 5 min");
        assert_eq!(
            fortnight(vec![lost_quorum(), stop(Some(53_000), true)]),
            "Down twice in 14 days, for 3 min 7 s"
        );
        assert_eq!(
            fortnight(vec![stop(Some(52_100), false)]),
            "Down once in 14 days, for up to 53 s"
        );
        assert_eq!(
            fortnight(vec![stop(None, false)]),
            "Down once in 14 days, for an unknown time"
        );
        assert_eq!(
            fortnight(vec![stop(None, false), lost_quorum(), lost_quorum()]),
            "Down 3 times in 14 days, for 4 min 28 s plus an unknown time"
        );
    }

    #[test]
    fn describes_duration_and_cause() {
        let ongoing = Outage {
            is_ongoing: true,
            ..lost_quorum()
        };

        assert_eq!(
            [lost_quorum(), ongoing, stop(None, true)].map(|outage| outage.describe()),
            [
                "Down for 2 min 14 s: no quorum, because b and c were unavailable",
                "Down for 2 min 14 s so far: no quorum, because b and c are unavailable",
                "Down for an unknown time: all members were shut down; the clocks were not set, or had moved backward",
            ]
        );
    }

    #[test]
    fn minority_speaks_only_for_itself() {
        let outage = Outage {
            is_ongoing: true,
            is_unconfirmed: true,
            ..lost_quorum()
        };
        assert_eq!(
            outage.describe(),
            "Down on this member for 2 min 14 s so far: no quorum, because b and c are unavailable"
        );

        let availability = Availability {
            until_unix_ms: 14 * DAY_MS,
            outages: vec![outage],
            ..Availability::default()
        };
        assert_eq!(
            availability.summary(),
            "No confirmed outage in 14 days; this member has had no quorum for 2 min 14 s"
        );
    }

    #[test]
    fn only_a_short_shutdown_is_routine() {
        assert!(stop(Some(90_000), true).is_routine());
        assert!(!stop(Some(600_000), true).is_routine());
        assert!(!stop(Some(1000), false).is_routine());
        assert!(!stop(None, true).is_routine());
    }
}
