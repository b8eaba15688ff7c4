//! Background work of a member. A [`Duty`] says what to do, and [`run`] decides when, and whom to notify of a failure.
//!
//! The runner takes a step, waits for the duty's interval or an earlier wakeup, and repeats. It logs the first failure and the
//! recovery, and raises a health check while a failure lasts. A step whose attempts have a cost guards them with a [`Backoff`].

mod backoff;
mod failure;
mod lasting;
mod report;

use std::future::pending;
use std::time::Duration;

use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_telemetry::Condition;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::handle::MemberHandle;
use report::FailureReport;

pub use backoff::Backoff;
pub use failure::Failure;
pub use lasting::LastingCondition;

/// Longest pause after a postponed step, and after a failed one.
const POSTPONED_PAUSE_MAX: Duration = Duration::from_secs(1);
const FAILED_PAUSE_MAX: Duration = Duration::from_mins(1);

/// State of the member in which a duty takes steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// Any state.
    Nothing,
    /// The member has caught up with a leader since its start. Until then, its replicated state may be outdated.
    Ready,
    /// The member is ready, and leads.
    Leader,
}

/// Work that a member repeats for as long as it runs.
pub trait Duty: Send + 'static {
    /// What the duty does, such as "record outages". It completes "Failed to", and identifies the duty in the log.
    const NAME: &'static str;
    /// Pause between two steps. With `Duration::MAX`, only [`woken`](Self::woken) ends it.
    const INTERVAL: Duration;
    const NEEDS: Needs;
    /// Whether a pause also precedes the first step.
    const PAUSES_FIRST: bool = false;
    /// Raised once the steps have failed for [`GRACE`](Self::GRACE).
    const FAILS_AS: Condition = failing(CheckSeverity::Warning);
    const GRACE: Duration = Duration::from_mins(1);

    /// Does what is due now.
    fn step(&mut self, member: &MemberHandle) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Returns the next pause, for a duty whose pauses vary.
    fn interval(&self) -> Duration {
        Self::INTERVAL
    }

    /// Completes when a step is due before the end of the pause.
    fn woken(&mut self, _member: &MemberHandle) -> impl Future<Output = ()> + Send {
        pending()
    }

    /// Returns the detail of the health check.
    fn describe(member: &MemberHandle, cause: &str) -> String {
        let (duty, name) = (Self::NAME, &member.identity().name);
        format!("Failed to {duty} on {name}: {cause}. kvorum retries automatically.")
    }
}

/// Returns the condition of a duty that has no health check of its own.
#[must_use]
pub const fn failing(severity: CheckSeverity) -> Condition {
    let title = "Background task failing";
    Condition::new(CheckName::BackgroundTask, severity, title).with_link("View log", "/logs")
}

/// Runs a duty until the member stops.
pub async fn run<D: Duty>(member: MemberHandle, mut duty: D) {
    let mut report = FailureReport::new(D::NAME, D::FAILS_AS, D::GRACE);
    if D::NEEDS != Needs::Nothing {
        member.ready().await;
    }
    if D::PAUSES_FIRST {
        let _ = timeout(duty.interval(), duty.woken(&member)).await;
    }

    while !member.shared.is_stopping() {
        let result = if D::NEEDS == Needs::Leader && !member.is_leader() {
            Ok(())
        } else {
            duty.step(&member).await
        };

        // Other checks report an outage, and no duty can get past it.
        let result = match result {
            Err(Failure::Transient(_)) if member.leader() == 0 => Err(Failure::Postponed),
            result => result,
        };
        let describe = |cause: &str| D::describe(&member, cause);
        report.observe(member.local_checks(), &result, &describe);

        let pause = pause_after(&result, duty.interval());
        let _ = timeout(pause, duty.woken(&member)).await;
    }
}

fn pause_after(result: &Result<(), Failure>, interval: Duration) -> Duration {
    match result {
        Ok(()) => interval,
        Err(Failure::Postponed) => interval.min(POSTPONED_PAUSE_MAX),
        Err(_) => interval.min(FAILED_PAUSE_MAX),
    }
}

/// Waits for a new value, for use in [`Duty::woken`]. Never completes once the sender is gone.
pub async fn changed<T>(receiver: &mut watch::Receiver<T>) {
    if receiver.changed().await.is_err() {
        pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duty_that_only_waits_for_events_is_retried() {
        let failed = Err(Failure::error("no disk"));
        assert_eq!(pause_after(&Ok(()), Duration::MAX), Duration::MAX);
        assert_eq!(pause_after(&failed, Duration::MAX), FAILED_PAUSE_MAX);

        let postponed = pause_after(&Err(Failure::Postponed), Duration::MAX);
        assert_eq!(postponed, POSTPONED_PAUSE_MAX);
    }
}
