//! Compaction and alarm requests.

use kvorum_admin_api::queries::CompactionQuery;
use kvorum_admin_api::{Alarm, CompactRequest, CompactionPlan, Empty, endpoints};
use kvorum_ui_logic::api::ApiError;

use super::call;

/// Returns the available compaction plans, including one that retains `keep` revisions.
pub(crate) async fn compactions(keep: u64) -> Result<Vec<CompactionPlan>, ApiError> {
    let keep = keep.try_into().unwrap_or(i64::MAX);
    call(endpoints::PlanCompactions, &CompactionQuery { keep }).await
}

/// Compacts the history at a revision.
pub(crate) async fn compact(revision: i64, clear_alarm: bool) -> Result<Empty, ApiError> {
    let request = CompactRequest {
        revision,
        clear_alarm,
    };
    call(endpoints::Compact, &request).await
}

pub(crate) async fn clear_alarm(alarm: Alarm) -> Result<Empty, ApiError> {
    call(endpoints::ClearAlarm, &alarm).await
}
