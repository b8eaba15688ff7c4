//! Route for the busiest clients and prefixes of the cluster.

use kvorum_admin::queries;
use kvorum_admin_api::queries::TrafficQuery;
use kvorum_admin_api::{MemberResponse, TrafficReport};
use kvorum_member::AdminError;
use kvorum_types::Timestamp;

use crate::call::Call;

const SPAN_MIN_S: u64 = 10;

/// Requires read access to all keys, because prefixes reveal key names.
pub(crate) async fn traffic(
    Call {
        console, caller, ..
    }: Call,
    query: TrafficQuery,
) -> Result<TrafficReport, AdminError> {
    console.store.check_read_all(caller.auth_info())?;
    let TrafficQuery { span_s, to } = query;
    let age_s = to.map(|to| {
        Timestamp::now()
            .unsigned_s()
            .saturating_sub(u64::from(to) + 1)
    });
    if !(SPAN_MIN_S..=TrafficReport::SPAN_MAX_S).contains(&span_s) {
        return Err(AdminError::invalid(format!(
            "invalid span of {span_s} seconds: must be from {SPAN_MIN_S} to {}",
            TrafficReport::SPAN_MAX_S
        )));
    }

    let mut reports = Vec::new();
    let mut unreachable_members = Vec::new();
    for member in console
        .admin
        .queries
        .query_all(queries::Traffic { span_s, age_s })
        .await
    {
        match member.response {
            MemberResponse::Report(report) => reports.push(report),
            MemberResponse::Missing(_) => unreachable_members.push(member.member_name),
        }
    }

    Ok(TrafficReport {
        unreachable_members,
        ..TrafficReport::sum(reports)
    })
}
