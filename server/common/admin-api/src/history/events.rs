//! One timeline of what has happened in the cluster.

use serde::{Deserialize, Serialize};

use crate::PrefixDeletion;
use crate::health_summary::Severity;

/// Category of an event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// The leader changed.
    Leader,
    /// The cluster accepted no writes.
    Outage,
    /// A health check started failing or was resolved, or an alarm changed.
    Alert,
    /// A member was added, changed or removed.
    Membership,
    /// A member was restarted with a new binary, or an upgrade was finalized.
    Upgrade,
    /// The cluster was recovered, or keys were restored.
    Recovery,
    /// A cluster setting changed.
    Setting,
    /// Many keys were deleted, or the history was compacted.
    Deletion,
    /// Any other entry of the audit log, such as a sign-in.
    #[default]
    Audit,
}

impl EventKind {
    /// All categories.
    pub const ALL: [Self; 9] = [
        Self::Leader,
        Self::Outage,
        Self::Alert,
        Self::Membership,
        Self::Upgrade,
        Self::Recovery,
        Self::Setting,
        Self::Deletion,
        Self::Audit,
    ];

    /// Returns the name in JSON and in filters.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Outage => "outage",
            Self::Alert => "alert",
            Self::Membership => "membership",
            Self::Upgrade => "upgrade",
            Self::Recovery => "recovery",
            Self::Setting => "setting",
            Self::Deletion => "deletion",
            Self::Audit => "audit",
        }
    }
}

/// Entry of the timeline.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ClusterEvent {
    /// Identifier that is unique in the timeline.
    pub id: String,
    /// Time, in Unix milliseconds.
    pub unix_ms: u64,
    /// Category.
    pub kind: EventKind,
    /// State of the cluster that the event indicates, such as `good` for a resolved alert; `None` for routine events.
    pub severity: Option<Severity>,
    /// What happened, in a few words, such as `member removed`, or `failed to remove member`.
    pub title: String,
    /// Further details.
    pub detail: String,
    /// User or application that caused it; empty for the cluster itself.
    pub user: String,
    /// Network address of that user; empty if there is none.
    pub source: String,
    /// Why the operation, or the delivery of an alert, failed.
    pub error: Option<String>,
    /// The deleted keys, unless they have been restored.
    pub deletion: Option<PrefixDeletion>,
    /// True for an election or an alert that belongs to an outage, which has its own event.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_part_of_outage: bool,
}

/// Response of `ListEvents`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EventList {
    /// Matching events, newest first.
    pub events: Vec<ClusterEvent>,
    /// True if older events match too.
    pub is_truncated: bool,
    /// True if the user may see only leader changes.
    pub is_restricted: bool,
}
