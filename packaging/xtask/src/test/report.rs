//! What `cargo xtask test` prints: progress, each failure at once, and a summary of what failed or did not run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::runner::Outcome;
use crate::workspace::write;

/// The skips that are no failure with `--no-skips`.
const ALLOWED_SKIPS: &str = include_str!("../../../../tests/allowed-skips.txt");

const PROGRESS_INTERVAL: Duration = Duration::from_secs(20);

/// A test of the fast tier should take at most 10 s. Its neighbors can double that, so only longer ones are reported.
const OUTGROWN: Duration = Duration::from_secs(20);

/// Lines that are shown from the end of a failed test's output.
const SHOWN_LINES: usize = 200;

/// The results of one call of `cargo xtask test`.
#[derive(Debug)]
pub(super) struct Report {
    outcomes: Vec<Outcome>,
    /// Checks other than tests that did not run, as `NAME: reason`.
    skipped_checks: Vec<String>,
    last_progress: Instant,
}

impl Report {
    pub(super) fn new() -> Self {
        Self {
            outcomes: Vec::new(),
            skipped_checks: Vec::new(),
            last_progress: Instant::now(),
        }
    }

    pub(super) fn add(&mut self, outcome: Outcome) {
        if let Some(failure) = &outcome.failure {
            let seconds = outcome.duration.as_secs();
            let (label, cause) = (&outcome.label, &failure.cause);
            eprintln!("\nFAILED {label} after {seconds} s ({cause})");
            eprintln!("{}\n", end_of(&failure.log));
        }
        self.outcomes.push(outcome);

        if self.last_progress.elapsed() >= PROGRESS_INTERVAL {
            self.last_progress = Instant::now();
            eprintln!("so far: {}", self.counts());
        }
    }

    /// Records that a check other than a test could not run for lack of `name`.
    pub(super) fn skip(&mut self, name: &str, reason: &str) {
        self.skipped_checks.push(format!("{name}: {reason}"));
    }

    /// Writes one line per test, the slowest first.
    pub(super) fn save(&mut self, path: &Path) -> Result<()> {
        self.outcomes.sort_by_key(|outcome| outcome.duration);

        let mut text = String::new();
        for outcome in self.outcomes.iter().rev() {
            let result = match &outcome.failure {
                Some(failure) => format!("FAILED: {}", failure.cause),
                None if outcome.skips.is_empty() => "passed".to_owned(),
                None => format!("skipped: {}", outcome.skips.join("; ")),
            };
            let seconds = outcome.duration.as_secs_f64();
            writeln!(text, "{seconds:7.2} s  {}  {result}", outcome.label)?;
        }
        write(path, text)
    }

    /// Prints the tests that have passed, but took too long for the fast tier.
    pub(super) fn list_outgrown(&self) {
        let mut outgrown = self.outgrown().peekable();
        if outgrown.peek().is_some() {
            eprintln!(
                "\nToo long for the fast tier, unless this host is busy; see tests/README.md:"
            );
        }
        for outcome in outgrown {
            eprintln!("  {} s  {}", outcome.duration.as_secs(), outcome.label);
        }
    }

    fn outgrown(&self) -> impl Iterator<Item = &Outcome> {
        let outcomes = self.outcomes.iter();
        outcomes.filter(|outcome| outcome.failure.is_none() && outcome.duration > OUTGROWN)
    }

    /// Prints the failures, the skips and the counts.
    pub(super) fn summarize(&self) {
        for outcome in &self.outcomes {
            if let Some(failure) = &outcome.failure {
                eprintln!("FAILED  {}: {}", outcome.label, failure.log.display());
            }
        }

        let skips = self.skips_by_reason();
        if !skips.is_empty() {
            eprintln!("\nSkipped in whole or in part, with the number of tests:");
            for (reason, names) in skips {
                let names = names
                    .iter()
                    .map(|(name, tests)| format!("{name} ({tests})"));
                eprintln!("  {reason}: {}", names.collect::<Vec<_>>().join(", "));
            }
            eprintln!("To install the tools that are missing, run `cargo xtask tools`.");
        }

        eprintln!("\n{}", self.counts());
    }

