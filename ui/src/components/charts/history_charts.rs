//! Container for metrics charts: time range selector, shared cursor, and notices about missing data.

use kvorum_console_api::explain;
use leptos::prelude::*;
use leptos_router::hooks::use_location;

use super::chart::ChartGroup;
use crate::charts::chart_span::{self, ChartSpan, replace_parameters};
use crate::charts::history::{HistoryContext, SpanHistory};
use crate::charts::{plot, time_axis};
use crate::components::{LinkTab, LinkTabs, MissingMembers, PolledView};
use crate::last_response;
use crate::leader_changes::LeaderChanges;

/// Number of cursor positions for keyboard navigation.
const CURSOR_STEPS: f64 = 120.0;

/// Time range selector.
#[component]
pub(crate) fn SpanTabs() -> impl IntoView {
    let location = use_location();
    let span = expect_context::<HistoryContext>().span;
    let choices = Memo::new(move |_| {
        let path = location.pathname.get();
        let search = location.search.get();
        let choice = |choice: ChartSpan| {
            let name = (choice != ChartSpan::default()).then(|| choice.name());
            LinkTab {
                label: choice.label(),
                href: replace_parameters(&path, &search, &[(chart_span::PARAMETER, name)]),
                selected: span.get() == choice,
            }
        };
        ChartSpan::ALL.map(choice).to_vec()
    });
    view! { <LinkTabs label="Time range" choices/> }
}

/// Grid of metrics charts. It is dimmed while a new span is loading or the data is stale.
#[component]
pub(crate) fn HistoryCharts(label: &'static str, children: ChildrenFn) -> impl IntoView {
    let history: HistoryContext = expect_context();
    let group = provide_group(history, expect_context());
    let status = last_response::status(history.state);
    let missing = Memo::new(move |_| {
        let latest = history.latest.get();
        latest.map_or_else(Vec::new, |latest| latest.missing.clone())
    });
    let is_outdated = Memo::new(move |_| status.with(|status| status.failure.is_some()));

    let is_stale = Memo::new(move |_| {
        let span = history.span.get();
        history
            .latest
            .with(|latest| latest.as_ref().is_some_and(|latest| latest.span != span))
    });

    view! {
        <PolledView status refresh=history.refresh lines=9>
            <MissingMembers missing/>
            <section class="grid" class:outdated=is_outdated class:stale=is_stale aria-label=label>
                {children()}
            </section>
            <Show when=move || group.marks.with(|marks| !marks.is_empty())>
                <p class="muted small">"Vertical lines mark leader changes. Hover over a line for details."</p>
            </Show>
            <CursorInput group/>
        </PolledView>
    }
    .into_any()
}

/// Provides the state shared by all charts.
fn provide_group(history: HistoryContext, changes: LeaderChanges) -> ChartGroup {
    let time = Memo::new(move |_| {
        let time = history
            .latest
            .with(|latest| latest.as_deref().map(SpanHistory::time));
        time.unwrap_or_default()
    });

    let ticks = Memo::new(move |_| {
        let tick_s = history
            .latest
            .with(|latest| latest.as_ref().map(|latest| latest.span.tick_s()));
        tick_s.map_or_else(Vec::new, |tick_s| {
            time_axis::ticks(time.get(), tick_s, offset_ms)
        })
    });

    let format_time =
        move |unix_ms| time_axis::format_cursor_time(unix_ms, time.get().span_ms, offset_ms);
    let changes_value = last_response::response(changes.state);
    let marks = Memo::new(move |_| {
        let changes_value = changes_value.get();
        let events = changes_value
            .iter()
            .flat_map(|changes_value| changes_value.iter())
            .map(|change| {
                let explanation = explain::explain_leader_change(change);
                (
                    change.unix_ms,
                    format!("{}: {explanation}", format_time(change.unix_ms)),
                )
            });
        plot::marks(events, time.get())
    });

    let cursor = RwSignal::new(None);
    let group = ChartGroup {
        time,
        ticks,
        marks,
        cursor,
        cursor_label: Memo::new(move |_| {
            cursor
                .get()
                .map(|fraction| format_time(time.get().time_at(fraction)))
        }),
    };
    provide_context(group);
    group
}

/// Returns the local UTC offset at the given time.
fn offset_ms(unix_ms: u64) -> i64 {
    let date = js_sys::Date::new(&(unix_ms as f64).into());
    -(date.get_timezone_offset() as i64) * 60_000
}

/// Slider that moves the chart cursor by keyboard. Visible only while focused.
#[component]
fn CursorInput(group: ChartGroup) -> impl IntoView {
    let set = move |event| {
        let step: Option<u32> = event_target_value(&event).parse().ok();
        group
            .cursor
            .set(step.map(|step| f64::from(step) / CURSOR_STEPS));
    };
    view! {
        <div class="card cursor-input">
            <input
                type="range"
                aria-label="Chart cursor"
                min="0"
                max=CURSOR_STEPS.to_string()
                value=CURSOR_STEPS.to_string()
                aria-valuetext=move || group.cursor_label.get()
                on:input=set
                on:blur=move |_| group.cursor.set(None)
            />
            <b aria-hidden="true">
                {move || group.cursor_label.get().unwrap_or_else(|| "Use the arrow keys".to_owned())}
            </b>
        </div>
    }
}
