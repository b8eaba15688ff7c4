//! A condition that is reported only once it has lasted.

use std::time::Duration;

use kvorum_telemetry::{Condition, LocalChecks};
use tokio::time::Instant;

/// Raises a condition after it has held for a grace period without a break.
#[derive(Debug)]
pub struct LastingCondition {
    condition: Condition,
    grace: Duration,
    since: Option<Instant>,
}

impl LastingCondition {
    /// Returns the state in which `condition` does not hold.
    #[must_use]
    pub const fn new(condition: Condition, grace: Duration) -> Self {
        Self {
            condition,
            grace,
            since: None,
        }
    }

    /// Records that the condition holds now, with its detail, or that it does not.
    pub fn set(&mut self, checks: &LocalChecks, detail: Option<String>) {
        let since = self.since.unwrap_or_else(Instant::now);
        self.since = detail.is_some().then_some(since);

        let has_lasted = since.elapsed() >= self.grace || checks.is_set(self.condition);
        checks.set(self.condition, detail.filter(|_| has_lasted));
    }

    /// Returns the time for which the condition has held without a break.
    pub(super) fn duration(&self) -> Duration {
        self.since.map(|since| since.elapsed()).unwrap_or_default()
    }

    /// Records that the condition cannot be evaluated now. If it is raised, it stays so. Otherwise its grace period starts over.
    pub const fn interrupt(&mut self) {
        self.since = None;
    }
}
