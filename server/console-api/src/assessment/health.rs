//! Health of the cluster in one sentence, the same in the console and in `kvorum status`.
//!
//! Thresholds are those of etcd's own alert rules, so that the console and Prometheus agree.

use crate::assessment::quorum::Quorum;

pub use crate::assessment::summary::{HealthSummary, Severity};
use crate::{
    BackupReport, DiskReport, MemberReport, MemberRole, MemberStatus, MetricsSample, Overview,
    format,
};

/// Fraction of the quota from which a warning is shown.
const QUOTA_WARN: f64 = 0.95;
const SYNC_WARN_MS: f64 = 500.0;
const SYNC_CRITICAL_MS: f64 = 1000.0;
/// Samples considered for latency: one slow second is no reason to warn.
const RECENT: usize = 60;
/// Entries that a voter may be behind before it no longer counts as up to date. (etcd: SnapshotCatchUpEntries)
const BEHIND_WARN: u64 = 5000;

/// Returns the most urgent finding about the cluster. `samples` are the last minutes, oldest first.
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
        .or_else(|| silent_members(overview))
        .or_else(|| outdated_member(overview))
        .or_else(|| slow_sync(samples))
        .or_else(|| nearly_full(overview))
        .or_else(|| lagging_voters(overview))
        .or_else(|| overview.notices.first().cloned())
        .unwrap_or_else(|| healthy(overview))
}

/// Returns the summary of a cluster whose members have these disks; other critical findings are told before a full one.
#[must_use]
pub fn assess_disks(disks: &[MemberReport<DiskReport>], health: HealthSummary) -> HealthSummary {
    let is_full = |it: &&MemberReport<DiskReport>| it.report().is_some_and(|disk| disk.is_full);
    let full = disks.iter().filter(is_full);
    let full: Vec<_> = full.map(|it| it.member_name.as_str()).collect();
    if full.is_empty() || health.severity == Severity::Critical {
        return health;
    }

    let reason = format!(
        "The disk of {} is almost full: writes are refused until there is space.",
        full.join(" and ")
    );
    HealthSummary::new(Severity::Critical, "Disk full", reason)
}

/// Returns the summary of a healthy cluster with old backups; any other finding is more urgent.
#[must_use]
pub fn assess_backups(backups: Option<&BackupReport>, health: HealthSummary) -> HealthSummary {
    match backups {
        Some(backups) if backups.is_old && health.severity == Severity::Good => {
            let problem = backups.problem.as_deref().unwrap_or("see the log");
            let reason =
                format!("There is no new backup that is known to be restorable: {problem}.");
            HealthSummary::new(Severity::Warning, "Old backups", reason)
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

/// Returns the name of a member, or its id if it has not started yet.
#[must_use]
pub fn member_label(member: &MemberStatus) -> String {
    if member.name.is_empty() {
        format!("member {}", member.id)
    } else {
        member.name.clone()
    }
}

/// Describes an alarm of etcd by its effect, and by its cause in a cluster of kvorum.
#[must_use]
pub fn describe_alarm(kind: &str) -> &'static str {
    match kind {
        "NOSPACE" => {
            "The data has reached the quota of this member. New data is refused; reads, deletions and compactions go on."
        }
        "CORRUPT" => {
            "All changes are refused, and reads go on. A client has raised this alarm: members compare their data by \
             themselves, and one that differs copies it from the others."
        }
        _ => "This version does not know the alarm.",
    }
}

fn alarm(overview: &Overview) -> Option<HealthSummary> {
    let is_raised = |kind: &str| overview.alarms.iter().any(|alarm| alarm.kind == kind);
    let (title, reason) = if is_raised("CORRUPT") {
        (
            "Corrupt",
            "All changes are refused, as a client has raised the alarm CORRUPT. Clear it if the data is right.",
        )
    } else if is_raised("NOSPACE") {
        (
            "Out of space",
            "Writes are refused. Compact old revisions, then clear the alarm.",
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

fn silent_voters(overview: &Overview) -> Vec<&MemberStatus> {
    let members = overview.members.iter();
    members
        .filter(|member| member.role != MemberRole::Learner)
        .filter(|member| member.silent_since_unix_ms.is_some())
        .collect()
}

fn leaderless(overview: &Overview) -> Option<HealthSummary> {
    let quorum = Quorum::of(&overview.members);
    let lost = quorum.voters > 0 && !quorum.is_met();
    let silent = silent_voters(overview);
    let leader = silent.iter().find(|it| it.id == overview.raft.leader_id);
    if !overview.raft.leader_id.is_empty() && !lost && leader.is_none() {
        return None;
    }

    let reason = match (lost, leader) {
        (true, _) => format!(
            "{}. Only {} of {} voters {}, {} are needed: writes and linearizable reads wait.",
            silence(&silent, overview.now.unix_ms),
            quorum.answering,
            quorum.voters,
            if quorum.answering == 1 {
                "answers"
            } else {
                "answer"
            },
            quorum.needed()
        ),
        (false, Some(leader)) => format!(
            "{}. It is the leader: writes and linearizable reads wait until the others have elected another one.",
            silence(&[leader], overview.now.unix_ms)
        ),
        (false, None) => {
            "The voters are electing a leader; writes and linearizable reads wait.".to_owned()
        }
    };
    let title = if lost { "No quorum" } else { "No leader" };
    Some(HealthSummary::new(Severity::Critical, title, reason))
}

fn silent_members(overview: &Overview) -> Option<HealthSummary> {
    let quorum = Quorum::of(&overview.members);
    let silent: Vec<_> = overview
        .members
        .iter()
        .filter(|member| member.silent_since_unix_ms.is_some())
        .collect();
    if silent.is_empty() {
        return None;
    }

    let consequence = match (
        quorum.voters - quorum.answering,
        quorum.answering.saturating_sub(quorum.needed()),
    ) {
        (0, _) => "it has no vote, so writes are not affected".to_owned(),
        (_, 0) => "one more failure stops writes".to_owned(),
        (_, 1) => "one more failure is tolerated".to_owned(),
        (_, spare) => format!("{spare} more failures are tolerated"),
    };
    let reason = format!("{}; {consequence}.", silence(&silent, overview.now.unix_ms));
    Some(HealthSummary::new(Severity::Warning, "Degraded", reason))
}

/// "b has not answered for 12 s", with the time of the one that was heard last.
fn silence(silent: &[&MemberStatus], now_unix_ms: u64) -> String {
    let names: Vec<_> = silent.iter().map(|member| member_label(member)).collect();
    let names = match names.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, rest)) => format!("{} and {last}", rest.join(", ")),
        None => return "All voters answer".to_owned(),
    };

    let since = silent
        .iter()
        .filter_map(|member| member.silent_since_unix_ms)
        .max();
    let silent_ms = now_unix_ms.saturating_sub(since.unwrap_or(now_unix_ms));
    let verb = if silent.len() == 1 { "has" } else { "have" };
    format!(
        "{names} {verb} not answered for {}",
        format::duration(silent_ms)
    )
}

/// Finds a build that predates feature levels in a cluster that has moved on. Later builds stop by themselves.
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
        "The slowest percent of log syncs took {} or more during the last minute; every write waits for one.",
        format::millis(typical)
    );
    Some(HealthSummary::new(severity, "Slow disk", reason))
}

