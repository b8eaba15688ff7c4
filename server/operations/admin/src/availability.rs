//! Records each outage of the cluster once, and reports the outages and the downtime of hosts. A report needs no quorum.
//!
//! Any member that has seen something suspicious queries the voters, and adds what has finished to a replicated record. The
//! rule is in [`kvorum_telemetry::history::availability`].

use std::time::Duration;

use kvorum_admin_api::availability::Availability;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_admin_api::{LeaderChangeCause, MemberResponse};
use kvorum_core::MemberId;
use kvorum_core::console::RECORD_BYTES_MAX;
use kvorum_member::duty::{Duty, Failure, Needs};
use kvorum_member::{MemberHandle, Record, RecordError};
use kvorum_proto::AuditOperation;
use kvorum_telemetry::Condition;
use kvorum_telemetry::history::availability::{
    Findings, PAUSES_MAX, Pause, Testimony, find_outages, merge_availability,
};

use crate::context::Admin;
use crate::{queries, rejected_writes};

/// The finished pauses, oldest first.
const RECORD: Record<Vec<Pause>> = Record::json("outages");
const WRITES_FAILING: Condition = Condition::new(
    CheckName::WritesFailing,
    CheckSeverity::Critical,
    "Writes failing",
)
.with_link("View latency", "/metrics/latency");

/// Records the outages, and reports one in which the cluster looks healthy. It sends queries only after a member has seen
/// something that may be an outage.
pub struct OutageRecorder {
    admin: Admin,
    /// Versions of the record and of the members' gaps at which nothing was left to record.
    settled: Option<(u64, Vec<u64>)>,
}

impl OutageRecorder {
    /// Creates the duty.
    #[must_use]
    pub const fn new(admin: Admin) -> Self {
        Self {
            admin,
            settled: None,
        }
    }
}

impl Duty for OutageRecorder {
    const NAME: &'static str = "record outages";
    const INTERVAL: Duration = Duration::from_secs(1);
    const NEEDS: Needs = Needs::Nothing;
    const PAUSES_FIRST: bool = true;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        let admin = &self.admin;
        let version = record_version(admin);
        let peer_versions = admin.process.health.reported(|report| report.outages);
        let versions = Some((version, peer_versions));
        let has_gaps = member.telemetry().history().availability_version() > 0;
        if versions == self.settled && !has_gaps {
            return Ok(());
        }
        self.settled = None;

        let recorded = recorded(admin);
        let testimony = query_voters(admin).await;
        let findings = find_outages(&testimony, &recorded);
        report_failing_writes(admin, &findings);

        let is_pending = !findings.pending.is_empty();
        settle(admin, &testimony, findings, version, recorded).await?;
        self.settled = versions.filter(|_| !is_pending);
        Ok(())
    }
}

fn report_failing_writes(admin: &Admin, findings: &Findings) {
    // Other checks report a known cause.
    let member = &admin.member;
    let is_failing =
        findings.pending.iter().any(Pause::is_unexplained) && !member.space_status().is_disk_full;

    let detail = "No write has been committed for at least 5 s, although clients are trying. Check the members' disks, \
                  and the links between them for lost packets or a wrong MTU.";
    member
        .local_checks()
        .set(WRITES_FAILING, is_failing.then(|| detail.to_owned()));
}

/// Adds the finished pauses to this `version` of the record, and drops this member's gaps.
async fn settle(
    admin: &Admin,
    testimony: &Testimony,
    findings: Findings,
    version: u64,
    recorded: Vec<Pause>,
) -> Result<(), Failure> {
    let member = &admin.member;
    let history = member.telemetry().history();

    // A member that has just started may not have applied the latest record yet.
    let Some(until) = findings.settled_until.filter(|_| member.is_ready()) else {
        return Err(Failure::Postponed);
    };
    // This member keeps its own copy of the pauses, which an unreadable record must not replace either.
    RECORD.get(&member.console()).map_err(Failure::error)?;

    let mut pauses = recorded.clone();
    pauses.extend(worth_keeping(admin, findings.finished));
    correct_restart(admin, &mut pauses);
    if pauses != recorded {
        fit_into_record(&mut pauses);
        match RECORD.replace(member, version, Some(&pauses)).await {
            // All members race for each outage. The next step starts from what the winner has recorded.
            Err(RecordError::Changed) => return Err(Failure::Postponed),
            stored => stored?,
        }

        for pause in pauses
            .iter()
            .filter(|pause| !pause.is_brief && !recorded.contains(pause))
        {
            tracing::info!(outage = pause.outage.describe(), "recorded outage");
        }
    }

    history.settle_outages(&pauses, until, member.moment());
    if findings.pending.is_empty()
        && let Some(availability) = merge_availability(testimony, pauses, &host_names(admin))
    {
        history.inherit_hosts(&availability.hosts);
    }
    Ok(())
}

