//! Converts the metrics history into chart lines.

use std::collections::BTreeMap;

use kvorum_admin_api::{
    HistoryPoint, HistoryResponse, MemberReport, RequestRates, STATUS_CODE_NAMES,
};

use crate::charts::plot::Points;

/// Color and dash pattern of each line, reused cyclically. See `data-tone` in the stylesheet.
const TONES: [&str; 7] = ["a", "b", "c", "d", "e", "f", "g"];
/// The same, starting with red.
const ERROR_TONES: [&str; 6] = ["e", "b", "d", "c", "f", "a"];
/// A member counts as offline if its latest point is older than one step plus this many seconds.
const DELAY_S: u64 = 5;

/// Period that [`Line::recent`] summarizes.
const RECENT_MS: u64 = 60_000;

type Report = MemberReport<Vec<HistoryPoint>>;
/// Reads one metric from a point.
pub type Value<'a> = &'a dyn Fn(&HistoryPoint) -> Option<f64>;

/// One series in a chart.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Line {
    pub name: String,
    /// `a` to `g`.
    pub tone: &'static str,
    pub points: Points,
}

impl Line {
    /// Returns the values, oldest first, without the gaps.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = f64> {
        self.points.iter().filter_map(|(_, value)| *value)
    }

    /// Returns the newest value.
    pub fn latest(&self) -> Option<f64> {
        self.values().next_back()
    }

    /// Returns the median of the values in the minute up to the newest one. A single interval may hold very few requests.
    pub fn recent(&self) -> Option<f64> {
        let mut points = self
            .points
            .iter()
            .rev()
            .filter_map(|(unix_ms, value)| Some((*unix_ms, (*value)?)))
            .peekable();
        let (newest_ms, _) = *points.peek()?;
        let mut values: Vec<f64> = points
            .take_while(|(unix_ms, _)| unix_ms + RECENT_MS > newest_ms)
            .map(|(_, value)| value)
            .collect();

        values.sort_by(f64::total_cmp);
        values.get(values.len() / 2).copied()
    }

    /// Returns the mean of the values.
    pub fn mean(&self) -> Option<f64> {
        let count = self.values().count();
        (count > 0).then(|| self.values().sum::<f64>() / count as f64)
    }

    fn exceeds(&self, threshold: f64) -> bool {
        self.points
            .iter()
            .any(|(_, value)| *value > Some(threshold))
    }
}

/// History of all members, or of the selected one.
#[derive(Clone, Copy)]
pub struct Members<'a> {
    history: &'a HistoryResponse,
    selected: Option<&'a Report>,
}

impl<'a> Members<'a> {
    /// Selects the member with this name, or all if there is none.
    pub fn new(history: &'a HistoryResponse, name: Option<&str>) -> Self {
        let mut members = history.members.iter();
        let selected = members.find(|member| Some(member_name(member).as_str()) == name);
        Self { history, selected }
    }

    /// Returns all members. A member has the same color in every chart.
    fn with_tones(self) -> impl Iterator<Item = (&'a Report, &'static str)> {
        self.history.members.iter().zip(TONES.into_iter().cycle())
    }

    fn is_selected(self, member: &Report) -> bool {
        self.selected
            .is_none_or(|selected| selected.member_id == member.member_id)
    }

