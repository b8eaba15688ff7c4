//! Route for the busiest clients and prefixes of the cluster.

use kvorum_admin::queries;
use kvorum_admin_api::queries::TrafficQuery;
use kvorum_admin_api::{MemberReport, MemberResponse, TrafficReport};
use kvorum_member::AdminError;
use kvorum_types::Timestamp;

use crate::call::Call;

const SPAN_MIN_S: u64 = 10;
/// Members that were started together have begun to count within this many seconds of each other.
const START_TOLERANCE_S: f64 = 2.0;

/// Requires read access to all keys, because prefixes reveal key names.
pub(crate) async fn traffic(
    Call {
        console, caller, ..
    }: Call,
    query: TrafficQuery,
) -> Result<TrafficReport, AdminError> {
    console.store.check_read_all(caller.auth_info())?;
    let TrafficQuery { span_s, to } = query;
    let age = to.map(|to| Timestamp::now().since(Timestamp::from_unsigned_s(to.into())));
    if !(SPAN_MIN_S..=TrafficReport::SPAN_MAX_S).contains(&span_s) {
        return Err(AdminError::invalid(format!(
            "invalid span of {span_s} seconds: must be from {SPAN_MIN_S} to {}",
            TrafficReport::SPAN_MAX_S
        )));
    }

    let query = queries::Traffic {
        span_s,
        age_s: age.map(|age| age.as_secs()),
        age_subsec_ms: age.map(|age| age.subsec_millis()),
    };
    let mut members = console.admin.queries.query_all(query).await;

    // Members of 0.5.0 do not report the time that their averages cover.
    for member in &mut members {
        if let MemberResponse::Report(report) = &mut member.response
            && report.covered_s <= 0.0
            && !report.clients.is_empty()
        {
            report.covered_s = span_s as f64;
        }
    }

    let mut sum = TrafficReport::sum(members.iter().filter_map(MemberReport::report).cloned());
    for member in members {
        match member.response {
            MemberResponse::Missing(_) => sum.unreachable_members.push(member.member_name),
            MemberResponse::Report(report)
                if report.covered_s + START_TOLERANCE_S < sum.covered_s =>
            {
                sum.restarted_members.push(member.member_name);
            }
            MemberResponse::Report(_) => {}
        }
    }
    Ok(sum)
}
