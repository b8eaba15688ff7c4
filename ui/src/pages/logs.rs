//! Logs page: a live view of the members' logs, oldest line first.

use kvorum_admin_api::Endpoint as _;
use kvorum_admin_api::health::member_label;
use kvorum_admin_api::{base64, endpoints};
use kvorum_ui_logic::keys_url::escape;
use kvorum_ui_logic::pages::logs::lines::{LogEntry, LogLines};
use leptos::ev::MouseEvent;
use leptos::prelude::*;
use leptos::task::spawn_local;
use web_sys::Element;

use crate::components::{
    FilterBox, MissingMembers, PageHeader, PolledView, QueryTabs, RangeNotice, fixed_options,
};
use crate::last_response::RequestStatus;
use crate::live_context::use_live;
use crate::polling::poll_while_mounted;
use crate::query::use_query;
use crate::{api, time_zone};

/// Polling interval for new lines.
const REFRESH_MS: u32 = 1500;
/// Filter parameters, named the same in the page URL and in the API request.
const FILTER: [&str; 6] = ["level", "component", "member", "text", "from", "to"];
const LEVELS: [(&str, &str); 4] = [
    ("", "All levels"),
    ("info", "Info and above"),
    ("warn", "Warnings and errors"),
    ("error", "Errors"),
];
const COMPONENTS: [(&str, &str); 5] = [
    ("", "All components"),
    ("member", "Member"),
    ("v3rpc", "API"),
    ("admin", "Console"),
    ("daemon", "Server"),
];

#[derive(Clone, Copy)]
struct LogState {
    lines: RwSignal<LogLines>,
    status: RwSignal<RequestStatus>,
    /// Polling stops while paused. The members buffer new lines in the meantime.
    is_paused: RwSignal<bool>,
    /// Incremented to read new lines.
    refresh: RwSignal<u32>,
}

impl LogState {
    /// Polls for lines that match `filter` while the current component is mounted.
    fn follow(filter: Memo<String>) -> Self {
        let state = Self {
            lines: RwSignal::default(),
            status: RwSignal::default(),
            is_paused: RwSignal::new(false),
            refresh: RwSignal::new(0),
        };
        poll_while_mounted(state.refresh, REFRESH_MS);
        Effect::new(move |previous: Option<String>| {
            state.refresh.track();
            let filter = filter.get();
            let filter_changed = previous.as_ref() != Some(&filter);
            if filter_changed {
                state.lines.set(LogLines::new(filter.clone()));
                state.status.set(RequestStatus::default());
            }

            if filter_changed || !state.is_paused.get_untracked() {
                spawn_local(state.read());
            }
            filter
        });
        state
    }

    async fn read(self) {
        let next = || self.lines.try_with_untracked(LogLines::request);
        let Some(request) = next() else { return };
        let requested_ms = api::now_ms();
        let result = api::get_filtered(endpoints::ListLogLines, &request).await;

        // Discard the response if a later request finished first or the component has been unmounted.
        if next() != Some(request) {
            return;
        }

        match result {
            Ok(reports) => {
                self.lines
                    .try_maybe_update(|lines| (lines.apply(reports), ()));
                self.status.set(RequestStatus {
                    requested_ms: Some(requested_ms),
                    failure: None,
                });
            }
            Err(failure) => self.status.update(|status| status.failure = Some(failure)),
        }
    }

    /// Sets the clicked link's target to a data URL that contains the lines.
    fn download(self, event: &MouseEvent) {
        let text = self.lines.with_untracked(LogLines::to_text);
        let text = base64::encode(text.as_bytes());
        let href = format!("data:text/plain;charset=utf-8;base64,{text}");
        // Fails only for an invalid attribute name.
        let _ = event_target::<Element>(event).set_attribute("href", &href);
    }
}

