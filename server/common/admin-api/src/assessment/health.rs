//! Health checks and their one-sentence summary, shared by the console and `kvorum status`.

use crate::assessment::quorum::Quorum;
pub use crate::health_check::{
    CheckName, CheckRemedy, CheckSeverity, CheckSource, DismissAdviceRequest, HealthCheck,
    is_passing,
};
pub use crate::health_summary::{HealthSummary, Severity};
use crate::{MemberRole, MemberStatus, Overview, format};

/// Title of the check `member-down` if its subject is running.
pub const LINK_DOWN: &str = "Link down";

/// Returns `true` if a member is not online, and nothing shows that it has only lost a link.
#[must_use]
pub fn may_need_replacement(overview: &Overview, member: &MemberStatus) -> bool {
    let label = member_label(member);
    let is_witnessed = |check: &HealthCheck| check.title == LINK_DOWN && check.subject == label;
    let follows_it =
        |other: &MemberStatus| other.leader_id == Some(member.id) && !member.is_disk_stalled;

    member.unreachable_since_unix_ms.is_some()
        && !member.is_cut_off
        && !overview.checks.iter().any(is_witnessed)
        && !overview.members.iter().any(follows_it)
}

/// Returns the most urgent warning among the checks, or the failure tolerance of a healthy cluster. A warning that
/// cannot be evaluated still counts; advice does not.
#[must_use]
pub fn summarize(overview: &Overview) -> HealthSummary {
    let checks = &overview.checks;
    let alert = checks
        .iter()
        .find_map(|check| Some((check, alert_severity(check)?)));
    let visible = alert.map(|(_, severity)| severity);

    if let Some(hidden) = overview
        .hidden_severity
        .filter(|hidden| Some(*hidden) > visible)
    {
        let reason = "A health check that only administrators can see is failing.".to_owned();
        return HealthSummary::new(hidden, "Needs attention", reason);
    }
    if let Some((check, severity)) = alert {
        return HealthSummary::new(severity, &check.title, check.detail.clone());
    }

    if !is_passing(checks, CheckName::Quorum, "") {
        let reason = "This member has not caught up with its cluster yet, so the cluster's health is unknown.";
        return HealthSummary::new(Severity::Warning, "Starting", reason.to_owned());
    }

    // Within a grace period, no one needs to act, but the cluster is not as it was declared either.
    let waiting = checks
        .iter()
        .find_map(|check| match (check.name, check.severity) {
            (CheckName::NoLeader, CheckSeverity::Advice) => Some("Waiting for a leader"),
            (CheckName::MemberDown, CheckSeverity::Advice) => Some("Waiting for a member"),
            _ => None,
        });
    match waiting {
        Some(title) => HealthSummary::new(Severity::Good, title, describe_tolerance(overview)),
        None => healthy(overview),
    }
}

/// Returns the severity that a check gives the summary; `None` if it does not affect it. One that cannot be evaluated is a
/// warning if it was last a warning or critical.
#[must_use]
pub fn alert_severity(check: &HealthCheck) -> Option<Severity> {
    is_alert(check).then_some(match check.severity {
        CheckSeverity::Critical => Severity::Critical,
        _ => Severity::Warning,
    })
}

/// Removes the checks that only root may see. The summary keeps its severity.
pub fn hide_root_checks(overview: &mut Overview) {
    let hidden = overview
        .checks
        .iter()
        .filter(|check| check.name.requires_root());
    overview.hidden_severity = hidden.filter_map(alert_severity).max();
    overview.checks.retain(|check| !check.name.requires_root());
}

fn is_alert(check: &HealthCheck) -> bool {
    check.known_severity().is_some_and(CheckSeverity::is_alert)
}

/// Returns the checks to list under "Needs attention": those that are failing, or were when they were last evaluated.
/// Includes dismissed advice.
pub fn needing_attention(checks: &[HealthCheck]) -> impl Iterator<Item = &HealthCheck> {
    let has_quorum = is_passing(checks, CheckName::Quorum, "");
    checks.iter().filter(move |check| match check.name {
        CheckName::NoLeader | CheckName::WritesFailing | CheckName::MemberDown if !has_quorum => {
            false
        }
        _ if check.severity == CheckSeverity::Unknown => is_alert(check),
        _ => true,
    })
}