    /// Returns the points of each selected member.
    pub fn reports(self) -> impl Iterator<Item = &'a Vec<HistoryPoint>> {
        let members = self.history.members.iter();
        members
            .filter(move |member| self.is_selected(member))
            .filter_map(MemberReport::report)
    }

    fn line(self, member: &Report, name: String, tone: &'static str, value: Value<'_>) -> Line {
        let points = member.report().into_iter().flatten();
        let points = with_gaps(
            self.history,
            points.map(|point| (point.unix_s, value(point))),
        );
        Line { name, tone, points }
    }

    /// Returns one line per member.
    pub fn each(self, value: fn(&HistoryPoint) -> Option<f64>) -> Vec<Line> {
        let members = self
            .with_tones()
            .filter(|(member, _)| self.is_selected(member));
        members
            .map(|(member, tone)| self.line(member, member_name(member), tone, &value))
            .collect()
    }

    /// Returns one line with the sum of the members' values.
    pub fn sum(self, name: &str, tone: &'static str, value: Value<'_>) -> Line {
        self.combine(name, tone, value, |sum, value| sum + value)
    }

    /// Returns one line with the highest of the members' values.
    pub fn max(self, name: &str, tone: &'static str, value: Value<'_>) -> Line {
        self.combine(name, tone, value, f64::max)
    }

    /// Returns one line with the mean of the members that have a value.
    pub fn mean(self, name: &str, tone: &'static str, value: Value<'_>) -> Line {
        let counts = self.sum(name, tone, &|point| value(point).map(|_| 1.0));
        let mut line = self.sum(name, tone, value);
        for ((_, sum), (_, count)) in line.points.iter_mut().zip(counts.points) {
            *sum = sum.zip(count).map(|(sum, count)| sum / count);
        }
        line
    }

    fn combine(
        self,
        name: &str,
        tone: &'static str,
        value: Value<'_>,
        add: fn(f64, f64) -> f64,
    ) -> Line {
        // Omit the latest points until every online member has reported them.
        let latest = self
            .reports()
            .filter_map(|points| Some(points.last()?.unix_s))
            .filter(|unix_s| !is_offline(self.history, *unix_s));
        let complete_unix_s = latest.min().unwrap_or(u64::MAX);

        let mut sums: BTreeMap<u64, f64> = BTreeMap::new();
        for point in self.reports().flatten() {
            if let Some(value) = value(point).filter(|_| point.unix_s <= complete_unix_s) {
                let sum = sums.entry(point.unix_s).or_insert(0.0);
                *sum = add(*sum, value);
            }
        }

        let points = sums.into_iter().map(|(unix_s, sum)| (unix_s, Some(sum)));
        Line {
            name: name.to_owned(),
            tone,
            points: with_gaps(self.history, points),
        }
    }

    /// Returns the successful requests by type. Types other than range and put appear only if they occurred.
    pub fn requests_by_type(self) -> Vec<Line> {
        let types = RequestRates::NAMES.into_iter().zip(TONES).enumerate();
        let lines = types.filter_map(|(index, (name, tone))| {
            let line = self.sum(name, tone, &|point| {
                point.requests.to_array().get(index).copied()
            });
            (index < 2 || line.exceeds(0.0)).then_some(line)
        });
        lines.collect()
    }

    /// Returns the failed requests by status code, or a line at zero if there were none.
    pub fn errors_by_code(self) -> Vec<Line> {
        let mut lines = Vec::new();
        for name in STATUS_CODE_NAMES {
            let rate = |point: &HistoryPoint| {
                Some(
                    point
                        .errors
                        .iter()
                        .find(|error| error.name() == name)?
                        .per_s,
                )
            };
            if self.reports().flatten().any(|point| rate(point).is_some()) {
                let tone = ERROR_TONES[lines.len() % ERROR_TONES.len()];
                lines.push(self.sum(name, tone, &|point| Some(rate(point).unwrap_or(0.0))));
            }
        }

        // A point lists only its most frequent codes. The tolerance covers the rounding of the rates.
        let name = if lines.is_empty() {
            "errors"
        } else {
            "other codes"
        };
        let rest = self.sum(name, "g", &|point| {
            let rest = point
                .errors
                .iter()
                .fold(point.errors_per_s, |rest, error| rest - error.per_s);
            let is_significant = rest > 0.01 * point.errors_per_s.max(1.0);
            Some(if is_significant { rest } else { 0.0 })
        });
        if lines.is_empty() || rest.exceeds(0.0) {
            lines.push(rest);
        }

        lines
    }

    /// Returns the round trips from the selected member to each peer, or from each member to its slowest peer.
    pub fn round_trips(self) -> Vec<Line> {
        let Some(from) = self.selected else {
            return self.each(|point| Some(point.round_trips.first()?.ms));
        };

        let peers = self
            .with_tones()
            .filter(|(peer, _)| !self.is_selected(peer));
        let lines = peers.map(|(peer, tone)| {
            self.line(from, format!("to {}", member_name(peer)), tone, &|point| {
                let mut round_trips = point.round_trips.iter();
                Some(
                    round_trips
                        .find(|round_trip| round_trip.is_to(peer.member_id))?
                        .ms,
                )
            })
        });
        lines.collect()
    }
}

/// Returns a member's name, or its ID if it has never started.
pub fn member_name<T>(report: &MemberReport<T>) -> String {
    if report.member_name.is_empty() {
        format!("member {}", report.member_id)
    } else {
        report.member_name.clone()
    }
}

