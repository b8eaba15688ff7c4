//! Live tail: streams the events for a key or prefix, each with an expandable diff.

use std::time::Duration;

use kvorum_admin_api::{TailEvent, format};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::pages::watches::tail_lines::{
    TailContent, TailLine, TailLines, both_values, summarize, truncation_note,
};
use kvorum_ui_logic::pages::watches::url::{TailRange, WatchesUrl};
use kvorum_ui_logic::text::bytes;
use leptos::ev::SubmitEvent;
use leptos::html::Input;
use leptos::prelude::*;
use leptos::task::spawn_local;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use super::tail_stream::{StreamEvent, TailStream};
use crate::api;
use crate::auth::use_auth;
use crate::components::{Diff, EmptyView, ErrorView, FilterBox, LinkTab, LinkTabs, Timestamp};
use crate::polling::use_hidden;
use crate::shortcuts::SEARCH_ID;

/// Delay before reconnecting after the stream was closed without a reproducible error.
const REOPEN_AFTER: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Default, PartialEq)]
enum TailStatus {
    #[default]
    Connecting,
    Live,
    Disconnected,
    Rejected(ApiError),
}

#[derive(Clone, Copy)]
struct TailState {
    lines: RwSignal<TailLines>,
    /// Snapshot of the lines taken when the tail was paused, or `None` while it is running.
    paused: RwSignal<Option<TailLines>>,
    status: RwSignal<TailStatus>,
    /// Incremented to reconnect.
    refresh: RwSignal<u32>,
}

impl TailState {
    /// Streams events for `range` while the current component is mounted.
    fn follow(range: Memo<TailRange>) -> Self {
        let state = Self {
            lines: RwSignal::default(),
            paused: RwSignal::new(None),
            status: RwSignal::default(),
            refresh: RwSignal::new(0),
        };

        let stream = StoredValue::new_local(None);
        let hidden = use_hidden();
        let auth = use_auth();
        Effect::new(move |before: Option<TailRange>| {
            state.refresh.track();
            let range = range.get();
            if before.is_some_and(|before| before != range) {
                state.lines.set(TailLines::default());
                state.paused.set(None);
            }

            state.status.set(TailStatus::Connecting);
            // Close the stream in a hidden tab, because all tabs share the browser's limit of six connections per
            // server.
            if hidden.get() {
                stream.set_value(None);
                return range;
            }
            if let Err(error) = auth.check_read(&range.name) {
                stream.set_value(None);
                state.status.set(TailStatus::Rejected(error));
                return range;
            }

            let url = StoredValue::new(range.stream_url());
            let opened = TailStream::open(&url.get_value(), move |event| {
                state.handle_event(event, url)
            });
            stream.set_value(opened);
            range
        });
        on_cleanup(move || drop(stream.try_update_value(Option::take)));
        state
    }

    fn handle_event(self, event: StreamEvent, url: StoredValue<String>) {
        match event {
            StreamEvent::Opened => {
                self.lines.update(|lines| lines.connect(api::now_ms()));
                self.status.set(TailStatus::Live);
            }
            StreamEvent::Message(message) if message.events.is_empty() => {}
            StreamEvent::Message(message) => {
                self.lines
                    .update(|lines| lines.apply(message, api::now_ms()));
            }
            StreamEvent::Disconnected => self.status.set(TailStatus::Disconnected),
            StreamEvent::Rejected => self.diagnose_rejection(url.get_value()),
        }
    }

    /// Fetches the reason why the server rejected the stream, and reconnects if the server accepts it now.
    fn diagnose_rejection(self, url: String) {
        self.status.set(TailStatus::Disconnected);
        spawn_local(async move {
            // The component and its signals may have been disposed by the time the response arrives.
            let Some(failure) = api::stream_error(&url).await else {
                let reopen = move || {
                    let _ = self.refresh.try_update(|count| *count += 1);
                };
                return set_timeout(reopen, REOPEN_AFTER);
            };
            let _ = self.status.try_set(TailStatus::Rejected(failure));
        });
    }

    fn toggle_pause(self) {
        let is_paused = self.paused.with_untracked(Option::is_some);
        let lines = self.lines.get_untracked();
        self.paused.set((!is_paused).then_some(lines));
    }

    /// Returns the label of the pause button.
    fn pause_label(self) -> String {
        let paused = self
            .paused
            .with(|paused| paused.as_ref().map(|lines| lines.last));
        match paused {
            None => "Pause".to_owned(),
            Some(last) => {
                let new = self.lines.with(|lines| lines.last).saturating_sub(last);
                format!("Resume ({} new)", format::count(new))
            }
        }
    }
}

#[component]
pub(super) fn LiveTail(url: Memo<WatchesUrl>) -> impl IntoView {
    let range = Memo::new(move |_| url.with(|url| url.tail.clone().unwrap_or_default()));
    let state = TailState::follow(range);
    let filter = RwSignal::new(String::new());
    let shown = Memo::new(move |_| {
        let filter = filter.get();
        let paused = state
            .paused
            .with(|paused| paused.as_ref().map(|paused| paused.matching(&filter)));
        paused.unwrap_or_else(|| state.lines.with(|lines| lines.matching(&filter)))
    });

    view! {
        <div class="toolbar">
            <RangeBox url/>
            <LinkTabs label="Match" choices=choices(url)/>
        </div>
        <div class="toolbar">
            <FilterBox filter parameter="find" hint="key or value text"/>
            <button on:click=move |_| state.toggle_pause()>{move || state.pause_label()}</button>
            <StatusPill status=state.status/>
        </div>
        <Lines state shown/>
    }
    .into_any()
}

