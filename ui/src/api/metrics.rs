//! Requests for recorded metrics: history, leader changes, slow requests and disk usage.

use kvorum_admin_api::{
    DiskReport, HistoryResponse, LeaderChange, MemberReport, SlowRequest, StorageUsage,
    TrafficReport, base64,
};

use super::{ApiError, get};

/// Returns all members' metrics for the `span_s` seconds before `end_unix_s` or now, omitting points before
/// `since_unix_s`.
pub(crate) async fn metrics_history(
    span_s: u64,
    end_unix_s: Option<u64>,
    since_unix_s: u64,
) -> Result<HistoryResponse, ApiError> {
    let end = end_unix_s.map(|end| format!("&end_unix_s={end}"));
    let end = end.unwrap_or_default();
    get(&format!(
        "/admin/v1/metrics/history?span_s={span_s}&since_unix_s={since_unix_s}{end}"
    ))
    .await
}

/// Returns the recorded leader changes, newest first.
pub(crate) async fn leader_changes() -> Result<Vec<LeaderChange>, ApiError> {
    get("/admin/v1/leader-changes").await
}

/// Returns each member's recent slow requests, newest first.
pub(crate) async fn slow_requests() -> Result<Vec<MemberReport<Vec<SlowRequest>>>, ApiError> {
    get("/admin/v1/slow-requests").await
}

/// Returns the busiest clients and prefixes of the span in `query`.
pub(crate) async fn traffic(query: &str) -> Result<TrafficReport, ApiError> {
    get(&format!("/admin/v1/traffic?{query}")).await
}

/// Returns each member's disk usage.
pub(crate) async fn disk_reports() -> Result<Vec<MemberReport<DiskReport>>, ApiError> {
    get("/admin/v1/disk").await
}

/// Returns the storage usage of the keys and folders under a prefix, largest first.
pub(crate) async fn prefix_usage(prefix: &[u8]) -> Result<StorageUsage, ApiError> {
    let prefix = base64::encode_url(prefix);
    get(&format!("/admin/v1/disk/prefixes?prefix64={prefix}")).await
}
