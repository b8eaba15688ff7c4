//! Compares two kvorum builds to detect performance regressions.
//!
//! Builds differ by a few percent, but rounds on a shared host by tens of percent. Each metric is therefore the median
//! of the per-round ratios, with a confidence interval.

use crate::{
    measure::Measurement,
    report::{self, Table},
    side_by_side::Series,
    summary::{Better, LOST, median},
};

/// Explanation above the table.
pub(crate) const LEGEND: &str = "The builds take turns of 50 ms. Each value is --kvorum / --etcd: the median of the rounds' ratios, and its 95 % \
    confidence interval (none below 6 rounds). LOST: the whole interval misses the limit in the column header. \
    ?: only the median does";

/// Column of the table.
struct Metric {
    header: &'static str,
    read: fn(&Measurement) -> f64,
    better: Better,
    /// Worst ratio that is accepted.
    limit: f64,
}

const METRICS: [Metric; 4] = [
    Metric {
        header: "rate, at least",
        read: |cell| cell.per_second,
        better: Better::Higher,
        limit: 0.95,
    },
    Metric {
        header: "p99, at most",
        read: |cell| cell.p99_us,
        better: Better::Lower,
        limit: 1.1,
    },
    Metric {
        header: "CPU, at most",
        read: |cell| cell.server.unwrap_or_default().cpu_us,
        better: Better::Lower,
        limit: 1.05,
    },
    Metric {
        header: "anonymous memory, at most",
        read: |cell| cell.server.unwrap_or_default().anonymous_mib,
        better: Better::Lower,
        limit: 1.0,
    },
];

/// Returns the table of two servers, the old build first.
pub(crate) fn table(series: &[Series]) -> Table {
    let mut headers = vec!["load, clients x connections".to_owned()];
    headers.extend(METRICS.map(|metric| format!("{} {}", metric.header, metric.limit)));
    let mut lines = vec![headers];
    for series in series {
        let mut line = vec![report::name(series.row)];
        if let [old, new] = &series.cells[..] {
            line.extend(METRICS.map(|metric| metric.text(metric.ratios(old, new))));
        }
        lines.push(line);
    }

    Table { lines }
}

impl Metric {
    /// Returns the ratios of the rounds in which both were measured.
    fn ratios(&self, old: &[Measurement], new: &[Measurement]) -> Vec<f64> {
        let pairs = old.iter().map(self.read).zip(new.iter().map(self.read));
        let measured = pairs.filter(|(old, new)| *old > 0.0 && *new > 0.0);
        measured.map(|(old, new)| new / old).collect()
    }

    fn text(&self, mut ratios: Vec<f64>) -> String {
        if ratios.is_empty() {
            return "-".to_owned();
        }

        let misses = |ratio: f64| match self.better {
            Better::Higher => ratio < self.limit,
            Better::Lower => ratio > self.limit,
        };
        ratios.sort_by(f64::total_cmp);

        let middle = median(ratios.iter().copied());
        let uncertain = if misses(middle) { " ?" } else { "" };
        let Some(outside) = outside_of_interval(ratios.len()) else {
            return format!("{middle:.2}{uncertain}");
        };

        let low = ratios[outside];
        let high = ratios[ratios.len() - 1 - outside];
        let is_lost = misses(low) && misses(high);
        let mark = if is_lost { LOST } else { uncertain };
        format!("{middle:.2} ({low:.2}-{high:.2}){mark}")
    }
}

/// Returns how many of `count` sorted values lie on each side of the 95% confidence interval of their median, or `None`
/// if there are too few. The number of values below the true median is binomially distributed for any kind of noise.
fn outside_of_interval(count: usize) -> Option<usize> {
    // Use logarithms to avoid underflow with many rounds.
    let mut log_probability = -(count as f64) * std::f64::consts::LN_2;
    let mut tail = 0.0;
    let rare = (0..count).take_while(|&below| {
        tail += log_probability.exp();
        log_probability += ((count - below) as f64 / (below + 1) as f64).ln();
        tail <= 0.025
    });
    rare.last()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The ranks are those of the tables for the sign test: 1 of 6, 2 of 10, 6 of 20, 40 of 100.
    #[test]
    fn interval_ranks_match_sign_test() {
        let outside = [5, 6, 10, 20, 100].map(outside_of_interval);
        assert_eq!(outside, [None, Some(0), Some(1), Some(5), Some(39)]);
    }

    #[test]
    fn loss_requires_whole_interval_to_miss() {
        let [rate, p99, ..] = METRICS;
        let text = |metric: &Metric, last| metric.text(vec![0.9, 0.8, 0.9, 0.9, 0.9, last]);
        assert_eq!(text(&rate, 0.94), "0.90 (0.80-0.94) LOST");
        assert_eq!(text(&rate, 1.2), "0.90 (0.80-1.20) ?");
        assert_eq!(text(&p99, 1.2), "0.90 (0.80-1.20)");
        assert_eq!(p99.text(vec![1.2]), "1.20 ?");
    }
}