    /// Returns the number of different tests that have run.
    pub(super) fn distinct_tests(&self) -> usize {
        let labels = self.outcomes.iter().map(|outcome| &outcome.label);
        BTreeSet::from_iter(labels).len()
    }

    /// Returns the number of failed tests.
    pub(super) fn failed(&self) -> usize {
        let outcomes = self.outcomes.iter();
        outcomes.filter(|outcome| outcome.failure.is_some()).count()
    }

    /// Fails if anything was skipped that `tests/allowed-skips.txt` does not list.
    pub(super) fn deny_skips(&self) -> Result<()> {
        let allowed: Vec<&str> = ALLOWED_SKIPS.lines().map(|line| split(line).0).collect();
        let mut denied: BTreeSet<&str> = self.skips().map(|(name, _)| name).collect();
        denied.retain(|name| !allowed.contains(name));

        let denied = Vec::from_iter(denied);
        ensure!(
            denied.is_empty(),
            "skipped for lack of: {}",
            denied.join(", ")
        );
        Ok(())
    }

    fn counts(&self) -> String {
        let has_passed = |outcome: &&Outcome| outcome.failure.is_none() && outcome.skips.is_empty();
        let passed = self.outcomes.iter().filter(has_passed).count();
        let failed = self.failed();
        let skipped = self.outcomes.len() - passed - failed;

        format!("{passed} passed, {failed} failed, {skipped} skipped")
    }

    /// Returns the name and the reason of each skip, once per test.
    fn skips(&self) -> impl Iterator<Item = (&str, &str)> {
        let of_tests = self
            .outcomes
            .iter()
            .flat_map(|outcome| BTreeSet::from_iter(&outcome.skips));
        of_tests.chain(&self.skipped_checks).map(|skip| split(skip))
    }

    fn skips_by_reason(&self) -> BTreeMap<&str, BTreeMap<&str, usize>> {
        let mut groups: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for (name, reason) in self.skips() {
            *groups.entry(reason).or_default().entry(name).or_default() += 1;
        }
        groups
    }
}

/// Splits `NAME: reason`.
fn split(skip: &str) -> (&str, &str) {
    skip.split_once(": ").unwrap_or((skip, "no reason given"))
}

fn end_of(log: &Path) -> String {
    let text = match fs::read(log) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) => return format!("failed to read {}: {error}", log.display()),
    };

    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(SHOWN_LINES)..].join("\n")
}

#[cfg(test)]
mod tests {
    use super::super::runner::Failure;
    use super::*;

    fn outcome(skips: &[&str]) -> Outcome {
        Outcome {
            label: "it test".to_owned(),
            duration: Duration::ZERO,
            failure: None,
            skips: skips.iter().map(|skip| (*skip).to_owned()).collect(),
        }
    }

    #[test]
    fn long_test_is_listed_and_passes() {
        let mut report = Report::new();
        report.add(outcome(&[]));
        report.add(Outcome {
            duration: 2 * OUTGROWN,
            ..outcome(&[])
        });

        assert_eq!(report.outgrown().count(), 1);
        assert_eq!(report.counts(), "2 passed, 0 failed, 0 skipped");
    }

    #[test]
    fn skipped_test_does_not_count_as_passed() {
        let mut report = Report::new();
        report.add(outcome(&[]));
        report.skip("advisories", "no network");
        report.deny_skips().expect("this skip is allowed");

        report.add(outcome(&["age: not installed", "age: not installed"]));
        report.deny_skips().expect_err("this skip is not allowed");
        assert_eq!(report.counts(), "1 passed, 0 failed, 1 skipped");
        assert_eq!(report.skips_by_reason()["not installed"]["age"], 1);

        let failure = Some(Failure {
            cause: "timed out".to_owned(),
            log: "/dev/null".into(),
        });
        report.add(Outcome {
            failure,
            ..outcome(&[])
        });
        assert_eq!(report.counts(), "1 passed, 1 failed, 1 skipped");
    }
}
