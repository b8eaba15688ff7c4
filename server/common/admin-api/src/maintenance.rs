//! Store maintenance: compaction and snapshot verification.

use kvorum_types::MemberId;
use serde::{Deserialize, Serialize};

/// History that a compaction keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum HistoryRetention {
    /// Everything since one hour ago.
    LastHour,
    /// This many revisions before the latest one.
    Revisions(u64),
}

/// Preview of a compaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CompactionPlan {
    /// History that it keeps.
    pub retention: HistoryRetention,
    /// Revision at which to compact. Earlier ones can no longer be read.
    pub revision: i64,
    /// Time of this revision, in Unix seconds; `None` if it is unknown.
    pub unix_s: Option<u64>,
    /// Number of versions that it removes.
    pub versions: u64,
    /// Their estimated size, in bytes.
    pub bytes: u64,
}

/// Request to compact the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CompactRequest {
    /// Revision at which to compact.
    pub revision: i64,
    /// Whether to clear the `NOSPACE` alarm once there is enough space again.
    pub clear_alarm: bool,
}

/// Active alarm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Alarm {
    /// etcd's name of the alarm: `NOSPACE` or `CORRUPT`.
    #[cfg_attr(feature = "openapi", schema(pattern = "^(NOSPACE|CORRUPT)$"))]
    pub kind: String,
    /// ID of the member that raised the alarm.
    pub member_id: MemberId,
}
