//! Fetches all members' metrics history for the time range in the URL, and the site's outages.

use std::sync::Arc;

use kvorum_admin_api::availability::Availability;
use kvorum_admin_api::{Series, endpoints};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::charts::chart_span::{ChartSpan, FROM, TO, replace_parameters};
use kvorum_ui_logic::charts::history::SpanHistory;
use kvorum_ui_logic::charts::lines::{Line, Members};
use kvorum_ui_logic::charts::plot::TimeRange;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::{use_location, use_navigate};

use crate::api;
use crate::live_context::use_live;
use crate::loader::{LoadStatus, use_get, use_loader};
use crate::query::use_query;

/// Query parameter that holds the selected member's name.
pub(crate) const MEMBER: &str = "member";

/// Metrics history for the span in the URL, shared by all charts on a page.
#[derive(Clone, Copy)]
pub(crate) struct HistoryContext {
    /// Selected span.
    pub(crate) span: Memo<ChartSpan>,
    /// Name of the selected member; `None` for all.
    pub(crate) member: Memo<Option<String>>,
    pub(crate) status: LoadStatus,
    /// Latest response.
    pub(crate) latest: Memo<Option<Arc<SpanHistory>>>,
    /// Displayed time range.
    pub(crate) time: Memo<TimeRange>,
    /// Outages and downtime of the last 14 days, refreshed with the history.
    pub(crate) availability: Memo<Option<Arc<Availability>>>,
    /// Selects the range between two Unix times in seconds, or returns to the preset. Adds to the browser's history.
    pub(crate) zoom: Callback<Option<(u64, u64)>>,
}

impl HistoryContext {
    /// Returns " since" and the start of the record, for an empty list; nothing while that is not known.
    pub(crate) fn recorded_since(self) -> String {
        let since = self
            .availability
            .get()
            .map(|record| crate::time_zone::short(record.since_unix_ms));
        since.map_or_else(String::new, |since| format!(" since {since}"))
    }

    /// Provides the context and polls these `series` while the current component is mounted.
    pub(crate) fn provide(series: &'static [Series]) -> Self {
        let query = use_query();
        let search = use_location().search;
        let span = Memo::new(move |_| search.with(|search| ChartSpan::parse(search)));

        let cached = StoredValue::new(None::<SpanHistory>);
        let loader = use_loader(
            move || span.get(),
            move |span| async move {
                let previous = cached
                    .try_get_value()
                    .flatten()
                    .filter(|previous| previous.span == span);
                let history = fetch_history(span, series, previous).await?;
                // No-op if the component has been unmounted.
                let _ = cached.try_set_value(Some(history.clone()));
                Ok(history)
            },
        );
        let latest = loader.last;
        loader.poll_with(move || {
            Some(match latest.get().map_or(0, |latest| latest.fetched_s) {
                ..=600 => 4000,
                601..=3600 => 10_000,
                _ => 60_000,
            })
        });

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
                loader.status.reload.run(());
            }
            cluster.get()
        });

        let availability = use_get(endpoints::GetAvailability).reload_with(loader.status);

        let member = Memo::new(move |_| query.with(|query| query.get(MEMBER)));
        let history = Self {
            span,
            member,
            status: loader.status,
            latest,
            time: Memo::new(move |_| {
                latest.with(|latest| latest.as_deref().map(SpanHistory::time).unwrap_or_default())
            }),
            availability: availability.last,
            zoom: zoom_callback(),
        };
        provide_context(history);
        history
    }

    /// Returns the latest response, unless it is for another span. A dimmed chart may outlast its span, but no number may.
    pub(crate) fn current(self) -> Option<Arc<SpanHistory>> {
        let span = self.span.get();
        self.latest.get().filter(|latest| latest.span == span)
    }

    /// Derives a value from the selected members of the [`Self::current`] response. It is the default without one.
    pub(crate) fn select<T>(self, pick: fn(Members<'_>) -> T) -> Memo<T>
    where
        T: Default + PartialEq + Send + Sync + 'static,
    {
        Memo::new(move |_| {
            let member = self.member.get();
            self.current().map_or_else(T::default, |latest| {
                pick(Members::new(&latest.response, member.as_deref()))
            })
        })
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

    /// Combines a value of the selected members into one line, for example with [`Members::sum`].
    pub(crate) fn line(self, line: fn(Members<'_>) -> Line) -> Signal<Line> {
        let lines = self.lines(move |members| vec![line(members)]);
        Signal::derive(move || lines.get().pop().unwrap_or_default())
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
