//! Requests for recorded metrics: history, leader changes, slow requests and disk usage.

use kvorum_admin_api::queries::{HistoryQuery, PrefixQuery};
use kvorum_admin_api::{HistoryResponse, Series, StorageUsage, base64, endpoints};
use kvorum_ui_logic::api::ApiError;

use super::call;

/// Returns all members' `series` for the `span_s` seconds before `end_unix_s` or now, omitting points before
/// `since_unix_s`.
pub(crate) async fn metrics_history(
    series: &[Series],
    span_s: u64,
    end_unix_s: Option<u64>,
    since_unix_s: u64,
) -> Result<HistoryResponse, ApiError> {
    let names: Vec<_> = series.iter().map(|series| series.as_str()).collect();
    call(
        endpoints::GetMetricsHistory,
        &HistoryQuery {
            series: Some(names.join(",")),
            end_unix_s,
            span_s,
            since_unix_s,
        },
    )
    .await
}

/// Returns the storage usage of the keys and folders under a prefix, largest first.
pub(crate) async fn prefix_usage(prefix: &[u8]) -> Result<StorageUsage, ApiError> {
    let query = PrefixQuery {
        prefix: None,
        prefix64: Some(base64::encode_url(prefix)),
    };
    call(endpoints::GetStorageUsage, &query).await
}
