//! The stages of a write.

use serde::{Deserialize, Serialize};

/// Stages of a write, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CommitStages<T> {
    /// From arrival until the write is passed to the log. Only the leader records its history, and measures forwarded
    /// writes from their arrival at the leader.
    pub waiting: T,
    /// Until the write is durable in this member's log.
    pub log_sync: T,
    /// Additional time until it is durable on a majority.
    pub replication: T,
    /// From commit until it is applied.
    pub apply: T,
}
