//! Geometry of the charts: converts times and values to SVG paths, without a drawing library.

use std::fmt::Write;

use kvorum_console_api::format;

/// Width of the drawing in its own units, which CSS scales.
pub(crate) const WIDTH: f64 = 600.0;
/// Height of the drawing; see `WIDTH`.
pub(crate) const HEIGHT: f64 = 150.0;

/// Times and values of a line; `None` is a moment without a value.
pub(crate) type Points = Vec<(u64, Option<f64>)>;

/// Range of times in a chart.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct TimeRange {
    /// Time at the right edge, milliseconds since 1970.
    pub(crate) end_ms: u64,
    /// Displayed time span, milliseconds.
    pub(crate) span_ms: u64,
}

impl TimeRange {
    /// Returns the position of a time as a fraction of the width; outside of 0 to 1 if it is not shown.
    pub(crate) fn part(&self, time_ms: u64) -> f64 {
        let age_ms = self.end_ms as f64 - time_ms as f64;
        1.0 - age_ms / self.span_ms as f64
    }

    fn shows(&self, time_ms: u64) -> bool {
        time_ms + self.span_ms >= self.end_ms
    }

    /// Returns the time at a position, given as a fraction of the width.
    pub(crate) fn time_at(&self, part: f64) -> u64 {
        let back = (1.0 - part.clamp(0.0, 1.0)) * self.span_ms as f64;
        self.end_ms.saturating_sub(back as u64)
    }
}

/// Range of times and values in a chart.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct PlotRange {
    pub(crate) time: TimeRange,
    /// Value at the top edge.
    pub(crate) top: f64,
}

impl PlotRange {
    fn x(&self, time_ms: u64) -> f64 {
        WIDTH * self.time.part(time_ms).min(1.0)
    }

    fn y(&self, value: f64) -> f64 {
        HEIGHT * (1.0 - (value / self.top).clamp(0.0, 1.0))
    }
}

/// Unit of the values in a chart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    /// Operations per second.
    Rate,
    Millis,
    Bytes,
    BytesPerSecond,
}

impl Unit {
    /// Formats a value.
    pub(crate) fn show(self, value: f64) -> String {
        match self {
            Self::Rate => format::rate(value),
            Self::Millis => format::millis(value),
            Self::Bytes => format::bytes(value as u64),
            Self::BytesPerSecond => format!("{}/s", format::bytes(value as u64)),
        }
    }

