//! Routes for the metrics history, slow requests and disk usage of all members.

use kvorum_admin::queries;
use kvorum_admin_api::queries::{HistoryQuery, PrefixQuery};
use kvorum_admin_api::{
    DiskReport, Empty, HistoryResponse, MemberReport, MemberResponse, Series, SlowRequest,
    StorageUsage, base64,
};
use kvorum_member::AdminError;
use kvorum_types::Timestamp;

use crate::call::Call;
use crate::metrics::peer_copies;
use crate::web::query::Validate as _;

/// Longest recorded span, in seconds.
const SPAN_MAX_S: u64 = 14 * 86_400;

pub(crate) async fn history(
    Call { console, .. }: Call,
    query: HistoryQuery,
) -> Result<HistoryResponse, AdminError> {
    let HistoryQuery {
        end_unix_s,
        span_s,
        since_unix_s,
        series,
    } = query;
    let omitted = series.as_deref().map(omitted_series).transpose()?;
    if !(1..=SPAN_MAX_S).contains(&span_s) {
        return Err(AdminError::invalid(format!(
            "invalid span_s {span_s}: must be from 1 to {SPAN_MAX_S}"
        )));
    }

    let now_unix_s = Timestamp::now().unsigned_s();
    let requested_end = end_unix_s.unwrap_or(now_unix_s);
    let end_unix_s = requested_end.min(now_unix_s);
    // The part of the span that lies in the future has no points.
    let span_s = span_s.saturating_sub(requested_end - end_unix_s).max(1);
    let query = queries::History {
        end_unix_s,
        span_s,
        since_unix_s,
    };
    let reports = console.admin.queries.query_all(query).await;
    let steps = reports.iter().filter_map(|report| Some(report.report()?.0));

    let mut response = HistoryResponse {
        end_unix_s,
        step_s: steps.max().unwrap_or(1),
        members: reports
            .into_iter()
            .map(|report| report.map(|(_, points)| points))
            .collect(),
        unreachable: Vec::new(),
    };

    let copies = peer_copies::fetch(&console.admin.queries, &response, span_s, since_unix_s).await;
    peer_copies::merge(&mut response, copies);

    for member in &mut response.members {
        if let MemberResponse::Report(points) = &mut member.response {
            for series in omitted.iter().flatten() {
                points.iter_mut().for_each(|point| series.clear(point));
            }
        }
    }
    Ok(response)
}

/// Returns the groups of values that a comma-separated list does not name.
fn omitted_series(list: &str) -> Result<Vec<Series>, AdminError> {
    let names = Series::ALL.map(Series::as_str);
    if let Some(unknown) = list.split(',').find(|name| !names.contains(name)) {
        return Err(AdminError::invalid(format!(
            "invalid series {unknown:?}: must be one of {}",
            names.join(", ")
        )));
    }

    let is_omitted = |series: &Series| !list.split(',').any(|name| name == series.as_str());
    Ok(Series::ALL.into_iter().filter(is_omitted).collect())
}

pub(crate) async fn disk(
    Call { console, .. }: Call,
    _: Empty,
) -> Result<Vec<MemberReport<DiskReport>>, AdminError> {
    let reports = console.admin.queries.query_all(queries::Disk).await;
    Ok(reports)
}

/// Returns storage usage under a prefix, largest first. Requires read access to all keys.
pub(crate) async fn prefixes(
    Call {
        console, caller, ..
    }: Call,
    query: PrefixQuery,
) -> Result<StorageUsage, AdminError> {
    console.store.check_read_all(caller.auth_info())?;
    let prefix = query.validate()?;
    let local = console
        .admin
        .queries
        .members()
        .into_iter()
        .find(|member| member.is_self)
        .ok_or_else(|| AdminError::unavailable("the member is starting"))?;
    let query = queries::PrefixUsage {
        prefix64: base64::encode_url(&prefix),
    };
    let response = console.admin.queries.query_one(local.id, query).await;
    let usage = response.map_err(AdminError::unavailable)?;
    Ok(usage)
}

/// Returns each member's recent slow requests, newest first. They contain keys, so this requires read access to all
/// keys.
pub(crate) async fn slow(
    Call {
        console, caller, ..
    }: Call,
    _: Empty,
) -> Result<Vec<MemberReport<Vec<SlowRequest>>>, AdminError> {
    console.store.check_read_all(caller.auth_info())?;
    let reports = console.admin.queries.query_all(queries::SlowRequests).await;
    Ok(reports)
}
