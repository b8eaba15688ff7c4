//! Checks of the membership: quorum, leader, reachability, lag and versions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kvorum_admin_api::health::CheckSeverity::{Advice, Critical, Warning};
use kvorum_admin_api::health::{
    CheckName, HealthCheck, LINK_DOWN, OfflineCause, leader_of_others, member_label,
};
use kvorum_admin_api::quorum::Quorum;
use kvorum_admin_api::{MemberId, MemberRole, MemberStatus, Overview, format};
use kvorum_types::Timestamp;

use super::cluster_input::ClusterInput;
use super::tracker::{Tracker, link};
use crate::process::member_health::MemberHealth;
use crate::rejection::Rejection;

/// Lag in log entries above which the check fails (etcd: SnapshotCatchUpEntries), and above which it keeps failing.
const LAG_FAIL: u64 = 5000;
pub(super) const LAG_CLEAR: u64 = 1000;
/// Time for which mixed versions are only advice, so that scripts can wait for a healthy cluster during an upgrade.
const UPGRADE_MS: u64 = 24 * 3600 * 1000;
/// Time for which a connected voter may send no report, as during its start.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// Time by which the failure of a member shows in the reports of all others.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(15);
/// What to do about an unreachable member of a declared cluster. Removing it would disable its automatic replacement.
const DECLARED_ADVICE: &str =
    " If the host is lost, boot an empty one with the same name and configuration.";

/// Describes why this member is not part of a quorum.
pub(super) fn quorum_lost(input: &ClusterInput<'_>) -> HealthCheck {
    if let Some(wait) = input.wait.clone() {
        return HealthCheck::new(CheckName::Quorum, Critical, "Waiting for the cluster", wait);
    }

    let overview = input.overview;
    let quorum = Quorum::of(&overview.members);
    let voters: Vec<_> = unreachable(overview).filter(is_voter).collect();
    let detail = format!(
        "{}. Only {} of {} voters online, {} required: writes and linearizable reads are blocked on this member.{}",
        describe_unreachable(&voters, overview),
        quorum.online,
        quorum.voters,
        quorum.needed(),
        describe_rejection(&voters)
    );

    HealthCheck::new(CheckName::Quorum, Critical, "No quorum", detail)
        .with_remedy(link("Open recovery", "/recovery"))
}

pub(super) fn no_leader(overview: &Overview) -> Option<HealthCheck> {
    let leader_id = overview.raft.leader_id;
    let offline_leader = unreachable(overview).find(|member| Some(member.id) == leader_id);
    let detail = match (offline_leader, leader_of_others(overview)) {
        (Some(leader), _) => format!(
            "The leader, {}, is not online: writes and linearizable reads are blocked until a new one is elected.",
            member_label(leader)
        ),
        (_, Some((follower, leader))) => format!(
            "{} has no contact with {}, which {} follows as the leader. Writes and linearizable reads are blocked on this \
             member, so use another one.",
            overview.identity.member_name,
            member_label(leader),
            member_label(follower)
        ),
        _ if leader_id.is_none() => {
            "No leader has been elected; writes and linearizable reads are blocked.".to_owned()
        }
        _ => return None,
    };

    let check = HealthCheck::new(CheckName::NoLeader, Critical, "No leader", detail);
    Some(check.with_remedy(link("View members", "/members")))
}

/// Reports a member that is not online; `None` if it is.
///
/// The remedy for a member that is down is to replace it, so one that another member can reach gets a different title. The
/// report of that witness counts only if `is_settled` holds for it, because a starting member misses no one yet.
pub(super) fn member_down(
    input: &ClusterInput<'_>,
    member: &MemberStatus,
    is_settled: impl Fn(&MemberStatus) -> bool,
) -> Option<HealthCheck> {
    let overview = input.overview;
    let subject = member_label(member);
    let (title, advice) = match OfflineCause::of(member)? {
        OfflineCause::Unreachable if member.name.is_empty() => (
            "Member down",
            format!(
                " It has never been reached at {}: check that it runs, and that its firewall allows that port.",
                member.peer_urls.join(" or ")
            ),
        ),
        OfflineCause::Unreachable => match find_witness(input, member, is_settled) {
            Some(witness) => (
                LINK_DOWN,
                format!(
                    " It is running, because {} reaches it. {}",
                    member_label(witness),
                    link_advice(&overview.identity.member_name, &subject)
                ),
            ),
            None if overview.identity.is_declared => ("Member down", DECLARED_ADVICE.to_owned()),
            None => ("Member down", String::new()),
        },
        OfflineCause::CutOff => match leader_without_link(input, member) {
            Some(leader) => (
                LINK_DOWN,
                format!(" {}", link_advice(&member_label(leader), &subject)),
            ),
            None => (
                "Member cut off",
                " Run `kvorum status` on its host.".to_owned(),
            ),
        },
        OfflineCause::DiskStalled => ("Disk stalled", String::new()),
        OfflineCause::DiskFull => (
            "Disk full",
            " Free some space, or enlarge the disk.".to_owned(),
        ),
        OfflineCause::Corrupt => ("Member down", String::new()),
    };

    let quorum = Quorum::of(&overview.members);
    let consequence = match quorum.online.saturating_sub(quorum.needed()) {
        _ if !is_voter(&member) => "it has no vote, so writes are not affected".to_owned(),
        0 => "one more failure stops writes".to_owned(),
        1 => "one more failure is tolerated".to_owned(),
        spare => format!("{spare} more failures are tolerated"),
    };
    let detail = format!(
        "{}; {consequence}.{}{advice}",
        describe_unreachable(&[member], overview),
        describe_rejection(&[member])
    );

    Some(HealthCheck {
        since_unix_ms: member.unreachable_since_unix_ms.unwrap_or_default(),
        ..HealthCheck::new(CheckName::MemberDown, Warning, title, detail)
            .about(&subject)
            .with_remedy(link("View members", "/members"))
    })
}

