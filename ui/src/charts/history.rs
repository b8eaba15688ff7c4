//! Fetches all members' metrics history for the time range in the URL.

use std::sync::Arc;

use kvorum_admin_api::{HistoryPoint, HistoryResponse, MemberReport, MemberResponse};
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::{use_location, use_navigate};

use crate::api::{self, ApiError};
use crate::charts::chart_span::{ChartSpan, FROM, TO, replace_parameters};
pub(crate) use crate::charts::lines::member_name;
use crate::charts::lines::{Line, Members, is_offline};
use crate::charts::plot::TimeRange;
use crate::last_response::{PolledValue, response, use_polled_value};
use crate::polling::poll_while_mounted;
use crate::query::use_query;

/// Query parameter that holds the selected member's name.
pub(crate) const MEMBER: &str = "member";

/// Metrics history together with the requested span.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct SpanHistory {
    pub(crate) span: ChartSpan,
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
    /// Selects the range between two Unix times in seconds, or returns to the preset. Adds to the browser's history.
    pub(crate) zoom: Callback<Option<(u64, u64)>>,
}

impl HistoryContext {
    /// Provides the context and polls the history while the current component is mounted.
    pub(crate) fn provide() -> Self {
        let query = use_query();
        let search = use_location().search;
        let span = Memo::new(move |_| search.with(|search| ChartSpan::parse(search)));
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
            member: Memo::new(move |_| query.with(|query| query.get(MEMBER))),
            state,
            refresh,
            latest: response(state),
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
        response: HistoryResponse,
        cached: Vec<MemberReport<Vec<HistoryPoint>>>,
    ) -> Self {
        let mut history = Self { span, response };
        let first_unix_s = history.time().start_ms() / 1000;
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
        let first_unix_s = end_unix_s.saturating_sub(self.span.seconds);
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

    /// Returns the displayed time range.
    pub(crate) fn time(&self) -> TimeRange {
        TimeRange {
            end_ms: self.span.end_unix_s.unwrap_or(self.response.end_unix_s) * 1000,
            span_ms: self.span.seconds * 1000,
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
    cached: Option<SpanHistory>,
) -> Result<SpanHistory, ApiError> {
    let fetch = |since_unix_s| api::metrics_history(span.seconds, span.end_unix_s, since_unix_s);
    let Some(cached) = cached else {
        return Ok(SpanHistory::new(span, fetch(0).await?, Vec::new()));
    };

    let since_unix_s = cached.latest_unix_s();
    let mut response = fetch(since_unix_s).await?;
    if !cached.extend(since_unix_s, &mut response) {
        response = fetch(0).await?;
    }

    Ok(SpanHistory::new(span, response, cached.response.members))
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
            member_id: if name.is_empty() { "1f" } else { name }.into(),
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
        new.unreachable = vec![UnreachableMember {
            member_id: "b".into(),
            ..UnreachableMember::default()
        }];
        assert!(cached.extend(100, &mut new));

        let later = SpanHistory::new(span, new.clone(), cached.response.members);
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
