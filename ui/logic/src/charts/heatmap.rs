//! Write latency heatmap, rendered as one SVG path per shade.

use std::fmt::Write;

use kvorum_admin_api::{HistoryPoint, format};

use crate::charts::plot::{HEIGHT, TimeRange, WIDTH};

/// Number of color shades.
pub const SHADES: usize = 5;
/// Maximum number of columns. The presets have 300 or 360 points, which both divide evenly.
const COLUMNS: usize = 60;
/// Minimum number of rows, so that a single bucket does not fill the whole chart.
const ROWS_MIN: usize = 6;
/// Maximum number of intervals between the labels of the latency axis.
const LABELS_MAX: usize = 6;

/// Gap between cells, in SVG units.
const GAP: f64 = 0.8;

/// Write counts by time and latency bucket.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Heatmap {
    /// Counts per column, oldest first, using the buckets of `HistoryPoint::commit_counts`.
    columns: Vec<Vec<u64>>,
    /// First and last non-empty bucket.
    used: Option<(usize, usize)>,
    /// Number of buckets.
    buckets: usize,
}

impl Heatmap {
    /// Builds the heatmap from `points`, each of which covers the `step_s` seconds before its timestamp.
    pub fn new<'a>(
        points: impl Iterator<Item = &'a HistoryPoint>,
        time: TimeRange,
        step_s: u32,
    ) -> Self {
        // Each column gets the same number of points; otherwise the shades would form stripes.
        let steps = (time.span_ms / 1000 / u64::from(step_s.max(1))).max(1) as usize;
        let columns = steps / steps.div_ceil(COLUMNS);
        let mut map = Self {
            columns: vec![Vec::new(); columns],
            ..Self::default()
        };
        for point in points {
            let middle_ms = (point.unix_s * 1000).saturating_sub(u64::from(step_s) * 500);
            // The latest interval may be incomplete, so its midpoint can be in the future.
            let fraction = time.fraction(middle_ms).min(1.0);
            if fraction < 0.0 {
                continue;
            }

            let column = map.column_at(fraction);
            map.buckets = map.buckets.max(point.commit_counts.len());
            let Some(column) = map.columns.get_mut(column) else {
                continue;
            };

            column.resize(column.len().max(point.commit_counts.len()), 0);
            for (bucket, (sum, count)) in column.iter_mut().zip(&point.commit_counts).enumerate() {
                *sum += u64::from(*count);
                if *count > 0 {
                    let (first, last) = map.used.unwrap_or((bucket, bucket));
                    map.used = Some((first.min(bucket), last.max(bucket)));
                }
            }
        }

        map
    }

    /// Returns the column at a position, given as a fraction of the width.
    fn column_at(&self, fraction: f64) -> usize {
        let columns = self.columns.len();
        ((fraction * columns as f64) as usize).min(columns.saturating_sub(1))
    }

    /// Returns the first displayed bucket and the number of rows.
    fn rows(&self) -> (usize, usize) {
        let (first, last) = self.used.unwrap_or_default();
        let rows = (last + 1 - first).max(ROWS_MIN);
        // Pad with higher buckets where possible.
        (first.min(self.buckets.saturating_sub(rows)), rows)
    }

    /// Returns the number of writes in the darkest cell.
    pub fn max_count(&self) -> u64 {
        self.columns
            .iter()
            .flatten()
            .max()
            .copied()
            .unwrap_or_default()
    }

    /// Returns one SVG path per shade, from lightest to darkest.
    pub fn paths(&self) -> [String; SHADES] {
        let mut paths = [const { String::new() }; SHADES];
        let max_count = self.max_count();

        let (first, rows) = self.rows();
        let width = WIDTH / self.columns.len() as f64;
        let height = HEIGHT / rows as f64;
        for (column, counts) in self.columns.iter().enumerate() {
            for (bucket, count) in counts.iter().enumerate().filter(|(_, count)| **count > 0) {
                let x = column as f64 * width;
                let y = HEIGHT - (bucket + 1 - first) as f64 * height;
                let w = width - GAP;
                let h = height - GAP;
                if let Some(path) = paths.get_mut(shade(*count, max_count)) {
                    let _ = write!(path, "M{x:.1} {y:.1}h{w:.1}v{h:.1}h-{w:.1}z");
                }
            }
        }

        paths
    }

    /// Returns the latency axis labels, each with its offset from the top as a fraction of the height.
    pub fn scale(&self) -> Vec<(f64, String)> {
        let (first, rows) = self.rows();
        let label = |above: usize| {
            let fraction = 1.0 - above as f64 / rows as f64;
            (fraction, format_bound(first + above))
        };
        let mut labels: Vec<_> = (0..=rows)
            .step_by(rows.div_ceil(LABELS_MAX))
            .map(label)
            .collect();
        labels.reverse();
        labels
    }

    /// Summarizes the column at a horizontal position, or the whole heatmap if `None`.
    pub fn describe(&self, fraction: Option<f64>) -> String {
        let at = fraction.map(|fraction| self.column_at(fraction));
        let columns = self.columns.iter().enumerate();
        let selected = columns.filter(|(column, _)| at.is_none_or(|at| at == *column));
        let mut counts = vec![0; self.buckets];
        for (_, column) in selected {
            for (sum, count) in counts.iter_mut().zip(column) {
                *sum += count;
            }
        }

        let total: u64 = counts.iter().sum();
        if total == 0 {
            return "No writes.".to_owned();
        }

        let percentile = |quantile: f64| {
            let rank = (total as f64 * quantile).ceil() as u64;
            let mut sum = 0;
            let bucket = counts.iter().position(|count| {
                sum += count;
                sum >= rank
            });
            match bucket {
                // The last bucket has no upper bound.
                Some(bucket) if bucket + 1 < self.buckets => {
                    format!("≤ {}", format_bound(bucket + 1))
                }
                _ => format!("> {}", format_bound(self.buckets.saturating_sub(1))),
            }
        };

        let writes = format::plural(total, "write", "writes");
        format!(
            "{writes}: p50 {}, p99 {}.",
            percentile(0.5),
            percentile(0.99)
        )
    }
}

