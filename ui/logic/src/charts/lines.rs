//! Converts the metrics history into chart lines.

use std::collections::BTreeMap;

use kvorum_admin_api::slowness::{self, Diagnosis};
use kvorum_admin_api::{
    HistoryPoint, HistoryResponse, Latency, LatencyQuantiles, MemberId, MemberReport, Rate,
    RequestRates, STATUS_CODE_NAMES,
};

use crate::charts::intervals::regroup;
use crate::charts::plot::Points;

/// Color and dash pattern of each line, reused cyclically. See `data-tone` in the stylesheet.
const TONES: [&str; 7] = ["a", "b", "c", "d", "e", "f", "g"];
/// The same, starting with red.
const ERROR_TONES: [&str; 6] = ["e", "b", "d", "c", "f", "a"];
/// A member counts as offline if its latest point is older than one step plus this many seconds.
const DELAY_S: u64 = 5;
/// A running member records a point at least this often, in seconds, and reports longer steps before they have ended.
const RECORDED_STEP_MAX_S: u64 = 60;

type Report = MemberReport<Vec<HistoryPoint>>;
/// Reads one metric from a point.
pub type Value<'a> = &'a dyn Fn(&HistoryPoint) -> Option<f64>;

/// Quantile of a latency that a line shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quantile {
    Median,
    P99,
}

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
    pub fn values(&self) -> impl Iterator<Item = f64> {
        self.points.iter().filter_map(|(_, value)| *value)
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
        let selected = members.find(|member| Some(member.label().as_str()) == name);
        Self { history, selected }
    }

    /// Returns all members. A member has the same color in every chart.
    fn with_tones(self) -> impl Iterator<Item = (&'a Report, &'static str)> {
        self.history.members.iter().zip(TONES.into_iter().cycle())
    }

    /// Returns each selected member on its own, with its name and color.
    fn separately(self) -> impl Iterator<Item = (Self, String, &'static str)> {
        let members = self
            .with_tones()
            .filter(move |(member, _)| self.is_selected(member));
        members.map(move |(member, tone)| {
            let selected = Some(member);
            (Self { selected, ..self }, member.label(), tone)
        })
    }

    fn step_s(self) -> u64 {
        self.history.step_s.max(1).into()
    }

    fn is_selected(self, member: &Report) -> bool {
        self.selected
            .is_none_or(|selected| selected.member_id == member.member_id)
    }

    /// Returns the ID of the selected member; `None` for all.
    pub fn selected_id(self) -> Option<MemberId> {
        self.selected.map(|member| member.member_id)
    }

    /// Says whether the writes through these members were slow, and why.
    pub fn diagnosis(self) -> Diagnosis {
        slowness::diagnose(self.history, self.selected_id())
    }

    /// Returns one line with the size of the database for each member, and one with the quota. A quota of 0 is no limit.
    pub fn sizes_with_quota(self, quota_bytes: u64) -> Vec<Line> {
        let mut lines = self.each(|point| Some(point.db_size as f64));
        if !matches!(quota_bytes.cast_signed(), 0 | i64::MAX) {
            lines.push(self.max("quota", ERROR_TONES[0], &|_| Some(quota_bytes as f64)));
        }
        lines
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
            .map(|(member, tone)| self.line(member, member.label(), tone, &value))
            .collect()
    }

    /// Returns the members' total rate over the covered part of the range; `None` if nothing was recorded.
    pub fn rate(self, per_s: Value<'_>) -> Option<f64> {
        Rate::of(self.reports().flatten(), self.step_s(), per_s).per_s()
    }

    /// Returns the part of the range in which any of the members has recorded points, in seconds.
    pub fn covered_s(self) -> f64 {
        Rate::of(self.reports().flatten(), self.step_s(), &|_| Some(0.0)).covered_s
    }

    /// Returns one line with the members' total rate.
    pub fn sum(self, name: &str, tone: &'static str, per_s: Value<'_>) -> Line {
        let rates = Rate::by_interval(self.complete_points(), self.step_s(), per_s).into_iter();
        let points = rates.map(|(unix_s, rate)| (unix_s, rate.per_s()));
        Line {
            name: name.to_owned(),
            tone,
            points: with_gaps(self.history, points),
        }
    }

    /// Returns one line with the sum of a gauge, such as the number of watchers.
    pub fn total(self, name: &str, tone: &'static str, value: Value<'_>) -> Line {
        self.combine(name, tone, value, |sum, value| sum + value)
    }

    /// Returns one line with the highest of the members' values.
    pub fn max(self, name: &str, tone: &'static str, value: Value<'_>) -> Line {
        self.combine(name, tone, value, f64::max)
    }

    /// Averages lines of events per second over intervals that suit their number.
    pub fn smooth(self, mut lines: Vec<Line>) -> Vec<Line> {
        let mean = |points: &[(u64, Option<f64>)]| {
            let sum: f64 = points.iter().filter_map(|(_, rate)| *rate).sum();
            Some(sum / points.len() as f64)
        };
        for line in &mut lines {
            line.points = regroup(&line.points, self.step_s(), &mean);
        }

        lines
    }

    /// Returns the quantiles of the members' samples in the whole range.
    pub fn quantiles(self, latency: Latency) -> Option<LatencyQuantiles> {
        self.quantiles_between(latency, 0, u64::MAX)
    }

    /// Returns the quantiles from one time of a line to another, inclusive.
    ///
    /// A stage has no histogram, and its samples are log batches, including those whose writes have timed out. Its estimate can
    /// therefore exceed the commit latency. No write spends longer in a stage than in total, so the total limits the estimate.
    fn quantiles_between(
        self,
        latency: Latency,
        first_ms: u64,
        last_ms: u64,
    ) -> Option<LatencyQuantiles> {
        let of = |members: Self, latency: Latency| {
            latency.over(members.between(first_ms, last_ms), self.step_s())
        };
        let own = of(self, latency)?;
        if !latency.is_stage() {
            return Some(own);
        }

        // A member without clients of its own takes part in the writes of the others.
        let all = Self {
            selected: None,
            ..self
        };
        let total = of(self, Latency::Commit).or_else(|| of(all, Latency::Commit))?;
        Some(LatencyQuantiles {
            p50_ms: own.p50_ms.min(total.p50_ms),
            p99_ms: own.p99_ms.min(total.p99_ms),
        })
    }

    /// Returns the name and the p99 of the member whose p99 in the whole range is highest.
    pub fn slowest(self, latency: Latency) -> Option<(String, f64)> {
        let p99s = self
            .separately()
            .filter_map(|(member, name, _)| Some((name, member.quantiles(latency)?.p99_ms)));
        p99s.max_by(|a, b| a.1.total_cmp(&b.1))
    }

    /// Returns one line with a quantile of the members' samples, over intervals that suit their number.
    pub fn latency(
        self,
        name: &str,
        tone: &'static str,
        latency: Latency,
        quantile: Quantile,
    ) -> Line {
        let step_s = self.step_s();
        let value = |interval: &[(u64, Option<f64>)]| {
            let quantiles =
                self.quantiles_between(latency, interval.first()?.0, interval.last()?.0)?;
            Some(match quantile {
                Quantile::Median => quantiles.p50_ms,
                Quantile::P99 => quantiles.p99_ms,
            })
        };

        let mut line = self.sum(name, tone, &|point| {
            Some(latency.samples(point, step_s) / step_s as f64)
        });
        line.points = regroup(&line.points, step_s, &value);
        line
    }

    /// Like [`Self::latency`], with one line per member.
    pub fn each_latency(self, latency: Latency, quantile: Quantile) -> Vec<Line> {
        self.separately()
            .map(|(member, name, tone)| member.latency(&name, tone, latency, quantile))
            .collect()
    }

    /// Returns the members' points from one time of a line to another, inclusive.
    fn between(self, first_ms: u64, last_ms: u64) -> impl Iterator<Item = &'a HistoryPoint> {
        let end_unix_s = self.history.end_unix_s;
        self.reports().flatten().filter(move |point| {
            (first_ms..=last_ms).contains(&(point.unix_s.min(end_unix_s) * 1000))
        })
    }

    /// Returns the name of the member that led at the end of the range.
    pub fn leader(self) -> Option<String> {
        let is_leader = |member: &&Report| {
            let last = member.report().and_then(|points| points.last());
            last.is_some_and(|last| last.is_leader && !is_offline(self.history, last.unix_s))
        };
        self.history
            .members
            .iter()
            .find(is_leader)
            .map(Report::label)
    }

    /// Returns the members' points, without the latest ones while another member's are still due.
    fn complete_points(self) -> impl Iterator<Item = &'a HistoryPoint> {
        let patience_s = self.step_s().min(RECORDED_STEP_MAX_S) + DELAY_S;
        let latest = self
            .reports()
            .filter_map(|points| Some(points.last()?.unix_s))
            .filter(|unix_s| self.history.end_unix_s <= unix_s + patience_s);
        let complete_unix_s = latest.min().unwrap_or(u64::MAX);

        let points = self.reports().flatten();
        points.filter(move |point| point.unix_s <= complete_unix_s)
    }

    fn combine(
        self,
        name: &str,
        tone: &'static str,
        value: Value<'_>,
        add: fn(f64, f64) -> f64,
    ) -> Line {
        let mut sums: BTreeMap<u64, f64> = BTreeMap::new();
        for point in self.complete_points() {
            if let Some(value) = value(point) {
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
            self.line(from, format!("to {}", peer.label()), tone, &|point| {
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
    use crate::charts::history::tests::{history, member, quiet_hour};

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
    fn stopped_member_does_not_hide_a_long_interval() {
        let history = HistoryResponse {
            end_unix_s: 3360 + 120,
            step_s: 3360,
            ..history(vec![member("a", &[3360, 6720]), member("b", &[3360])])
        };
        let line = Members::new(&history, None).sum("gets", "b", &|point| Some(point.gets_per_s));

        assert_eq!(
            line.points,
            [(3_360_000, Some(4.0)), (3_480_000, Some(2.0))]
        );
    }

    #[test]
    fn quiet_site_has_continuous_lines() {
        let history = quiet_hour();
        let members = Members::new(&history, None);

        let writes = members.sum("", "", &|point| Some(point.requests.put));
        let writes = members.smooth(vec![writes]).remove(0);
        assert!(
            writes.values().all(|per_s| (per_s - 0.04).abs() < 0.001),
            "{writes:?}"
        );

        for (quantile, ms) in [(Quantile::Median, 3.0), (Quantile::P99, 800.0)] {
            let line = members.latency("", "", Latency::Commit, quantile);
            assert_eq!(line.points.len(), 13);
            assert!(
                line.points.iter().all(|point| point.1 == Some(ms)),
                "{line:?}"
            );
        }
    }

    #[test]
    fn rates_count_a_client_that_moves_once() {
        let serving = |name, gets_per_s, missing_share| MemberReport {
            response: MemberResponse::Report(vec![HistoryPoint {
                unix_s: 100,
                gets_per_s,
                missing_share,
                ..HistoryPoint::default()
            }]),
            ..member(name, &[])
        };
        let history = history(vec![serving("a", 100.0, 0.5), serving("b", 50.0, 0.0)]);
        let members = Members::new(&history, None);
        let gets = |point: &HistoryPoint| Some(point.gets_per_s);

        assert_eq!(members.sum("", "", &gets).points, [(100_000, Some(100.0))]);
        assert_eq!(members.rate(&gets), Some(100.0));
        assert_eq!(Members::new(&history, Some("a")).covered_s(), 1.0);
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
