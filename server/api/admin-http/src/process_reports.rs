//! Routes for the effective settings and recent log lines of all members, and the support bundle.

use std::collections::BTreeMap;

use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use kvorum_admin::queries;
use kvorum_admin_api::queries::LogQuery;
use kvorum_admin_api::{Empty, LogPage, LogRequest, MemberReport, SettingReport};
use kvorum_core::MemberId;
use kvorum_member::AdminError;

use crate::call::Call;

/// Returns each member's effective settings.
pub(crate) async fn settings(
    Call { console, .. }: Call,
    _: Empty,
) -> Result<Vec<MemberReport<Vec<SettingReport>>>, AdminError> {
    Ok(console.admin.queries.query_all(queries::Settings).await)
}

/// Returns the latest lines of each member's log.
pub(crate) async fn log(
    Call { console, .. }: Call,
    query: LogQuery,
) -> Result<Vec<MemberReport<LogPage>>, AdminError> {
    let after = positions(&query.after)
        .ok_or_else(|| AdminError::invalid("after is not a list of ID:NUMBER"))?;

    let member_query = |id: MemberId| {
        let request = LogRequest {
            level: query.level,
            from: query.from,
            to: query.to,
            component: query.component.clone(),
            text: query.text.clone(),
            after: after.get(&id).copied().unwrap_or_default(),
        };
        query
            .member
            .is_none_or(|only| only == id)
            .then_some(queries::Log { request })
    };
    Ok(console.admin.queries.query_each(member_query).await)
}

/// Returns the support bundle of this member.
pub(crate) async fn support_bundle(
    Call { console, .. }: Call,
    _: Empty,
) -> Result<Response, AdminError> {
    let archive = kvorum_admin::support_bundle::create(&console.admin).await?;

    let headers = [
        (header::CONTENT_TYPE, "application/gzip"),
        (
            header::CONTENT_DISPOSITION,
            "attachment; filename=\"kvorum-support.tar.gz\"",
        ),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, archive).into_response())
}

fn positions(text: &str) -> Option<BTreeMap<MemberId, u64>> {
    let pairs = text.split(',').filter(|pair| !pair.is_empty());
    let position = |pair: &str| {
        let (id, number) = pair.split_once(':')?;
        Some((id.parse().ok()?, number.parse().ok()?))
    };
    pairs.map(position).collect()
}
