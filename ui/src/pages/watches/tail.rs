//! Live tail: the changes of a prefix or key as they happen, each with its difference on demand.

use std::time::Duration;

use kvorum_console_api::{TailEvent, format};
use leptos::ev::SubmitEvent;
use leptos::html::Input;
use leptos::prelude::*;
use leptos::task::spawn_local;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use super::address::{TailRange, WatchesUrl};
use super::tail_lines::{TailContent, TailLine, TailLines, both_values, cut_note, summarize};
use super::tail_stream::{StreamNews, TailStream};
use crate::api::{self, ApiError};
use crate::auth::use_auth;
use crate::components::{Diff, EmptyView, ErrorView, FilterBox, LinkTab, LinkTabs, Moment};
use crate::keys_url::KeysUrl;
use crate::polling::use_hidden;
use crate::shortcuts::SEARCH_ID;
use crate::text::bytes;

/// Pause before the stream is opened again after an unexplained refusal.
const REOPEN_AFTER: Duration = Duration::from_secs(2);

/// Status of the stream.
#[derive(Clone, Debug, Default, PartialEq)]
enum TailStatus {
    #[default]
    Connecting,
    Live,
    Lost,
    Refused(ApiError),
}

/// State of the live tail.
#[derive(Clone, Copy)]
struct TailState {
    lines: RwSignal<TailLines>,
    /// Lines at the begin of a pause; `None` while the tail runs.
    paused: RwSignal<Option<TailLines>>,
    status: RwSignal<TailStatus>,
    /// Incremented to open the stream again.
    again: RwSignal<u32>,
}

impl TailState {
    /// Follows a range as long as the current component exists.
    fn follow(range: Memo<TailRange>) -> Self {
        let state = Self {
            lines: RwSignal::default(),
            paused: RwSignal::new(None),
            status: RwSignal::default(),
            again: RwSignal::new(0),
        };

        let stream = StoredValue::new_local(None);
        let hidden = use_hidden();
        let auth = use_auth();
        Effect::new(move |before: Option<TailRange>| {
            state.again.track();
            let range = range.get();
            if before.is_some_and(|before| before != range) {
                state.lines.set(TailLines::default());
                state.paused.set(None);
            }

            state.status.set(TailStatus::Connecting);
            // All pages share the six connections that browsers open to a server.
            if hidden.get() {
                stream.set_value(None);
                return range;
            }
            if let Err(refused) = auth.check_read(&range.name) {
                stream.set_value(None);
                state.status.set(TailStatus::Refused(refused));
                return range;
            }

            let url = StoredValue::new(range.stream_url());
            let opened = TailStream::open(&url.get_value(), move |news| state.hear(news, url));
            stream.set_value(opened);
            range
        });
        on_cleanup(move || drop(stream.try_update_value(Option::take)));
        state
    }

    fn hear(self, news: StreamNews, url: StoredValue<String>) {
        match news {
            StreamNews::Opened => {
                self.lines.update(|lines| lines.connect(api::now_ms()));
                self.status.set(TailStatus::Live);
            }
            StreamNews::Message(message) if message.events.is_empty() => {}
            StreamNews::Message(message) => {
                self.lines.update(|it| it.apply(message, api::now_ms()));
            }
            StreamNews::Lost => self.status.set(TailStatus::Lost),
            StreamNews::Refused => self.explain_refusal(url.get_value()),
        }
    }

    /// Finds out why the server has refused the stream. Opens it again if it does not any more.
    fn explain_refusal(self, url: String) {
        self.status.set(TailStatus::Lost);
        spawn_local(async move {
            // The page may be gone by the time of the answer, and the signals with it.
            let Some(failure) = api::stream_refusal(&url).await else {
                let reopen = move || {
                    let _ = self.again.try_update(|again| *again += 1);
                };
                return set_timeout(reopen, REOPEN_AFTER);
            };
            let _ = self.status.try_set(TailStatus::Refused(failure));
        });
    }

    fn toggle_pause(self) {
        let is_paused = self.paused.with_untracked(Option::is_some);
        let lines = self.lines.get_untracked();
        self.paused.set((!is_paused).then_some(lines));
    }

    /// Returns the label of the pause button.
    fn pause_label(self) -> String {
        let paused = self.paused.with(|it| it.as_ref().map(|lines| lines.last));
        match paused {
            None => "Pause".to_owned(),
            Some(last) => {
                let new = self.lines.with(|lines| lines.last).saturating_sub(last);
                format!("Go on ({} new)", format::count(new))
            }
        }
    }
}

