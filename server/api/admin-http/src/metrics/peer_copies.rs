//! Completes the metrics history with the copies that members keep of each other's points.

use std::collections::BTreeMap;

use kvorum_admin::queries;
use kvorum_admin::queries::ClusterQueries;
use kvorum_admin_api::{
    HistoryPoint, HistoryResponse, MemberReport, MemberResponse, UnreachableMember,
};
use kvorum_core::MemberId;
use kvorum_telemetry::history::PeerHistory;

/// Fetches the copies for the span of `response`.
pub(super) async fn fetch(
    members: &ClusterQueries,
    response: &HistoryResponse,
    span_s: u64,
    since_unix_s: u64,
) -> Vec<PeerHistory> {
    let reports = response
        .members
        .iter()
        .filter(|member| member.report().is_some());
    let reachable: Vec<u64> = reports.map(|member| member.member_id.0).collect();
    // Copies add only to the past of a reachable member, so an incremental update needs none.
    if since_unix_s > 0 && reachable.len() == response.members.len() {
        return Vec::new();
    }

    let query = queries::PeerHistories {
        end_unix_s: response.end_unix_s,
        span_s,
        since_unix_s,
        reachable: reachable.clone(),
    };
    let reports = members
        .query_each(|id| reachable.contains(&id.0).then(|| query.clone()))
        .await;
    let copies = reports
        .into_iter()
        .flat_map(|report| match report.response {
            MemberResponse::Report(copies) => copies,
            MemberResponse::Missing(_) => Vec::new(),
        });
    copies.collect()
}

/// Lists the unreachable members, and adds the copied points that are missing or have a finer resolution. Removed
/// members are appended for as long as the span includes their points.
pub(super) fn merge(response: &mut HistoryResponse, mut copies: Vec<PeerHistory>) {
    for member in &response.members {
        if let MemberResponse::Missing(reason) = &member.response {
            let own = copies.iter().filter(|copy| is_copy_of(copy, member));
            response.unreachable.push(UnreachableMember {
                member_id: member.member_id,
                reason: reason.clone(),
                is_relayed: own.clone().any(|copy| copy.is_current),
                last_unix_s: own.map(|copy| copy.last_unix_s).max(),
            });
        }
    }

    // The most recent copy has the most complete last interval.
    copies.sort_by_key(|copy| (copy.id, std::cmp::Reverse(copy.last_unix_s)));
    for copy in copies.into_iter().filter(|copy| !copy.points.is_empty()) {
        match response
            .members
            .iter_mut()
            .find(|member| is_copy_of(&copy, member))
        {
            Some(member) => {
                let known = member.report().cloned().unwrap_or_default();
                member.response = MemberResponse::Report(finest(known, copy.points));
            }
            None => response.members.push(MemberReport {
                member_id: MemberId(copy.id),
                member_name: format!("{} (removed)", copy.name),
                is_self: false,
                response: MemberResponse::Report(copy.points),
            }),
        }
    }
}

fn is_copy_of(copy: &PeerHistory, member: &MemberReport<Vec<HistoryPoint>>) -> bool {
    member.member_id == MemberId(copy.id)
}

/// Returns the finest and most complete point for each time, preferring `known`.
fn finest(known: Vec<HistoryPoint>, copied: Vec<HistoryPoint>) -> Vec<HistoryPoint> {
    let coarseness = |point: &HistoryPoint| (point.resolution_s, point.missing_share);

    let mut points: BTreeMap<u64, HistoryPoint> = BTreeMap::new();
    for point in known.into_iter().chain(copied) {
        let other = points.get(&point.unix_s);
        if other.is_none_or(|other| coarseness(other) > coarseness(&point)) {
            points.insert(point.unix_s, point);
        }
    }

    points.into_values().collect()
}
