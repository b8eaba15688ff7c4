//! Statistics of a run: latencies, successful calls, errors.

use anyhow::Result;
use hdrhistogram::Histogram;

/// Histogram bounds. Latencies outside them are clamped.
const LATENCY_MIN_NS: u64 = 1_000;
const LATENCY_MAX_NS: u64 = 60_000_000_000;
const DIGITS: u8 = 3;
const ERRORS_KEPT: usize = 3;

/// Phase of a run, which determines whether calls are started and counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    WarmUp,
    Measure,
    /// Calls in flight complete; no new ones start.
    Drain,
}

pub(crate) struct CallStats {
    pub(crate) phase: Phase,
    pub(crate) operations: u64,
    pub(crate) errors: u64,
    /// The first few distinct error messages.
    pub(crate) error_messages: Vec<String>,
    latency: Histogram<u64>,
}

impl CallStats {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self {
            phase: Phase::WarmUp,
            operations: 0,
            errors: 0,
            error_messages: Vec::new(),
            latency: Histogram::new_with_bounds(LATENCY_MIN_NS, LATENCY_MAX_NS, DIGITS)?,
        })
    }

    pub(crate) fn should_continue(&self) -> bool {
        self.phase != Phase::Drain
    }

    /// Counts a success.
    pub(crate) fn record(&mut self, latency_ns: u64) {
        if self.phase == Phase::Measure {
            self.operations += 1;
            self.latency
                .saturating_record(latency_ns.max(LATENCY_MIN_NS));
        }
    }

    /// Counts a failure in any phase, including the warm-up.
    pub(crate) fn fail(&mut self, text: &str) {
        self.errors += 1;
        self.keep_message(text);
    }

    /// Adds the statistics of other clients.
    pub(crate) fn add(&mut self, other: &Self) -> Result<()> {
        self.operations += other.operations;
        self.errors += other.errors;
        for message in &other.error_messages {
            self.keep_message(message);
        }
        Ok(self.latency.add(&other.latency)?)
    }

    fn keep_message(&mut self, text: &str) {
        let is_new = self.error_messages.iter().all(|message| message != text);
        if is_new && self.error_messages.len() < ERRORS_KEPT {
            self.error_messages.push(text.to_owned());
        }
    }

    /// Returns a latency quantile in microseconds.
    pub(crate) fn latency_us(&self, quantile: f64) -> f64 {
        self.latency.value_at_quantile(quantile) as f64 / 1000.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_operations_only_while_measuring() {
        let mut stats = CallStats::new().expect("valid bounds");
        stats.record(5_000);
        stats.phase = Phase::Measure;
        for latency_us in 1..=1000 {
            stats.record(latency_us * 1000);
        }

        stats.fail("no");
        stats.phase = Phase::Drain;
        stats.record(5_000);
        stats.fail("no");
        assert_eq!((stats.operations, stats.errors), (1000, 2));
        assert_eq!(stats.error_messages, ["no"]);
        assert!((stats.latency_us(0.5) - 500.0).abs() < 1.0);
        assert!((stats.latency_us(0.999) - 999.0).abs() < 1.0);
    }
}
