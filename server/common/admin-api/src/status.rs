//! What `kvorum status` shows.

use serde::{Deserialize, Serialize};

use crate::assessment::health::HealthSummary;
use crate::availability::Availability;
use crate::backups::BackupReport;
use crate::overview::Overview;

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
    /// Members, Raft status, health checks and statistics.
    #[serde(flatten)]
    pub overview: Overview,
}
