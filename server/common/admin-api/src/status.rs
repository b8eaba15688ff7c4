//! What `kvorum status` shows.

use serde::{Deserialize, Serialize};

use crate::assessment::health::HealthSummary;
use crate::availability::Availability;
use crate::backups::BackupReport;
use crate::overview::Overview;
use crate::verdict::Finding;

/// Response of `GetStatus`: the cluster as one member sees it, after a new evaluation of the health checks.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StatusReport {
    /// One-sentence health summary.
    pub health: HealthSummary,
    /// Backup status; `None` if backups are not configured.
    pub backups: Option<BackupReport>,
    /// Outages and downtime; `None` until a reachable member has seen the cluster work.
    #[serde(default)]
    pub availability: Option<Availability>,
    /// Whether the disks and the quota will last; `None` from a member of 0.6.0.
    #[serde(default)]
    pub space: Option<Finding>,
    /// Whether the writes of the last minute were slow, and why; `None` from a member of 0.6.0.
    #[serde(default)]
    pub latency: Option<Finding>,
    /// Members, Raft status, health checks and statistics.
    #[serde(flatten)]
    pub overview: Overview,
}
