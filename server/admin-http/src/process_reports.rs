//! Routes for the effective settings, backup status and recent log lines of all members.

use std::collections::BTreeMap;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::Response;
use kvorum_admin::queries::MemberQuery;
use kvorum_admin_api::{BackupReport, LogLevel, LogPage, LogRequest, SettingReport, parse_hex_id};
use kvorum_core::MemberId;
use serde::Deserialize;

use crate::error::ApiError;
use crate::state::ConsoleStateExt;
use crate::web::response::{json_response, parameters};

/// Returns each member's effective settings.
pub(crate) async fn settings(State(console): ConsoleStateExt) -> Response {
    json_response(
        &console
            .admin
            .queries
            .query_all::<Vec<SettingReport>>(MemberQuery::Settings)
            .await,
    )
}

/// Returns each member's backup status.
pub(crate) async fn backups(State(console): ConsoleStateExt) -> Response {
    json_response(
        &console
            .admin
            .queries
            .query_all::<Vec<BackupReport>>(MemberQuery::Backups)
            .await,
    )
}

/// Parameters of `/admin/v1/logs`.
#[derive(Debug, Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct LogQuery {
    /// Minimum level.
    level: LogLevel,
    /// Component; empty for all.
    component: String,
    /// Text that the lines contain; empty for all.
    text: String,
    /// Hexadecimal ID of the only member to query; empty for all.
    #[param(pattern = "^(0*[0-9a-fA-F]{1,16})?$")]
    member: String,
    /// `LogPage::last` from each member's previous response, as `ID:NUMBER,…`.
    #[param(pattern = "^(0*[0-9a-fA-F]{1,16}:[0-9]{1,18}(,0*[0-9a-fA-F]{1,16}:[0-9]{1,18})*)?$")]
    after: String,
    /// First second, in Unix time.
    #[param(maximum = 4_294_967_295_u32)]
    from: Option<u32>,
    /// Last second, in Unix time.
    #[param(maximum = 4_294_967_295_u32)]
    to: Option<u32>,
}

/// Returns the latest lines of each member's log.
pub(crate) async fn log(
    State(console): ConsoleStateExt,
    query: Result<Query<LogQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let query = parameters(query)?;
    let only = match &*query.member {
        "" => None,
        id => Some(member_id(id).ok_or_else(|| ApiError::invalid("member is not hexadecimal"))?),
    };
    let after = positions(&query.after)
        .ok_or_else(|| ApiError::invalid("after is not a list of ID:NUMBER"))?;

    let member_query = |id: MemberId| {
        let request = LogRequest {
            level: query.level,
            from: query.from,
            to: query.to,
            component: query.component.clone(),
            text: query.text.clone(),
            after: after.get(&id).copied().unwrap_or_default(),
        };
        only.is_none_or(|only| only == id)
            .then_some(MemberQuery::Log(request))
    };
    Ok(json_response(
        &console
            .admin
            .queries
            .query_each::<LogPage>(member_query)
            .await,
    ))
}

fn member_id(text: &str) -> Option<MemberId> {
    parse_hex_id(text).map(MemberId)
}

fn positions(text: &str) -> Option<BTreeMap<MemberId, u64>> {
    let pairs = text.split(',').filter(|pair| !pair.is_empty());
    let position = |pair: &str| {
        let (id, number) = pair.split_once(':')?;
        Some((member_id(id)?, number.parse().ok()?))
    };
    pairs.map(position).collect()
}