/// Returns a member that is connected to `member`, which this one cannot reach.
fn find_witness<'a>(
    input: &'a ClusterInput<'_>,
    member: &MemberStatus,
    is_settled: impl Fn(&MemberStatus) -> bool,
) -> Option<&'a MemberStatus> {
    // The reports take that long to show a failure. A rejected certificate is not a fault of the network.
    let downtime_ms = input
        .overview
        .now
        .unix_ms
        .saturating_sub(member.unreachable_since_unix_ms?);
    if Duration::from_millis(downtime_ms) < REPORT_DELAY_MAX
        || Rejection::among(&[member]).is_some()
    {
        return None;
    }

    let mut others = input
        .reporting()
        .filter(|(other, _)| !other.is_self && is_settled(other));
    let (witness, _) = others.find(|(_, report)| !report.unreachable.contains(&member.id))?;
    Some(witness)
}

/// Returns the leader if it or `member` reports that it cannot connect to the other.
fn leader_without_link<'a>(
    input: &ClusterInput<'a>,
    member: &MemberStatus,
) -> Option<&'a MemberStatus> {
    let overview = input.overview;
    let leader = overview
        .members
        .iter()
        .find(|leader| Some(leader.id) == overview.raft.leader_id)?;
    let misses = |from: &MemberStatus, to: &MemberStatus| {
        input
            .report(from)
            .is_some_and(|report| report.unreachable.contains(&to.id))
    };
    (misses(member, leader) || misses(leader, member)).then_some(leader)
}

fn link_advice(first: &str, second: &str) -> String {
    format!("Check the firewalls and routes between the peer ports of {first} and {second}.")
}

/// Reports the members that cannot reach others which this member can. Its own view alone would count them as online.
///
/// Only members for which `is_settled` holds count, at both ends, because a report may be from before their return.
pub(super) fn links_down(
    input: &ClusterInput<'_>,
    is_settled: impl Fn(&MemberStatus) -> bool,
) -> Vec<HealthCheck> {
    let members = &input.overview.members;
    let check = |(member, report): (&MemberStatus, &MemberHealth)| {
        let online = members.iter().filter(|other| is_settled(other));
        let cut_off = online.filter(|other| report.unreachable.contains(&other.id));
        let names: Vec<_> = cut_off.map(member_label).collect();
        let subject = member_label(member);

        (!names.is_empty()).then(|| {
            let detail = format!(
                "{subject} is running, but cannot connect to {}, so fewer failures are tolerated. Check the firewalls \
                 and routes to the peer ports.",
                names.join(" and ")
            );
            let check = HealthCheck::new(CheckName::MemberDown, Warning, LINK_DOWN, detail);
            check.about(&subject).with_remedy(link("View members", "/members"))
        })
    };
    input
        .reporting()
        .filter(|(member, _)| is_settled(member))
        .filter_map(check)
        .collect()
}

/// Reports the connected voters that send no report, which could hide any of their problems. One that was cut off before
/// this member joined, for example, accepts its connection but not its queries.
///
/// `silent_since` keeps the start of each silence between evaluations, by member ID.
pub(super) fn silent_voters(
    input: &ClusterInput<'_>,
    silent_since: &mut BTreeMap<MemberId, Timestamp>,
) -> Vec<HealthCheck> {
    let now = Timestamp::from_unsigned_ms(input.overview.now.unix_ms);
    let previous = std::mem::take(silent_since);

    let mut checks = Vec::new();
    for member in input.overview.members.iter().filter(is_voter) {
        if member.is_self
            || member.unreachable_since_unix_ms.is_some()
            || input.report(member).is_some()
        {
            continue;
        }

        let since = previous.get(&member.id).copied().unwrap_or(now);
        silent_since.insert(member.id, since);
        if now.since(since) >= SILENCE_MAX {
            let subject = member_label(member);
            let detail = format!(
                "{subject} accepts connections, but does not report its health, so fewer failures may be tolerated. Run \
                 `kvorum status` on its host."
            );
            let check = HealthCheck::new(
                CheckName::MemberDown,
                Warning,
                "Member not responding",
                detail,
            );
            checks.push(
                check
                    .about(&subject)
                    .with_remedy(link("View members", "/members")),
            );
        }
    }
    checks
}