fn nearly_full(overview: &Overview) -> Option<HealthSummary> {
    let used = quota_used(overview).filter(|used| *used > QUOTA_WARN)?;
    let reason = format!(
        "The database uses {} of its quota; at 100 % writes are refused. Compact, or raise the quota.",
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
        "{} is {} log entries behind and catching up; until then it does not replace another voter.",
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
    let reason = match (quorum.voters, quorum.voters.saturating_sub(quorum.needed())) {
        (0 | 1, _) => format!("{leader} is the only voter; no failure is tolerated."),
        (voters, 0) => format!("{leader} leads {voters} voters; no failure is tolerated."),
        (voters, 1) => format!("{leader} leads {voters} voters; one failure is tolerated."),
        (voters, spare) => {
            format!("{leader} leads {voters} voters; {spare} failures are tolerated.")
        }
    };
    HealthSummary::new(Severity::Good, "Healthy", reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Alarm, LatencyQuantiles, RaftStatus, StoreStatus};

    const NOW_MS: u64 = 1_000_000;

    /// Voters `a`, `b`, …; those in `silent` have not answered for 12 s.
    fn cluster(voters: &str, silent: &str) -> Overview {
        let member = |name: char| MemberStatus {
            id: name.into(),
            name: name.into(),
            silent_since_unix_ms: silent.contains(name).then_some(NOW_MS - 12_000),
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
    fn members_that_answer_decide_what_is_tolerated() {
        for (voters, silent, title, reason) in [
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
                "a leads 2 voters; no failure is tolerated.",
            ),
            (
                "abc",
                "",
                "Healthy",
                "a leads 3 voters; one failure is tolerated.",
            ),
            (
                "abcde",
                "",
                "Healthy",
                "a leads 5 voters; 2 failures are tolerated.",
            ),
            (
                "abc",
                "b",
                "Degraded",
                "b has not answered for 12 s; one more failure stops writes.",
            ),
            (
                "abcde",
                "b",
                "Degraded",
                "b has not answered for 12 s; one more failure is tolerated.",
            ),
            (
                "abc",
                "a",
                "No leader",
                "a has not answered for 12 s. It is the leader: writes and linearizable reads wait until the others have \
                 elected another one.",
            ),
            (
                "abc",
                "bc",
                "No quorum",
                "b and c have not answered for 12 s. Only 1 of 3 voters answers, 2 are needed: writes and linearizable reads \
                 wait.",
            ),
        ] {
            let summary = assess_health(&cluster(voters, silent), &[]);
            assert_eq!(
                (summary.title.as_str(), summary.reason.as_str()),
                (title, reason)
            );
        }
    }

    #[test]
    fn a_silent_learner_is_named_and_costs_no_vote() {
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
    fn the_most_urgent_finding_is_told() {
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
    fn thresholds_are_those_of_etcds_alerts() {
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
