//! Recorded figures of all members, as lines of the charts.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_console_api::{HistoryPoint, HistoryResponse, MemberAnswer, MemberReport};
use leptos::prelude::*;

use crate::api::{self, ApiError};
use crate::charts::chart_span::{self, ChartSpan};
use crate::charts::plot::{Points, TimeRange};
use crate::last_answer::{Repeated, answer, use_repeated_value};
use crate::polling::repeat_while_open;
use crate::query::use_query;

/// Color and dash pattern of each line; see `data-tone` in the styles. Further lines begin again.
const TONES: [&str; 7] = ["a", "b", "c", "d", "e", "f", "g"];
/// Age of the newest point beyond one step from which a member counts as off, seconds.
const DELAY_S: u64 = 5;

/// Line of a chart.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Line {
    pub(crate) name: String,
    /// `a` to `g`.
    pub(crate) tone: &'static str,
    pub(crate) points: Points,
}

/// History with the span that was asked for.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct SpanHistory {
    pub(crate) span: ChartSpan,
    /// Points of all members. Those that do not answer have the points that were known before.
    pub(crate) response: HistoryResponse,
    /// Members that do not answer, with the reasons.
    pub(crate) missing: Vec<(String, String)>,
}

/// Recorded history over the span in the address, shared by the charts of a page.
#[derive(Clone, Copy)]
pub(crate) struct HistoryContext {
    /// Chosen span.
    pub(crate) span: Memo<ChartSpan>,
    pub(crate) state: Repeated<SpanHistory>,
    /// Incremented to repeat the request.
    pub(crate) again: RwSignal<u32>,
    /// Newest answer.
    pub(crate) shown: Memo<Option<Arc<SpanHistory>>>,
}

impl HistoryContext {
    /// Requests the history as long as the current component exists.
    pub(crate) fn provide() -> Self {
        let query = use_query();
        let span = Memo::new(move |_| {
            query.with(|query| ChartSpan::named(query.get(chart_span::PARAMETER).as_deref()))
        });
        let again = RwSignal::new(0);
        let known = StoredValue::new(None::<SpanHistory>);
        let state = use_repeated_value(span, again, move |span| async move {
            let before = known.try_get_value().flatten();
            let before = before.filter(|before| before.span == span);
            let history = request(span, before).await?;
            // Without effect if the page no longer exists.
            let _ = known.try_set_value(Some(history.clone()));
            Ok(history)
        });
        Effect::new(move || repeat_while_open(again, span.get().refresh_ms()));

        let history = Self {
            span,
            state,
            again,
            shown: answer(state),
        };
        provide_context(history);
        history
    }

    /// Returns lines made from the newest answer.
    pub(crate) fn lines(
        self,
        lines: impl Fn(&HistoryResponse) -> Vec<Line> + Send + Sync + 'static,
    ) -> Signal<Vec<Line>> {
        let shown = self.shown;
        let lines = Memo::new(move |_| {
            shown.with(|shown| {
                let shown = shown.as_ref().map(|shown| lines(&shown.response));
                shown.unwrap_or_default()
            })
        });
        lines.into()
    }

    /// Returns one line for each member.
    pub(crate) fn by_member(self, value: fn(&HistoryPoint) -> Option<f64>) -> Signal<Vec<Line>> {
        self.lines(move |history| by_member(history, value))
    }
}

impl SpanHistory {
    /// Keeps the known points of members that do not answer any more.
    fn new(
        span: ChartSpan,
        mut response: HistoryResponse,
        mut known: Vec<MemberReport<Vec<HistoryPoint>>>,
    ) -> Self {
        let missing = missing(&response.members);
        let first_unix_s = response.end_unix_s.saturating_sub(span.seconds().into());
        let silent = response.members.iter_mut();
        for member in silent.filter(|member| member.report().is_none()) {
            let before = known.iter_mut().find(|it| it.member_id == member.member_id);
            if let Some(MemberAnswer::Report(points)) = before.map(|it| &mut it.answer) {
                points.retain(|point| point.unix_s >= first_unix_s);
                member.answer = MemberAnswer::Report(std::mem::take(points));
            }
        }

        Self {
            span,
            response,
            missing,
        }
    }

    fn is_missing(&self, member: &MemberReport<Vec<HistoryPoint>>) -> bool {
        let name = member_name(member);
        self.missing.iter().any(|(missing, _)| *missing == name)
    }

    /// Returns the time up to which the points of all members that answer are known.
    fn newest_unix_s(&self) -> u64 {
        let members = self.response.members.iter();
        let reports = members
            .filter(|member| !self.is_missing(member))
            .filter_map(MemberReport::report);
        // The interval of the newest point may not have been over.
        let newest = reports.filter_map(|points| Some(points.last()?.unix_s));
        newest.min().unwrap_or_default()
    }

