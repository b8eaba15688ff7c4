//! Decides which outcomes are faults.

use std::collections::BTreeMap;
use std::fs;

use kvorum_tests::process::repo_path;

use super::clients::Outcome;
use super::run::{CallRecord, Report};
use super::work::{Call, STALL};

/// How the two libraries report a connection that the server has ended. A reset of one stream is not among them.
const CONNECTION_ERRORS: &[&str] = &[
    "error reading from server",
    "transport is closing",
    "BrokenPipe",
    "ConnectionReset",
    "UnexpectedEof",
    "connection closed",
    "bytes remaining on stream",
];

/// Part of the only error of a limit after which a write has been applied.
const APPLIED: &str = "was applied";

/// The failures that a server may add to those of etcd.
pub(super) struct Allowed {
    /// Parts of the errors of limits.
    limits: Vec<String>,
    may_end_paused_connections: bool,
}

impl Allowed {
    pub(super) const NOTHING: Self = Self {
        limits: Vec::new(),
        may_end_paused_connections: false,
    };

    /// Allows the errors that the manual lists for limits that `memory-limit` raises, and the rule for slow clients. Every
    /// link that is not paused exceeds the rate of that rule.
    pub(super) fn with_little_memory() -> Self {
        let page = fs::read_to_string(repo_path("assets/manual/limits.md")).expect("it exists");
        let rows = page.lines().filter(|line| line.contains("`memory-limit`"));
        let errors = rows.filter_map(|row| row.strip_prefix('|')?.split('|').nth(1));
        let quoted = errors.flat_map(|cell| cell.split('`').skip(1).step_by(2));

        // A single word is a code, which any error may have.
        let texts = quoted.filter(|part| part.contains(' '));
        let limits: Vec<_> = texts.map(str::to_owned).collect();
        assert!(!limits.is_empty(), "the second column has the errors");
        Self {
            limits,
            may_end_paused_connections: true,
        }
    }

    fn is_limit(&self, error: &str) -> bool {
        self.limits.iter().any(|part| error.contains(part))
    }

    fn fault_of_outcome(&self, call: &Call, outcome: &Outcome, is_paused: bool) -> Option<String> {
        match outcome {
            Ok(values) if *values == (call.count, call.count * call.bytes) => None,
            Ok((count, _)) => Some(format!("returned {count} of {} values", call.count)),
            Err(error) => {
                let has_ended = CONNECTION_ERRORS.iter().any(|part| error.contains(part));
                let is_by_rule = self.may_end_paused_connections && is_paused && has_ended;
                (!is_by_rule && !self.is_limit(error)).then(|| format!("failed: {error}"))
            }
        }
    }

    fn fault_of_write(&self, record: &CallRecord<'_>) -> Option<String> {
        let applied = record.applied?;
        let expected = match &record.outcome {
            Ok(_) => 1..=1,
            Err(error) if error.contains(APPLIED) => 1..=1,
            Err(error) if self.is_limit(error) => 0..=0,
            Err(_) => 0..=1,
        };
        let outcome = record.outcome.as_ref().map(drop);
        (!expected.contains(&applied)).then(|| format!("applied {applied} times: {outcome:?}"))
    }

    /// Returns the faults in a report, each with its number of occurrences.
    pub(super) fn faults(&self, report: &Report<'_>, etcd: &Report<'_>) -> BTreeMap<String, usize> {
        let mut faults = Vec::new();
        for (record, reference) in report.calls.iter().zip(&etcd.calls) {
            let is_paused = record.round.pause.is_some();
            let is_excused = record.outcome.is_err() && reference.outcome.is_err();
            let of_outcome = self.fault_of_outcome(record.call, &record.outcome, is_paused);
            let found = of_outcome.filter(|_| !is_excused).into_iter();
            let found = found.chain(self.fault_of_write(record));
            faults.extend(found.map(|fault| format!("{}: {fault}", label(record))));
        }

        for healthy in &report.healthy {
            let (call, outcomes) = (&healthy.call, healthy.outcomes.iter());
            let found = outcomes.filter_map(|outcome| self.fault_of_outcome(call, outcome, false));

            // A client that had to wait for the stalled ones would wait twice as long.
            let wait = healthy.longest_wait;
            let found = found.chain((wait > STALL / 2).then(|| format!("waited {wait:.0?}")));
            faults.extend(found.map(|fault| format!("healthy client of {}: {fault}", call.key)));
        }

        count(faults)
    }
}

/// Returns all errors of the scripts, allowed or not, each with its number of occurrences.
pub(super) fn errors(report: &Report<'_>) -> BTreeMap<String, usize> {
    count(report.calls.iter().filter_map(|record| {
        let error = record.outcome.as_ref().err()?;
        Some(format!("{}: {error}", label(record)))
    }))
}

fn label(record: &CallRecord<'_>) -> String {
    let (library, kind) = (record.library, record.call.kind);
    format!("{library:?}, {}, {kind:?}", record.round.name)
}

/// Counts texts by their start, which leaves out the metadata of a status.
fn count(texts: impl IntoIterator<Item = String>) -> BTreeMap<String, usize> {
    const CHARS_MAX: usize = 280;

    let mut counts = BTreeMap::new();
    for text in texts {
        let start = text.chars().take(CHARS_MAX).collect();
        *counts.entry(start).or_default() += 1;
    }
    counts
}
