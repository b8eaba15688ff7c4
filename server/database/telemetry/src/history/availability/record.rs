//! What a member reports about availability. Sent between members as JSON, so field names must stay stable.

use kvorum_admin_api::availability::{HostAvailability, Outage, OutageCause};
use kvorum_admin_api::{LeaderChange, LeaderChangeCause};
use kvorum_types::Timestamp;
use serde::{Deserialize, Serialize};

/// Cause of a pause that no member can explain.
pub(super) const UNKNOWN: OutageCause = OutageCause::NoQuorum {
    unreachable: Vec::new(),
};
/// A pause counts as an outage from this duration, in milliseconds.
pub(super) const OUTAGE_MIN_MS: u64 = 5000;
/// Longest time that a member runs without a trace in the history file, in milliseconds: the save interval of an idle
/// member, and the delay of the page cache.
pub(super) const UNSAVED_MAX_MS: u64 = 1000 * (128 + 35);
/// Number of pauses that are kept.
pub const PAUSES_MAX: usize = 96;
/// End of a gap that continues.
pub(super) const OPEN: u64 = u64::MAX;

/// Start and end, in Unix milliseconds of the cluster time.
pub(super) type Period = (u64, u64);

/// Returns `true` if a measured time counts as an outage. Observations are a second apart, give or take some milliseconds.
pub(super) const fn is_outage(duration_ms: u64) -> bool {
    duration_ms >= OUTAGE_MIN_MS - 500
}

/// What one member has seen of the cluster and its hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AvailabilityRecord {
    /// Start of its observations, in Unix milliseconds; `None` before the member has seen the cluster work.
    pub(super) since_unix_ms: Option<u64>,
    /// Time of this report by its clock.
    pub(super) now_unix_ms: u64,
    /// True if it sees the cluster work now. Sent only because members of 0.6.0 require the field.
    #[serde(default)]
    pub(super) is_working: bool,
    /// Those that are not settled yet, oldest first.
    pub(super) gaps: Vec<Gap>,
    /// Its copy of the recorded pauses, oldest first. A journal from before 0.6.0 adds its own view of unrecorded ones.
    pub pauses: Vec<Pause>,
    /// The hosts that it has known, including earlier ones.
    pub(super) hosts: Vec<HostAvailability>,
}

impl AvailabilityRecord {
    /// Returns the start and end of each period in which this member knows that the cluster has worked, oldest first. The
    /// last one ends at `u64::MAX` if it continues.
    #[must_use]
    pub fn working_periods(&self) -> Vec<(u64, u64)> {
        // If the clocks cannot tell when a stop began, it may have included any earlier time.
        let gaps = self.gaps.iter().map(|gap| {
            let is_timed = !gap.reason.is_untimed();
            (if is_timed { gap.start_ms } else { 0 }, gap.end_ms)
        });
        let pauses = self.pauses.iter().map(|pause| {
            let start_ms = pause.outage.duration_ms.map(|_| pause.outage.start_unix_ms);
            (start_ms.unwrap_or(0), pause.end_unix_ms)
        });
        let mut down = Vec::from_iter(gaps.chain(pauses));
        down.sort_unstable();
        down.push((OPEN, OPEN));

        let mut periods = Vec::new();
        let mut resumed_ms = self.since_unix_ms.unwrap_or(OPEN);
        for (start_ms, end_ms) in down {
            if resumed_ms < start_ms {
                periods.push((resumed_ms, start_ms));
            }
            resumed_ms = resumed_ms.max(end_ms);
        }
        periods
    }
}

/// A time in which one member did not see the cluster work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Gap {
    pub(super) start_ms: u64,
    pub(super) end_ms: u64,
    /// The term before it, and after it.
    pub(super) terms: (u64, u64),
    pub(super) reason: Reason,
}

/// Why a member did not see the cluster work. Later variants say more about the cause.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reason {
    /// Writes waited on this member, and it applied none.
    Waiting,
    /// Like `Waiting`, and no other member can have committed one: this one was the leader, or the disks were full.
    Stuck,
    NoLeader,
    NoQuorum {
        unreachable: Vec<String>,
    },
    /// Its process was paused.
    Frozen,
    /// It was not running.
    Stopped {
        was_shutdown: bool,
        /// False if the clocks cannot tell for how long.
        is_timed: bool,
    },
}

