//! Health checks and their one-sentence summary, shared by the console and `kvorum status`.

use crate::assessment::quorum::Quorum;
pub use crate::assessment::summary::{HealthSummary, Severity};
pub use crate::health_check::{
    CheckName, CheckRemedy, CheckSeverity, DismissAdviceRequest, HealthCheck, is_passing,
};
use crate::{MemberStatus, Overview};

/// Returns the most urgent warning among the checks, or the failure tolerance of a healthy cluster. A warning that
/// cannot be evaluated still counts; advice does not.
#[must_use]
pub fn summarize(overview: &Overview) -> HealthSummary {
    let checks = &overview.checks;
    if let Some(check) = checks.iter().find(|check| is_alert(check)) {
        let severity = match check.severity {
            CheckSeverity::Critical => Severity::Critical,
            _ => Severity::Warning,
        };
        return HealthSummary::new(severity, &check.title, check.detail.clone());
    }

    if is_passing(checks, CheckName::Quorum, "") {
        healthy(overview)
    } else {
        let reason = "The health checks have not been evaluated yet.".to_owned();
        HealthSummary::new(Severity::Warning, "Starting", reason)
    }
}

fn is_alert(check: &HealthCheck) -> bool {
    check.known_severity().is_some_and(CheckSeverity::is_alert)
}

/// Returns the checks to list under "Needs attention": those that are failing, or were when they were last evaluated.
/// Includes dismissed advice.
pub fn needing_attention(checks: &[HealthCheck]) -> impl Iterator<Item = &HealthCheck> {
    let has_quorum = is_passing(checks, CheckName::Quorum, "");
    checks.iter().filter(move |check| match check.name {
        CheckName::NoLeader | CheckName::MemberDown if !has_quorum => false,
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
