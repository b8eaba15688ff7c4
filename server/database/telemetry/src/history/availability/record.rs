//! What a member reports about availability. Sent between members as JSON, so field names must stay stable.

use kvorum_admin_api::availability::{HostAvailability, Outage, OutageCause};
use kvorum_admin_api::{LeaderChange, LeaderChangeCause};
use serde::{Deserialize, Serialize};

/// Cause of a pause in which no member was measured as down.
pub(super) const UNSEEN: OutageCause = OutageCause::NoQuorum {
    unreachable: Vec::new(),
};

/// What one member has seen of the cluster and its hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AvailabilityRecord {
    /// Time since which `pauses` is complete, in Unix milliseconds; `None` before the member has seen the cluster work.
    pub(super) since_unix_ms: Option<u64>,
    /// True if the cluster works now.
    pub(super) is_working: bool,
    /// Oldest first. The last one may be ongoing.
    pub(super) pauses: Vec<Pause>,
    /// The hosts that it has known, including earlier ones.
    pub(super) hosts: Vec<HostAvailability>,
    /// `None` from a learner.
    pub(super) writes: Option<WriteRecord>,
}

/// A period in which a member did not see the cluster work.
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
    /// True if the member was not running all the time, so that the duration rests on wall clocks.
    pub(crate) was_stopped: bool,
}

impl Pause {
    /// Returns `true` if it has ended, and only the return of commits has ended it, not an election.
    pub(super) fn is_stall(&self) -> bool {
        self.term.is_none()
            && matches!(self.outage.cause, OutageCause::NoQuorum { .. })
            && !self.outage.is_ongoing
    }

    /// Returns a number that is the same on all members, and differs between the ended pauses of a cluster.
    #[must_use]
    pub fn id(&self) -> u64 {
        // Only the leader records a pause without an election, and the others copy it, so it has only one start.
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

/// Start and end, in Unix milliseconds of the cluster time.
pub(super) type Period = (u64, u64);

/// What a voter reports about writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WriteRecord {
    pub(super) voters: usize,
    /// From the start of the member until this report.
    pub(super) running: Period,
    /// Periods in which it applied no write, oldest first. The last one has no end.
    pub(super) quiet: Vec<Period>,
    pub(super) waits: Vec<WaitRecord>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WaitRecord {
    pub(super) period: Period,
    /// True if a failure of only this member cannot explain it.
    pub(super) is_shared: bool,
    /// Names of the voters that were not online, if the quorum was missing for at least half of it.
    #[serde(default)]
    pub(super) offline: Vec<String>,
}
