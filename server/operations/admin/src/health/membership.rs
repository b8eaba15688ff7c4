//! Compares the voters with what the administrator has declared, and tells a restart or a join from a fault.
//!
//! Within its grace period, a condition is advice, so the cluster neither counts as healthy nor raises a warning. All
//! conditions of a host are `member-down` with the host's name, so that one alert lasts from its failure until a spare votes.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_admin_api::health::CheckSeverity::{Advice, Warning};
use kvorum_admin_api::health::{CheckName, CheckSeverity, HealthCheck, OfflineCause, member_label};
use kvorum_admin_api::{MemberId, MemberRole, MemberStatus, format};
use kvorum_types::shell_quote;

use super::availability;
use super::cluster_input::ClusterInput;
use super::tracker::link;
use crate::process::member_health::{ListedHost, TransferReport};

/// Time for which a starting member may look for its cluster.
pub(super) const START_GRACE: Duration = Duration::from_secs(10);
/// Time for which there may be no leader, as during an election.
const ELECTION_GRACE: Duration = Duration::from_secs(3);
/// Time for which a member may be offline, as during a restart.
pub(super) const RESTART_GRACE: Duration = Duration::from_secs(15);
/// Time for which a host that should vote may make no progress toward that.
const JOIN_GRACE: Duration = Duration::from_secs(60);
/// Time for which a member may lag while it is online, as after its return.
const LAG_GRACE: Duration = Duration::from_secs(60);
/// Time without a chunk after which a snapshot transfer no longer counts as progress. Reports are seconds apart.
const TRANSFER_IDLE: Duration = Duration::from_secs(5);
/// Number of snapshot transfers after which a join is failing. Each attempt advances, so the grace period would not end.
const TRANSFERS_MAX: u32 = 3;

/// Time for which a condition has held, up to its grace period. It runs backward while the condition does not hold, so
/// that one which holds most of the time is reported.
#[derive(Clone, Copy, Debug, Default)]
struct GraceTimer(Duration);

impl GraceTimer {
    fn advance(&mut self, holds: bool, step: Duration, grace: Duration) {
        self.0 = if holds {
            (self.0 + step).min(grace)
        } else {
            self.0.saturating_sub(step)
        };
    }
}

/// What earlier evaluations have seen of a member. Points in time are values of [`ClusterInput::elapsed`].
#[derive(Clone, Copy, Debug)]
struct MemberRecord {
    offline: GraceTimer,
    /// Stands still while the member is offline, so that an absence neither uses up the grace period nor renews it.
    lagging: GraceTimer,
    /// When it was last offline, or else first seen.
    last_offline: Duration,
    /// When it last came closer to a vote, or else was first seen.
    last_progress: Duration,
    /// Smallest lag so far, in log entries.
    least_behind: u64,
    transfer: RunningTransfer,
}

/// Progress of the current snapshot transfer to a member.
#[derive(Clone, Copy, Debug, Default)]
struct RunningTransfer {
    /// Number of transfers that have ended before it.
    ended: u32,
    /// Time for which it has advanced.
    advanced: Duration,
}

impl RunningTransfer {
    fn observe(&mut self, transfer: &TransferReport, step: Duration) {
        let ended = count_ended(transfer);
        if std::mem::replace(&mut self.ended, ended) != ended {
            self.advanced = Duration::ZERO;
        } else if is_advancing(transfer, TRANSFER_IDLE) {
            self.advanced += step;
        }
    }
}

/// Evaluator of `no-leader`, and of `member-down` for members that are offline and hosts that do not vote.
#[derive(Debug, Default)]
pub(super) struct MembershipChecks {
    /// Time of the latest observation.
    now: Duration,
    leaderless: GraceTimer,
    members: BTreeMap<MemberId, MemberRecord>,
    /// Since when each listed host has had no member, by its name.
    absent_since: BTreeMap<String, Duration>,
}

