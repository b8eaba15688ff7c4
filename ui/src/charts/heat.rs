//! Heat map of the durations of writes: how many took how long at each time, as one SVG path for each shade.

use std::fmt::Write;

use kvorum_console_api::{HistoryPoint, format};

use crate::charts::plot::{HEIGHT, TimeRange, WIDTH};

/// Number of shades.
pub(crate) const SHADES: usize = 5;
/// The answers have 300 or 360 points, which fill the columns evenly.
const COLUMNS: usize = 60;
/// Rows that are shown at least, so that a single duration does not fill the whole height.
const ROWS_MIN: usize = 6;
/// Space between two cells, in units of the drawing.
const GAP: f64 = 0.8;

/// Numbers of writes by time and duration.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct HeatMap {
    /// Counts of each column, oldest first, with the places of `HistoryPoint::commit_counts`.
    columns: Vec<Vec<u64>>,
    /// First and last place with writes.
    used: Option<(usize, usize)>,
    /// Number of places.
    places: usize,
}

impl HeatMap {
    /// Counts the writes of all `points`, each of which covers `step_s` seconds before its time.
    pub(crate) fn new<'a>(
        points: impl Iterator<Item = &'a HistoryPoint>,
        time: TimeRange,
        step_s: u32,
    ) -> Self {
        let mut map = Self {
            columns: vec![Vec::new(); COLUMNS],
            ..Self::default()
        };
        for point in points {
            let middle_ms = (point.unix_s * 1000).saturating_sub(u64::from(step_s) * 500);
            // The newest interval may not be over, and its middle be in the future.
            let part = time.part(middle_ms).min(1.0);
            if part < 0.0 {
                continue;
            }

            let column = ((part * COLUMNS as f64) as usize).min(COLUMNS - 1);
            map.places = map.places.max(point.commit_counts.len());
            let Some(column) = map.columns.get_mut(column) else {
                continue;
            };

            column.resize(column.len().max(point.commit_counts.len()), 0);
            for (place, (sum, count)) in column.iter_mut().zip(&point.commit_counts).enumerate() {
                *sum += u64::from(*count);
                if *count > 0 {
                    let (first, last) = map.used.unwrap_or((place, place));
                    map.used = Some((first.min(place), last.max(place)));
                }
            }
        }

        map
    }

    /// Returns the shown places: the first, and how many.
    fn rows(&self) -> (usize, usize) {
        let (first, last) = self.used.unwrap_or_default();
        let rows = (last + 1 - first).max(ROWS_MIN);
        // Durations above the used ones are shown rather than those below.
        (first.min(self.places.saturating_sub(rows)), rows)
    }

    /// Returns the path of each shade, from few writes to many.
    pub(crate) fn paths(&self) -> [String; SHADES] {
        let mut paths = [const { String::new() }; SHADES];
        let most = self
            .columns
            .iter()
            .flatten()
            .max()
            .copied()
            .unwrap_or_default();

        let (first, rows) = self.rows();
        let width = WIDTH / COLUMNS as f64;
        let height = HEIGHT / rows as f64;
        for (column, counts) in self.columns.iter().enumerate() {
            for (place, count) in counts.iter().enumerate().filter(|(_, count)| **count > 0) {
                let x = column as f64 * width;
                let y = HEIGHT - (place + 1 - first) as f64 * height;
                let w = width - GAP;
                let h = height - GAP;
                if let Some(path) = paths.get_mut(shade(*count, most)) {
                    let _ = write!(path, "M{x:.1} {y:.1}h{w:.1}v{h:.1}h-{w:.1}z");
                }
            }
        }

        paths
    }

    /// Returns the labels of the durations: distance from the top as a fraction, and text.
    pub(crate) fn scale(&self) -> Vec<(f64, String)> {
        let (first, rows) = self.rows();
        let label = |above: usize| {
            let part = 1.0 - above as f64 / rows as f64;
            (part, show_bound(first + above))
        };
        vec![label(rows), label(rows / 2)]
    }

    /// Describes the writes at a position, or all of them.
    pub(crate) fn describe(&self, part: Option<f64>) -> String {
        let at = part.map(|part| ((part * COLUMNS as f64) as usize).min(COLUMNS - 1));
        let columns = self.columns.iter().enumerate();
        let chosen = columns.filter(|(column, _)| at.is_none_or(|at| at == *column));
        let mut counts = vec![0; self.places];
        for (_, column) in chosen {
            for (sum, count) in counts.iter_mut().zip(column) {
                *sum += count;
            }
        }

        let total: u64 = counts.iter().sum();
        if total == 0 {
            return "No writes.".to_owned();
        }

        let within = |share: f64| {
            let wanted = (total as f64 * share).ceil() as u64;
            let mut sum = 0;
            let place = counts.iter().position(|count| {
                sum += count;
                sum >= wanted
            });
            match place {
                // The last place has no upper bound.
                Some(place) if place + 1 < self.places => {
                    format!("within {}", show_bound(place + 1))
                }
                _ => format!("after {}", show_bound(self.places.saturating_sub(1))),
            }
        };

        let writes = format::plural(total, "write", "writes");
        format!(
            "{writes}: half done {}, 99 % {}.",
            within(0.5),
            within(0.99)
        )
    }
}

/// Returns the shade of a count, from 0 to `SHADES` − 1. The square root keeps small counts visible.
fn shade(count: u64, most: u64) -> usize {
    let part = (count as f64 / most as f64).sqrt();
    ((part * SHADES as f64).ceil() as usize).clamp(1, SHADES) - 1
}

/// Formats the upper bound of the durations below `place`, with two digits.
fn show_bound(place: usize) -> String {
    // The first place has durations up to 64 µs, each further one up to twice as much.
    let ms = 0.032 * 2f64.powi(place as i32);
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

    fn map(points: &[(u64, &[u32])]) -> HeatMap {
        let points: Vec<HistoryPoint> = points
            .iter()
            .map(|(unix_s, counts)| HistoryPoint {
                unix_s: *unix_s,
                commit_counts: counts.to_vec(),
                ..HistoryPoint::default()
            })
            .collect();
        HeatMap::new(points.iter(), TIME, 10)
    }

    #[test]
    fn writes_stand_at_their_time_and_duration() {
        // Both points are in the first of 60 columns; the third is in the last one.
        let map = map(&[
            (9, &[0, 3, 0, 0, 0, 0, 0, 0]),
            (10, &[0, 4, 0, 0, 0, 0, 0, 0]),
            (900, &[0, 0, 0, 1, 0, 0, 0, 0]),
        ]);
        let paths = map.paths();
        assert_eq!(paths[SHADES - 1], "M0.0 125.0h9.2v24.2h-9.2z");
        assert_eq!(paths[1], "M590.0 75.0h9.2v24.2h-9.2z");

        assert_eq!(
            map.scale(),
            [(0.0, "4.1 ms".into()), (0.5, "0.51 ms".into())]
        );
    }

    #[test]
    fn the_description_has_the_durations_of_half_and_nearly_all() {
        let map = map(&[(10, &[0, 98, 0, 0, 2, 0]), (900, &[0, 0, 0, 0, 0, 1])]);
        assert_eq!(
            map.describe(None),
            "101 writes: half done within 0.13 ms, 99 % within 1 ms."
        );
        assert_eq!(
            map.describe(Some(1.0)),
            "1 write: half done after 1 ms, 99 % after 1 ms."
        );
        assert_eq!(map.describe(Some(0.5)), "No writes.");
        assert_eq!(HeatMap::default().describe(None), "No writes.");
    }
}
