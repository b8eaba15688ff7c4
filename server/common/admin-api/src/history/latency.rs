//! Latency over several points of the history. Quantiles cannot be averaged, so this sums the points' histograms.

use std::f64::consts::SQRT_2;

use super::{HistoryPoint, LatencyQuantiles};

/// Upper bound of the first bucket of a histogram, in milliseconds. Each following bound doubles.
const FIRST_BUCKET_MS: f64 = 0.064;
/// Index of the bucket that holds all slower samples.
const LAST_BUCKET: usize = 15;
/// Share of the samples that count as the p99 where only the median and the p99 are known. It errs toward slow.
const SLOW_FRACTION: f64 = 0.1;

/// One of the latencies of a [`HistoryPoint`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Latency {
    /// Writes, from arrival to response.
    Commit,
    /// Writes to the Raft log.
    Fsync,
    /// Reads, from arrival to response.
    Read,
    /// First stage of a commit: until it is passed to the log.
    Waiting,
    /// Second stage: until it is durable on this member.
    LogSync,
    /// Third stage: until it is durable on a majority.
    Replication,
    /// Last stage: until it is applied.
    Apply,
}

impl Latency {
    /// Returns the index of the histogram bucket that holds a latency in milliseconds.
    #[must_use]
    pub fn bucket(ms: f64) -> usize {
        (0..LAST_BUCKET)
            .find(|bucket| ms <= upper_ms(*bucket))
            .unwrap_or(LAST_BUCKET)
    }

    /// Returns `true` for a part of [`Self::Commit`].
    #[must_use]
    pub const fn is_stage(self) -> bool {
        matches!(
            self,
            Self::Waiting | Self::LogSync | Self::Replication | Self::Apply
        )
    }

    /// Returns the number of samples in a point that covers `step_s` seconds.
    #[must_use]
    pub fn samples(self, point: &HistoryPoint, step_s: u64) -> f64 {
        let counts = self.counts(point);
        let per_s = match self {
            Self::Commit => point.puts_per_s,
            Self::Read => point.requests.range,
            _ => point.syncs_per_s,
        };

        if self.quantiles(point).is_none() {
            0.0
        } else if !counts.is_empty() {
            counts.iter().copied().map(f64::from).sum()
        } else if per_s > 0.0 {
            per_s * step_s as f64
        } else {
            1.0
        }
    }

    /// Returns the quantiles of all samples in `points`, which cover `step_s` seconds each; `None` without samples.
    ///
    /// The result is accurate to one bucket if the points have a histogram. Otherwise it is an estimate from their
    /// quantiles and rates.
    #[must_use]
    pub fn over<'a>(
        self,
        points: impl IntoIterator<Item = &'a HistoryPoint>,
        step_s: u64,
    ) -> Option<LatencyQuantiles> {
        let mut sum = Distribution::default();
        for point in points {
            let samples = self.samples(point, step_s);
            if let Some(quantiles) = self.quantiles(point).filter(|_| samples > 0.0) {
                sum.add_point(quantiles, self.counts(point), samples);
            }
        }

        sum.quantiles()
    }

    pub(crate) const fn quantiles(self, point: &HistoryPoint) -> Option<LatencyQuantiles> {
        match self {
            Self::Commit => point.commit,
            Self::Fsync => point.sync,
            Self::Read => point.read,
            Self::Waiting => point.stages.waiting,
            Self::LogSync => point.stages.log_sync,
            Self::Replication => point.stages.replication,
            Self::Apply => point.stages.apply,
        }
    }

    /// Returns the histogram; empty if the point has none.
    fn counts(self, point: &HistoryPoint) -> &[u32] {
        match self {
            Self::Commit => &point.commit_counts,
            Self::Fsync => &point.sync_counts,
            _ => &[],
        }
    }
}

fn upper_ms(bucket: usize) -> f64 {
    (0..bucket).fold(FIRST_BUCKET_MS, |ms, _| ms * 2.0)
}

/// Samples of several points.
#[derive(Default)]
struct Distribution {
    /// Latencies in milliseconds, fastest first, each with its number of samples.
    samples: Vec<(f64, f64)>,
    points: usize,
    /// Quantiles of the point with the highest p99.
    slowest: LatencyQuantiles,
}

impl Distribution {
    fn add_point(&mut self, quantiles: LatencyQuantiles, counts: &[u32], samples: f64) {
        self.points += 1;
        if quantiles.p99_ms >= self.slowest.p99_ms {
            self.slowest = quantiles;
        }

        if counts.is_empty() {
            self.add_estimate(quantiles, samples);
        }

        // A bucket spans a factor of two, but the point's own quantiles locate two of its samples within 13 %.
        let median_bucket = Latency::bucket(quantiles.p50_ms);
        let p99_bucket = Latency::bucket(quantiles.p99_ms);
        for (bucket, count) in counts.iter().enumerate().filter(|(_, count)| **count > 0) {
            let count = f64::from(*count);
            match (bucket == median_bucket, bucket == p99_bucket) {
                (true, true) => self.add_estimate(quantiles, count),
                (true, false) => self.add(quantiles.p50_ms, count),
                (false, true) => self.add(quantiles.p99_ms, count),
                (false, false) => self.add(upper_ms(bucket) / SQRT_2, count),
            }
        }
    }

