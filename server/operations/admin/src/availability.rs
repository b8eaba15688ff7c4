//! Outages of the cluster and downtime of its hosts, from the records of the reachable members. Needs no quorum.

use std::time::Duration;

use kvorum_admin_api::availability::Availability;
use kvorum_admin_api::availability::OutageCause;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_admin_api::{MemberId, MemberReport, MemberResponse};
use kvorum_telemetry::Condition;
use kvorum_telemetry::history::availability::{
    AvailabilityRecord, Pause, lasting_pauses, merge_availability, merge_pauses,
};

use crate::context::Admin;
use crate::queries;

const WRITES_FAILING: Condition = Condition::new(
    CheckName::WritesFailing,
    CheckSeverity::Critical,
    "Writes failing",
)
.with_link("View latency", "/metrics/latency");
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(1);
/// Number of exchanges after a change. The members notice the end of an outage at different moments.
const EXCHANGES: u32 = 8;

/// Copies the outages that other members have recorded, and reports one in which the cluster looks healthy. Never
/// completes. It sends queries only after a member has seen something that may be an outage.
pub(crate) async fn exchange(admin: &Admin) {
    let member = &admin.member;
    let history = member.telemetry().history();
    let (mut seen, mut remaining) = (None, 0);

    loop {
        tokio::time::sleep(EXCHANGE_INTERVAL).await;
        let peer_versions = admin.process.health.reported(|report| report.outages);
        let versions = Some((history.availability_version(), peer_versions));
        if versions != seen || member.local_checks().is_set(WRITES_FAILING) {
            (seen, remaining) = (versions, EXCHANGES);
        }
        if remaining == 0 {
            continue;
        }
        remaining -= 1;

        let (records, has_majority) = records(admin).await;
        if has_majority {
            let is_leader = member.leader() == member.identity().member_id.0;
            history.adopt_pauses(lasting_pauses(&records, is_leader));
        }

        // Other checks report a known cause.
        let is_unexplained = |pause: &Pause| {
            pause.outage.is_ongoing
                && pause.outage.cause
                    == OutageCause::NoQuorum {
                        unreachable: Vec::new(),
                    }
        };
        let is_failing = merge_pauses(&records).last().is_some_and(is_unexplained)
            && !member.space_status().is_disk_full;
        let detail = "No write has been committed for at least 5 s, although clients are trying. Check the members' disks, \
                      and the links between them for lost packets or a wrong MTU.";
        member
            .local_checks()
            .set(WRITES_FAILING, is_failing.then(|| detail.to_owned()));
    }
}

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
async fn records(admin: &Admin) -> (Vec<AvailabilityRecord>, bool) {
    let reports = admin.queries.query_all(queries::Availability).await;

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
