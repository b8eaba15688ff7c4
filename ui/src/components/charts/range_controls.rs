//! Controls for the time range and the member that the charts show.

use kvorum_admin_api::MemberReport;
use kvorum_admin_api::{ParseTimeError, Timestamp, format};
use kvorum_ui_logic::charts::chart_span::{
    ChartSpan, FROM, PRESET, PRESETS, TO, keep_span, replace_parameters,
};
use kvorum_ui_logic::charts::history::SpanHistory;
use kvorum_ui_logic::charts::plot::TimeRange;
use kvorum_ui_logic::charts::time_axis;
use kvorum_ui_logic::components::charts::range_controls::check_range;
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos_router::hooks::use_location;

use crate::api;
use crate::charts::history::{HistoryContext, MEMBER};
use crate::components::{Dialog, LinkTab, LinkTabs};
use crate::time_zone::{self, offset_ms};

/// Time range picker with presets and an absolute range.
#[component]
pub(crate) fn SpanTabs() -> impl IntoView {
    let location = use_location();
    let HistoryContext {
        span,
        time,
        latest,
        status,
        ..
    } = expect_context();
    let shows_other_range =
        move || (status.is_outdated.get() && latest.read().is_some()).to_string();
    let choices = Memo::new(move |_| {
        let path = location.pathname.get();
        let search = location.search.get();
        let choice = |(name, label, seconds): (&'static str, &'static str, u64)| {
            let preset = ChartSpan {
                seconds,
                end_unix_s: None,
            };
            let name = (preset != ChartSpan::default()).then_some(name);
            LinkTab {
                label,
                href: replace_parameters(
                    &path,
                    &search,
                    &[(PRESET, name), (FROM, None), (TO, None)],
                ),
                selected: span.get() == preset,
            }
        };
        PRESETS.map(choice).to_vec()
    });

    let open = RwSignal::new(false);
    let recorded = move || {
        let shown_ms = time.get().span_ms;
        let is_fitted = (1..span.get().seconds * 1000).contains(&shown_ms);
        is_fitted.then(
            || view! { <span class="recorded">{format::duration(shown_ms)}" recorded"</span> },
        )
    };

    view! {
        <div class="range-picker" aria-busy=shows_other_range title="Drag across a chart to zoom">
            {recorded}
            <LinkTabs label="Time range" choices/>
            <button class:active=move || span.get().end_unix_s.is_some() aria-label="Custom range" on:click=move |_| open.set(true)>"Custom"</button>
            <Dialog open title="Custom time range".to_owned()><RangeForm open/></Dialog>
        </div>
    }
    .into_any()
}

/// Form for an absolute range, in the selected time zone.
#[component]
fn RangeForm(open: RwSignal<bool>) -> impl IntoView {
    let history: HistoryContext = expect_context();
    let now_ms = api::now_ms();
    let shown = history
        .latest
        .get_untracked()
        .as_deref()
        .map(SpanHistory::time)
        .unwrap_or(TimeRange {
            end_ms: now_ms,
            span_ms: 0,
        });
    let [from, to] = [shown.start_ms(), shown.end_ms]
        .map(|unix_ms| RwSignal::new(time_zone::moment(unix_ms.cast_signed())));

    let error = RwSignal::new(None);
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let unix_s = |text: RwSignal<String>| {
            time_zone::parse(&text.get_untracked()).map(Timestamp::unsigned_s)
        };
        let (from_s, to_s) = match (unix_s(from), unix_s(to)) {
            (Ok(from_s), Ok(to_s)) => (from_s, to_s),
            (Err(ParseTimeError::InvalidFormat), _) | (_, Err(ParseTimeError::InvalidFormat)) => {
                (0, 0)
            }
            (Err(_), _) | (_, Err(_)) => {
                return error.set(Some(time_zone::UNCLEAR_TIME));
            }
        };

        match check_range(from_s, to_s, api::now_ms().max(shown.end_ms) / 1000) {
            Ok(range) => {
                history.zoom.run(Some(range));
                open.set(false);
            }
            Err(text) => error.set(Some(text)),
        }
    };

    let field = |id: &'static str, label: &'static str, text: RwSignal<String>| {
        view! {
            <div class="field">
                <label for=id>{label}</label>
                <input id=id type="datetime-local" step="1" required value=text.get_untracked() on:input=move |event| text.set(event_target_value(&event))/>
            </div>
        }
    };
    let help = format!(
        "Times are in {}. Members keep 14 days of metrics.",
        time_axis::zone_name(offset_ms(shown.end_ms))
    );

    view! {
        <p class="confirm-text">{help}</p>
        <form class="form" on:submit=submit>
            {field("range-from", "From", from)}
            {field("range-to", "To", to)}
            <div role="alert">{move || error.get().map(|text| view! { <p class="form-error">{text}</p> })}</div>
            <div class="form-buttons">
                <button type="button" on:click=move |_| open.set(false)>"Cancel"</button>
                <button class="primary" type="submit">"Apply"</button>
            </div>
        </form>
    }
    .into_any()
}

/// States the range that the charts are zoomed to, and leads back to the preset. Empty unless they are zoomed.
#[component]
pub(crate) fn ZoomNotice() -> impl IntoView {
    let history: HistoryContext = expect_context();
    let search = use_location().search;

    view! {
        <Show when=move || history.span.get().end_unix_s.is_some()>
            <p class="zoom-bar">
                <span>"Zoomed to "<b>{move || time_axis::format_range(history.time.get(), offset_ms)}</b></span>
                <a class="button" href=move || keep_span("/events", &search.get())>"Events, clients and logs"</a>
                <button on:click=move |_| history.zoom.run(None)>"Reset zoom"</button>
            </p>
        </Show>
    }
    .into_any()
}

/// Tabs that limit the charts to one member. Hidden in a cluster of one.
#[component]
pub(crate) fn MemberTabs() -> impl IntoView {
    let history: HistoryContext = expect_context();
    let location = use_location();
    let choices = Memo::new(move |_| {
        let path = location.pathname.get();
        let search = location.search.get();
        let names: Vec<String> = history.latest.with(|latest| {
            let members = latest.iter().flat_map(|latest| &latest.response.members);
            members.map(MemberReport::label).collect()
        });

        let selected = history.member.get().filter(|name| names.contains(name));
        let choice = |member: Option<String>| LinkTab {
            href: replace_parameters(&path, &search, &[(MEMBER, member.as_deref())]),
            selected: selected == member,
            label: member.unwrap_or_else(|| "All members".to_owned()),
        };
        std::iter::once(None)
            .chain(names.into_iter().map(Some))
            .map(choice)
            .collect::<Vec<_>>()
    });

    view! {
        <Show when=move || choices.with(|choices| choices.len() > 2)>
            <div class="member-tabs"><LinkTabs label="Member" choices/></div>
        </Show>
    }
    .into_any()
}

/// States the absolute range that a page without charts is limited to, if there is one.
#[component]
pub(crate) fn RangeNotice() -> impl IntoView {
    let location = use_location();
    move || {
        let search = location.search.get();
        let span = ChartSpan::parse(&search);
        let time = TimeRange {
            end_ms: span.end_unix_s? * 1000,
            span_ms: span.seconds * 1000,
        };
        let cleared = replace_parameters(
            &location.pathname.get(),
            &search,
            &[(FROM, None), (TO, None)],
        );
        Some(view! {
            <p class="banner past">
                <span>"Showing "<b>{time_axis::format_range(time, offset_ms)}</b></span>
                <a class="button" href=keep_span("/metrics", &search)>"View charts"</a>
                <a class="button" href=cleared>"Clear range"</a>
            </p>
        })
    }
}