/// Reports the voters that lag. One counts as still catching up until `has_lasted` holds for its lag.
pub(super) fn member_lag(
    overview: &Overview,
    tracker: &Tracker,
    has_lasted: impl Fn(&MemberStatus) -> bool,
) -> Vec<HealthCheck> {
    let name = CheckName::MemberLag;
    let check = |member: &MemberStatus| {
        let subject = member_label(member);
        let is_reachable = member.unreachable_since_unix_ms.is_none();
        let Some(behind) = member.entries_behind.filter(|_| is_reachable) else {
            return Some(HealthCheck::unknown(name).about(&subject));
        };
        if behind <= tracker.threshold(name, &subject, LAG_FAIL, LAG_CLEAR) {
            return None;
        }
        if !has_lasted(member) {
            return Some(HealthCheck::unknown(name).about(&subject));
        }

        let detail = format!(
            "{subject} is {} log entries behind; until it catches up, it cannot stand in for a failed voter.",
            format::count(behind)
        );
        let check = HealthCheck::new(name, Warning, "Member lagging", detail).about(&subject);
        Some(check.with_remedy(link("View members", "/members")))
    };

    let voters = overview.members.iter().filter(is_voter);
    voters.filter_map(check).collect()
}

pub(super) fn mixed_versions(overview: &Overview, tracker: &Tracker) -> Option<HealthCheck> {
    let name = CheckName::MixedVersions;
    let members = &overview.members;
    let remedy = link("Continue the upgrade", "/upgrade");

    let known = members
        .iter()
        .filter_map(|member| Some((member, member.version.as_deref()?)));
    let versions: BTreeSet<_> = known.clone().map(|(_, version)| version).collect();
    if versions.len() < 2 {
        return (known.count() < members.len()).then(|| HealthCheck::unknown(name));
    }

    let is_overdue = tracker.failing(name, "").is_some_and(|check| {
        overview.now.unix_ms.saturating_sub(check.since_unix_ms) >= UPGRADE_MS
    });
    let list: Vec<_> = known
        .map(|(member, version)| format!("{} runs {version}", member_label(member)))
        .collect();
    let detail = format!("{}. Upgrade the remaining members.", list.join(", "));
    let severity = if is_overdue { Warning } else { Advice };
    Some(HealthCheck::new(name, severity, "Mixed versions", detail).with_remedy(remedy))
}

fn is_voter(member: &&MemberStatus) -> bool {
    member.role != MemberRole::Learner
}

fn unreachable(overview: &Overview) -> impl Iterator<Item = &MemberStatus> {
    let members = overview.members.iter();
    members.filter(|member| member.unreachable_since_unix_ms.is_some())
}

/// Returns the sentences to append if authentication fails with some of these members, each after a space.
fn describe_rejection(members: &[&MemberStatus]) -> String {
    Rejection::among(members).map_or_else(String::new, |rejection| {
        format!(" {} {}", rejection.cause, rejection.advice)
    })
}

/// Returns "b has been unreachable for 12 s", or what else has been observed. Members with one cause share a clause.
fn describe_unreachable(members: &[&MemberStatus], overview: &Overview) -> String {
    let describe = |cause| {
        let members = members
            .iter()
            .filter(|member| OfflineCause::of(member) == Some(cause));
        let names: Vec<_> = members.clone().map(|member| member_label(member)).collect();
        let subject = match names.split_last()? {
            (last, []) => format!("{last} has"),
            (last, rest) => format!("{} and {last} have", rest.join(", ")),
        };

        let since = members
            .filter_map(|member| member.unreachable_since_unix_ms)
            .max()?;
        let duration = format::duration(overview.now.unix_ms.saturating_sub(since));
        let observed = match cause {
            OfflineCause::Unreachable => "been unreachable",
            OfflineCause::CutOff => "responded, but not followed the leader,",
            OfflineCause::DiskStalled => "not completed a disk write",
            OfflineCause::DiskFull => "had no disk space for the leader's data",
            OfflineCause::Corrupt => "been waiting for the replacement of corrupt files",
        };
        Some(format!("{subject} {observed} for {duration}"))
    };

    let causes: BTreeSet<_> = members
        .iter()
        .filter_map(|member| OfflineCause::of(member))
        .collect();
    let clauses: Vec<_> = causes.into_iter().filter_map(describe).collect();
    clauses.join(", and ")
}