    /// Returns a round upper bound for the value axis.
    pub(crate) fn top(self, peak: f64) -> f64 {
        match self {
            Self::Rate => round_top(peak, 10.0),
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

/// Vertical line at an event.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Mark {
    pub(crate) x: f64,
    /// Description; one line for each event if several are too close to tell apart.
    pub(crate) title: String,
}

/// Returns marks for the displayed events, given as times and descriptions, newest first.
pub(crate) fn marks(events: impl IntoIterator<Item = (u64, String)>, time: TimeRange) -> Vec<Mark> {
    /// Distance below which events share a mark.
    const CLOSE: f64 = 3.0;

    let mut marks: Vec<Mark> = Vec::new();
    for (time_ms, title) in events {
        let part = time.part(time_ms);
        if !(0.0..=1.0).contains(&part) {
            continue;
        }
        let x = part * WIDTH;
        match marks.last_mut() {
            Some(last) if (last.x - x).abs() < CLOSE => last.title += &format!("\n{title}"),
            _ => marks.push(Mark { x, title }),
        }
    }

    marks
}

/// Returns the path of a line, interrupted where values are missing.
pub(crate) fn line(points: &Points, frame: PlotRange) -> String {
    let mut path = String::new();
    for run in runs(points, frame) {
        for (place, (x, y)) in run.iter().enumerate() {
            let _ = write!(path, "{}{x:.1} {y:.1}", if place == 0 { 'M' } else { 'L' });
        }
        // A single point has no length; round line ends show it as a dot.
        if let [(x, y)] = run[..] {
            let _ = write!(path, "L{x:.1} {y:.1}");
        }
    }

    path
}

/// Returns the path of the area between a line and zero.
pub(crate) fn area(points: &Points, frame: PlotRange) -> String {
    let mut path = String::new();
    for run in runs(points, frame) {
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

fn runs(points: &Points, frame: PlotRange) -> Vec<Vec<(f64, f64)>> {
    let shown: Vec<_> = points
        .iter()
        .filter(|(time, _)| frame.time.shows(*time))
        .collect();
    shown
        .split(|(_, value)| value.is_none())
        .filter(|run| !run.is_empty())
        .map(|run| {
            run.iter()
                .filter_map(|(time, value)| Some((frame.x(*time), frame.y((*value)?))))
                .collect()
        })
        .collect()
}

/// Returns the largest displayed value, 0 without values.
pub(crate) fn peak<'a>(lines: impl IntoIterator<Item = &'a Points>, time: TimeRange) -> f64 {
    lines
        .into_iter()
        .flatten()
        .filter(|(time_ms, _)| time.shows(*time_ms))
        .filter_map(|(_, value)| *value)
        .fold(0.0, f64::max)
}

/// Returns a round number not below `peak` whose half is round, too: 1, 2, 4, 6, 8 or 10 times a power of ten.
fn round_top(peak: f64, least: f64) -> f64 {
    let peak = peak.max(least);
    let magnitude = 10f64.powi(peak.log10().floor() as i32);
    let steps = [1.0, 2.0, 4.0, 6.0, 8.0, 10.0];
    // The logarithm may yield slightly too small values for exact powers of ten.
    let fits = |step: &f64| step * magnitude >= peak * 0.999_999;
    magnitude * steps.into_iter().find(fits).unwrap_or(10.0)
}

/// Returns the value at or just before a time.
pub(crate) fn value_at(points: &Points, time_ms: u64) -> Option<f64> {
    let behind = points.partition_point(|(time, _)| *time <= time_ms);
    points.get(behind.checked_sub(1)?)?.1
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: TimeRange = TimeRange {
        end_ms: 10_000,
        span_ms: 10_000,
    };
    const FRAME: PlotRange = PlotRange {
        time: TIME,
        top: 10.0,
    };

    #[test]
    fn the_newest_point_stands_at_the_right_edge() {
        assert_eq!(
            line(&vec![(0, Some(0.0)), (10_000, Some(10.0))], FRAME),
            "M0.0 150.0L600.0 0.0"
        );
    }

    #[test]
    fn a_missing_value_breaks_the_line() {
        let path = line(
            &vec![(8000, Some(5.0)), (9000, None), (10_000, Some(5.0))],
            FRAME,
        );
        assert_eq!(path.matches('M').count(), 2);
    }

    #[test]
    fn points_before_the_frame_are_left_out() {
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
    fn tops_are_round_and_so_are_their_halves() {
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
    fn sizes_have_round_binary_bounds() {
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
    fn close_events_share_a_mark_and_hidden_ones_have_none() {
        let events = [(9000, "c"), (5010, "b"), (5000, "a"), (50_000, "later")];
        let marks = marks(events.map(|(at, title)| (at, title.to_owned())), TIME);
        let marks: Vec<_> = marks
            .iter()
            .map(|mark| (mark.x.round(), &*mark.title))
            .collect();
        assert_eq!(marks, [(540.0, "c"), (301.0, "b\na")]);
    }

    #[test]
    fn the_value_under_the_pointer_is_the_last_known() {
        let points = vec![(1000, Some(1.0)), (2000, Some(2.0))];
        assert_eq!(value_at(&points, 500), None);
        assert_eq!(value_at(&points, 1999), Some(1.0));
        assert_eq!(value_at(&points, 9999), Some(2.0));
    }

    #[test]
    fn the_pointer_names_a_time() {
        assert_eq!(
            [0.0, 0.5, 1.0, 7.0].map(|part| TIME.time_at(part)),
            [0, 5000, 10_000, 10_000]
        );
    }
}