impl MembershipChecks {
    /// Advances the timers. Call it for every evaluation, also without a quorum.
    pub(super) fn observe(&mut self, input: &ClusterInput<'_>) {
        let now = input.elapsed;
        let step = now.saturating_sub(std::mem::replace(&mut self.now, now));
        let is_leaderless = availability::no_leader(input.overview).is_some();
        self.leaderless.advance(is_leaderless, step, ELECTION_GRACE);

        let previous = std::mem::take(&mut self.members);
        for member in &input.overview.members {
            let mut record = previous.get(&member.id).copied().unwrap_or(MemberRecord {
                offline: GraceTimer::default(),
                lagging: GraceTimer::default(),
                last_offline: now,
                last_progress: now,
                least_behind: u64::MAX,
                transfer: RunningTransfer::default(),
            });

            let is_offline = member.unreachable_since_unix_ms.is_some();
            record.offline.advance(is_offline, step, RESTART_GRACE);
            if is_offline {
                record.last_offline = now;
            } else if let Some(behind) = member.entries_behind {
                let is_lagging = behind > availability::LAG_CLEAR
                    || (is_catching_up(input, member) && !is_receiving_snapshot(input, member));
                record.lagging.advance(is_lagging, step, LAG_GRACE);
            }

            if let Some(transfer) = transfer_to(input, member) {
                record.transfer.observe(transfer, step);
            }

            let behind = member.entries_behind.unwrap_or(u64::MAX);
            if behind < record.least_behind || is_copying_state(input, member) {
                record.last_progress = now;
            }
            record.least_behind = record.least_behind.min(behind);
            self.members.insert(member.id, record);
        }

        let previous = std::mem::take(&mut self.absent_since);
        for host in absent_hosts(input) {
            let since = previous.get(&host.name).copied().unwrap_or(now);
            self.absent_since.insert(host.name.clone(), since);
        }
    }

    /// Returns `true` if a member has been online for at least `duration`.
    pub(super) fn is_online_for(&self, member: &MemberStatus, duration: Duration) -> bool {
        let record = self.members.get(&member.id);
        record.is_some_and(|record| self.now.saturating_sub(record.last_offline) >= duration)
    }

    /// Returns `true` if a member has lagged for longer than it may take to catch up.
    pub(super) fn has_lasting_lag(&self, member: &MemberStatus) -> bool {
        let record = self.members.get(&member.id);
        record.is_some_and(|record| record.lagging.0 >= LAG_GRACE)
    }

    /// Returns the failing checks of a cluster that has a quorum.
    pub(super) fn evaluate(&self, input: &ClusterInput<'_>) -> Vec<HealthCheck> {
        let overview = input.overview;
        let mut checks = Vec::new();

        if let Some(check) = &input.failing_writes {
            checks.push(check.clone());
        } else if let Some(mut check) = availability::no_leader(overview) {
            if self.leaderless.0 < ELECTION_GRACE {
                check.severity = Advice;
            }
            checks.push(check);
        }

        let is_settled = |member: &MemberStatus| self.is_online_for(member, RESTART_GRACE);
        for member in &overview.members {
            let Some(record) = self.members.get(&member.id) else {
                continue;
            };
            if should_vote(input, member) {
                let stalled = self.now.saturating_sub(record.last_progress);
                checks.push(join(input, member, stalled, record.transfer));
            } else if let Some(mut check) = availability::member_down(input, member, is_settled) {
                // No routine work stalls a disk.
                if record.offline.0 < RESTART_GRACE && !member.is_disk_stalled {
                    check.severity = Advice;
                }
                if let Some(error) =
                    transfer_error(input, member).filter(|_| member.is_disk_stalled)
                {
                    check.detail += &format!(" Its last snapshot transfer failed: {error}.");
                }
                checks.push(check);
            } else if is_catching_up(input, member) {
                checks.push(catch_up(input, member, self.has_lasting_lag(member)));
            }
        }

        for (name, since) in &self.absent_since {
            checks.push(host_missing(input, name, self.now.saturating_sub(*since)));
        }
        checks
    }
}

