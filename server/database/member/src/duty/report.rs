//! Reports the failures of one duty: in the log when they begin and end, and as a health check while they last.

use std::time::Duration;

use kvorum_telemetry::{Condition, LocalChecks};
use tracing::{info, warn};

use super::failure::Failure;
use super::lasting::LastingCondition;

/// Time from which a transient failure is logged. Shorter ones are part of every start and every election.
const NOTABLE_DELAY: Duration = Duration::from_secs(3);

/// What the log says about the failures since the last success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Logged {
    Nothing,
    Delay,
    Error,
}

pub(super) struct FailureReport {
    task: &'static str,
    condition: LastingCondition,
    logged: Logged,
}

impl FailureReport {
    pub(super) const fn new(task: &'static str, condition: Condition, grace: Duration) -> Self {
        Self {
            task,
            condition: LastingCondition::new(condition.of(task), grace),
            logged: Logged::Nothing,
        }
    }

    /// Records the result of a step. `describe` turns a cause into the detail of the health check.
    pub(super) fn observe(
        &mut self,
        checks: &LocalChecks,
        result: &Result<(), Failure>,
        describe: &dyn Fn(&str) -> String,
    ) {
        match result {
            Ok(()) => self.condition.set(checks, None),
            Err(Failure::Postponed) => self.condition.interrupt(),
            Err(Failure::Transient(cause) | Failure::Error(cause)) => {
                self.condition.set(checks, Some(describe(cause)));
            }
        }
        self.log(result);
    }

    fn log(&mut self, result: &Result<(), Failure>) {
        let task = self.task;
        let is_notable = self.condition.duration() >= NOTABLE_DELAY;
        match result {
            Ok(()) if self.logged != Logged::Nothing => {
                info!(task, "background task has recovered");
                self.logged = Logged::Nothing;
            }
            Err(Failure::Transient(reason)) if is_notable && self.logged == Logged::Nothing => {
                info!(task, reason, "background task is delayed; retrying");
                self.logged = Logged::Delay;
            }
            Err(Failure::Error(error)) if self.logged != Logged::Error => {
                warn!(task, error, "background task failed; retrying");
                self.logged = Logged::Error;
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::health::{CheckName, CheckSeverity};
    use tokio::time::advance;

    use super::*;

    const GRACE: Duration = Duration::from_secs(60);
    const FAILING: Condition =
        Condition::new(CheckName::BackgroundTask, CheckSeverity::Warning, "");

    fn fail(report: &mut FailureReport, checks: &LocalChecks, cause: &str) {
        report.observe(checks, &Err(Failure::error(cause)), &str::to_owned);
    }

    fn details(checks: &LocalChecks) -> Vec<String> {
        let failing = checks.failing().into_iter();
        failing.map(|check| check.detail).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn each_duty_raises_and_clears_its_own_lasting_failure() {
        let checks = LocalChecks::default();
        let mut first = FailureReport::new("first", FAILING, GRACE);
        let mut second = FailureReport::new("second", FAILING, GRACE);

        fail(&mut first, &checks, "a");
        fail(&mut second, &checks, "b");
        assert!(details(&checks).is_empty());

        advance(GRACE).await;
        fail(&mut first, &checks, "a");
        fail(&mut second, &checks, "b");
        assert_eq!(details(&checks), ["a", "b"]);

        first.observe(&checks, &Ok(()), &str::to_owned);
        assert_eq!(details(&checks), ["b"]);
    }

    #[tokio::test(start_paused = true)]
    async fn outage_neither_raises_nor_clears_the_condition() {
        let checks = LocalChecks::default();
        let mut report = FailureReport::new("task", FAILING, GRACE);

        fail(&mut report, &checks, "before the outage");
        advance(GRACE).await;
        report.observe(&checks, &Err(Failure::Postponed), &str::to_owned);
        fail(&mut report, &checks, "after the outage");
        assert!(details(&checks).is_empty());

        advance(GRACE).await;
        fail(&mut report, &checks, "lasting");
        report.observe(&checks, &Err(Failure::Postponed), &str::to_owned);
        assert_eq!(details(&checks), ["lasting"]);

        fail(&mut report, &checks, "still lasting");
        assert_eq!(details(&checks), ["still lasting"]);
    }
}
