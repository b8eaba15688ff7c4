//! Reduces a long scenario with a difference to a short one that still shows it.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use crate::{
    runner::{Difference, ScenarioRunner, StepOutcome},
    step::Step,
    suite::Finding,
};

/// Time limit for minimization.
const TIME_LIMIT: Duration = Duration::from_secs(120);

/// Runs `steps` on fresh servers. Returns the index and description of the first difference.
async fn reproduce(steps: &[Step], small_quota: bool) -> Option<(usize, Difference)> {
    let mut runner = ScenarioRunner::start(small_quota).await;
    for (index, step) in steps.iter().enumerate() {
        match runner.step(step).await {
            Ok(StepOutcome::Continue) => {}
            Ok(StepOutcome::Diverged) => return None,
            Err(difference) => return Some((index, difference)),
        }
    }
    None
}

/// Removes steps for as long as the difference still reproduces, and returns a report.
pub(crate) async fn minimize(mut finding: Finding) -> String {
    let deadline = Instant::now() + TIME_LIMIT;
    let kind = finding.steps.last().map(Step::kind).unwrap_or_default();
    let mut chunk_len = finding.steps.len().div_ceil(2);
    let mut should_continue = reproduce(&finding.steps, finding.small_quota)
        .await
        .is_some();
    let reproducible = should_continue;

    while should_continue && chunk_len > 0 && Instant::now() < deadline {
        let mut index = 0;
        while index < finding.steps.len() && Instant::now() < deadline {
            let end = (index + chunk_len).min(finding.steps.len());
            let mut fewer = finding.steps.clone();
            fewer.drain(index..end);
            match reproduce(&fewer, finding.small_quota).await {
                // Ignore a difference in another kind of step: it is probably unrelated.
                Some((last, difference)) if fewer[last].kind() == kind => {
                    fewer.truncate(last + 1);
                    finding.steps = fewer;
                    finding.difference = difference;
                }
                _ => index = end,
            }
        }

        should_continue = chunk_len > 1;
        chunk_len = chunk_len.div_ceil(2).min(chunk_len - 1);
    }

    format_report(&finding, reproducible)
}

fn format_report(finding: &Finding, reproducible: bool) -> String {
    const LAST: usize = 60;

    let mut text = format!("seed {}", finding.seed);
    if finding.small_quota {
        text.push_str(", with a small quota");
    }

    if !reproducible {
        text.push_str(" (not reproduced on a second run)");
    }

    let skipped = finding.steps.len().saturating_sub(LAST);
    if skipped > 0 {
        let _infallible = write!(text, ", after {skipped} steps");
    }

    for step in &finding.steps[skipped..] {
        let _infallible = write!(text, "\n  {step}");
    }
    text + "\n" + &finding.difference
}