/// Returns `true` while this member has not caught up since its start, and has no reason yet to report that as a fault.
pub(super) fn is_starting(input: &ClusterInput<'_>) -> bool {
    let mut transfers = input.own_transfers.iter();
    let is_receiving = input.overview.members.is_empty()
        && transfers.any(|transfer| !is_repeating(transfer) && is_advancing(transfer, JOIN_GRACE));
    input.overview.now.is_starting && (input.elapsed < START_GRACE || is_receiving)
}

/// Returns the hosts in any member's list, so that all members agree. A host occurs once for each list that has it.
fn listed_hosts<'a>(input: &'a ClusterInput<'_>) -> Vec<&'a ListedHost> {
    let reports = input.reporting();
    reports
        .flat_map(|(_, report)| &report.listed_hosts)
        .collect()
}

fn is_host_of(host: &ListedHost, member: &MemberStatus) -> bool {
    // A member has no name until its first start.
    member.name == host.name
        || (member.name.is_empty() && member.peer_urls.contains(&host.peer_url))
}

fn absent_hosts<'a>(input: &'a ClusterInput<'_>) -> Vec<&'a ListedHost> {
    let members = &input.overview.members;
    let mut hosts = listed_hosts(input);
    hosts.retain(|host| !members.iter().any(|member| is_host_of(host, member)));
    hosts
}

/// Returns the name under which a member's host is listed, if it is.
fn listed_name(input: &ClusterInput<'_>, member: &MemberStatus) -> Option<String> {
    let mut hosts = listed_hosts(input).into_iter();
    let host = hosts.find(|host| is_host_of(host, member))?;
    Some(host.name.clone())
}

/// Returns `true` for a learner that is meant to be a voter.
fn should_vote(input: &ClusterInput<'_>, member: &MemberStatus) -> bool {
    member.role == MemberRole::Learner
        && (input.pending_promotions.contains(&member.id) || listed_name(input, member).is_some())
}

/// Returns the leader's snapshot transfers to a member.
fn transfer_to<'a>(
    input: &'a ClusterInput<'_>,
    member: &MemberStatus,
) -> Option<&'a TransferReport> {
    let (_, report) = input
        .reporting()
        .find(|(sender, _)| sender.role == MemberRole::Leader)?;
    let mut transfers = report.transfers.iter();
    transfers.find(|transfer| transfer.peer == member.id)
}

/// Returns why the leader's last snapshot transfer to a member has failed, if it has.
fn transfer_error<'a>(input: &'a ClusterInput<'_>, member: &MemberStatus) -> Option<&'a str> {
    transfer_to(input, member)?.last_error.as_deref()
}

fn count_ended(transfer: &TransferReport) -> u32 {
    transfer.completed.saturating_add(transfer.failed)
}

fn is_repeating(transfer: &TransferReport) -> bool {
    count_ended(transfer) >= TRANSFERS_MAX
}

fn is_advancing(transfer: &TransferReport, idle_max: Duration) -> bool {
    let is_recent = |idle_s: u64| idle_s < idle_max.as_secs();
    transfer.idle_s.is_some_and(is_recent)
}

fn is_copying_state(input: &ClusterInput<'_>, member: &MemberStatus) -> bool {
    // A member does not know its own lag, so only the others can tell that it does not catch up.
    (member.is_self && input.overview.now.is_starting) || is_receiving_snapshot(input, member)
}

fn is_receiving_snapshot(input: &ClusterInput<'_>, member: &MemberStatus) -> bool {
    transfer_to(input, member).is_some_and(|transfer| is_advancing(transfer, TRANSFER_IDLE))
}

/// Returns `true` for a voter that is connected, but takes no part in commits because it has yet to get the current state.
fn is_catching_up(input: &ClusterInput<'_>, member: &MemberStatus) -> bool {
    let is_starting = input
        .report(member)
        .is_some_and(|report| report.is_starting);

    member.role != MemberRole::Learner
        && member.entries_behind > Some(0)
        && (is_starting || is_receiving_snapshot(input, member))
}

