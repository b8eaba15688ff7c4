//! Outages of the cluster and downtime of its hosts, from the records of the reachable members. Needs no quorum.

use kvorum_admin_api::availability::Availability;
use kvorum_admin_api::{MemberReport, MemberResponse};
use kvorum_telemetry::history::availability::{
    AvailabilityRecord, Pause, merge_availability, merge_pauses,
};

use crate::context::Admin;
use crate::queries::MemberQuery;

/// Returns the last 14 days; `None` if no reachable member has seen the cluster work yet.
pub async fn report(admin: &Admin) -> Option<Availability> {
    let records = records(admin).await;

    let members = admin.queries.members().into_iter();
    let mut names: Vec<String> = members.map(|member| member.name).collect();
    names.retain(|name| !name.is_empty());
    names.dedup();

    merge_availability(&records, &names, admin.member.time().now)
}

/// Returns the recorded pauses of the cluster, oldest first.
pub(crate) async fn pauses(admin: &Admin) -> Vec<Pause> {
    merge_pauses(&records(admin).await)
}

/// Members of release 0.1.0 reject the query, and count as unreachable.
async fn records(admin: &Admin) -> Vec<AvailabilityRecord> {
    let reports: Vec<MemberReport<AvailabilityRecord>> =
        admin.queries.query_all(MemberQuery::Availability).await;
    let record = |report: MemberReport<AvailabilityRecord>| match report.response {
        MemberResponse::Report(record) => Some(record),
        MemberResponse::Missing(_) => None,
    };
    reports.into_iter().filter_map(record).collect()
}
