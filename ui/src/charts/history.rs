//! Fetches all members' metrics history and converts it into chart lines.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_console_api::{HistoryPoint, HistoryResponse, MemberReport, MemberResponse};
use leptos::prelude::*;

use crate::api::{self, ApiError};
use crate::charts::chart_span::{self, ChartSpan};
use crate::charts::plot::{Points, TimeRange};
use crate::last_response::{PolledValue, response, use_polled_value};
use crate::polling::poll_while_mounted;
use crate::query::use_query;

/// Color and dash pattern of each line, reused cyclically. See `data-tone` in the stylesheet.
const TONES: [&str; 7] = ["a", "b", "c", "d", "e", "f", "g"];
/// A member counts as offline if its latest point is older than one step plus this many seconds.
const DELAY_S: u64 = 5;

/// One series in a chart.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Line {
    pub(crate) name: String,
    /// `a` to `g`.
    pub(crate) tone: &'static str,
    pub(crate) points: Points,
}

/// Metrics history together with the requested span.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct SpanHistory {
    pub(crate) span: ChartSpan,
    /// Points of all members. Unreachable members keep their previously fetched points.
    pub(crate) response: HistoryResponse,
    /// Name of each unreachable member, with the reason.
    pub(crate) missing: Vec<(String, String)>,
}

/// Metrics history for the span in the URL, shared by all charts on a page.
#[derive(Clone, Copy)]
pub(crate) struct HistoryContext {
    /// Selected span.
    pub(crate) span: Memo<ChartSpan>,
    pub(crate) state: PolledValue<SpanHistory>,
    /// Incremented to repeat the request.
    pub(crate) refresh: RwSignal<u32>,
    /// Latest response.
    pub(crate) latest: Memo<Option<Arc<SpanHistory>>>,
}

impl HistoryContext {
    /// Provides the context and polls the history while the current component is mounted.
    pub(crate) fn provide() -> Self {
        let query = use_query();
        let span = Memo::new(move |_| {
            query.with(|query| ChartSpan::named(query.get(chart_span::PARAMETER).as_deref()))
        });
        let refresh = RwSignal::new(0);
        let cached = StoredValue::new(None::<SpanHistory>);
        let state = use_polled_value(span, refresh, move |span| async move {
            let previous = cached.try_get_value().flatten();
            let previous = previous.filter(|previous| previous.span == span);
            let history = fetch_history(span, previous).await?;
            // No-op if the component has been unmounted.
            let _ = cached.try_set_value(Some(history.clone()));
            Ok(history)
        });
        Effect::new(move || poll_while_mounted(refresh, span.get().refresh_ms()));

        let history = Self {
            span,
            state,
            refresh,
            latest: response(state),
        };
        provide_context(history);
        history
    }

