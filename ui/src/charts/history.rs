//! Fetches all members' metrics history for the time range in the URL.

use std::sync::Arc;

use kvorum_admin_api::{HistoryPoint, HistoryResponse, MemberReport, MemberResponse, Series};
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::{use_location, use_navigate};

use crate::api::{self, ApiError};
use crate::charts::chart_span::{ChartSpan, FROM, PRESETS, TO, replace_parameters};
pub(crate) use crate::charts::lines::member_name;
use crate::charts::lines::{Line, Members, is_offline};
use crate::charts::plot::TimeRange;
use crate::last_response::{PolledValue, response, use_polled_value};
use crate::live_context::use_live;
use crate::polling::poll_while_mounted;
use crate::query::use_query;

/// Query parameter that holds the selected member's name.
pub(crate) const MEMBER: &str = "member";

/// Shortest range that is displayed for a cluster that has just started, in seconds.
const FITTED_MIN_S: u64 = 30;

/// Metrics history together with the requested span.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct SpanHistory {
    pub(crate) span: ChartSpan,
    /// Seconds that were fetched. If only a part of the span has been recorded, a shorter one has a finer resolution.
    fetched_s: u64,
    /// Points of all members. Unreachable members keep their previously fetched points.
    pub(crate) response: HistoryResponse,
}

/// Metrics history for the span in the URL, shared by all charts on a page.
#[derive(Clone, Copy)]
pub(crate) struct HistoryContext {
    /// Selected span.
    pub(crate) span: Memo<ChartSpan>,
    /// Name of the selected member; `None` for all.
    pub(crate) member: Memo<Option<String>>,
    pub(crate) state: PolledValue<SpanHistory>,
    /// Incremented to repeat the request.
    pub(crate) refresh: RwSignal<u32>,
    /// Latest response.
    pub(crate) latest: Memo<Option<Arc<SpanHistory>>>,
    /// Displayed time range.
    pub(crate) time: Memo<TimeRange>,
    /// Selects the range between two Unix times in seconds, or returns to the preset. Adds to the browser's history.
    pub(crate) zoom: Callback<Option<(u64, u64)>>,
}

impl HistoryContext {
    /// Provides the context and polls these `series` while the current component is mounted.
    pub(crate) fn provide(series: &'static [Series]) -> Self {
        let query = use_query();
        let search = use_location().search;
        let span = Memo::new(move |_| search.with(|search| ChartSpan::parse(search)));
        let refresh = RwSignal::new(0);
        let cached = StoredValue::new(None::<SpanHistory>);
        let state = use_polled_value(span, refresh, move |span| async move {
            let previous = cached.try_get_value().flatten();
            let previous = previous.filter(|previous| previous.span == span);
            let history = fetch_history(span, series, previous).await?;
            // No-op if the component has been unmounted.
            let _ = cached.try_set_value(Some(history.clone()));
            Ok(history)
        });
        let latest = response(state);
        let refresh_ms = Memo::new(move |_| {
            match latest.with(|latest| latest.as_ref().map_or(0, |latest| latest.fetched_s)) {
                ..=600 => 4000,
                601..=3600 => 10_000,
                _ => 60_000,
            }
        });
        Effect::new(move || poll_while_mounted(refresh, refresh_ms.get()));

        // An election or an outage is drawn immediately, not at the next poll.
        let cluster = use_live().select(|overview| {
            let offline = overview
                .members
                .iter()
                .filter_map(|member| member.unreachable_since_unix_ms);
            (overview.raft.term, offline.count())
        });
        Effect::new(move |before: Option<(u64, usize)>| {
            if before.is_some_and(|(term, _)| term > 0) {
                refresh.update(|count| *count += 1);
            }
            cluster.get()
        });

        let history = Self {
            span,
            member: Memo::new(move |_| query.with(|query| query.get(MEMBER))),
            state,
            refresh,
            latest,
            time: Memo::new(move |_| {
                latest.with(|latest| latest.as_deref().map(SpanHistory::time).unwrap_or_default())
            }),
            zoom: zoom_callback(),
        };
        provide_context(history);
        history
    }