    /// Divides samples between the two quantiles. The p99 is a sample itself, so at least one is that slow.
    fn add_estimate(&mut self, quantiles: LatencyQuantiles, samples: f64) {
        let slow = f64::max(samples * SLOW_FRACTION, f64::min(samples / 2.0, 1.0));
        self.add(quantiles.p50_ms, samples - slow);
        self.add(quantiles.p99_ms, slow);
    }

    fn add(&mut self, ms: f64, samples: f64) {
        let index = self.samples.partition_point(|(known_ms, _)| *known_ms < ms);
        match self.samples.get_mut(index) {
            Some((known_ms, sum)) if *known_ms <= ms => *sum += samples,
            _ => self.samples.insert(index, (ms, samples)),
        }
    }

    fn quantiles(&self) -> Option<LatencyQuantiles> {
        if self.points == 1 {
            return Some(self.slowest);
        }

        let total: f64 = self.samples.iter().map(|(_, samples)| samples).sum();
        let quantile = |share: f64| {
            // Allows for floating-point error where the rank is the last sample of a latency.
            let rank = total * share * 0.999_999;
            let mut seen = 0.0_f64;
            let (ms, _) = self.samples.iter().find(|(_, samples)| {
                seen += samples;
                seen >= rank
            })?;

            // The p99 of the whole cannot exceed that of every part, but the stored counts are rounded.
            Some(f64::min(*ms, self.slowest.p99_ms))
        };
        Some(LatencyQuantiles {
            p50_ms: quantile(0.5)?,
            p99_ms: quantile(0.99)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a point with `fast` writes of 3 ms and `slow` ones of 800 ms.
    fn writes(fast: u32, slow: u32) -> HistoryPoint {
        let mut commit_counts = vec![0; LAST_BUCKET + 1];
        commit_counts[Latency::bucket(3.0)] = fast;
        commit_counts[Latency::bucket(800.0)] = slow;

        let quantile = |percent: u32| {
            if fast * 100 >= (fast + slow) * percent {
                3.0
            } else {
                800.0
            }
        };
        HistoryPoint {
            commit: Some(LatencyQuantiles {
                p50_ms: quantile(50),
                p99_ms: quantile(99),
            }),
            commit_counts,
            ..HistoryPoint::default()
        }
    }

    fn over(latency: Latency, points: &[HistoryPoint]) -> Option<(f64, f64)> {
        let quantiles = latency.over(points, 1)?;
        Some((quantiles.p50_ms, quantiles.p99_ms))
    }

    #[test]
    fn every_sixth_write_determines_the_p99() {
        let mut points = vec![writes(1, 0); 5];
        points.push(writes(0, 1));
        assert_eq!(over(Latency::Commit, &points), Some((3.0, 800.0)));
    }

    #[test]
    fn points_weigh_by_their_samples() {
        let busy_and_fast = [writes(1000, 0), writes(0, 1), writes(0, 1)];
        assert_eq!(over(Latency::Commit, &busy_and_fast), Some((3.0, 3.0)));

        let busy_and_slow = [writes(0, 1000), writes(1, 0), writes(1, 0)];
        assert_eq!(over(Latency::Commit, &busy_and_slow), Some((800.0, 800.0)));
    }

    #[test]
    fn counts_slow_samples_that_no_quantile_shows() {
        let points = [writes(9910, 90), writes(0, 100)];
        let (_, p99_ms) = over(Latency::Commit, &points).expect("there were writes");
        assert_eq!(Latency::bucket(p99_ms), Latency::bucket(800.0));
    }

    #[test]
    fn estimates_from_the_rates_without_a_histogram() {
        let reads = |per_s, p50_ms, p99_ms| {
            let mut point = HistoryPoint {
                read: Some(LatencyQuantiles { p50_ms, p99_ms }),
                ..HistoryPoint::default()
            };
            point.requests.range = per_s;
            point
        };

        let outlier = [reads(1000.0, 1.0, 2.0), reads(1.0, 900.0, 900.0)];
        assert_eq!(over(Latency::Read, &outlier), Some((1.0, 2.0)));

        let quiet = [reads(2.0, 1.0, 900.0), reads(2.0, 1.0, 2.0)];
        assert_eq!(over(Latency::Read, &quiet), Some((1.0, 900.0)));
    }

    #[test]
    fn latency_is_missing_without_samples() {
        assert_eq!(over(Latency::Commit, &[HistoryPoint::default()]), None);
        assert_eq!(over(Latency::Fsync, &[writes(1, 0)]), None);
    }
}
