//! Container for metrics charts: zoom controls, shared cursor, and notices about unreachable members.

use kvorum_admin_api::endpoints;
use kvorum_admin_api::events::EventKind;
use kvorum_admin_api::queries::EventsQuery;
use kvorum_ui_logic::charts::plot::{self, Mark};
use kvorum_ui_logic::charts::{outages, time_axis};
use leptos::prelude::*;

use super::chart::ChartGroup;
use super::range_controls::ZoomNotice;
use crate::api;
use crate::charts::history::HistoryContext;
use crate::components::{PolledView, Timestamp};
use crate::loader::use_loader;
use crate::time_zone::offset_ms;

/// Seconds before and after a member's last point that "Zoom to last minute" shows.
const LAST_MINUTE_S: (u64, u64) = (60, 10);
/// Number of the newest leader changes that are marked.
const MARKS_MAX: u16 = 100;

/// Number of cursor positions for keyboard navigation.
const CURSOR_STEPS: f64 = 120.0;

/// Grid of metrics charts. It is gray while the data is stale.
#[component]
pub(crate) fn HistoryCharts(
    label: &'static str,
    /// Whether the page itself says which members are unreachable.
    #[prop(optional)]
    is_quiet: bool,
    children: ChildrenFn,
) -> impl IntoView {
    let history: HistoryContext = expect_context();
    let group = provide_group(history);
    let status = history.status;
    let is_outdated = Memo::new(move |_| status.failure.read().is_some());

    view! {
        <PolledView status lines=9>
            {(!is_quiet).then(|| view! { <UnreachableMembers/> })}
            <ZoomNotice/>
            <section class="grid" class:outdated=is_outdated aria-label=label>
                {children()}
            </section>
            <CursorInput group/>
        </PolledView>
    }
    .into_any()
}

/// Shows a notice for each member that did not respond, with a shortcut to its last minute.
#[component]
fn UnreachableMembers() -> impl IntoView {
    let history: HistoryContext = expect_context();
    let unreachable = Memo::new(move |_| {
        let mut named = Vec::new();
        if let Some(latest) = history.latest.get() {
            for member in &latest.response.members {
                let mut unreachable = latest.response.unreachable.iter();
                let found =
                    unreachable.find(|unreachable| unreachable.member_id == member.member_id);
                named.extend(found.map(|found| {
                    let last_unix_s = found.last_unix_s.filter(|_| !found.is_relayed);
                    (
                        member.label(),
                        found.reason.clone(),
                        last_unix_s,
                        found.is_relayed,
                    )
                }));
            }
        }

        named
    });

    let notice = move |(name, reason, last_unix_s, is_relayed): (
        String,
        String,
        Option<u64>,
        bool,
    )| {
        let since = last_unix_s.map(|unix_s| view! { " since "<Timestamp unix_ms=unix_s * 1000/> });
        let zoom = last_unix_s.map(|unix_s| {
            let range = (unix_s.saturating_sub(LAST_MINUTE_S.0), unix_s + LAST_MINUTE_S.1);
            view! { <button on:click=move |_| history.zoom.run(Some(range))>"Zoom to last minute"</button> }
        });
        let (lead, reason) = if is_relayed {
            (
                "No response from ",
                format!("{reason}. It is running, and its data arrives through another member"),
            )
        } else {
            ("No data from ", reason)
        };
        view! {
            <p class="inline-notice" role="status">
                <span>{lead}<b>{name}</b>{since}": "{reason}"."</span>
                {zoom}
            </p>
        }
    };
    move || unreachable.get().into_iter().map(notice).collect_view()
}

/// Provides the state shared by all charts.
fn provide_group(history: HistoryContext) -> ChartGroup {
    let time = history.time;

    let format_time =
        move |unix_ms| time_axis::format_cursor_time(unix_ms, time.get().span_ms, offset_ms);
    let cursor = RwSignal::new(None);
    let group = ChartGroup {
        time,
        outages: Memo::new(move |_| match history.availability.get() {
            Some(availability) => outages::shades(&availability, time.get()),
            None => Vec::new(),
        }),
        pointed: RwSignal::new(None),
        cursor,
        drag_start: RwSignal::new(None),
        zoom: history.zoom,
        cursor_label: Memo::new(move |_| {
            cursor
                .get()
                .map(|fraction| format_time(time.get().time_at(fraction)))
        }),
    };
    provide_context(group);
    group
}

/// Returns markers for the leader changes in the displayed range. One that ended an outage is part of that outage's shade.
pub(crate) fn leader_marks(history: HistoryContext) -> Memo<Vec<Mark>> {
    let list = use_loader(
        move || history.span.get().bounds(),
        |(from, to)| async move {
            let query = EventsQuery {
                kind: Some(EventKind::Leader),
                limit: Some(MARKS_MAX),
                from,
                to,
                ..EventsQuery::default()
            };
            api::call(endpoints::ListEvents, &query).await
        },
    );
    let list = list.reload_with(history.status).last;

    Memo::new(move |_| {
        let list = list.get();
        let changes = list
            .iter()
            .flat_map(|list| &list.events)
            .filter(|event| event.kind == EventKind::Leader && !event.is_part_of_outage)
            .filter_map(|event| Some((event.unix_ms, event.severity?, event.detail.clone())));
        plot::marks(changes, history.time.get())
    })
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
