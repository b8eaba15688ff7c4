//! Events page. For the range of a zoomed chart, it also shows the busiest clients and the logs.

mod leaders;

use kvorum_admin_api::Endpoint as _;
use kvorum_admin_api::endpoints;
use kvorum_admin_api::events::{ClusterEvent, EventKind};
use kvorum_admin_api::health::Severity;
use kvorum_admin_api::queries::{AuditQuery, EventsQuery, LogQuery};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::charts::chart_span::ChartSpan;
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable, TableRow};
use kvorum_ui_logic::pages::keys::past_sources::PastSources;
use leptos::prelude::*;
use leptos_router::hooks::use_location;

use super::clients::Traffic;
use super::keys::fetch_past_sources;
use super::logs::LogExcerpt;
use crate::api;
use crate::auth::use_auth;
use crate::components::{
    ConfirmContext, DataTables, FilterBox, PageHeader, QueryTabs, RangeNotice, fixed_options,
};
use crate::loader::use_loader;
use crate::query::use_query;
use leaders::LeadersView;

const REFRESH_MS: u32 = 5000;
const ROWS_MAX: u16 = 200;
/// Seconds before and after an event that its link to the charts shows.
const CONTEXT_S: u64 = 120;
/// Value of the parameter `kind` that includes the routine entries of the audit log.
const ALL_KINDS: &str = "all";
const RESULTS: [(&str, &str); 2] = [("", "All results"), ("true", "Failed")];

const fn label(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Leader => "Leader",
        EventKind::Outage => "Outage",
        EventKind::Alert => "Alert",
        EventKind::Membership => "Membership",
        EventKind::Upgrade => "Upgrade",
        EventKind::Recovery => "Recovery",
        EventKind::Setting => "Setting",
        EventKind::Deletion => "Deletion",
        EventKind::Audit => "Audit",
    }
}

#[component]
pub(crate) fn EventsPage() -> impl IntoView {
    let query = use_query();
    let is_leaders = Memo::new(move |_| {
        query.with(|query| query.get("kind")).as_deref() == Some(EventKind::Leader.as_str())
    });
    move || {
        if is_leaders.get() {
            view! { <LeadersView/> }.into_any()
        } else {
            view! { <Timeline/> }.into_any()
        }
    }
}

#[component]
fn Timeline() -> impl IntoView {
    let query = use_query();
    let search = use_location().search;
    let bounds = Memo::new(move |_| ChartSpan::parse(&search.get()).bounds());
    let range = Memo::new(move |_| {
        let (from, to) = bounds.get();
        LogQuery {
            from,
            to,
            ..LogQuery::default()
        }
    });
    let text = RwSignal::new(
        query
            .with_untracked(|query| query.get("text"))
            .unwrap_or_default(),
    );
    let params = move || {
        let (text, query, (from, to)) = (text.get(), query.get(), bounds.get());
        let [kind, failed] = ["kind", "failed"].map(|name| query.get(name));
        // Sign-ins and single edits would bury the rest, so they appear only when the user looks for something.
        let is_unfiltered = kind.is_none() && failed.is_none() && text.is_empty();
        EventsQuery {
            kind: EventKind::ALL
                .into_iter()
                .find(|known| kind.as_deref() == Some(known.as_str())),
            except: is_unfiltered.then_some(EventKind::Audit),
            text,
            failed: failed.as_deref() == Some("true"),
            from,
            to,
            limit: Some(ROWS_MAX),
        }
    };
    let tables = use_loader(params, fetch).poll(REFRESH_MS);

    let mut kinds = vec![("", "Notable"), (ALL_KINDS, "All types")];
    let others = EventKind::ALL
        .into_iter()
        .filter(|kind| *kind != EventKind::Leader);
    kinds.extend(others.map(|kind| (kind.as_str(), label(kind))));
    let kinds = fixed_options(&kinds);

    let confirm = ConfirmContext::provide();
    let is_root = use_auth().is_root().get_untracked();
    let is_observer = use_auth().rights().get_untracked().is_observer;
    // Any other user sees only leader changes.
    let sees_all_types =
        is_root || is_observer || use_auth().current_user().get_untracked().is_none();
    let export = move || {
        endpoints::ExportAuditEvents.url(&AuditQuery {
            text: Some(text.get()),
        })
    };
    view! {
        <div class="page filters events">
            <PageHeader help="Leader changes, alerts, large deletions and the audit log of the whole cluster.">
                {is_root.then(|| view! { <a class="button" href=export download="" rel="external">"Export audit log"</a> })}
            </PageHeader>
            <RangeNotice/>
            <div class="toolbar">
                <FilterBox filter=text parameter="text" hint="user or text"/>
                {sees_all_types.then(|| view! {
                    <QueryTabs label="Type" parameter="kind" options=kinds/>
                    <QueryTabs label="Result" parameter="failed" options=fixed_options(&RESULTS)/>
                })}
            </div>
            <DataTables tables confirm/>
            <Show when=move || bounds.get().1.is_some()>
                <Traffic confirm/>
                {is_root.then(|| view! { <LogExcerpt range/> })}
            </Show>
        </div>
    }
    .into_any()
}

async fn fetch(query: EventsQuery) -> Result<Vec<DataTable>, ApiError> {
    let list = api::call(endpoints::ListEvents, &query).await?;
    // Only root sees deletions.
    let has_deletions = list.events.iter().any(|event| event.deletion.is_some());
    let sources = fetch_past_sources(has_deletions).await?;

    let mut notes = Vec::new();
    if list.is_restricted {
        notes.push("Only leader changes are shown. Other events require the root role.".to_owned());
    }
    if list.is_truncated {
        notes.push(format!(
            "The newest {ROWS_MAX} events are shown. Use the filters to find older ones."
        ));
    }

    Ok(vec![DataTable {
        title: "Timeline".to_owned(),
        notes,
        columns: &["Time", "Type", "Event", "User", "Links"],
        rows: list
            .events
            .into_iter()
            .map(|event| row(event, &sources))
            .collect(),
        empty: "No matching events.".to_owned(),
    }])
}

/// Returns the label and URL of a link to the charts around a time.
fn charts_link(unix_ms: u64) -> (String, String) {
    let unix_s = unix_ms / 1000;
    let (from, to) = (unix_s.saturating_sub(CONTEXT_S), unix_s + CONTEXT_S);
    ("Charts".to_owned(), format!("/metrics?from={from}&to={to}"))
}

fn row(event: ClusterEvent, sources: &PastSources) -> TableRow {
    let mut links = vec![charts_link(event.unix_ms)];
    links.extend(event.deletion.and_then(|deletion| sources.link(&deletion)));

    let level = event.severity.map_or("neutral", Severity::word);
    let detail = match event.error {
        Some(error) if event.detail.is_empty() => format!("Failed: {error}"),
        Some(error) => format!("{} · Failed: {error}", event.detail),
        None => event.detail,
    };
    TableRow {
        id: event.id,
        cells: vec![
            Cell::Time(event.unix_ms),
            Cell::Badge(level, label(event.kind).to_owned(), String::new()),
            Cell::Text(event.title, detail),
            Cell::Text(event.user, event.source),
            Cell::Links(links, String::new()),
        ],
        actions: Vec::new(),
    }
}
