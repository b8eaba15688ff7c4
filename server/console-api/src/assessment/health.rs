//! One-sentence cluster health summary, shared by the console and `kvorum status`.
//!
//! Thresholds are those of etcd's own alert rules, so that the console and Prometheus agree.

use crate::assessment::quorum::Quorum;

pub use crate::assessment::check::{
    CheckName, CheckRemedy, CheckSeverity, HealthCheck, is_passing,
};
pub use crate::assessment::summary::{HealthSummary, Severity};
use crate::{
    BackupReport, DiskReport, MemberReport, MemberRole, MemberStatus, MetricsSample, Overview,
    format,
};

/// Fraction of the quota from which a warning is shown.
const QUOTA_WARN: f64 = 0.95;
const SYNC_WARN_MS: f64 = 500.0;
const SYNC_CRITICAL_MS: f64 = 1000.0;
/// Number of samples considered for latency, so that one slow second causes no warning.
const RECENT: usize = 60;
/// Number of entries a voter may lag before it counts as behind. (etcd: SnapshotCatchUpEntries)
const BEHIND_WARN: u64 = 5000;

/// Returns the most urgent finding about the cluster. `samples` cover the last minutes, oldest first.
#[must_use]
pub fn assess_health(overview: &Overview, samples: &[MetricsSample]) -> HealthSummary {
    alarm(overview)
        .or_else(|| leaderless(overview))
        .or_else(|| {
            overview
                .notices
                .first()
                .filter(|notice| notice.severity == Severity::Critical)
                .cloned()
        })
        .or_else(|| degraded(overview))
        .or_else(|| outdated_member(overview))
        .or_else(|| slow_sync(samples))
        .or_else(|| nearly_full(overview))
        .or_else(|| lagging_voters(overview))
        .or_else(|| overview.notices.first().cloned())
        .unwrap_or_else(|| healthy(overview))
}

/// Reports a full disk, unless `health` is already critical.
#[must_use]
pub fn assess_disks(
    disks: &[MemberReport<DiskReport>],
    members: &[MemberStatus],
    health: HealthSummary,
) -> HealthSummary {
    let is_full =
        |member: &&MemberReport<DiskReport>| member.report().is_some_and(|disk| disk.is_full);
    let is_arbiter = |id: &str| {
        members
            .iter()
            .any(|member| member.id == id && member.is_arbiter)
    };
    let full = disks.iter().filter(is_full);
    let only_arbiters = full.clone().all(|member| is_arbiter(&member.member_id));
    let full: Vec<_> = full.map(|member| member.member_name.as_str()).collect();
    if full.is_empty() || health.severity == Severity::Critical {
        return health;
    }

    if only_arbiters {
        let reason = format!(
            "The disk of the arbiter {} is almost full: writes continue, but free some space to keep \
             tolerating a failure.",
            full.join(" and ")
        );
        return HealthSummary::new(Severity::Warning, "Disk full", reason);
    }

    let reason = format!(
        "The disk of {} is almost full: writes are rejected until space is freed.",
        full.join(" and ")
    );
    HealthSummary::new(Severity::Critical, "Disk full", reason)
}

/// Reports stale backups, unless `health` already has a finding.
#[must_use]
pub fn assess_backups(backups: Option<&BackupReport>, health: HealthSummary) -> HealthSummary {
    match backups {
        Some(backups) if backups.is_stale && health.severity == Severity::Good => {
            let problem = backups.problem.as_deref().unwrap_or("see the log");
            let reason = format!("No recent verified backup: {problem}.");
            HealthSummary::new(Severity::Warning, "Stale backups", reason)
        }
        _ => health,
    }
}

/// Returns the used share of the quota; `None` without a quota.
#[must_use]
pub fn quota_used(overview: &Overview) -> Option<f64> {
    let store = overview.now.store;
    (store.quota > 0).then(|| store.db_size as f64 / store.quota as f64)
}

/// Returns the name of a member, or its ID if it has not started yet.
#[must_use]
pub fn member_label(member: &MemberStatus) -> String {
    if member.name.is_empty() {
        format!("member {}", member.id)
    } else {
        member.name.clone()
    }
}

