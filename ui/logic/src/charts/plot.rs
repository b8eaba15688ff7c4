//! Chart geometry: converts times and values to SVG paths without a charting library.

use std::fmt::Write;

use kvorum_admin_api::format;
use kvorum_admin_api::health::Severity;

/// Width of the SVG view box. CSS scales it to the available space.
pub const WIDTH: f64 = 600.0;
/// Height of the SVG view box.
pub const HEIGHT: f64 = 150.0;

/// Timestamps and values of a line. `None` marks a gap.
pub type Points = Vec<(u64, Option<f64>)>;

/// Displayed time range of a chart.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TimeRange {
    /// Unix time at the right edge, in milliseconds.
    pub end_ms: u64,
    pub span_ms: u64,
}

impl TimeRange {
    /// Returns the position of a time as a fraction of the width. Times outside the range are outside 0 to 1.
    pub fn fraction(&self, time_ms: u64) -> f64 {
        let age_ms = self.end_ms as f64 - time_ms as f64;
        1.0 - age_ms / self.span_ms as f64
    }

    /// Returns the Unix time at the left edge, in milliseconds.
    pub const fn start_ms(&self) -> u64 {
        self.end_ms.saturating_sub(self.span_ms)
    }

    fn contains(&self, time_ms: u64) -> bool {
        time_ms + self.span_ms >= self.end_ms
    }

    /// Returns the time at a position, given as a fraction of the width.
    pub fn time_at(&self, fraction: f64) -> u64 {
        let back = (1.0 - fraction.clamp(0.0, 1.0)) * self.span_ms as f64;
        self.end_ms.saturating_sub(back as u64)
    }
}

/// Displayed time and value range of a chart.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct PlotRange {
    pub time: TimeRange,
    /// Value at the top edge.
    pub top: f64,
}

impl PlotRange {
    fn x(&self, time_ms: u64) -> f64 {
        WIDTH * self.time.fraction(time_ms).min(1.0)
    }

    fn y(&self, value: f64) -> f64 {
        HEIGHT * (1.0 - (value / self.top).clamp(0.0, 1.0))
    }
}

/// Unit of the values in a chart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Operations per second.
    Rate,
    /// Operations per second, shown per minute or hour if they are few.
    Frequency,
    Count,
    Percent,
    Millis,
    Bytes,
    BytesPerSecond,
}

impl Unit {
    /// Formats a value in this unit.
    pub fn show(self, value: f64) -> String {
        match self {
            Self::Rate => format::rate(value),
            Self::Frequency => format::frequency(value, ""),
            Self::Count => format::count(value.round() as u64),
            Self::Percent => format::percent(value / 100.0),
            Self::Millis => format::millis(value),
            Self::Bytes => format::bytes(value as u64),
            Self::BytesPerSecond => format!("{}/s", format::bytes(value as u64)),
        }
    }

    /// Returns a round upper bound for the value axis.
    pub fn top(self, peak: f64) -> f64 {
        match self {
            Self::Rate | Self::Count | Self::Percent => round_top(peak, 2.0),
            Self::Frequency => {
                let mut periods_s = [1.0_f64, 60.0, 3600.0].into_iter();
                let period_s = periods_s
                    .find(|period_s| peak * period_s >= 1.0)
                    .unwrap_or(60.0);
                round_top(peak * period_s, 2.0) / period_s
            }
            Self::Millis => round_top(peak, 0.1),
            Self::Bytes | Self::BytesPerSecond => {
                let mut unit = 1024.0;
                while peak > 1000.0 * unit {
                    unit *= 1024.0;
                }
                unit * round_top(peak / unit, 1.0)
            }
        }
    }
}

/// Vertical marker for an event.
#[derive(Clone, Debug, PartialEq)]
pub struct Mark {
    pub x: f64,
    /// Tooltip, with one line per event if several events share the marker.
    pub title: String,
    /// Severity of the worst of these events.
    pub severity: Severity,
}

/// Returns markers for the events within the time range. `events` are times, severities and titles, newest first.
pub fn marks(
    events: impl IntoIterator<Item = (u64, Severity, String)>,
    time: TimeRange,
) -> Vec<Mark> {
    /// Events closer than this share a marker.
    const MERGE_DISTANCE: f64 = 3.0;

    let mut marks: Vec<Mark> = Vec::new();
    for (time_ms, severity, title) in events {
        let fraction = time.fraction(time_ms);
        if !(0.0..=1.0).contains(&fraction) {
            continue;
        }
        let x = fraction * WIDTH;
        match marks.last_mut() {
            Some(last) if (last.x - x).abs() < MERGE_DISTANCE => {
                last.title += &format!("\n{title}");
                last.severity = last.severity.max(severity);
            }
            _ => marks.push(Mark { x, title, severity }),
        }
    }

    marks
}