/// Reports a voter that is catching up. That is a fault once it has lasted, unless a snapshot is on its way.
fn catch_up(input: &ClusterInput<'_>, member: &MemberStatus, has_lasted: bool) -> HealthCheck {
    let subject = member_label(member);
    if !has_lasted || is_receiving_snapshot(input, member) {
        let detail = format!("{subject} is catching up with the leader.");
        return host_check(Advice, "Member catching up", &subject, detail);
    }

    let cause = match transfer_error(input, member) {
        Some(error) => format!("Its last snapshot transfer failed: {error}."),
        None => "Check its log, its disk and its link.".to_owned(),
    };
    let detail = format!(
        "{subject} does not catch up with the leader, so fewer failures are tolerated. {cause}"
    );
    host_check(Warning, "Member not catching up", &subject, detail)
}

/// Reports a learner that should vote, and has made no progress for `stalled`.
fn join(
    input: &ClusterInput<'_>,
    member: &MemberStatus,
    stalled: Duration,
    running: RunningTransfer,
) -> HealthCheck {
    let subject = listed_name(input, member).unwrap_or_else(|| member_label(member));

    let is_failing =
        transfer_to(input, member).is_some_and(is_repeating) && running.advanced < JOIN_GRACE;
    if stalled < JOIN_GRACE && !is_failing && !input.too_small.contains(&member.id) {
        let detail = format!("{subject} is joining, and has no vote until it has caught up.");
        return host_check(Advice, "Member joining", &subject, detail);
    }

    let detail = format!(
        "{subject} should be a voter, but has not finished joining, so fewer failures are tolerated. {}",
        explain_join(input, member)
    );
    host_check(Warning, "Join failing", &subject, detail)
}

/// Returns the observed reason why a learner has no vote, and what to do.
fn explain_join(input: &ClusterInput<'_>, member: &MemberStatus) -> String {
    if input.too_small.contains(&member.id) {
        return "Its memory cannot hold the keys: give it more and raise its memory-limit, or delete keys and compact. \
                The join then continues automatically."
            .to_owned();
    }
    if !input.pending_promotions.contains(&member.id) {
        let name = shell_quote(&member.name);
        return format!("It was added as a permanent learner: run `kvorum member promote {name}`.");
    }

    let cause = OfflineCause::of(member);
    if cause == Some(OfflineCause::Unreachable) {
        return format!(
            "It is unreachable at {}: check that it runs, and that its firewall allows that port.",
            member.peer_urls.join(" or ")
        );
    }

    // A member that cannot store its snapshot also counts as stalled, and the error says more.
    if let Some(TransferReport {
        failed,
        last_error: Some(error),
        ..
    }) = transfer_to(input, member)
    {
        return format!(
            "Its snapshot transfer has failed {}: {error}. Correct that, and the join continues automatically.",
            format::plural(u64::from(*failed), "time", "times")
        );
    }

    let observed = match cause {
        Some(OfflineCause::DiskFull) => {
            "Its disk has no space for the data: free some, or enlarge the disk."
        }
        Some(OfflineCause::DiskStalled) => "It does not complete its disk writes: check that disk.",
        Some(OfflineCause::CutOff) => {
            "It responds, but does not follow the leader: check the link between them."
        }
        _ => {
            "It is connected, but does not catch up with the leader: check its log, its disk and its link."
        }
    };
    observed.to_owned()
}

/// Reports a listed host that has had no member for `absent`.
fn host_missing(input: &ClusterInput<'_>, name: &str, absent: Duration) -> HealthCheck {
    let mut hosts = listed_hosts(input);
    hosts.retain(|host| host.name == name);
    let absence = hosts.iter().find_map(|host| host.absence.as_deref());

    let detail = format!(
        "{name} is listed in the members setting, but is not a member, so fewer failures are tolerated. {}",
        absence.unwrap_or("Run `kvorum status` on that host.")
    );
    let severity = if absent < JOIN_GRACE { Advice } else { Warning };
    host_check(severity, "Host missing", name, detail)
}

fn host_check(severity: CheckSeverity, title: &str, subject: &str, detail: String) -> HealthCheck {
    HealthCheck::new(CheckName::MemberDown, severity, title, detail)
        .about(subject)
        .with_remedy(link("View members", "/members"))
}
