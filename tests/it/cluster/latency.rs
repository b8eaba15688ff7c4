//! Latencies of one kind of operation, and their distribution.

use std::{fmt, time::Duration};

#[derive(Clone, Debug, Default)]
pub(crate) struct LatencyStats(Vec<Duration>);

impl LatencyStats {
    pub(crate) fn add(&mut self, duration: Duration) {
        self.0.push(duration);
    }

    /// Returns the nearest-rank quantile.
    pub(crate) fn quantile(&self, fraction: f64) -> Duration {
        let mut all = self.0.clone();
        all.sort_unstable();
        let last = all.len().saturating_sub(1);
        let rank = (all.len() as f64 * fraction).ceil() as usize;
        let found = all.get(rank.saturating_sub(1).min(last));
        found.copied().unwrap_or_default()
    }
}

impl fmt::Display for LatencyStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |fraction| self.quantile(fraction).as_secs_f64();
        write!(
            f,
            "{} samples, p50 {:.3} s, p99 {:.3} s, max {:.3} s",
            self.0.len(),
            seconds(0.5),
            seconds(0.99),
            seconds(1.0)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_use_nearest_rank() {
        let mut stats = LatencyStats::default();
        assert_eq!(stats.quantile(0.99), Duration::ZERO);
        for ms in (1..=200).rev() {
            stats.add(Duration::from_millis(ms));
        }
        assert_eq!(stats.quantile(0.5), Duration::from_millis(100));
        assert_eq!(stats.quantile(0.99), Duration::from_millis(198));
        assert_eq!(stats.quantile(1.0), Duration::from_millis(200));
    }
}