    /// Derives chart lines from the selected members of the latest response.
    pub(crate) fn lines(
        self,
        lines: impl Fn(Members<'_>) -> Vec<Line> + Send + Sync + 'static,
    ) -> Signal<Vec<Line>> {
        self.boxed_lines(Box::new(lines))
    }

    /// Not generic, so that the bundle contains this code once.
    fn boxed_lines(
        self,
        lines: Box<dyn Fn(Members<'_>) -> Vec<Line> + Send + Sync>,
    ) -> Signal<Vec<Line>> {
        let lines = Memo::new(move |_| {
            let member = self.member.get();
            let latest = self.latest.get();
            latest.map_or_else(Vec::new, |latest| {
                lines(Members::new(&latest.response, member.as_deref()))
            })
        });
        lines.into()
    }

    /// Combines a value of the selected members into one line, with [`Members::sum`] or [`Members::max`].
    pub(crate) fn line(self, line: fn(Members<'_>) -> Line) -> Signal<Line> {
        let lines = self.lines(move |members| vec![line(members)]);
        Signal::derive(move || lines.get().pop().unwrap_or_default())
    }

    /// Returns one line for each selected member.
    pub(crate) fn by_member(self, value: fn(&HistoryPoint) -> Option<f64>) -> Signal<Vec<Line>> {
        self.lines(move |members| members.each(value))
    }
}

fn zoom_callback() -> Callback<Option<(u64, u64)>> {
    let location = use_location();
    let (path, search) = (location.pathname, location.search);
    let navigate = StoredValue::new_local(use_navigate());
    Callback::new(move |range: Option<(u64, u64)>| {
        let (from, to) = range
            .map(|(from, to)| (from.to_string(), to.to_string()))
            .unzip();
        let changes = [(FROM, from.as_deref()), (TO, to.as_deref())];
        let url = replace_parameters(&path.get_untracked(), &search.get_untracked(), &changes);
        let options = NavigateOptions {
            scroll: false,
            ..NavigateOptions::default()
        };
        navigate.with_value(|navigate| navigate(&url, options));
    })
}

impl SpanHistory {
    /// Keeps the cached points of members that are unreachable or have been removed.
    fn new(
        span: ChartSpan,
        fetched_s: u64,
        response: HistoryResponse,
        cached: Vec<MemberReport<Vec<HistoryPoint>>>,
    ) -> Self {
        let mut history = Self {
            span,
            fetched_s,
            response,
        };
        let first_unix_s = history.end_unix_s().saturating_sub(fetched_s);
        let members = &mut history.response.members;
        for mut previous in cached {
            let MemberResponse::Report(points) = &mut previous.response else {
                continue;
            };

            points.retain(|point| point.unix_s >= first_unix_s);
            let has_points = !points.is_empty();
            match members
                .iter_mut()
                .find(|member| member.member_id == previous.member_id)
            {
                Some(member) if member.report().is_none() => member.response = previous.response,
                None if has_points => members.push(previous),
                _ => {}
            }
        }

        history
    }

    /// Returns the time up to which points are cached for all reachable members.
    fn latest_unix_s(&self) -> u64 {
        let members = self.response.members.iter();
        let reports = members
            .filter(|member| !is_unreachable(&self.response, member))
            .filter_map(MemberReport::report);
        // The interval of the latest point may have been incomplete, so the next request includes it again.
        let latest = reports.filter_map(|points| Some(points.last()?.unix_s));
        // A removed member has no newer points.
        let latest = latest.filter(|unix_s| !is_offline(&self.response, *unix_s));
        latest.min().unwrap_or_default()
    }

    /// Prepends the cached points to an incremental response that starts at `since_unix_s`. Returns `false` if the
    /// cache is insufficient, for example for a member that was unreachable before.
    fn extend(&self, since_unix_s: u64, new: &mut HistoryResponse) -> bool {
        let cached = &self.response;
        let has_returned = |member: &MemberReport<_>| {
            is_unreachable(cached, member) && !is_unreachable(new, member)
        };
        if new.step_s != cached.step_s
            || new.end_unix_s < cached.end_unix_s
            || new.members.iter().any(has_returned)
        {
            return false;
        }

        let end_unix_s = self.span.end_unix_s.unwrap_or(new.end_unix_s);
        let first_unix_s = end_unix_s.saturating_sub(self.fetched_s);
        for member in &mut new.members {
            let MemberResponse::Report(points) = &mut member.response else {
                continue;
            };

            let previous = cached
                .members
                .iter()
                .find(|report| report.member_id == member.member_id);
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

    fn end_unix_s(&self) -> u64 {
        self.span.end_unix_s.unwrap_or(self.response.end_unix_s)
    }

    /// Returns the seconds since the oldest point, or `None` for an absolute range, which is shown as it was chosen.
    fn recorded_s(&self) -> Option<u64> {
        let reports = self
            .response
            .members
            .iter()
            .filter_map(MemberReport::report);
        let oldest = reports
            .filter_map(|points| Some(points.first()?.unix_s))
            .min();

        let age_s = oldest.map_or(0, |oldest| self.end_unix_s().saturating_sub(oldest));
        self.span.end_unix_s.is_none().then_some(age_s)
    }

    /// Returns a shorter span to fetch, if one holds all recorded points with room for new ones.
    fn shorter_span_s(&self) -> Option<u64> {
        // A point stands for the interval before it.
        let recorded_s = self.recorded_s()? + u64::from(self.response.step_s);
        let mut spans = PRESETS.into_iter().map(|(.., seconds)| seconds);
        spans.find(|seconds| recorded_s <= seconds * 9 / 10 && *seconds < self.fetched_s)
    }

    /// Returns `true` if the points reach back to the start of the fetched span.
    fn is_full(&self) -> bool {
        self.recorded_s()
            .is_none_or(|recorded_s| recorded_s >= self.fetched_s * 19 / 20)
    }

    /// Returns the displayed time range: the selected span, or the part of it that has been recorded.
    pub(crate) fn time(&self) -> TimeRange {
        let span_s = match self.recorded_s() {
            Some(recorded_s) if !self.is_full() => recorded_s.max(FITTED_MIN_S),
            _ => self.fetched_s,
        };
        TimeRange {
            end_ms: self.end_unix_s() * 1000,
            span_ms: span_s * 1000,
        }
    }
}

fn is_unreachable(history: &HistoryResponse, member: &MemberReport<Vec<HistoryPoint>>) -> bool {
    history
        .unreachable
        .iter()
        .any(|unreachable| unreachable.member_id == member.member_id)
}

/// Fetches the history for a span, incrementally if a previous response is cached.
async fn fetch_history(
    span: ChartSpan,
    series: &[Series],
    cached: Option<SpanHistory>,
) -> Result<SpanHistory, ApiError> {
    let fetch =
        |span_s, since_unix_s| api::metrics_history(series, span_s, span.end_unix_s, since_unix_s);

    let is_outgrown = |cached: &SpanHistory| cached.fetched_s < span.seconds && cached.is_full();
    let Some(cached) = cached.filter(|cached| !is_outgrown(cached)) else {
        let mut span_s = span.seconds;
        loop {
            let history = SpanHistory::new(span, span_s, fetch(span_s, 0).await?, Vec::new());
            match history.shorter_span_s() {
                Some(shorter_s) => span_s = shorter_s,
                None => return Ok(history),
            }
        }
    };

    let (span_s, since_unix_s) = (cached.fetched_s, cached.latest_unix_s());
    let mut response = fetch(span_s, since_unix_s).await?;
    if !cached.extend(since_unix_s, &mut response) {
        response = fetch(span_s, 0).await?;
    }

    Ok(SpanHistory::new(
        span,
        span_s,
        response,
        cached.response.members,
    ))
}

/// Returns the name of each member that did not respond, with the reason.
pub(crate) fn missing<T>(reports: &[MemberReport<T>]) -> Vec<(String, String)> {
    let reason = |report: &MemberReport<T>| match &report.response {
        MemberResponse::Report(_) => None,
        MemberResponse::Missing(reason) => Some((member_name(report), reason.clone())),
    };
    reports.iter().filter_map(reason).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use kvorum_admin_api::UnreachableMember;

    use super::*;

    pub(crate) fn member(name: &str, times: &[u64]) -> MemberReport<Vec<HistoryPoint>> {
        let point = |unix_s: &u64| HistoryPoint {
            unix_s: *unix_s,
            gets_per_s: 2.0,
            ..HistoryPoint::default()
        };
        MemberReport {
            member_id: if name.is_empty() { "1f" } else { name }
                .parse()
                .expect("the ID is hexadecimal"),
            member_name: name.into(),
            is_self: false,
            response: MemberResponse::Report(times.iter().map(point).collect()),
        }
    }

    pub(crate) fn history(members: Vec<MemberReport<Vec<HistoryPoint>>>) -> HistoryResponse {
        HistoryResponse {
            end_unix_s: 100,
            step_s: 2,
            members,
            unreachable: Vec::new(),
        }
    }

    #[test]
    fn range_fits_the_recorded_points() {
        let recorded = |span, fetched_s, age_s: u64| {
            let mut response = history(vec![member("a", &[10_000 - age_s, 10_000])]);
            response.end_unix_s = 10_000;
            let history = SpanHistory::new(span, fetched_s, response, Vec::new());
            (history.time().span_ms / 1000, history.shorter_span_s())
        };

        let hour = ChartSpan::default();
        assert_eq!(recorded(hour, 3600, 120), (120, Some(600)));
        assert_eq!(recorded(hour, 600, 4), (FITTED_MIN_S, None));
        assert_eq!(recorded(hour, 3600, 580), (580, None));
        assert_eq!(recorded(hour, 3600, 3590), (3600, None));
        assert_eq!(
            recorded(ChartSpan::between(6400, 10_000), 3600, 120),
            (3600, None)
        );
    }

    #[test]
    fn merges_incremental_response_with_cache() {
        let span = ChartSpan::default();
        let cached = history(vec![
            member("a", &[80, 90, 98, 100]),
            member("b", &[90, 100]),
        ]);
        let cached = SpanHistory::new(span, 600, cached, Vec::new());
        assert_eq!(cached.latest_unix_s(), 100);

        let mut new = history(vec![member("a", &[100, 102]), member("b", &[])]);
        new.end_unix_s = 102;
        new.members[1].response = MemberResponse::Missing("no response".into());
        new.unreachable = vec![UnreachableMember {
            member_id: "b".parse().expect("the ID is hexadecimal"),
            ..UnreachableMember::default()
        }];
        assert!(cached.extend(100, &mut new));

        let later = SpanHistory::new(span, 600, new.clone(), cached.response.members);
        let points = [
            member("a", &[80, 90, 98, 100, 102]),
            member("b", &[90, 100]),
        ];
        assert_eq!(later.response.members, points);

        // When the member is reachable again, the cache lacks the points in between.
        assert_eq!(later.latest_unix_s(), 102);
        new.members[1] = member("b", &[103]);
        new.unreachable.clear();
        assert!(!later.extend(102, &mut new));
    }
}
