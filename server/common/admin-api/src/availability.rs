//! Whether the site was down: its outages, and the downtime of each host.

use serde::{Deserialize, Serialize};

/// Outages and downtime of the last 14 days, as far as the reachable members have recorded them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Availability {
    /// Start of the period that the records cover, in Unix milliseconds.
    pub since_unix_ms: u64,
    /// End of that period, which is the time of this report.
    pub until_unix_ms: u64,
    /// Periods in which the cluster accepted no writes, oldest first. An ordinary failover is too short to be one.
    pub outages: Vec<Outage>,
    /// Current members, by name, so that a host keeps its record when it is replaced.
    pub hosts: Vec<HostAvailability>,
}

/// A period in which the cluster accepted no writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Outage {
    /// Last moment at which the cluster is known to have worked, in Unix milliseconds.
    pub start_unix_ms: u64,
    /// Duration so far; `None` if the clocks cannot tell it.
    pub duration_ms: Option<u64>,
    /// True if it has not ended.
    pub is_ongoing: bool,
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
    /// Too few voters could reach each other.
    NoQuorum {
        /// Names of the voters that the reporting member could not reach.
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
