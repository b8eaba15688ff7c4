//! Route for the busiest clients and prefixes of the cluster.

use axum::Extension;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::Response;
use kvorum_admin::queries::MemberQuery;
use kvorum_admin::time::unix_ms;
use kvorum_admin_api::{MemberResponse, TrafficReport};
use serde::Deserialize;

use crate::error::ApiError;
use crate::login::Caller;
use crate::state::ConsoleStateExt;
use crate::web::response::{json_response, parameters};

const SPAN_MIN_S: u64 = 10;

/// Parameters of `/admin/v1/traffic`.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct TrafficQuery {
    /// Length of the span, in seconds.
    #[param(minimum = 10, maximum = 3600)]
    span_s: u64,
    /// Last second of the span, in Unix time. The default is now. Members keep one hour, in intervals of 30 seconds.
    #[param(maximum = 4_294_967_295_u32)]
    to: Option<u32>,
}

/// Requires read access to all keys, because prefixes reveal key names.
pub(crate) async fn traffic(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
    query: Result<Query<TrafficQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    console.store.check_read_all(caller.auth_info())?;
    let TrafficQuery { span_s, to } = parameters(query)?;
    let age_s = to.map(|to| (unix_ms() / 1000).saturating_sub(u64::from(to) + 1));
    if !(SPAN_MIN_S..=TrafficReport::SPAN_MAX_S).contains(&span_s) {
        return Err(ApiError::invalid(format!(
            "invalid span of {span_s} seconds: must be from {SPAN_MIN_S} to {}",
            TrafficReport::SPAN_MAX_S
        )));
    }

    let mut reports = Vec::new();
    let mut unreachable_members = Vec::new();
    for member in console
        .admin
        .queries
        .query_all(MemberQuery::Traffic { span_s, age_s })
        .await
    {
        match member.response {
            MemberResponse::Report(report) => reports.push(report),
            MemberResponse::Missing(_) => unreachable_members.push(member.member_name),
        }
    }

    Ok(json_response(&TrafficReport {
        unreachable_members,
        ..TrafficReport::sum(reports)
    }))
}