    /// Adds the known points to an answer that has only those since `since_unix_s`. Returns `false` if they are not all
    /// known, as those of a member that did not answer before.
    fn extend(&self, since_unix_s: u64, new: &mut HistoryResponse) -> bool {
        let known = &self.response;
        if new.step_s != known.step_s || new.end_unix_s < known.end_unix_s {
            return false;
        }

        let first_unix_s = new.end_unix_s.saturating_sub(self.span.seconds().into());
        for member in &mut new.members {
            let MemberAnswer::Report(points) = &mut member.answer else {
                continue;
            };

            let mut before = known.members.iter();
            let before = before.find(|it| it.member_id == member.member_id && !self.is_missing(it));
            let Some(before) = before.and_then(MemberReport::report) else {
                return false;
            };

            let before = before
                .iter()
                .filter(|point| (first_unix_s..since_unix_s).contains(&point.unix_s));
            points.splice(..0, before.cloned());
        }

        true
    }

    /// Returns the displayed time.
    pub(crate) fn time(&self) -> TimeRange {
        TimeRange {
            end_ms: self.response.end_unix_s * 1000,
            span_ms: u64::from(self.span.seconds()) * 1000,
        }
    }
}

/// Requests the history of a span. If an answer is known, only what is new since then is sent.
async fn request(span: ChartSpan, known: Option<SpanHistory>) -> Result<SpanHistory, ApiError> {
    let Some(known) = known else {
        let response = api::recorded_history(span.seconds(), 0).await?;
        return Ok(SpanHistory::new(span, response, Vec::new()));
    };

    let since_unix_s = known.newest_unix_s();
    let mut response = api::recorded_history(span.seconds(), since_unix_s).await?;
    if !known.extend(since_unix_s, &mut response) {
        response = api::recorded_history(span.seconds(), 0).await?;
    }

    Ok(SpanHistory::new(span, response, known.response.members))
}

/// Returns the name of a member, or its id if it has not started yet.
pub(crate) fn member_name<T>(report: &MemberReport<T>) -> String {
    if report.member_name.is_empty() {
        format!("member {}", report.member_id)
    } else {
        report.member_name.clone()
    }
}

/// Returns the members that have not answered, with the reasons.
pub(crate) fn missing<T>(reports: &[MemberReport<T>]) -> Vec<(String, String)> {
    let reason = |report: &MemberReport<T>| match &report.answer {
        MemberAnswer::Report(_) => None,
        MemberAnswer::Missing(reason) => Some((member_name(report), reason.clone())),
    };
    reports.iter().filter_map(reason).collect()
}

/// Returns one line for each member, in the same tone in every chart.
fn by_member(history: &HistoryResponse, value: fn(&HistoryPoint) -> Option<f64>) -> Vec<Line> {
    let line = |(member, tone): (&MemberReport<Vec<HistoryPoint>>, &&'static str)| {
        let points = member.report().into_iter().flatten();
        Line {
            name: member_name(member),
            tone,
            points: with_gaps(history, points.map(|point| (point.unix_s, value(point)))),
        }
    };
    let members = history.members.iter();
    members.zip(TONES.iter().cycle()).map(line).collect()
}