/// Returns the SVG path of a line, with breaks at missing values.
pub fn line(points: &Points, range: PlotRange) -> String {
    let mut path = String::new();
    for run in runs(points, range) {
        for (index, (x, y)) in run.iter().enumerate() {
            let _ = write!(path, "{}{x:.1} {y:.1}", if index == 0 { 'M' } else { 'L' });
        }
        // A zero-length segment with round line caps renders a single point as a dot.
        if let [(x, y)] = run[..] {
            let _ = write!(path, "L{x:.1} {y:.1}");
        }
    }

    path
}

/// Returns the path of the area between a line and zero.
pub fn area(points: &Points, range: PlotRange) -> String {
    let mut path = String::new();
    for run in runs(points, range) {
        if let (Some(first), Some(last)) = (run.first(), run.last()) {
            let _ = write!(path, "M{:.1} {HEIGHT}", first.0);
            for (x, y) in &run {
                let _ = write!(path, "L{x:.1} {y:.1}");
            }
            let _ = write!(path, "L{:.1} {HEIGHT}Z", last.0);
        }
    }

    path
}

fn runs(points: &Points, range: PlotRange) -> Vec<Vec<(f64, f64)>> {
    let visible: Vec<_> = points
        .iter()
        .filter(|(time, _)| range.time.contains(*time))
        .collect();
    visible
        .split(|(_, value)| value.is_none())
        .filter(|run| !run.is_empty())
        .map(|run| {
            run.iter()
                .filter_map(|(time, value)| Some((range.x(*time), range.y((*value)?))))
                .collect()
        })
        .collect()
}

/// Returns the maximum value within the time range, or 0 if there is none.
pub fn peak<'a>(lines: impl IntoIterator<Item = &'a Points>, time: TimeRange) -> f64 {
    lines
        .into_iter()
        .flatten()
        .filter(|(time_ms, _)| time.contains(*time_ms))
        .filter_map(|(_, value)| *value)
        .fold(0.0, f64::max)
}

/// Returns a lower top for the value axis if a few outliers would otherwise flatten the lines.
pub fn top_without_outliers<'a>(
    lines: impl IntoIterator<Item = &'a Points>,
    time: TimeRange,
    unit: Unit,
) -> Option<f64> {
    /// Outliers are clipped only if the highest exceeds the lower top by this factor.
    const FACTOR: f64 = 3.0;

    let (mut highest, mut usual) = (0.0_f64, 0.0_f64);
    for points in lines {
        let visible = points.iter().filter(|(time_ms, _)| time.contains(*time_ms));
        let mut values: Vec<f64> = visible.filter_map(|(_, value)| *value).collect();
        highest = values.iter().copied().fold(highest, f64::max);

        // The highest three values plus 1 % may be outliers, but no more than one in eight.
        for _ in 0..(3 + values.len() / 100).min(values.len() / 8) {
            if let Some(outlier) = values.iter_mut().max_by(|a, b| a.total_cmp(b)) {
                *outlier = 0.0;
            }
        }

        usual = values.into_iter().fold(usual, f64::max);
    }

    // On a line at zero, the outliers are all there is to see.
    let top = unit.top(usual);
    (usual > 0.0 && highest > FACTOR * top).then_some(top)
}

/// Returns the position, as a fraction of the width, and the value of each point above the top edge.
pub fn clipped(points: &Points, range: PlotRange) -> impl Iterator<Item = (f64, f64)> {
    points.iter().filter_map(move |(time_ms, value)| {
        let value =
            value.filter(|value| *value > range.top * 1.001 && range.time.contains(*time_ms))?;
        Some((range.x(*time_ms) / WIDTH, value))
    })
}

/// Rounds `peak` up to 1, 2, 4, 6, 8 or 10 times a power of ten, so that the middle axis label is round as well.
fn round_top(peak: f64, min: f64) -> f64 {
    let peak = peak.max(min);
    let magnitude = 10f64.powi(peak.log10().floor() as i32);
    let steps = [1.0, 2.0, 4.0, 6.0, 8.0, 10.0];
    // Allow for floating-point error at exact powers of ten.
    let fits = |step: &f64| step * magnitude >= peak * 0.999_999;
    magnitude * steps.into_iter().find(fits).unwrap_or(10.0)
}