/// Drops the pauses that are too brief for an outage, except those before an election that its leader cannot explain.
fn worth_keeping(admin: &Admin, mut pauses: Vec<Pause>) -> Vec<Pause> {
    let mut unexplained = admin.member.telemetry().history().leader_changes(&[]);
    unexplained.retain(|change| {
        matches!(
            change.cause,
            LeaderChangeCause::Unknown | LeaderChangeCause::Started
        )
    });

    let explains = |pause: &Pause| {
        unexplained
            .iter()
            .any(|change| Some(change.term) == pause.term)
    };
    pauses.retain(|pause| !pause.is_brief || explains(pause));
    pauses
}

/// Lets the leader that has ended a stop of all members measure it again, because the clocks may have been set since.
fn correct_restart(admin: &Admin, pauses: &mut [Pause]) {
    let member = &admin.member;
    let Some((term, end)) = member.telemetry().history().resumption(member.moment()) else {
        return;
    };

    if member.is_leader()
        && member.status().term == term
        && let Some(pause) = pauses.iter_mut().find(|pause| pause.term == Some(term))
    {
        pause.correct_end(end);
    }
}

/// Sorts the pauses, and drops the oldest that do not fit into the record.
fn fit_into_record(pauses: &mut Vec<Pause>) {
    pauses.sort_by_key(|pause| pause.end_unix_ms);
    pauses.drain(..pauses.len().saturating_sub(PAUSES_MAX));

    while serde_json::json!(pauses).to_string().len() > RECORD_BYTES_MAX {
        pauses.remove(0);
    }
}

/// Returns a number that changes with the record.
pub(crate) fn record_version(admin: &Admin) -> u64 {
    RECORD.version(&admin.member.console())
}

/// Returns the recorded pauses, oldest first. If the record is unreadable, which [`OutageRecorder`] reports, there are none.
pub(crate) fn recorded(admin: &Admin) -> Vec<Pause> {
    let console = admin.member.console();
    let mut pauses = RECORD.get(&console).ok().flatten().unwrap_or_default();

    let restored_ms = restored_unix_ms(admin);
    pauses.retain(|pause| pause.end_unix_ms >= restored_ms);
    pauses
}

/// Returns the time of the last restore, or 0. A backup has the records of the original cluster, without the disaster that
/// followed.
fn restored_unix_ms(admin: &Admin) -> u64 {
    let console = admin.member.console();
    let mut events = console.events(u64::MAX);
    let restore = events.find(|event| event.operation == AuditOperation::ClusterRestored.as_str());
    let restored_ms = restore.map_or(0, |event| event.unix_ms);
    if restored_ms <= admin.member.time().now.unix_ms() {
        restored_ms.unsigned_abs()
    } else {
        0
    }
}

/// Returns the last 14 days; `None` if no reachable member has seen the cluster work yet.
pub async fn report(admin: &Admin) -> Option<Availability> {
    let testimony = query_voters(admin).await;
    let pauses = all_pauses(admin, &testimony);
    let mut availability = merge_availability(&testimony, pauses, &host_names(admin))?;

    let restored_ms = restored_unix_ms(admin);
    for mut rejection in rejected_writes::recorded(admin) {
        if rejection.period(u64::MAX).1 >= restored_ms.max(availability.since_unix_ms) {
            rejection.start_unix_ms = rejection.start_unix_ms.max(restored_ms);
            availability.rejections.push(rejection);
        }
    }
    Some(availability)
}

/// Returns the pauses of the cluster, oldest first. The last one may be ongoing.
pub(crate) async fn pauses(admin: &Admin) -> Vec<Pause> {
    all_pauses(admin, &query_voters(admin).await)
}

/// Returns the recorded pauses, and those that will be.
fn all_pauses(admin: &Admin, testimony: &Testimony) -> Vec<Pause> {
    let mut pauses = recorded(admin);

    // Without a majority, this member may be unable to apply a record that it has seen before.
    if !testimony.has_majority() {
        let member = &admin.member;
        let mut own = member
            .telemetry()
            .history()
            .availability(member.moment())
            .pauses;
        own.retain(|pause| !pauses.iter().any(|known| known.id() == pause.id()));
        pauses.extend(own);
    }

    let Findings {
        finished, pending, ..
    } = find_outages(testimony, &pauses);
    pauses.extend(worth_keeping(admin, [finished, pending].concat()));
    pauses.sort_by_key(|pause| (pause.outage.is_ongoing, pause.end_unix_ms));
    pauses
}

fn host_names(admin: &Admin) -> Vec<String> {
    let members = admin.queries.members().into_iter();
    let mut names: Vec<String> = members.map(|member| member.name).collect();
    names.retain(|name| !name.is_empty());
    names.dedup();
    names
}

async fn query_voters(admin: &Admin) -> Testimony {
    let mut voters = admin.member.members();
    voters.retain(|member| !member.is_learner);

    let now = admin.member.time().now;
    let query = |id: MemberId| {
        let is_voter = voters.iter().any(|voter| voter.id == id.0);
        is_voter.then_some(queries::Availability)
    };
    let reports = admin.queries.query_each(query).await;

    let records = reports
        .into_iter()
        .filter_map(|report| match report.response {
            MemberResponse::Report(record) => Some((report.member_name, record)),
            MemberResponse::Missing(_) => None,
        });
    Testimony {
        records: records.collect(),
        voters: voters.len(),
        now,
    }
}
