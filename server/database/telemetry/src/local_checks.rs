//! Health checks that the parts of this member evaluate themselves, where they detect the condition.

use std::collections::BTreeMap;

use kvorum_admin_api::health::{CheckName, CheckRemedy, CheckSeverity, HealthCheck};
use parking_lot::Mutex;

/// One way in which a health check fails. The part that detects it defines it as a constant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Condition {
    check: CheckName,
    severity: CheckSeverity,
    title: &'static str,
    /// Label and path of the console page that helps.
    link: Option<(&'static str, &'static str)>,
    /// Tells apart the parts that share a condition.
    owner: &'static str,
}

impl Condition {
    /// Returns a condition under which `check` fails with this severity and title.
    #[must_use]
    pub const fn new(check: CheckName, severity: CheckSeverity, title: &'static str) -> Self {
        Self {
            check,
            severity,
            title,
            link: None,
            owner: "",
        }
    }

    /// Adds a link to the console page that helps.
    #[must_use]
    pub const fn with_link(self, label: &'static str, path: &'static str) -> Self {
        Self {
            link: Some((label, path)),
            ..self
        }
    }

    /// Returns a copy that is set and cleared independently of those of other owners.
    #[must_use]
    pub const fn of(self, owner: &'static str) -> Self {
        Self { owner, ..self }
    }

    fn to_check(self, detail: String) -> HealthCheck {
        let remedy = self.link.map(|(label, path)| CheckRemedy::Link {
            label: label.to_owned(),
            path: path.to_owned(),
        });
        HealthCheck {
            remedy,
            ..HealthCheck::new(self.check, self.severity, self.title, detail)
        }
    }
}

/// The conditions that hold now, each with its detail.
#[derive(Debug, Default)]
pub struct LocalChecks(Mutex<BTreeMap<Condition, String>>);

impl LocalChecks {
    /// Sets a condition with its detail, or clears it. Logs when an alert starts and ends.
    pub fn set(&self, condition: Condition, detail: Option<String>) {
        let mut conditions = self.0.lock();
        let (check, title) = (condition.check.as_str(), condition.title);
        let is_alert = condition.severity.is_alert();

        match detail {
            Some(reason) => {
                if is_alert && !conditions.contains_key(&condition) {
                    tracing::warn!(check, title, reason, "health check is failing");
                }
                conditions.insert(condition, reason);
            }
            None => {
                if conditions.remove(&condition).is_some() && is_alert {
                    tracing::info!(check, title, "health check has recovered");
                }
            }
        }
    }

    /// Returns `true` if a condition holds.
    #[must_use]
    pub fn is_set(&self, condition: Condition) -> bool {
        self.0.lock().contains_key(&condition)
    }

    /// Returns a failing check for each condition that holds.
    #[must_use]
    pub fn failing(&self) -> Vec<HealthCheck> {
        let conditions = self.0.lock();
        conditions
            .iter()
            .map(|(condition, detail)| condition.to_check(detail.clone()))
            .collect()
    }
}
