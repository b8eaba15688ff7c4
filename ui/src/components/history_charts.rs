//! Charts of the recorded history: choice of the time span, notes on what is missing, and a shared cursor.

use kvorum_console_api::explain;
use leptos::prelude::*;
use leptos_router::hooks::use_location;

use crate::charts::chart_span::{self, ChartSpan, replace_parameters};
use crate::charts::history::{HistoryContext, SpanHistory};
use crate::charts::{plot, time_axis};
use crate::components::chart::ChartGroup;
use crate::components::{Answered, LinkTab, LinkTabs, MissingMembers};
use crate::last_answer;
use crate::leader_changes::LeaderChanges;

/// Steps of the cursor when it is moved by keyboard.
const CURSOR_STEPS: f64 = 120.0;

/// Choice of the time span.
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
                chosen: span.get() == choice,
            }
        };
        ChartSpan::ALL.map(choice).to_vec()
    });
    view! { <LinkTabs label="Time shown" choices/> }
}

/// Charts of the history, in a grid. They are dimmed while they show another span than the chosen one, or old figures.
#[component]
pub(crate) fn HistoryCharts(label: &'static str, children: ChildrenFn) -> impl IntoView {
    let history: HistoryContext = expect_context();
    let group = provide_group(history, expect_context());
    let status = last_answer::status(history.state);
    let missing = Memo::new(move |_| {
        let shown = history.shown.get();
        shown.map_or_else(Vec::new, |shown| shown.missing.clone())
    });
    let is_outdated = Memo::new(move |_| status.with(|status| status.failure.is_some()));

    let is_stale = Memo::new(move |_| {
        let span = history.span.get();
        history
            .shown
            .with(|shown| shown.as_ref().is_some_and(|shown| shown.span != span))
    });

    view! {
        <Answered status again=history.again lines=9>
            <MissingMembers missing/>
            <section class="grid" class:outdated=is_outdated class:stale=is_stale aria-label=label>
                {children()}
            </section>
            <Show when=move || group.marks.with(|marks| !marks.is_empty())>
                <p class="quiet small">"The vertical lines are leader changes. Point at one to see the reason."</p>
            </Show>
            <CursorInput group/>
        </Answered>
    }
    .into_any()
}

/// Provides what the charts have in common.
fn provide_group(history: HistoryContext, changes: LeaderChanges) -> ChartGroup {
    let time = Memo::new(move |_| {
        let time = history
            .shown
            .with(|shown| shown.as_deref().map(SpanHistory::time));
        time.unwrap_or_default()
    });

    let ticks = Memo::new(move |_| {
        let tick_s = history
            .shown
            .with(|shown| shown.as_ref().map(|shown| shown.span.tick_s()));
        tick_s.map_or_else(Vec::new, |tick_s| {
            time_axis::ticks(time.get(), tick_s, offset_ms)
        })
    });

    let moment = move |unix_ms| time_axis::moment(unix_ms, time.get().span_ms, offset_ms);
    let known = last_answer::answer(changes.state);
    let marks = Memo::new(move |_| {
        let known = known.get();
        let events = known.iter().flat_map(|known| known.iter()).map(|change| {
            let explanation = explain::explain_leader_change(change);
            (
                change.unix_ms,
                format!("{}: {explanation}", moment(change.unix_ms)),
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
        moment: Memo::new(move |_| cursor.get().map(|part| moment(time.get().time_at(part)))),
    };
    provide_context(group);
    group
}

/// Returns local time minus UTC.
fn offset_ms(unix_ms: u64) -> i64 {
    let date = js_sys::Date::new(&(unix_ms as f64).into());
    -(date.get_timezone_offset() as i64) * 60_000
}

/// Moves the cursor by keyboard. It is visible while it has the focus.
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
                aria-label="Time in the charts"
                min="0"
                max=CURSOR_STEPS.to_string()
                value=CURSOR_STEPS.to_string()
                aria-valuetext=move || group.moment.get()
                on:input=set
                on:blur=move |_| group.cursor.set(None)
            />
            <b aria-hidden="true">{move || group.moment.get().unwrap_or_else(|| "Move with the arrow keys".to_owned())}</b>
        </div>
    }
}