/// Returns the shade of a count, from 0 to `SHADES` − 1. The square root keeps small counts visible.
fn shade(count: u64, max_count: u64) -> usize {
    let fraction = (count as f64 / max_count as f64).sqrt();
    ((fraction * SHADES as f64).ceil() as usize).clamp(1, SHADES) - 1
}

/// Formats the lower bound of a bucket, rounded to two significant digits.
fn format_bound(bucket: usize) -> String {
    // The first bucket ends at 64 µs, and each following bound doubles.
    let ms = 0.032 * 2f64.powi(bucket as i32);
    let unit = 10f64.powi(ms.log10().floor() as i32 - 1);
    format::plain(&format::millis((ms / unit).round() * unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: TimeRange = TimeRange {
        end_ms: 900_000,
        span_ms: 900_000,
    };

    fn map(points: &[(u64, &[u32])]) -> Heatmap {
        let points: Vec<HistoryPoint> = points
            .iter()
            .map(|(unix_s, counts)| HistoryPoint {
                unix_s: *unix_s,
                commit_counts: counts.to_vec(),
                ..HistoryPoint::default()
            })
            .collect();
        Heatmap::new(points.iter(), TIME, 15)
    }

    #[test]
    fn positions_cells_by_time_and_latency() {
        // The first two points fall into the first of 60 columns, the third into the last.
        let map = map(&[
            (9, &[0, 3, 0, 0, 0, 0, 0, 0]),
            (10, &[0, 4, 0, 0, 0, 0, 0, 0]),
            (900, &[0, 0, 0, 1, 0, 0, 0, 0]),
        ]);
        let paths = map.paths();
        assert_eq!(paths[SHADES - 1], "M0.0 125.0h9.2v24.2h-9.2z");
        assert_eq!(paths[1], "M590.0 75.0h9.2v24.2h-9.2z");

        let labels: Vec<_> = map.scale().into_iter().map(|(_, label)| label).collect();
        assert_eq!(
            labels,
            [
                "4.1 ms", "2 ms", "1 ms", "0.51 ms", "0.26 ms", "0.13 ms", "64 µs"
            ]
        );
    }

    #[test]
    fn describes_p50_and_p99() {
        let map = map(&[(10, &[0, 98, 0, 0, 2, 0]), (900, &[0, 0, 0, 0, 0, 1])]);
        assert_eq!(map.describe(None), "101 writes: p50 ≤ 0.13 ms, p99 ≤ 1 ms.");
        assert_eq!(map.describe(Some(1.0)), "1 write: p50 > 1 ms, p99 > 1 ms.");
        assert_eq!(map.describe(Some(0.5)), "No writes.");
        assert_eq!(Heatmap::default().describe(None), "No writes.");
    }
}
