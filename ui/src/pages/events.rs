//! Events page. For the range of a zoomed chart, it also shows the busiest clients and the logs.

use kvorum_admin_api::Endpoint as _;
use kvorum_admin_api::endpoints;
use kvorum_admin_api::events::{ClusterEvent, EventKind};
use kvorum_admin_api::queries::AuditQuery;
use leptos::prelude::*;
use leptos_router::hooks::use_location;

use super::clients::Traffic;
use super::keys::UndeleteSources;
use super::logs::LogExcerpt;
use crate::api;
use crate::auth::use_auth;
use crate::charts::chart_span::{ChartSpan, replace_parameters};
use crate::components::{
    Cell, ConfirmContext, DataTable, DataTables, FilterBox, PageHeader, QueryTabs, RangeNotice,
    TableRow, TablesFuture, fixed_options,
};
use crate::query::use_query;

const REFRESH_MS: u32 = 5000;
const ROWS_MAX: usize = 200;
/// Seconds before and after an event that its link to the charts shows.
const CONTEXT_S: u64 = 120;
const RESULTS: [(&str, &str); 2] = [("", "All results"), ("true", "Failed")];

const fn label(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Leader => "Leader",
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
    let search = use_location().search;
    let range = Memo::new(move |_| {
        ChartSpan::parse(&search.get())
            .absolute_query()
            .unwrap_or_default()
    });
    let text = RwSignal::new(
        query
            .with_untracked(|query| query.get("text"))
            .unwrap_or_default(),
    );
    let params = Memo::new(move |_| {
        let (text, query) = (text.get(), query.get());
        let [kind, failed] = ["kind", "failed"].map(|name| query.get(name));
        let filters = [
            ("text", Some(&*text)),
            ("kind", kind.as_deref()),
            ("failed", failed.as_deref()),
        ];
        replace_parameters("", &range.get(), &filters).split_off(1)
    });

    let mut kinds = vec![("", "All types")];
    kinds.extend(EventKind::ALL.map(|kind| (kind.as_str(), label(kind))));

    let confirm = ConfirmContext::provide();
    let is_root = use_auth().is_root().get_untracked();
    let export = move || {
        endpoints::ExportAuditEvents.url(&AuditQuery {
            text: Some(text.get()),
            ..AuditQuery::default()
        })
    };
    view! {
        <div class="page filters events">
            <PageHeader title="Events" help="Leader changes, alerts, large deletions and the audit log of the whole cluster.">
                {is_root.then(|| view! { <a class="button" href=export download="" rel="external">"Export audit log"</a> })}
            </PageHeader>
            <RangeNotice/>
            <div class="toolbar">
                <FilterBox filter=text parameter="text" hint="user or text"/>
                <QueryTabs label="Type" parameter="kind" options=fixed_options(&kinds)/>
                <QueryTabs label="Result" parameter="failed" options=fixed_options(&RESULTS)/>
            </div>
            <DataTables params fetch refresh_ms=REFRESH_MS refresh=RwSignal::new(0) confirm/>
            <Show when=move || !range.with(String::is_empty)>
                <Traffic confirm/>
                {is_root.then(|| view! { <LogExcerpt range/> })}
            </Show>
        </div>
    }
    .into_any()
}

fn fetch(filter: String) -> TablesFuture {
    Box::pin(async move {
        let list =
            api::get_filtered(endpoints::ListEvents, &format!("limit={ROWS_MAX}&{filter}")).await?;
        // Only root sees deletions.
        let has_deletions = list.events.iter().any(|event| event.deletion.is_some());
        let sources = UndeleteSources::fetch(has_deletions).await?;

        let mut notes = Vec::new();
        if list.is_restricted {
            notes.push(
                "Only leader changes are shown. Other events require the root role.".to_owned(),
            );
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
    })
}

fn row(event: ClusterEvent, sources: &UndeleteSources) -> TableRow {
    let unix_s = event.unix_ms / 1000;
    let charts = format!(
        "/metrics?from={}&to={}",
        unix_s.saturating_sub(CONTEXT_S),
        unix_s + CONTEXT_S
    );
    let mut links = vec![("Charts".to_owned(), charts)];
    links.extend(event.deletion.and_then(|deletion| sources.link(&deletion)));

    let (level, detail) = match event.error {
        Some(error) => ("warning", format!("Failed: {error}. {}", event.detail)),
        None => ("neutral", event.detail),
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
