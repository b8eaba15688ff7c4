//! Outages of the cluster and downtime of its hosts, from the records of the reachable members. Needs no quorum.

use kvorum_admin_api::availability::Availability;
use kvorum_admin_api::{MemberId, MemberReport, MemberResponse};
use kvorum_telemetry::history::availability::{
    AvailabilityRecord, Pause, merge_availability, merge_pauses,
};

use crate::context::Admin;
use crate::queries::MemberQuery;

/// Returns the last 14 days; `None` if no reachable member has seen the cluster work yet.
pub async fn report(admin: &Admin) -> Option<Availability> {
    let (records, has_majority) = records(admin).await;

    let members = admin.queries.members().into_iter();
    let mut names: Vec<String> = members.map(|member| member.name).collect();
    names.retain(|name| !name.is_empty());
    names.dedup();

    let mut availability = merge_availability(&records, &names, admin.member.time().now)?;
    for outage in &mut availability.outages {
        outage.is_unconfirmed = outage.is_ongoing && !has_majority;
    }
    Some(availability)
}

/// Returns the recorded pauses of the cluster, oldest first.
pub(crate) async fn pauses(admin: &Admin) -> Vec<Pause> {
    let (records, has_majority) = records(admin).await;

    let mut pauses = merge_pauses(&records);
    for pause in &mut pauses {
        pause.outage.is_unconfirmed = pause.outage.is_ongoing && !has_majority;
    }
    pauses
}

/// Returns the records, and whether a majority of the voters has sent one.
///
/// Members of release 0.1.0 reject the query, and count as unreachable.
async fn records(admin: &Admin) -> (Vec<AvailabilityRecord>, bool) {
    let reports: Vec<MemberReport<AvailabilityRecord>> =
        admin.queries.query_all(MemberQuery::Availability).await;

    let has_responded = |id: u64| {
        reports.iter().any(|report| {
            report.member_id == MemberId(id) && matches!(report.response, MemberResponse::Report(_))
        })
    };
    let members = admin.member.members();
    let voters = || members.iter().filter(|member| !member.is_learner);
    let responded = voters().filter(|voter| has_responded(voter.id)).count();
    let has_majority = responded > voters().count() / 2;

    let record = |report: MemberReport<AvailabilityRecord>| match report.response {
        MemberResponse::Report(record) => Some(record),
        MemberResponse::Missing(_) => None,
    };
    (
        reports.into_iter().filter_map(record).collect(),
        has_majority,
    )
}