/// Describes the effect of an etcd alarm, and what causes it in kvorum.
#[must_use]
pub fn describe_alarm(kind: &str) -> &'static str {
    match kind {
        "NOSPACE" => {
            "The database has reached this member's quota. New data is rejected; reads, deletions and \
             compactions continue."
        }
        "CORRUPT" => {
            "All changes are rejected; reads continue. This alarm was raised by a client: members compare their data \
     automatically, and one that diverges resynchronizes from the others."
        }
        _ => "Unknown alarm type.",
    }
}

fn alarm(overview: &Overview) -> Option<HealthSummary> {
    let is_active = |kind: &str| overview.alarms.iter().any(|alarm| alarm.kind == kind);
    let (title, reason) = if is_active("CORRUPT") {
        (
            "Corrupt",
            "All changes are rejected because a client raised the CORRUPT alarm. Clear it if the data is correct.",
        )
    } else if is_active("NOSPACE") {
        (
            "Out of space",
            "Writes are rejected. Compact old revisions, then clear the alarm.",
        )
    } else {
        return None;
    };

    Some(HealthSummary::new(
        Severity::Critical,
        title,
        reason.to_owned(),
    ))
}

fn unreachable_voters(overview: &Overview) -> Vec<&MemberStatus> {
    let members = overview.members.iter();
    members
        .filter(|member| member.role != MemberRole::Learner)
        .filter(|member| member.unreachable_since_unix_ms.is_some())
        .collect()
}

fn leaderless(overview: &Overview) -> Option<HealthSummary> {
    let quorum = Quorum::of(&overview.members);
    let lost = quorum.voters > 0 && !quorum.is_met();
    let unreachable = unreachable_voters(overview);
    let leader = unreachable
        .iter()
        .find(|member| member.id == overview.raft.leader_id);
    if !overview.raft.leader_id.is_empty() && !lost && leader.is_none() {
        return None;
    }

    let reason = match (lost, leader) {
        (true, _) => format!(
            "{}. Only {} of {} voters online, {} required: writes and linearizable reads are blocked.",
            describe_unreachable(&unreachable, overview.now.unix_ms),
            quorum.online,
            quorum.voters,
            quorum.needed()
        ),
        (false, Some(leader)) => format!(
            "{}. It is the leader: writes and linearizable reads are blocked until a new one is elected.",
            describe_unreachable(&[leader], overview.now.unix_ms)
        ),
        (false, None) => {
            "Leader election in progress; writes and linearizable reads are blocked.".to_owned()
        }
    };
    let title = if lost { "No quorum" } else { "No leader" };
    Some(HealthSummary::new(Severity::Critical, title, reason))
}

fn degraded(overview: &Overview) -> Option<HealthSummary> {
    let quorum = Quorum::of(&overview.members);
    let unreachable: Vec<_> = overview
        .members
        .iter()
        .filter(|member| member.unreachable_since_unix_ms.is_some())
        .collect();
    if unreachable.is_empty() {
        return None;
    }

    let consequence = match (
        quorum.voters - quorum.online,
        quorum.online.saturating_sub(quorum.needed()),
    ) {
        (0, _) => "it has no vote, so writes are not affected".to_owned(),
        (_, 0) => "one more failure stops writes".to_owned(),
        (_, 1) => "one more failure is tolerated".to_owned(),
        (_, spare) => format!("{spare} more failures are tolerated"),
    };
    let reason = format!(
        "{}; {consequence}.",
        describe_unreachable(&unreachable, overview.now.unix_ms)
    );
    Some(HealthSummary::new(Severity::Warning, "Degraded", reason))
}

/// Returns "b has been unreachable for 12 s", using the shortest duration among the members.
fn describe_unreachable(unreachable: &[&MemberStatus], now_unix_ms: u64) -> String {
    let names: Vec<_> = unreachable
        .iter()
        .map(|member| member_label(member))
        .collect();
    let names = match names.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, rest)) => format!("{} and {last}", rest.join(", ")),
        None => return "All voters are online".to_owned(),
    };

    let since = unreachable
        .iter()
        .filter_map(|member| member.unreachable_since_unix_ms)
        .max();
    let silent_ms = now_unix_ms.saturating_sub(since.unwrap_or(now_unix_ms));
    let verb = if unreachable.len() == 1 {
        "has"
    } else {
        "have"
    };
    format!(
        "{names} {verb} been unreachable for {}",
        format::duration(silent_ms)
    )
}

