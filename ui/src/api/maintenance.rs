//! Compaction, alarm and snapshot requests.

use kvorum_admin_api::{Alarm, CompactRequest, CompactionPlan, Empty, SnapshotSummary};
use web_sys::File;

use super::{ApiError, get, post, post_body};

/// Returns the available compaction plans, including one that retains `keep` revisions.
pub(crate) async fn compactions(keep: u64) -> Result<Vec<CompactionPlan>, ApiError> {
    get(&format!("/admin/v1/compactions?keep={keep}")).await
}

/// Compacts the history at a revision.
pub(crate) async fn compact(revision: i64, clear_alarm: bool) -> Result<Empty, ApiError> {
    let request = CompactRequest {
        revision,
        clear_alarm,
    };
    post("/admin/v1/compactions", &request).await
}

pub(crate) async fn clear_alarm(alarm: Alarm) -> Result<Empty, ApiError> {
    post("/admin/v1/alarms/clear", &alarm).await
}

/// Uploads a snapshot file for verification.
pub(crate) async fn check_snapshot(file: File) -> Result<SnapshotSummary, ApiError> {
    post_body("/admin/v1/snapshot/verify", file.into()).await
}