/// Returns the used share of the quota; `None` without a quota.
#[must_use]
pub fn quota_used(overview: &Overview) -> Option<f64> {
    let store = overview.now.store;
    (store.quota_bytes > 0).then(|| store.db_size as f64 / store.quota_bytes as f64)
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

/// What has been observed of a member that is not online.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OfflineCause {
    /// It does not respond.
    Unreachable,
    /// It responds, but does not follow the leader.
    CutOff,
    /// It cannot store the log or a snapshot.
    DiskStalled,
    /// It has no space for the log or a snapshot.
    DiskFull,
    /// It has corrupt files, and waits for its replacement.
    Corrupt,
}

impl OfflineCause {
    /// Returns why a member is not online; `None` if it is.
    #[must_use]
    pub fn of(member: &MemberStatus) -> Option<Self> {
        member.unreachable_since_unix_ms?;
        Some(if member.is_awaiting_replacement {
            Self::Corrupt
        } else if member.is_disk_full {
            Self::DiskFull
        } else if member.is_disk_stalled {
            Self::DiskStalled
        } else if member.is_cut_off {
            Self::CutOff
        } else {
            Self::Unreachable
        })
    }

    /// Returns the state in lowercase, such as "disk stalled".
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::CutOff => "cut off from the leader",
            Self::DiskStalled => "disk stalled",
            Self::DiskFull => "disk full",
            Self::Corrupt => "corrupt, waiting for replacement",
        }
    }
}

/// Returns the state of a member that is not online at `now_unix_ms`, such as "disk stalled for 12 s".
#[must_use]
pub fn describe_offline(member: &MemberStatus, now_unix_ms: u64) -> Option<String> {
    let cause = OfflineCause::of(member)?;
    let duration = format::duration(now_unix_ms.saturating_sub(member.unreachable_since_unix_ms?));
    Some(match cause {
        OfflineCause::Corrupt => cause.label().to_owned(),
        OfflineCause::Unreachable if member.name.is_empty() => {
            format!("not started yet ({duration})")
        }
        _ => format!("{} for {duration}", cause.label()),
    })
}

/// Returns an online member that has a leader while the responding one has none, together with that leader. The cluster
/// then works, and no election is taking place.
#[must_use]
pub fn leader_of_others(overview: &Overview) -> Option<(&MemberStatus, &MemberStatus)> {
    if overview.raft.leader_id.is_some() {
        return None;
    }

    let members = overview.members.iter();
    let mut online = members
        .clone()
        .filter(|member| member.unreachable_since_unix_ms.is_none());
    online.find_map(|follower| {
        let is_its_leader =
            |member: &&MemberStatus| !member.is_self && Some(member.id) == follower.leader_id;
        Some((follower, members.clone().find(is_its_leader)?))
    })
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
            "All changes are rejected; reads continue. This alarm was raised by a client. kvorum does not need it: \
             members compare their data automatically, and one that diverges resynchronizes from the others."
        }
        _ => "Unknown alarm type.",
    }
}

/// Returns a sentence such as "3 of 3 voters online; one failure is tolerated."
///
/// A voter that is online, but lags or lacks a link, cannot stand in for a failed one, and so lowers the number.
#[must_use]
pub fn describe_tolerance(overview: &Overview) -> String {
    let quorum = Quorum::of(&overview.members);
    if !quorum.is_met() {
        return format!(
            "{}; {} are needed for writes.",
            quorum.describe(),
            quorum.needed()
        );
    }

    let is_impaired = |member: &&MemberStatus| {
        let mut alerts = overview.checks.iter().filter(|check| is_alert(check));
        member.role != MemberRole::Learner
            && member.unreachable_since_unix_ms.is_none()
            && alerts.any(|check| {
                matches!(check.name, CheckName::MemberDown | CheckName::MemberLag)
                    && check.subject == member_label(member)
            })
    };
    let impaired = overview.members.iter().filter(is_impaired).count();

    let tolerated = match quorum.online.saturating_sub(quorum.needed() + impaired) {
        0 => "no failure is".to_owned(),
        1 => "one failure is".to_owned(),
        spare => format!("{spare} failures are"),
    };
    format!("{}; {tolerated} tolerated.", quorum.describe())
}

fn healthy(overview: &Overview) -> HealthSummary {
    let leader = match overview.raft.leader_name.as_str() {
        "" => "This member",
        name => name,
    };
    let reason = match Quorum::of(&overview.members).voters {
        0 | 1 => format!("{leader} is the only voter; no failure is tolerated."),
        2 if !overview.members.iter().any(|member| member.is_arbiter) => {
            format!(
                "{} Add an arbiter or a third member.",
                describe_tolerance(overview)
            )
        }
        _ => describe_tolerance(overview),
    };
    HealthSummary::new(Severity::Good, "Healthy", reason)
}