#[component]
pub(super) fn LiveTail(address: Memo<WatchesUrl>) -> impl IntoView {
    let range = Memo::new(move |_| address.with(|it| it.tail.clone().unwrap_or_default()));
    let state = TailState::follow(range);
    let filter = RwSignal::new(String::new());
    let shown = Memo::new(move |_| {
        let filter = filter.get();
        let paused = state
            .paused
            .with(|paused| paused.as_ref().map(|it| it.matching(&filter)));
        paused.unwrap_or_else(|| state.lines.with(|lines| lines.matching(&filter)))
    });

    view! {
        <div class="toolbar">
            <RangeBox address/>
            <LinkTabs label="Keys" choices=choices(address)/>
        </div>
        <div class="toolbar">
            <FilterBox filter parameter="find" hint="text in keys or values"/>
            <button on:click=move |_| state.toggle_pause()>{move || state.pause_label()}</button>
            <StatusPill status=state.status/>
        </div>
        <Lines state shown/>
    }
    .into_any()
}

/// Field for the prefix or key.
#[component]
fn RangeBox(address: Memo<WatchesUrl>) -> impl IntoView {
    let input = NodeRef::<Input>::new();
    let navigate = use_navigate();
    let is_key =
        Memo::new(move |_| address.with(|it| it.tail.as_ref().is_some_and(|it| it.is_key)));
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let Some(input) = input.get_untracked() else {
            return;
        };

        let range = TailRange {
            name: input.value().into_bytes(),
            is_key: is_key.get_untracked(),
        };
        let to = address.with_untracked(|address| address.follow(range));
        navigate(&to.href(), NavigateOptions::default());
    };

    let text = Memo::new(move |_| {
        let name = address.with(|it| it.tail.as_ref().map(|it| it.name.clone()));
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

fn choices(address: Memo<WatchesUrl>) -> Memo<Vec<LinkTab>> {
    Memo::new(move |_| {
        address.with(|address| {
            let shown = address.tail.clone().unwrap_or_default();
            let choice = |label, is_key| LinkTab {
                label,
                href: address
                    .follow(TailRange {
                        is_key,
                        ..shown.clone()
                    })
                    .href(),
                chosen: shown.is_key == is_key,
            };
            vec![choice("With this prefix", false), choice("This key", true)]
        })
    })
}

#[component]
fn StatusPill(status: RwSignal<TailStatus>) -> impl IntoView {
    let word = Memo::new(move |_| {
        status.with(|status| match status {
            TailStatus::Connecting => ("unknown", "Connecting"),
            TailStatus::Live => ("good", "Live"),
            TailStatus::Lost => ("warning", "Reconnecting"),
            TailStatus::Refused(_) => ("critical", "Stopped"),
        })
    });
    view! {
        <p class="pill" data-level=move || word.get().0 role="status" aria-label="Live tail">
            <i class="dot"></i>
            {move || word.get().1}
        </p>
    }
    .into_any()
}

#[component]
fn Lines(state: TailState, shown: Memo<Vec<TailLine>>) -> impl IntoView {
    let refusal = Memo::new(move |_| {
        state.status.with(|status| match status {
            TailStatus::Refused(failure) => Some(failure.clone()),
            _ => None,
        })
    });

    let again = state.again;
    let refused = move || {
        let failure = refusal.get();
        failure.map(|failure| view! { <ErrorView failure again newest=""/> })
    };
    let is_empty = Memo::new(move |_| shown.with(Vec::is_empty));
    let is_new = Memo::new(move |_| state.lines.with(TailLines::is_empty));
    let body = move || match (is_empty.get(), is_new.get()) {
        (true, true) if refusal.with(Option::is_some) => ().into_any(),
        (true, true) => view! { <NoEvents/> }.into_any(),
        (true, false) => view! { <p class="absent">"No event has this text."</p> }.into_any(),
        (false, _) => view! {
            <ol class="card timeline tail" aria-label="Changes, newest first">
                <For each=move || shown.get() key=|line| line.id let:line>{tail_line(line)}</For>
            </ol>
        }
        .into_any(),
    };
    view! { {refused} {body} }.into_any()
}

#[component]
fn NoEvents() -> impl IntoView {
    view! {
        <EmptyView
            title="Waiting for a change"
            text="Changes of these keys appear here as they happen."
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
    let (word, text) = summarize(&event);
    let kind = if event.value.is_some() {
        "put"
    } else {
        "delete"
    };

    let key = bytes::escaped(&event.key.bytes());
    let revision = format::signed(event.revision);
    let details = move || open.get().then(|| difference(&event));
    view! {
        <li data-kind=kind>
            <button
                class="row"
                aria-expanded=move || open.get().to_string()
                on:click=move |_| open.update(|open| *open = !*open)
            >
                <b>{revision}</b>
                <span class="what">{word}</span>
                <span class="key">{key}</span>
                <span class="preview">{text}</span>
                <Moment unix_ms=line.unix_ms/>
            </button>
            {details}
        </li>
    }
    .into_any()
}

/// Difference of the values before and after an event.
fn difference(event: &TailEvent) -> AnyView {
    let (before, after) = both_values(event);
    let key = KeysUrl::default().open(&event.key.bytes()).href();
    view! {
        <div class="change">
            <Diff before after label="Difference"/>
            <p class="quiet small">{cut_note(event)}" "<a href=key>"Open the key"</a></p>
        </div>
    }
    .into_any()
}
