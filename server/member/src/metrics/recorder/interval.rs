//! Aggregates per-second samples into the metrics of an interval.

use kvorum_console_api::{CommitStages, HistoryPoint, LatencyQuantiles};

use crate::metrics::latency::LatencyCounts;

/// Counters and latencies of one second.
#[derive(Debug, Default)]
pub(crate) struct SecondTotals {
    pub(crate) puts: u64,
    pub(crate) gets: u64,
    pub(crate) written_bytes: u64,
    pub(crate) commit: LatencyCounts,
    pub(crate) stages: CommitStages<LatencyCounts>,
    pub(crate) sync: LatencyCounts,
}

/// State at the end of an interval.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gauges {
    pub(crate) is_leader: bool,
    pub(crate) watchers: u32,
    /// Revision of the store; 0 if the member may have missed some.
    pub(crate) revision: i64,
    pub(crate) db_size: u64,
    pub(crate) db_size_in_use: u64,
    pub(crate) disk_free: u64,
    pub(crate) memory: u64,
}

/// Sum of the per-second samples in an interval.
#[derive(Debug, Default)]
pub(super) struct IntervalTotals {
    seconds: u64,
    sum: SecondTotals,
}

impl IntervalTotals {
    pub(super) fn add(&mut self, second: &SecondTotals, elapsed_s: u64) {
        let sum = &mut self.sum;
        self.seconds += elapsed_s;
        sum.puts += second.puts;
        sum.gets += second.gets;
        sum.written_bytes += second.written_bytes;

        for (sum, counts) in [
            (&mut sum.commit, &second.commit),
            (&mut sum.sync, &second.sync),
            (&mut sum.stages.waiting, &second.stages.waiting),
            (&mut sum.stages.log_sync, &second.stages.log_sync),
            (&mut sum.stages.replication, &second.stages.replication),
            (&mut sum.stages.apply, &second.stages.apply),
        ] {
            sum.add(counts);
        }
    }

    pub(super) fn finish(self, unix_s: u64, gauges: &Gauges) -> HistoryPoint {
        let sum = self.sum;
        let per_second = |total: u64| total as f64 / self.seconds.max(1) as f64;
        let commit = sum.commit.quantiles();
        HistoryPoint {
            unix_s,
            is_leader: gauges.is_leader,
            puts_per_s: per_second(sum.puts),
            gets_per_s: per_second(sum.gets),
            watchers: gauges.watchers,
            revision: gauges.revision,
            commit,
            stages: CommitStages {
                waiting: sum.stages.waiting.quantiles(),
                log_sync: sum.stages.log_sync.quantiles(),
                replication: sum.stages.replication.quantiles(),
                apply: sum.stages.apply.quantiles(),
            },
            commit_counts: match commit {
                Some(_) => sum.commit.by_doubling().into(),
                None => Vec::new(),
            },
            sync: sum.sync.quantiles(),
            written_bytes_per_s: per_second(sum.written_bytes),
            db_size: gauges.db_size,
            db_size_in_use: gauges.db_size_in_use,
            disk_free: gauges.disk_free,
            memory: gauges.memory,
        }
    }
}

/// Rounds to three decimals to keep the JSON short.
fn round(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}

/// Merges the points of an interval that ends at a multiple of `step_s`. Individual latency samples are no longer
/// available, so the result uses the highest p99 and the mean of the medians.
pub(super) fn merge(points: &[HistoryPoint], step_s: u64) -> HistoryPoint {
    let Some(last) = points.last() else {
        return HistoryPoint::default();
    };

    let mean = |field: fn(&HistoryPoint) -> f64| {
        round(points.iter().map(field).sum::<f64>() / points.len() as f64)
    };
    let latency = |field: fn(&HistoryPoint) -> Option<LatencyQuantiles>| {
        let known: Vec<_> = points.iter().filter_map(field).collect();
        let medians: f64 = known.iter().map(|latency| latency.p50_ms).sum();
        let highest = known
            .iter()
            .map(|latency| latency.p99_ms)
            .reduce(f64::max)?;

        Some(LatencyQuantiles {
            p50_ms: round(medians / known.len() as f64),
            p99_ms: round(highest),
        })
    };

    let mut commit_counts: Vec<u32> = Vec::new();
    for counts in points.iter().map(|point| &point.commit_counts) {
        commit_counts.resize(commit_counts.len().max(counts.len()), 0);
        for (sum, count) in commit_counts.iter_mut().zip(counts) {
            *sum = sum.saturating_add(*count);
        }
    }

    HistoryPoint {
        unix_s: last.unix_s.next_multiple_of(step_s),
        puts_per_s: mean(|point| point.puts_per_s),
        gets_per_s: mean(|point| point.gets_per_s),
        written_bytes_per_s: mean(|point| point.written_bytes_per_s),
        commit: latency(|point| point.commit),
        stages: CommitStages {
            waiting: latency(|point| point.stages.waiting),
            log_sync: latency(|point| point.stages.log_sync),
            replication: latency(|point| point.stages.replication),
            apply: latency(|point| point.stages.apply),
        },
        sync: latency(|point| point.sync),
        commit_counts,
        ..last.clone()
    }
}