    /// Derives chart lines from the latest response.
    pub(crate) fn lines(
        self,
        lines: impl Fn(&HistoryResponse) -> Vec<Line> + Send + Sync + 'static,
    ) -> Signal<Vec<Line>> {
        let latest = self.latest;
        let lines = Memo::new(move |_| {
            latest.with(|latest| {
                let latest = latest.as_ref().map(|latest| lines(&latest.response));
                latest.unwrap_or_default()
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
    /// Keeps the cached points of members that have become unreachable.
    fn new(
        span: ChartSpan,
        mut response: HistoryResponse,
        mut cached: Vec<MemberReport<Vec<HistoryPoint>>>,
    ) -> Self {
        let missing = missing(&response.members);
        let first_unix_s = response.end_unix_s.saturating_sub(span.seconds().into());
        let members = response.members.iter_mut();
        for member in members.filter(|member| member.report().is_none()) {
            let previous = cached
                .iter_mut()
                .find(|cached_member| cached_member.member_id == member.member_id);
            if let Some(MemberResponse::Report(points)) =
                previous.map(|cached_member| &mut cached_member.response)
            {
                points.retain(|point| point.unix_s >= first_unix_s);
                member.response = MemberResponse::Report(std::mem::take(points));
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

    /// Returns the time up to which points are cached for all reachable members.
    fn latest_unix_s(&self) -> u64 {
        let members = self.response.members.iter();
        let reports = members
            .filter(|member| !self.is_missing(member))
            .filter_map(MemberReport::report);
        // The interval of the latest point may have been incomplete, so the next request includes it again.
        let latest = reports.filter_map(|points| Some(points.last()?.unix_s));
        latest.min().unwrap_or_default()
    }

    /// Prepends the cached points to an incremental response that starts at `since_unix_s`. Returns `false` if the
    /// cache is insufficient, for example for a member that was unreachable before.
    fn extend(&self, since_unix_s: u64, new: &mut HistoryResponse) -> bool {
        let cached = &self.response;
        if new.step_s != cached.step_s || new.end_unix_s < cached.end_unix_s {
            return false;
        }

        let first_unix_s = new.end_unix_s.saturating_sub(self.span.seconds().into());
        for member in &mut new.members {
            let MemberResponse::Report(points) = &mut member.response else {
                continue;
            };

            let mut previous = cached.members.iter();
            let previous = previous
                .find(|report| report.member_id == member.member_id && !self.is_missing(report));
            let Some(previous) = previous.and_then(MemberReport::report) else {
                return false;
            };

            let previous = previous
                .iter()
                .filter(|point| (first_unix_s..since_unix_s).contains(&point.unix_s));
            points.splice(..0, previous.cloned());
        }

        true
    }

    /// Returns the displayed time range.
    pub(crate) fn time(&self) -> TimeRange {
        TimeRange {
            end_ms: self.response.end_unix_s * 1000,
            span_ms: u64::from(self.span.seconds()) * 1000,
        }
    }
}

/// Fetches the history for a span, incrementally if a previous response is cached.
async fn fetch_history(
    span: ChartSpan,
    cached: Option<SpanHistory>,
) -> Result<SpanHistory, ApiError> {
    let Some(cached) = cached else {
        let response = api::metrics_history(span.seconds(), 0).await?;
        return Ok(SpanHistory::new(span, response, Vec::new()));
    };

    let since_unix_s = cached.latest_unix_s();
    let mut response = api::metrics_history(span.seconds(), since_unix_s).await?;
    if !cached.extend(since_unix_s, &mut response) {
        response = api::metrics_history(span.seconds(), 0).await?;
    }

    Ok(SpanHistory::new(span, response, cached.response.members))
}

/// Returns a member's name, or its ID if it has never started.
pub(crate) fn member_name<T>(report: &MemberReport<T>) -> String {
    if report.member_name.is_empty() {
        format!("member {}", report.member_id)
    } else {
        report.member_name.clone()
    }
}

/// Returns the name of each member that did not respond, with the reason.
pub(crate) fn missing<T>(reports: &[MemberReport<T>]) -> Vec<(String, String)> {
    let reason = |report: &MemberReport<T>| match &report.response {
        MemberResponse::Report(_) => None,
        MemberResponse::Missing(reason) => Some((member_name(report), reason.clone())),
    };
    reports.iter().filter_map(reason).collect()
}

/// Returns one line per member. A member has the same color in every chart.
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

/// Aggregates all members' values into one cluster-wide line.
pub(crate) fn aggregate(
    history: &HistoryResponse,
    name: &str,
    tone: &'static str,
    value: fn(&HistoryPoint) -> f64,
    combine: fn(f64, f64) -> f64,
) -> Line {
    let reports = || history.members.iter().filter_map(MemberReport::report);
    // Omit the latest points until every online member has reported them.
    let latest = reports()
        .filter_map(|points| Some(points.last()?.unix_s))
        .filter(|unix_s| !is_offline(history, *unix_s));
    let complete_unix_s = latest.min().unwrap_or(u64::MAX);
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

/// Returns `true` if a member whose latest point has this timestamp was offline at the end of the range.
fn is_offline(history: &HistoryResponse, latest_unix_s: u64) -> bool {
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
            response: MemberResponse::Report(times.iter().map(point).collect()),
        }
    }

    fn history(members: Vec<MemberReport<Vec<HistoryPoint>>>) -> HistoryResponse {
        HistoryResponse {
            end_unix_s: 100,
            step_s: 2,
            members,
            unreachable: Vec::new(),
        }
    }

    #[test]
    fn line_has_gaps_while_member_offline() {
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
    fn merges_incremental_response_with_cache() {
        let span = ChartSpan::default();
        let cached = history(vec![
            member("a", &[80, 90, 98, 100]),
            member("b", &[90, 100]),
        ]);
        let cached = SpanHistory::new(span, cached, Vec::new());
        assert_eq!(cached.latest_unix_s(), 100);

        let mut new = history(vec![member("a", &[100, 102]), member("b", &[])]);
        new.end_unix_s = 102;
        new.members[1].response = MemberResponse::Missing("no response".into());
        assert!(cached.extend(100, &mut new));

        let later = SpanHistory::new(span, new.clone(), cached.response.members);
        let points = [
            member("a", &[80, 90, 98, 100, 102]),
            member("b", &[90, 100]),
        ];
        assert_eq!(later.response.members, points);

        let reason = ("b".to_owned(), "no response".to_owned());
        assert_eq!(later.missing, [reason]);

        // When the member is reachable again, the cache lacks the points in between.
        assert_eq!(later.latest_unix_s(), 102);
        new.members[1] = member("b", &[103]);
        assert!(!later.extend(102, &mut new));
    }

    #[test]
    fn clamps_incomplete_interval_to_range_end() {
        let lines = by_member(&history(vec![member("a", &[99, 101])]), |_| Some(1.0));
        assert_eq!(lines[0].points.last(), Some(&(100_000, Some(1.0))));
    }

    #[test]
    fn unreachable_member_keeps_line_and_reason() {
        let mut unreachable = member("", &[]);
        unreachable.response = MemberResponse::Missing("no response".into());
        let history = history(vec![member("a", &[98]), unreachable]);
        let lines = by_member(&history, |point| Some(point.gets_per_s));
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
        let line = aggregate(
            &history,
            "gets",
            "b",
            |point| point.gets_per_s,
            |a, b| a + b,
        );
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