/// Input for the prefix or key.
#[component]
fn RangeBox(url: Memo<WatchesUrl>) -> impl IntoView {
    let input = NodeRef::<Input>::new();
    let navigate = use_navigate();
    let is_key =
        Memo::new(move |_| url.with(|url| url.tail.as_ref().is_some_and(|tail| tail.is_key)));
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let Some(input) = input.get_untracked() else {
            return;
        };

        let range = TailRange {
            name: input.value().into_bytes(),
            is_key: is_key.get_untracked(),
        };
        let to = url.with_untracked(|url| url.follow(range));
        navigate(&to.href(), NavigateOptions::default());
    };

    let text = Memo::new(move |_| {
        let name = url.with(|range| range.tail.as_ref().map(|range| range.name.clone()));
        let name = name.unwrap_or_default();
        String::from_utf8(name).unwrap_or_else(|binary| bytes::escaped(binary.as_bytes()))
    });

    view! {
        <form class="prefix" role="search" on:submit=submit>
            <label for=SEARCH_ID>{move || if is_key.get() { "Key" } else { "Prefix" }}</label>
            <input
                id=SEARCH_ID
                node_ref=input
                type="text"
                prop:value=text
                placeholder="all keys"
                autocomplete="off"
                spellcheck="false"
            />
            <kbd aria-hidden="true">"/"</kbd>
        </form>
    }
    .into_any()
}

fn choices(url: Memo<WatchesUrl>) -> Memo<Vec<LinkTab>> {
    Memo::new(move |_| {
        url.with(|url| {
            let shown = url.tail.clone().unwrap_or_default();
            let choice = |label, is_key| LinkTab {
                label,
                href: url
                    .follow(TailRange {
                        is_key,
                        ..shown.clone()
                    })
                    .href(),
                selected: shown.is_key == is_key,
            };
            vec![choice("By prefix", false), choice("Exact key", true)]
        })
    })
}

#[component]
fn StatusPill(status: RwSignal<TailStatus>) -> impl IntoView {
    let label = Memo::new(move |_| {
        status.with(|status| match status {
            TailStatus::Connecting => ("unknown", "Connecting"),
            TailStatus::Live => ("good", "Live"),
            TailStatus::Disconnected => ("warning", "Reconnecting"),
            TailStatus::Rejected(_) => ("critical", "Stopped"),
        })
    });
    view! {
        <p class="pill" data-level=move || label.get().0 role="status" aria-label="Live tail">
            <i class="dot"></i>
            {move || label.get().1}
        </p>
    }
    .into_any()
}

#[component]
fn Lines(state: TailState, shown: Memo<Vec<TailLine>>) -> impl IntoView {
    let rejection = Memo::new(move |_| {
        state.status.with(|status| match status {
            TailStatus::Rejected(failure) => Some(failure.clone()),
            _ => None,
        })
    });

    let refresh = state.refresh;
    let error_view = move || {
        let failure = rejection.get();
        failure.map(|failure| view! { <ErrorView failure refresh latest=""/> })
    };
    let is_empty = Memo::new(move |_| shown.with(Vec::is_empty));
    let is_new = Memo::new(move |_| state.lines.with(TailLines::is_empty));
    let body = move || match (is_empty.get(), is_new.get()) {
        (true, true) if rejection.with(Option::is_some) => ().into_any(),
        (true, true) => view! { <NoEvents/> }.into_any(),
        (true, false) => view! { <p class="empty-text">"No matching events."</p> }.into_any(),
        (false, _) => view! {
            <ol class="card timeline tail" aria-label="Events, newest first">
                <For each=move || shown.get() key=|line| line.id let:line>{tail_line(line)}</For>
            </ol>
        }
        .into_any(),
    };
    view! { {error_view} {body} }.into_any()
}

#[component]
fn NoEvents() -> impl IntoView {
    view! {
        <EmptyView
            title="Waiting for events"
            text="Changes to these keys appear here in real time."
        />
    }
}

fn tail_line(line: TailLine) -> AnyView {
    let event = match line.content {
        TailContent::Event(event) => event,
        TailContent::Gap(note) => {
            return view! { <li data-kind="gap"><p class="row">{note}</p></li> }.into_any();
        }
    };

    let open = RwSignal::new(false);
    let (label, text) = summarize(&event);
    let kind = if event.value.is_some() {
        "put"
    } else {
        "delete"
    };

    let key = bytes::escaped(&event.key.bytes());
    let revision = format::signed(event.revision);
    let details = move || open.get().then(|| event_diff(&event));
    view! {
        <li data-kind=kind>
            <button
                class="row"
                aria-expanded=move || open.get().to_string()
                on:click=move |_| open.update(|open| *open = !*open)
            >
                <b>{revision}</b>
                <span class="event-type">{label}</span>
                <span class="key">{key}</span>
                <span class="preview">{text}</span>
                <Timestamp unix_ms=line.unix_ms/>
            </button>
            {details}
        </li>
    }
    .into_any()
}

/// Renders the diff between the values before and after an event.
fn event_diff(event: &TailEvent) -> AnyView {
    let (before, after) = both_values(event);
    let key = KeysUrl::default().open(&event.key.bytes()).href();
    view! {
        <div class="change">
            {(!event.is_masked).then(|| view! { <Diff before after label="Diff"/> })}
            <p class="muted small">{truncation_note(event)}" "<a href=key>"View key"</a></p>
        </div>
    }
    .into_any()
}
