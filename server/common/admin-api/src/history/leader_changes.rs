//! Leader changes and their causes.

use serde::{Deserialize, Serialize};

use crate::availability::OutageCause;

/// Leader change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LeaderChange {
    /// Term of the new leader.
    pub term: u64,
    /// Time of the election, in Unix milliseconds.
    pub unix_ms: u64,
    /// Name of the new leader, or its ID if the name is unknown.
    pub leader: String,
    /// Name or ID of the previous leader; empty if there was none or it is unknown.
    pub previous: String,
    /// Time without a leader, in milliseconds; `None` if it is unknown.
    pub leaderless_ms: Option<u64>,
    /// Why the leader changed.
    pub cause: LeaderChangeCause,
}

/// Reason for a leader change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum LeaderChangeCause {
    /// No reachable member recorded the cause.
    #[default]
    Unknown,
    /// Initial election of the cluster, or of members that have no record of an earlier one.
    Started,
    /// First election after a forced recovery.
    Recovered,
    /// First election after the members had stopped, or had lost their quorum.
    // Only the merged list has this cause.
    Resumed {
        /// What had stopped the cluster.
        after: OutageCause,
        /// True if the time without a leader may have been shorter than `leaderless_ms`.
        is_upper_bound: bool,
    },
    /// The leader stopped responding.
    Unresponsive {
        /// Time since its last message, in milliseconds.
        duration_ms: u64,
    },
    /// The leader's host closed its connections and refused new ones.
    Crashed,
    /// The leader transferred leadership before shutting down.
    Stopped,
    /// The leader's disk stalled, so it transferred leadership.
    SlowDisk,
    /// The leader's state diverged from the other members', so it transferred leadership.
    Corrupt,
    /// The leader was an arbiter, so it transferred leadership to a data member that had caught up.
    Arbiter,
    /// A client requested a leadership transfer.
    Requested {
        /// Requesting user; empty for an anonymous client.
        by: String,
    },
}