/// Detects a build that predates feature levels in an upgraded cluster. Later builds exit on their own.
fn outdated_member(overview: &Overview) -> Option<HealthSummary> {
    let level = overview.feature_level.level;
    let is_outdated =
        |member: &&MemberStatus| member.feature_level_max.is_some_and(|max| max < level);
    let member = member_label(overview.members.iter().find(is_outdated)?);
    let reason =
        format!("{member} runs a version that does not support feature level {level}; upgrade it.");

    Some(HealthSummary::new(
        Severity::Warning,
        "Outdated member",
        reason,
    ))
}

fn slow_sync(samples: &[MetricsSample]) -> Option<HealthSummary> {
    let recent = &samples[samples.len().saturating_sub(RECENT)..];
    let mut p99: Vec<f64> = recent
        .iter()
        .filter_map(|sample| Some(sample.sync?.p99_ms))
        .collect();
    p99.sort_by(f64::total_cmp);

    let typical = *p99.get(p99.len() / 2)?;
    let severity = match typical {
        ms if ms > SYNC_CRITICAL_MS => Severity::Critical,
        ms if ms > SYNC_WARN_MS => Severity::Warning,
        _ => return None,
    };

    let reason = format!(
        "WAL fsync latency (p99) was {} or more during the last minute; every write waits for an fsync.",
        format::millis(typical)
    );
    Some(HealthSummary::new(severity, "Slow disk", reason))
}

fn nearly_full(overview: &Overview) -> Option<HealthSummary> {
    let used = quota_used(overview).filter(|used| *used > QUOTA_WARN)?;
    let reason = format!(
        "The database uses {} of its quota; at 100 % writes are rejected. Compact, or raise the quota.",
        format::percent(used)
    );
    Some(HealthSummary::new(Severity::Warning, "Nearly full", reason))
}

fn lagging_voters(overview: &Overview) -> Option<HealthSummary> {
    let voters = overview
        .members
        .iter()
        .filter(|member| member.role != MemberRole::Learner);
    let slowest = voters.max_by_key(|member| member.behind)?;
    let behind = slowest.behind.filter(|behind| *behind > BEHIND_WARN)?;
    let reason = format!(
        "{} is {} log entries behind and catching up; until then it cannot stand in for a failed voter.",
        member_label(slowest),
        format::count(behind)
    );
    Some(HealthSummary::new(Severity::Warning, "Catching up", reason))
}

