//! Latency histograms with enough resolution for percentiles.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use kvorum_admin_api::LatencyQuantiles;

/// Buckets per doubling, as a power of two.
const FINE_BITS: u32 = 3;
const BUCKETS: usize = 40 << FINE_BITS;
/// Number of buckets in `LatencyCounts::by_doubling`, and the upper bound of the first.
pub(crate) const DOUBLINGS: usize = 16;
const FIRST_DOUBLING_NS: f64 = 64_000.0;

/// Concurrent histogram with log-linear nanosecond buckets, eight per doubling.
#[derive(Debug)]
pub(crate) struct LatencyHistogram {
    buckets: [AtomicU32; BUCKETS],
}

impl Default for LatencyHistogram {
    fn default() -> Self {
        Self {
            buckets: [const { AtomicU32::new(0) }; BUCKETS],
        }
    }
}

/// Returns the bucket of a latency in nanoseconds.
pub(crate) fn bucket(ns: u64) -> usize {
    let ns = ns.max(1 << FINE_BITS);
    let exponent = ns.ilog2();
    let fine = (ns >> (exponent - FINE_BITS)) & ((1 << FINE_BITS) - 1);
    (((exponent - FINE_BITS) as usize) << FINE_BITS) + usize::try_from(fine).unwrap_or(0)
}

/// Returns the upper bound of a bucket in nanoseconds.
pub(crate) fn upper(bucket: usize) -> f64 {
    let exponent = (bucket >> FINE_BITS) as f64;
    let fine = (bucket & ((1 << FINE_BITS) - 1)) as f64;
    (8.0 + fine + 1.0) * exponent.exp2()
}

impl LatencyHistogram {
    pub(crate) fn record(&self, elapsed: Duration) {
        let ns = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
        if let Some(b) = self.buckets.get(bucket(ns).min(BUCKETS - 1)) {
            b.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the latencies recorded since the last call.
    pub(crate) fn take(&self) -> LatencyCounts {
        let buckets = self.buckets.iter();
        LatencyCounts(buckets.map(|b| b.swap(0, Ordering::Relaxed)).collect())
    }
}

/// Latencies of an interval.
#[derive(Clone, Debug, Default)]
pub(crate) struct LatencyCounts(Vec<u32>);

impl LatencyCounts {
    /// Adds the latencies of another interval.
    pub(crate) fn add(&mut self, other: &Self) {
        self.0.resize(BUCKETS, 0);
        for (sum, count) in self.0.iter_mut().zip(&other.0) {
            *sum = sum.saturating_add(*count);
        }
    }

    /// Returns the quantiles, or `None` if there are no samples.
    pub(crate) fn quantiles(&self) -> Option<LatencyQuantiles> {
        let total: u64 = self.0.iter().copied().map(u64::from).sum();
        let quantile = |q: f64| {
            let rank = ((total as f64 * q).ceil() as u64).max(1);
            let mut seen = 0;
            let at = self.0.iter().position(|count| {
                seen += u64::from(*count);
                seen >= rank
            });
            at.map(|bucket| upper(bucket) / 1e6)
        };
        Some(LatencyQuantiles {
            p50_ms: quantile(0.5)?,
            p99_ms: quantile(0.99)?,
        })
    }

    /// Returns the sample counts up to 64 µs, 128 µs and so on. The last bucket also counts all longer samples.
    pub(crate) fn by_doubling(&self) -> [u32; DOUBLINGS] {
        let mut counts = [0u32; DOUBLINGS];
        for (bucket, count) in self.0.iter().enumerate() {
            let doubling = (upper(bucket) / FIRST_DOUBLING_NS).log2().ceil().max(0.0) as usize;
            if let Some(total) = counts.get_mut(doubling.min(DOUBLINGS - 1)) {
                *total = total.saturating_add(*count);
            }
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_accurate_to_one_bucket() {
        let histogram = LatencyHistogram::default();
        for us in 1..=1000 {
            histogram.record(Duration::from_micros(us));
        }

        let mut counts = LatencyCounts::default();
        counts.add(&histogram.take());
        counts.add(&histogram.take());
        let latency = counts.quantiles().expect("there were some");
        assert!((0.5..0.5 * 1.13).contains(&latency.p50_ms), "{latency:?}");
        assert!((0.99..0.99 * 1.13).contains(&latency.p99_ms), "{latency:?}");
        assert_eq!(histogram.take().quantiles(), None);

        let doublings = counts.by_doubling();
        assert_eq!(doublings.iter().sum::<u32>(), 1000);
        assert!(doublings[0].abs_diff(64) <= 8, "{doublings:?}");
        assert!(doublings[1].abs_diff(64) <= 16, "{doublings:?}");
    }
}