/// Returns `true` if a member whose latest point has this timestamp was offline at the end of the range.
pub(super) fn is_offline(history: &HistoryResponse, latest_unix_s: u64) -> bool {
    history.end_unix_s > latest_unix_s + u64::from(history.step_s) + DELAY_S
}

/// Converts timestamps to milliseconds and inserts an empty point at each gap. The latest interval may be incomplete,
/// so its timestamp is clamped to the end of the range.
fn with_gaps(
    history: &HistoryResponse,
    points: impl Iterator<Item = (u64, Option<f64>)>,
) -> Points {
    let step_s = u64::from(history.step_s.max(1));
    let mut line = Points::new();
    let mut previous: Option<u64> = None;
    for (unix_s, value) in points {
        if let Some(previous) = previous
            && 2 * unix_s.saturating_sub(previous) > 3 * step_s
        {
            line.push(((previous + step_s) * 1000, None));
        }
        line.push((unix_s.min(history.end_unix_s) * 1000, value));
        previous = Some(unix_s);
    }

    if let Some(last) = previous
        && is_offline(history, last)
    {
        line.push(((last + step_s) * 1000, None));
    }

    line
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::{ErrorRate, MemberResponse};

    use super::*;
    use crate::charts::history::missing;
    use crate::charts::history::tests::{history, member};

    #[test]
    fn line_has_gaps_while_member_offline() {
        let history = history(vec![
            member("a", &[80, 82, 90, 92, 94, 96, 98]),
            member("b", &[80, 82]),
        ]);
        let lines = Members::new(&history, None).each(|point| Some(point.gets_per_s));
        let gaps = |line: &Line| -> Vec<u64> {
            let gaps = line.points.iter().filter(|(_, value)| value.is_none());
            gaps.map(|(time, _)| *time).collect()
        };
        assert_eq!((lines[0].tone, gaps(&lines[0])), ("a", vec![84_000]));
        assert_eq!((lines[1].tone, gaps(&lines[1])), ("b", vec![84_000]));
    }

    #[test]
    fn clamps_incomplete_interval_to_range_end() {
        let lines = Members::new(&history(vec![member("a", &[99, 101])]), None).each(|_| Some(1.0));
        assert_eq!(lines[0].points.last(), Some(&(100_000, Some(1.0))));
    }

    #[test]
    fn unreachable_member_keeps_line_and_reason() {
        let mut unreachable = member("", &[]);
        unreachable.response = MemberResponse::Missing("no response".into());
        let history = history(vec![member("a", &[98]), unreachable]);
        let lines = Members::new(&history, None).each(|point| Some(point.gets_per_s));
        assert_eq!((&*lines[1].name, lines[1].points.len()), ("member 1f", 0));
        let reason = ("member 1f".to_owned(), "no response".to_owned());
        assert_eq!(missing(&history.members), [reason]);
    }

    #[test]
    fn aggregates_members_by_timestamp() {
        let a = member("a", &[94, 96, 98, 100]);
        let b = member("b", &[96, 98]);
        let offline = member("c", &[60]);
        let history = history(vec![a, b, offline]);
        let line = Members::new(&history, None).sum("gets", "b", &|point| Some(point.gets_per_s));
        let gap = (62_000, None);

        assert_eq!(
            line.points,
            [
                (60_000, Some(2.0)),
                gap,
                (94_000, Some(2.0)),
                (96_000, Some(4.0)),
                (98_000, Some(4.0)),
            ]
        );
    }

    #[test]
    fn errors_are_split_by_code_for_the_selected_members() {
        let failing = |name, code, errors_per_s| MemberReport {
            response: MemberResponse::Report(vec![HistoryPoint {
                unix_s: 100,
                errors_per_s,
                errors: vec![ErrorRate { code, per_s: 45.0 }],
                ..HistoryPoint::default()
            }]),
            ..member(name, &[])
        };
        let history = history(vec![
            failing("a", 7, 45.0),
            failing("b", 7, 45.0),
            failing("c", 14, 50.0),
        ]);
        let shown = |name| {
            let lines = Members::new(&history, name).errors_by_code().into_iter();
            lines
                .map(|line| format!("{} {}", line.name, line.points[0].1.expect("a value")))
                .collect::<Vec<_>>()
        };

        assert_eq!(
            shown(None),
            ["PermissionDenied 90", "Unavailable 45", "other codes 5"]
        );
        assert_eq!(shown(Some("a")), ["PermissionDenied 45"]);
    }
}