fn healthy(overview: &Overview) -> HealthSummary {
    let quorum = Quorum::of(&overview.members);
    let leader = match overview.raft.leader_name.as_str() {
        "" => "This member",
        name => name,
    };
    let online = quorum.online;
    let reason = match (quorum.voters, quorum.voters.saturating_sub(quorum.needed())) {
        (0 | 1, _) => format!("{leader} is the only voter; no failure is tolerated."),
        (2, _) if !overview.members.iter().any(|member| member.is_arbiter) => format!(
            "{online} of 2 voters online; no failure is tolerated. Add an arbiter or a third member."
        ),
        (voters, 0) => format!("{online} of {voters} voters online; no failure is tolerated."),
        (voters, 1) => format!("{online} of {voters} voters online; one failure is tolerated."),
        (voters, spare) => {
            format!("{online} of {voters} voters online; {spare} failures are tolerated.")
        }
    };
    HealthSummary::new(Severity::Good, "Healthy", reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Alarm, LatencyQuantiles, RaftStatus, StoreStatus};

    const NOW_MS: u64 = 1_000_000;

    /// Voters `a`, `b`, …; those in `unreachable` have been unreachable for 12 s.
    fn cluster(voters: &str, unreachable: &str) -> Overview {
        let member = |name: char| MemberStatus {
            id: name.into(),
            name: name.into(),
            unreachable_since_unix_ms: unreachable.contains(name).then_some(NOW_MS - 12_000),
            ..MemberStatus::default()
        };
        Overview {
            raft: RaftStatus {
                leader_id: "a".into(),
                leader_name: "a".into(),
                ..RaftStatus::default()
            },
            members: voters.chars().map(member).collect(),
            now: MetricsSample {
                unix_ms: NOW_MS,
                store: StoreStatus {
                    db_size: 10,
                    quota: 100,
                    ..StoreStatus::default()
                },
                ..MetricsSample::default()
            },
            ..Overview::default()
        }
    }

    fn synced_in(p99_ms: f64) -> Vec<MetricsSample> {
        let sync = Some(LatencyQuantiles {
            p50_ms: 1.0,
            p99_ms,
        });
        vec![
            MetricsSample {
                sync,
                ..MetricsSample::default()
            };
            10
        ]
    }

    #[test]
    fn reports_failure_tolerance() {
        for (voters, unreachable, title, reason) in [
            (
                "a",
                "",
                "Healthy",
                "a is the only voter; no failure is tolerated.",
            ),
            (
                "ab",
                "",
                "Healthy",
                "2 of 2 voters online; no failure is tolerated. Add an arbiter or a third member.",
            ),
            (
                "abc",
                "",
                "Healthy",
                "3 of 3 voters online; one failure is tolerated.",
            ),
            (
                "abcde",
                "",
                "Healthy",
                "5 of 5 voters online; 2 failures are tolerated.",
            ),
            (
                "abc",
                "b",
                "Degraded",
                "b has been unreachable for 12 s; one more failure stops writes.",
            ),
            (
                "abcde",
                "b",
                "Degraded",
                "b has been unreachable for 12 s; one more failure is tolerated.",
            ),
            (
                "abc",
                "a",
                "No leader",
                "a has been unreachable for 12 s. It is the leader: writes and linearizable reads are blocked until a \
                 new one is elected.",
            ),
            (
                "abc",
                "bc",
                "No quorum",
                "b and c have been unreachable for 12 s. Only 1 of 3 voters online, 2 required: writes and \
                 linearizable reads are blocked.",
            ),
        ] {
            let summary = assess_health(&cluster(voters, unreachable), &[]);
            assert_eq!(
                (summary.title.as_str(), summary.reason.as_str()),
                (title, reason)
            );
        }
    }

    #[test]
    fn unreachable_learner_does_not_affect_quorum() {
        let mut overview = cluster("abcd", "d");
        overview.members[3].role = MemberRole::Learner;
        let summary = assess_health(&overview, &[]);
        assert_eq!(summary.severity, Severity::Warning);

        assert!(
            summary
                .reason
                .ends_with("it has no vote, so writes are not affected."),
            "{}",
            summary.reason
        );
    }

    #[test]
    fn reports_most_urgent_finding() {
        let mut overview = cluster("abc", "b");
        overview.raft.leader_id.clear();
        assert_eq!(
            assess_health(&overview, &synced_in(2000.0)).title,
            "No leader"
        );

        overview.alarms.push(Alarm {
            kind: "NOSPACE".into(),
            member_id: "1".into(),
        });

        assert_eq!(
            assess_health(&overview, &synced_in(2000.0)).title,
            "Out of space"
        );
    }

    #[test]
    fn thresholds_match_etcd_alerts() {
        let severity =
            |samples: &[MetricsSample]| assess_health(&cluster("abc", ""), samples).severity;
        assert_eq!(severity(&synced_in(400.0)), Severity::Good);
        assert_eq!(severity(&synced_in(600.0)), Severity::Warning);
        assert_eq!(severity(&synced_in(1100.0)), Severity::Critical);

        let mut one_slow_second = synced_in(2.0);
        one_slow_second.push(synced_in(5000.0)[0]);
        assert_eq!(severity(&one_slow_second), Severity::Good);

        let mut overview = cluster("abc", "");
        overview.now.store.db_size = 96;
        assert_eq!(assess_health(&overview, &[]).title, "Nearly full");

        overview.now.store.db_size = 1;
        overview.members[2].behind = Some(12_000);
        assert_eq!(assess_health(&overview, &[]).title, "Catching up");
    }
}