#[component]
pub(crate) fn LogsPage() -> impl IntoView {
    let query = use_query();
    let parameters = Memo::new(move |_| {
        query.with(|query| {
            let given = |name: &&str| {
                let value = query.get(name).filter(|value| !value.is_empty())?;
                Some(format!("{name}={}", escape(&value)))
            };
            let given: Vec<String> = FILTER.iter().filter_map(given).collect();
            given.join("&")
        })
    });
    let state = LogState::follow(parameters);
    let filter = RwSignal::new(String::new());
    let paused = state.is_paused;

    let hint =
        "Status, settings, metrics and logs for a support request, without keys, values or secrets";
    let pause = move |_| paused.update(|paused| *paused = !*paused);
    let download = move |event: MouseEvent| state.download(&event);

    view! {
        <div class="page filters">
            <PageHeader help="Recent log lines of all members, merged by time. Audit events are omitted; the Timeline has them.">
                <button on:click=pause>{move || if paused.get() { "Resume" } else { "Pause" }}</button>
                <a class="button" href=endpoints::DownloadSupportBundle::ROUTE.path download="" rel="external" title=hint>"Support bundle"</a>
                <a class="button primary" href="data:," download="kvorum-log.txt" on:click=download>"Export"</a>
            </PageHeader>
            <RangeNotice/>
            <div class="toolbar">
                <FilterBox filter parameter="text" hint="message text"/>
                <QueryTabs label="Level" parameter="level" options=fixed_options(&LEVELS)/>
            </div>
            <div class="toolbar">
                <QueryTabs label="Component" parameter="component" options=fixed_options(&COMPONENTS)/>
                <QueryTabs label="Member" parameter="member" options=members()/>
            </div>
            {polled_lines(state)}
        </div>
    }
    .into_any()
}

/// The log lines of a time range.
#[component]
pub(super) fn LogExcerpt(range: Memo<String>) -> impl IntoView {
    view! { <h2 class="log-title">"Logs"</h2>{polled_lines(LogState::follow(range))} }
}

fn polled_lines(state: LogState) -> AnyView {
    let lines = state.lines;
    let status = Memo::new(move |_| state.status.get());
    let missing = Memo::new(move |_| lines.with(|lines| lines.missing.clone()));
    view! {
        <PolledView status refresh=state.refresh lines=9>
            <MissingMembers missing/>
            <Lines lines/>
        </PolledView>
    }
    .into_any()
}

fn members() -> Signal<Vec<(String, String)>> {
    let live = use_live().live;
    let members = Memo::new(move |_| {
        let mut options = vec![(String::new(), "All members".to_owned())];
        live.with(|live| {
            let members = live.overview.iter().flat_map(|overview| &overview.members);
            options.extend(members.map(|member| (member.id.to_string(), member_label(member))));
        });
        options
    });
    members.into()
}

/// Log lines. `console.css` keeps the list scrolled to the end unless the user has scrolled up.
#[component]
fn Lines(lines: RwSignal<LogLines>) -> impl IntoView {
    let is_empty = Memo::new(move |_| lines.with(|lines| lines.lines.is_empty()));
    let shown = move || lines.with(|lines| lines.lines.clone());
    let list = move || {
        if is_empty.get() {
            view! {
                <p class="empty-text">
                    "No matching log lines. Members only log at their "<code>"log-level"</code>" and above."
                </p>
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
        <p class="muted small">
            "Members keep only recent lines in memory; see each host for the full log."
        </p>
    }
    .into_any()
}

fn log_line(line: LogEntry) -> AnyView {
    let LogEntry {
        time, level, text, ..
    } = line;
    let time = move || match time_zone::parse(&time) {
        Ok(time) => format!(
            "{}.{:03}",
            time_zone::moment(time.unix_ms()),
            time.unsigned_ms() % 1000
        ),
        Err(_) => time.clone(),
    };
    view! { <li data-level=level><time>{time}</time>" "<b>{level}</b>" "{text}</li> }.into_any()
}