/// Returns one line that combines the values of all members, for figures of the cluster.
pub(crate) fn combined(
    history: &HistoryResponse,
    (name, tone): (&str, &'static str),
    value: fn(&HistoryPoint) -> f64,
    combine: fn(f64, f64) -> f64,
) -> Line {
    let reports = || history.members.iter().filter_map(MemberReport::report);
    // The newest points are left out until all members that are on have sent them.
    let newest = reports()
        .filter_map(|points| Some(points.last()?.unix_s))
        .filter(|unix_s| !is_off(history, *unix_s));
    let complete_unix_s = newest.min().unwrap_or(u64::MAX);
    let mut values: BTreeMap<u64, f64> = BTreeMap::new();

    for point in reports().flatten() {
        if point.unix_s <= complete_unix_s {
            let slot = values.entry(point.unix_s).or_insert(0.0);
            *slot = combine(*slot, value(point));
        }
    }

    let points = values
        .into_iter()
        .map(|(unix_s, value)| (unix_s, Some(value)));
    Line {
        name: name.to_owned(),
        tone,
        points: with_gaps(history, points),
    }
}

/// Returns `true` if a member with this newest point was off at the end.
fn is_off(history: &HistoryResponse, newest_unix_s: u64) -> bool {
    history.end_unix_s > newest_unix_s + u64::from(history.step_s) + DELAY_S
}

/// Returns points in milliseconds, with one without a value wherever others are missing. The newest interval may not be
/// over; its point stands at the end.
fn with_gaps(
    history: &HistoryResponse,
    points: impl Iterator<Item = (u64, Option<f64>)>,
) -> Points {
    let step_s = u64::from(history.step_s.max(1));
    let mut line = Points::new();
    let mut before: Option<u64> = None;
    for (unix_s, value) in points {
        if let Some(before) = before
            && 2 * unix_s.saturating_sub(before) > 3 * step_s
        {
            line.push(((before + step_s) * 1000, None));
        }
        line.push((unix_s.min(history.end_unix_s) * 1000, value));
        before = Some(unix_s);
    }

    if let Some(last) = before
        && is_off(history, last)
    {
        line.push(((last + step_s) * 1000, None));
    }

    line
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, times: &[u64]) -> MemberReport<Vec<HistoryPoint>> {
        let point = |unix_s: &u64| HistoryPoint {
            unix_s: *unix_s,
            gets_per_s: 2.0,
            ..HistoryPoint::default()
        };
        MemberReport {
            member_id: if name.is_empty() { "1f" } else { name }.into(),
            member_name: name.into(),
            is_self: false,
            answer: MemberAnswer::Report(times.iter().map(point).collect()),
        }
    }

    fn history(members: Vec<MemberReport<Vec<HistoryPoint>>>) -> HistoryResponse {
        HistoryResponse {
            end_unix_s: 100,
            step_s: 2,
            members,
        }
    }

    #[test]
    fn a_line_has_gaps_while_its_member_was_off() {
        let history = history(vec![
            member("a", &[80, 82, 90, 92, 94, 96, 98]),
            member("b", &[80, 82]),
        ]);
        let lines = by_member(&history, |point| Some(point.gets_per_s));
        let gaps = |line: &Line| -> Vec<u64> {
            let gaps = line.points.iter().filter(|(_, value)| value.is_none());
            gaps.map(|(time, _)| *time).collect()
        };
        assert_eq!((lines[0].tone, gaps(&lines[0])), ("a", vec![84_000]));
        assert_eq!((lines[1].tone, gaps(&lines[1])), ("b", vec![84_000]));
    }

    #[test]
    fn known_points_complete_an_answer_also_of_members_that_are_gone() {
        let span = ChartSpan::default();
        let known = history(vec![
            member("a", &[80, 90, 98, 100]),
            member("b", &[90, 100]),
        ]);
        let known = SpanHistory::new(span, known, Vec::new());
        assert_eq!(known.newest_unix_s(), 100);

        let mut new = history(vec![member("a", &[100, 102]), member("b", &[])]);
        new.end_unix_s = 102;
        new.members[1].answer = MemberAnswer::Missing("it does not answer".into());
        assert!(known.extend(100, &mut new));

        let later = SpanHistory::new(span, new.clone(), known.response.members);
        let points = [
            member("a", &[80, 90, 98, 100, 102]),
            member("b", &[90, 100]),
        ];
        assert_eq!(later.response.members, points);

        let reason = ("b".to_owned(), "it does not answer".to_owned());
        assert_eq!(later.missing, [reason]);

        // Once it answers again, the points of the time between are missing.
        assert_eq!(later.newest_unix_s(), 102);
        new.members[1] = member("b", &[103]);
        assert!(!later.extend(102, &mut new));
    }

    #[test]
    fn an_interval_that_is_not_over_counts_as_the_newest_value() {
        let lines = by_member(&history(vec![member("a", &[99, 101])]), |_| Some(1.0));
        assert_eq!(lines[0].points.last(), Some(&(100_000, Some(1.0))));
    }

    #[test]
    fn a_member_without_an_answer_keeps_its_line_and_its_reason() {
        let mut lost = member("", &[]);
        lost.answer = MemberAnswer::Missing("it does not answer".into());
        let history = history(vec![member("a", &[98]), lost]);
        let lines = by_member(&history, |point| Some(point.gets_per_s));
        assert_eq!((&*lines[1].name, lines[1].points.len()), ("member 1f", 0));
        let reason = ("member 1f".to_owned(), "it does not answer".to_owned());
        assert_eq!(missing(&history.members), [reason]);
    }

    #[test]
    fn figures_of_the_cluster_are_combined_by_time() {
        let a = member("a", &[94, 96, 98, 100]);
        let b = member("b", &[96, 98]);
        let off = member("c", &[60]);
        let history = history(vec![a, b, off]);
        let line = combined(&history, ("gets", "b"), |p| p.gets_per_s, |a, b| a + b);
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
}