impl Reason {
    /// Returns the reason of a member that was running.
    pub(super) fn from_cause(cause: &OutageCause) -> Self {
        match cause {
            OutageCause::NoLeader => Self::NoLeader,
            OutageCause::NoQuorum { unreachable } if !unreachable.is_empty() => Self::NoQuorum {
                unreachable: unreachable.clone(),
            },
            OutageCause::NoQuorum { .. } | OutageCause::AllStopped { .. } => Self::Waiting,
        }
    }

    /// Returns what this says about the cluster.
    pub(super) fn to_cause(&self) -> OutageCause {
        match self {
            Self::NoLeader => OutageCause::NoLeader,
            Self::NoQuorum { unreachable } => OutageCause::NoQuorum {
                unreachable: unreachable.clone(),
            },
            Self::Waiting | Self::Stuck | Self::Frozen | Self::Stopped { .. } => UNKNOWN,
        }
    }

    pub(super) const fn is_stop(&self) -> bool {
        matches!(self, Self::Stopped { .. })
    }

    pub(super) const fn is_absence(&self) -> bool {
        matches!(self, Self::Stopped { .. } | Self::Frozen)
    }

    pub(super) const fn is_crash(&self) -> bool {
        matches!(
            self,
            Self::Stopped {
                was_shutdown: false,
                ..
            }
        )
    }

    pub(super) const fn is_untimed(&self) -> bool {
        matches!(
            self,
            Self::Stopped {
                is_timed: false,
                ..
            }
        )
    }
}

/// A period in which the cluster did not work. It is stored as JSON in the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    /// Start, duration and cause.
    pub outage: Outage,
    /// End, in Unix milliseconds. It is known even if the duration is not.
    pub end_unix_ms: u64,
    /// Term of the election that ended it; `None` if it is ongoing, or if the leader outlasted it, as when disks stall.
    pub term: Option<u64>,
    /// True if it was hardly longer than a failover. It then explains an election, but does not count as an outage.
    pub is_brief: bool,
    /// True if no witness was running at its start, so that the duration rests on wall clocks.
    pub(crate) was_stopped: bool,
}

impl Pause {
    /// Returns `true` if it continues, and no member can tell why.
    #[must_use]
    pub fn is_unexplained(&self) -> bool {
        self.outage.is_ongoing && !self.outage.is_unconfirmed && self.outage.cause == UNKNOWN
    }

    /// Moves the end of a stop of all members to `end`, if the clocks have been corrected since it was recorded.
    pub fn correct_end(&mut self, end: Timestamp) {
        let end_ms = end.unsigned_ms();

        // A stop of all members is never brief. If a brief pause grew, it would hide the outage that follows it.
        let is_common_stop = self.was_stopped && !self.is_brief;
        if is_common_stop && self.end_unix_ms.abs_diff(end_ms) >= OUTAGE_MIN_MS {
            self.end_unix_ms = end_ms;
            self.outage.duration_ms = end_ms.checked_sub(self.outage.start_unix_ms);
        }
    }

    /// Returns a number that is the same on all members, and differs between the ended pauses of a cluster.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.term.unwrap_or(self.outage.start_unix_ms)
    }

    /// Completes the leader change that ended this pause. The leader alone cannot tell what happened before its start.
    pub fn explain(&self, change: &mut LeaderChange) {
        let is_replaced = match change.cause {
            LeaderChangeCause::Unknown | LeaderChangeCause::Started => true,
            LeaderChangeCause::Recovered => false,
            _ if self.is_brief => return,
            // How the previous leader was lost says more than that there was none.
            _ => self.outage.cause != OutageCause::NoLeader,
        };

        change.leaderless_ms = self.outage.duration_ms;
        if is_replaced {
            change.cause = LeaderChangeCause::Resumed {
                after: self.outage.cause.clone(),
                is_upper_bound: self.outage.is_upper_bound,
            };
        }
    }
}
