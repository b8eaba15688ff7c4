//! State of the checks across evaluations: start times, and last known values.

use std::cmp::Reverse;

use kvorum_admin_api::health::{CheckName, CheckRemedy, CheckSeverity, HealthCheck};
use kvorum_types::Timestamp;

/// Results of the previous evaluation.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    checks: Vec<HealthCheck>,
    /// Time of the evaluation; `None` before the first.
    evaluated: Option<Timestamp>,
}

impl Tracker {
    /// Returns a check that was failing when it was last evaluated.
    pub(super) fn failing(&self, name: CheckName, subject: &str) -> Option<&HealthCheck> {
        let mut checks = self.checks.iter();
        checks.find(|check| is_same(check, name, subject) && check.known_severity().is_some())
    }

    /// Returns the effective threshold of a check: `clear` while it is failing, otherwise `fail`.
    pub(super) fn threshold<T>(&self, name: CheckName, subject: &str, fail: T, clear: T) -> T {
        if self.failing(name, subject).is_some() {
            clear
        } else {
            fail
        }
    }

    /// Records that the previous evaluation did not include `subject`, so none of its checks has passed yet.
    pub(super) fn add_subject(&mut self, subject: &str) {
        let unknown = CheckName::ALL.map(|name| HealthCheck::unknown(name).about(subject));
        self.checks.extend(unknown);
    }

    /// Completes the results of an evaluation, and returns them most urgent first. `results` has the failing and the
    /// unknown checks; all others have passed.
    pub(super) fn update(&mut self, results: Vec<HealthCheck>, now: Timestamp) -> Vec<HealthCheck> {
        let evaluated_unix_ms = self.evaluated.map(Timestamp::unsigned_ms);
        let (mut checks, unknown): (Vec<_>, Vec<_>) = results
            .into_iter()
            .partition(|check| check.severity != CheckSeverity::Unknown);
        for check in checks.iter_mut().filter(|check| check.since_unix_ms == 0) {
            let previous = self.failing(check.name, &check.subject);
            check.since_unix_ms =
                previous.map_or(now.unsigned_ms(), |previous| previous.since_unix_ms);
        }

        for previous in &self.checks {
            let is_unknown = unknown.iter().any(|check| covers(check, previous));
            if is_unknown && previous.known_severity().is_some() {
                let last_known = HealthCheck {
                    severity: CheckSeverity::Unknown,
                    last_severity: previous.known_severity(),
                    evaluated_unix_ms: previous.evaluated_unix_ms.or(evaluated_unix_ms),
                    remedy: None,
                    ..previous.clone()
                };
                push_new(&mut checks, last_known);
            }
        }

        for mut check in unknown {
            let previous = self.checks.iter().find(|previous| covers(previous, &check));
            check.evaluated_unix_ms =
                previous.map_or(evaluated_unix_ms, |check| check.evaluated_unix_ms);
            push_new(&mut checks, check);
        }

        checks.sort_by(|a, b| rank(a).cmp(&rank(b)));
        self.checks.clone_from(&checks);
        self.evaluated = Some(now);
        checks
    }
}

/// Returns the sort key of a check. Alerts come first, then last known alerts, advice, and the other unknown checks.
fn rank(check: &HealthCheck) -> impl Ord + '_ {
    let urgency = (check.severity.is_alert(), check.known_severity());
    (Reverse(urgency), check.name, &check.subject)
}

fn is_same(check: &HealthCheck, name: CheckName, subject: &str) -> bool {
    check.name == name && check.subject == subject
}

/// Returns `true` if `unknown` is an unknown check that applies to the subject of `check`.
fn covers(unknown: &HealthCheck, check: &HealthCheck) -> bool {
    unknown.severity == CheckSeverity::Unknown
        && unknown.name == check.name
        && (unknown.subject.is_empty() || unknown.subject == check.subject)
}

/// Appends a check unless one with its name and subject is present.
fn push_new(checks: &mut Vec<HealthCheck>, new: HealthCheck) {
    let is_present = |check: &HealthCheck| is_same(check, new.name, &new.subject);
    if !checks.iter().any(is_present) {
        checks.push(new);
    }
}

/// Returns a remedy that opens a page of the console.
pub(super) fn link(label: &str, path: &str) -> CheckRemedy {
    CheckRemedy::Link {
        label: label.to_owned(),
        path: path.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn application_at_its_share_comes_before_the_full_quota() {
        let warning = |name| HealthCheck::new(name, CheckSeverity::Warning, "", String::new());
        let results = [CheckName::Quota, CheckName::ApplicationLimit].map(warning);

        let checks = Tracker::default().update(results.into(), Timestamp::EPOCH);
        assert_eq!(checks[0].name, CheckName::ApplicationLimit);
    }
}