/// Returns the value at or just before a time.
pub fn value_at(points: &Points, time_ms: u64) -> Option<f64> {
    let end = points.partition_point(|(time, _)| *time <= time_ms);
    points.get(end.checked_sub(1)?)?.1
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: TimeRange = TimeRange {
        end_ms: 10_000,
        span_ms: 10_000,
    };
    const RANGE: PlotRange = PlotRange {
        time: TIME,
        top: 10.0,
    };

    #[test]
    fn latest_point_is_at_right_edge() {
        assert_eq!(
            line(&vec![(0, Some(0.0)), (10_000, Some(10.0))], RANGE),
            "M0.0 150.0L600.0 0.0"
        );
    }

    #[test]
    fn missing_value_breaks_line() {
        let path = line(
            &vec![(8000, Some(5.0)), (9000, None), (10_000, Some(5.0))],
            RANGE,
        );
        assert_eq!(path.matches('M').count(), 2);
    }

    #[test]
    fn omits_points_before_range() {
        let time = TimeRange {
            span_ms: 1000,
            ..TIME
        };
        let points = vec![(1000, Some(99.0)), (10_000, Some(3.0))];
        let path = line(&points, PlotRange { time, top: 10.0 });
        assert_eq!(path.matches('M').count(), 1);
        assert_eq!(peak([&points], time), 3.0);
    }

    #[test]
    fn clips_an_outlier_but_not_a_plateau() {
        let points = |base: f64, high: std::ops::Range<u64>| -> Points {
            (0..=100)
                .map(|n| (n * 100, Some(if high.contains(&n) { 900.0 } else { base })))
                .collect()
        };
        let top = |points: &Points| top_without_outliers([points], TIME, Unit::Millis);

        let spike = points(9.0, 50..51);
        assert_eq!(top(&spike), Some(10.0));
        assert_eq!(clipped(&spike, RANGE).collect::<Vec<_>>(), [(0.5, 900.0)]);
        assert_eq!(top(&points(9.0, 50..60)), None);
        assert_eq!(top(&points(0.0, 50..51)), None);
    }

    #[test]
    fn rounds_axis_maximum() {
        let tops =
            [0.0, 0.3, 1.0, 1.1, 37.0, 100.0, 850.0, 4321.0].map(|peak| round_top(peak, 0.1));
        assert_eq!(
            tops.map(|top| format!("{top:.1}")),
            [
                "0.1", "0.4", "1.0", "2.0", "40.0", "100.0", "1000.0", "6000.0"
            ]
        );
    }

    #[test]
    fn rounds_frequency_axis_in_its_period() {
        let top = |peak| Unit::Frequency.show(Unit::Frequency.top(peak));
        assert_eq!(
            [37.0, 0.04, 0.002, 0.0].map(top),
            ["40/s", "4/min", "8/h", "2/min"]
        );
    }

    #[test]
    fn rounds_byte_axis_to_binary_units() {
        let kib = 1024.0;
        let mib = 1024.0 * 1024.0;
        for (peak, top) in [
            (0.0, kib),
            (3.0 * kib, 4.0 * kib),
            (1010.0 * kib, mib),
            (500.0 * mib, 600.0 * mib),
        ] {
            assert_eq!(Unit::Bytes.top(peak), top);
        }
    }

    #[test]
    fn merges_nearby_markers_and_omits_hidden_ones() {
        let events = [(9000, "c"), (5010, "b"), (5000, "a"), (50_000, "later")];
        let marks = marks(
            events.map(|(at, title)| (at, Severity::Good, title.to_owned())),
            TIME,
        );
        let marks: Vec<_> = marks
            .iter()
            .map(|mark| (mark.x.round(), &*mark.title))
            .collect();
        assert_eq!(marks, [(540.0, "c"), (301.0, "b\na")]);
    }

    #[test]
    fn value_at_returns_preceding_point() {
        let points = vec![(1000, Some(1.0)), (2000, Some(2.0))];
        assert_eq!(value_at(&points, 500), None);
        assert_eq!(value_at(&points, 1999), Some(1.0));
        assert_eq!(value_at(&points, 9999), Some(2.0));
    }

    #[test]
    fn converts_position_to_time() {
        assert_eq!(
            [0.0, 0.5, 1.0, 7.0].map(|fraction| TIME.time_at(fraction)),
            [0, 5000, 10_000, 10_000]
        );
    }
}
