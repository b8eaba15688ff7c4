//! Route for the busiest clients and prefixes of the cluster.

use std::ops::Range;
use std::time::Duration;

use kvorum_admin::queries;
use kvorum_admin_api::queries::TrafficQuery;
use kvorum_admin_api::{HistoryPoint, MemberReport, Rate, TrafficRates, TrafficReport};
use kvorum_core::MemberId;
use kvorum_member::{AdminError, MemberHandle};
use kvorum_types::Timestamp;

use crate::call::Call;

const SPAN_MIN_S: u64 = 10;
/// Difference of covered times that only the delays of the query cause.
const COVERAGE_TOLERANCE: Duration = Duration::from_millis(500);

/// Requires read access to all keys, because prefixes reveal key names.
pub(crate) async fn traffic(
    Call {
        console, caller, ..
    }: Call,
    query: TrafficQuery,
) -> Result<TrafficReport, AdminError> {
    console.store.check_read_all(caller.auth_info())?;
    let TrafficQuery { span_s, to } = query;
    let now = Timestamp::now();
    let age = to.map(|to| now.since(Timestamp::from_unsigned_s(to.into())));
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
    let members = console.admin.queries.query_all(query).await;

    let mut sum = TrafficReport::sum(members.iter().filter_map(MemberReport::report).cloned());
    let end = now - age.unwrap_or_default();
    add_unattributed(&mut sum, &members, &console.admin.member, end);

    let missing = members
        .into_iter()
        .filter(|member| member.report().is_none());
    sum.unreachable_members = missing.map(|member| member.member_name).collect();
    Ok(sum)
}

/// Adds the traffic of the covered time before `end` that no member has reported. Only a member itself knows its clients, and only
/// until it stops, but every member has its totals in the metrics history.
fn add_unattributed(
    sum: &mut TrafficReport,
    members: &[MemberReport<TrafficReport>],
    local: &MemberHandle,
    end: Timestamp,
) {
    let start_of = |report: &TrafficReport| {
        end - Duration::try_from_secs_f64(report.covered_s).unwrap_or_default()
    };
    let start = start_of(sum);

    let mut gaps = Vec::from_iter(members.iter().map(|member| {
        let known_from = member.report().map_or(end, start_of);
        (member.member_id, member.member_name.clone(), known_from)
    }));
    for copy in local.telemetry().history().peer_histories(end, 0, end, &[]) {
        let id = MemberId(copy.id);
        if members.iter().all(|member| member.member_id != id) {
            gaps.push((id, format!("{} (removed)", copy.name), end));
        }
    }

    for (id, name, known_from) in gaps {
        if known_from.since(start) <= COVERAGE_TOLERANCE {
            continue;
        }

        let rates = recorded_rates(local, id, &(start..known_from), sum.covered_s);
        if rates != TrafficRates::default() {
            sum.add_unattributed(name, &rates);
        }
    }
}

/// Returns what a member's traffic in a `period` adds to the averages over `covered_s` seconds.
fn recorded_rates(
    local: &MemberHandle,
    member: MemberId,
    period: &Range<Timestamp>,
    covered_s: f64,
) -> TrafficRates {
    // A span includes the point that ends at its start.
    let span_s = period
        .end
        .unsigned_s()
        .saturating_sub(period.start.unsigned_s() + 1);
    let history = local.telemetry().history();
    let (step_s, points) = if member == local.identity().member_id {
        history.points(period.end, span_s)
    } else {
        history.peer_points(member, period.end, span_s)
    };

    let per_s = |value: fn(&HistoryPoint) -> f64| {
        let Rate { count, .. } = Rate::of(&points, step_s.into(), &|point| Some(value(point)));
        Rate { count, covered_s }.per_s().unwrap_or(0.0)
    };
    TrafficRates {
        requests_per_s: per_s(|point| point.requests.total() + point.errors_per_s),
        errors_per_s: per_s(|point| point.errors_per_s),
        received_bytes_per_s: per_s(|point| point.network.client_received_bytes_per_s),
        sent_bytes_per_s: per_s(|point| point.network.client_sent_bytes_per_s),
    }
}
