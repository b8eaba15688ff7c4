//! Logs page: a live view of the members' logs, oldest line first.

use kvorum_admin_api::Endpoint as _;
use kvorum_admin_api::health::member_label;
use kvorum_admin_api::queries::LogQuery;
use kvorum_admin_api::{LogLevel, base64, endpoints};
use kvorum_ui_logic::pages::logs::lines::{LogEntry, LogLines};
use leptos::ev::MouseEvent;
use leptos::prelude::*;
use web_sys::Element;

use crate::components::{
    FilterBox, MissingMembers, PageHeader, PolledView, QueryTabs, RangeNotice, fixed_options,
};
use crate::live_context::use_live;
use crate::loader::{LoadStatus, use_loader};
use crate::query::use_query;
use crate::{api, time_zone};

/// Polling interval for new lines.
const REFRESH_MS: u32 = 1500;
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
    status: LoadStatus,
    /// Polling stops while paused. The members buffer new lines in the meantime.
    is_paused: RwSignal<bool>,
}

impl LogState {
    /// Polls for lines that match `filter` while the current component is mounted.
    fn follow(filter: Memo<LogQuery>) -> Self {
        let (lines, is_paused) = (RwSignal::<LogLines>::default(), RwSignal::new(false));
        let next = move || {
            Some(
                lines
                    .try_read_untracked()?
                    .request(&filter.try_get_untracked()?),
            )
        };
        let loader = use_loader(
            move || filter.get(),
            move |filter| async move {
                let Some(query) = next() else { return Ok(()) };
                let reports = api::call(endpoints::ListLogLines, &query).await?;

                // The filter may have changed in the meantime.
                if next() == Some(query) {
                    lines.maybe_update(|lines| lines.apply(&filter, reports));
                }
                Ok(())
            },
        );

        let status = loader
            .poll_with(move || (!is_paused.get()).then_some(REFRESH_MS))
            .status;
        Self {
            lines,
            status,
            is_paused,
        }
    }

    /// Sets the clicked link's target to a data URL that contains the lines.
    fn download(self, event: &MouseEvent) {
        // The lines are still those of the previous filter.
        if untrack(|| self.status.is_outdated.get() || self.status.requested_ms.get().is_none()) {
            return event.prevent_default();
        }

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
        let query = query.read();
        let is_selected = |level: &LogLevel| query.get("level").as_deref() == Some(level.name());
        let levels = [LogLevel::Info, LogLevel::Warn, LogLevel::Error];
        LogQuery {
            level: levels.into_iter().find(is_selected).unwrap_or_default(),
            component: query.get("component").unwrap_or_default(),
            text: query.get("text").unwrap_or_default(),
            member: query.parse("member"),
            from: query.parse("from"),
            to: query.parse("to"),
            ..LogQuery::default()
        }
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
pub(super) fn LogExcerpt(range: Memo<LogQuery>) -> impl IntoView {
    view! { <h2 class="log-title">"Logs"</h2>{polled_lines(LogState::follow(range))} }
}

fn polled_lines(state: LogState) -> AnyView {
    let LogState { lines, status, .. } = state;
    let missing = Memo::new(move |_| lines.with(|lines| lines.missing.clone()));
    view! {
        <PolledView status lines=9>
            <MissingMembers missing/>
            <Lines lines is_outdated=status.is_outdated/>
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
fn Lines(lines: RwSignal<LogLines>, is_outdated: Memo<bool>) -> impl IntoView {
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
                <div class="card log" class:stale=is_outdated tabindex="0" role="region" aria-label="Log">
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
