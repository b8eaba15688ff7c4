//! Logs of the members: their newest lines as they are written, oldest first.

use kvorum_console_api::{base64, health::member_label};
use leptos::ev::MouseEvent;
use leptos::prelude::*;
use leptos::task::spawn_local;
use web_sys::Element;

use super::log_lines::{LogLines, ShownLine};
use super::{Options, choices, fixed};
use crate::api;
use crate::components::{Answered, FilterBox, LinkTabs, MissingMembers};
use crate::keys_url::escape;
use crate::last_answer::AnswerStatus;
use crate::live_context::use_live;
use crate::polling::repeat_while_open;
use crate::query::use_query;

/// Interval between requests for new lines.
const REFRESH_MS: u32 = 1500;
/// Parameters of the filter, the same in the address of the page and in the request.
const FILTER: [&str; 4] = ["level", "part", "member", "text"];
const LEVELS: [(&str, &str); 4] = [
    ("", "All levels"),
    ("info", "Info and above"),
    ("warn", "Warnings and errors"),
    ("error", "Errors"),
];
const PARTS: [(&str, &str); 5] = [
    ("", "All parts"),
    ("member", "Member"),
    ("v3rpc", "API"),
    ("admin", "Console"),
    ("kvorum", "Program"),
];

/// State of the list.
#[derive(Clone, Copy)]
struct LogState {
    lines: RwSignal<LogLines>,
    status: RwSignal<AnswerStatus>,
    /// Nothing is read during a pause. The members keep the lines meanwhile.
    is_paused: RwSignal<bool>,
    /// Incremented to read new lines.
    again: RwSignal<u32>,
}

impl LogState {
    /// Reads the lines that match a filter as long as the current component exists.
    fn follow(filter: Memo<String>) -> Self {
        let state = Self {
            lines: RwSignal::default(),
            status: RwSignal::default(),
            is_paused: RwSignal::new(false),
            again: RwSignal::new(0),
        };
        repeat_while_open(state.again, REFRESH_MS);
        Effect::new(move |before: Option<String>| {
            state.again.track();
            let filter = filter.get();
            let is_other = before.as_ref() != Some(&filter);
            if is_other {
                state.lines.set(LogLines::new(filter.clone()));
                state.status.set(AnswerStatus::default());
            }

            if is_other || !state.is_paused.get_untracked() {
                spawn_local(state.read());
            }
            filter
        });
        state
    }

    async fn read(self) {
        let next = || self.lines.try_with_untracked(LogLines::request);
        let Some(request) = next() else { return };
        let asked_ms = api::now_ms();
        let answer = api::log(&request).await;

        // A later request may have been faster, or the page may be gone.
        if next() != Some(request) {
            return;
        }

        match answer {
            Ok(reports) => {
                self.lines
                    .try_maybe_update(|lines| (lines.apply(reports), ()));
                self.status.set(AnswerStatus {
                    asked_ms: Some(asked_ms),
                    failure: None,
                });
            }
            Err(failure) => self.status.update(|status| status.failure = Some(failure)),
        }
    }

    /// Puts the lines into the address of a link that is being followed.
    fn download(self, event: &MouseEvent) {
        let text = self.lines.with_untracked(LogLines::to_text);
        let text = base64::encode(text.as_bytes());
        let href = format!("data:text/plain;charset=utf-8;base64,{text}");
        // Fails only for an invalid name of an attribute.
        let _ = event_target::<Element>(event).set_attribute("href", &href);
    }
}

#[component]
pub(super) fn MemberLogs() -> impl IntoView {
    let query = use_query();
    let parameters = Memo::new(move |_| {
        query.with(|query| {
            let given = |name: &&str| Some(format!("{name}={}", escape(&query.get(name)?)));
            let given: Vec<String> = FILTER.iter().filter_map(given).collect();
            given.join("&")
        })
    });
    let state = LogState::follow(parameters);
    let filter = RwSignal::new(String::new());
    let paused = state.is_paused;
    let lines = state.lines;

    let pause = move |_| paused.update(|paused| *paused = !*paused);
    let download = move |event: MouseEvent| state.download(&event);
    let status = Memo::new(move |_| state.status.get());
    let missing = Memo::new(move |_| lines.with(|lines| lines.missing.clone()));

    view! {
        <div class="toolbar">
            <FilterBox filter parameter="text" hint="text in the lines"/>
            <button on:click=pause>{move || if paused.get() { "Go on" } else { "Pause" }}</button>
            <a class="button" href="data:," download="kvorum-log.txt" on:click=download>"Download"</a>
        </div>
        <div class="toolbar">
            <LinkTabs label="Level" choices=choices("level", fixed(&LEVELS))/>
            <LinkTabs label="Part of the program" choices=choices("part", fixed(&PARTS))/>
            <LinkTabs label="Member" choices=choices("member", members())/>
        </div>
        <Answered status again=state.again lines=9>
            <MissingMembers missing/>
            <Lines lines/>
        </Answered>
    }
    .into_any()
}

fn members() -> Signal<Options> {
    let live = use_live().live;
    let members = Memo::new(move |_| {
        let mut options = vec![(String::new(), "All members".to_owned())];
        live.with(|live| {
            let members = live.overview.iter().flat_map(|it| &it.members);
            options.extend(members.map(|member| (member.id.clone(), member_label(member))));
        });
        options
    });
    members.into()
}

/// The lines. The list follows its end, and keeps its place while somebody reads further up: `console.css` does that.
#[component]
fn Lines(lines: RwSignal<LogLines>) -> impl IntoView {
    let is_empty = Memo::new(move |_| lines.with(|lines| lines.lines.is_empty()));
    let shown = move || lines.with(|lines| lines.lines.clone());
    let list = move || {
        if is_empty.get() {
            view! {
            <p class="absent">"No line matches. A member writes only lines of its "<code>"log-level"</code>" and above."</p>
        }
        .into_any()
        } else {
            view! {
                <div class="card log" tabindex="0" role="region" aria-label="Log">
                    <ol><For each=shown key=|line| line.id let:line>{log_line(line)}</For></ol>
                </div>
            }
            .into_any()
        }
    };

    view! {
        {list}
        <p class="quiet small">
            "Times are in UTC. Each member keeps its newest lines in memory until it stops; its complete log is on its machine."
        </p>
    }
    .into_any()
}

fn log_line(line: ShownLine) -> AnyView {
    let ShownLine {
        time, level, text, ..
    } = line;
    view! { <li data-level=level><time>{time}</time>" "<b>{level}</b>" "{text}</li> }.into_any()
}
