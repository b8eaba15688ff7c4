//! Audit log page. The server filters and exports, so that both cover all stored events and not just one page.

use kvorum_admin_api::{AuditEvent, AuditPage as EventPage};
use leptos::prelude::*;

use crate::api;
use crate::components::{
    Cell, ConfirmContext, DataTable, FilterBox, PageHeader, PolledView, QueryTabs, TableRow,
    fixed_options, table_card,
};
use crate::keys_url::escape;
use crate::last_response::{self, use_polled_value};
use crate::polling::poll_while_mounted;
use crate::query::use_query;

const REFRESH_MS: u32 = 5000;
const RESULTS: [(&str, &str); 3] = [
    ("", "All results"),
    ("ok", "Succeeded"),
    ("failed", "Failed"),
];
const AGES: [(&str, &str); 4] = [
    ("", "All time"),
    ("3600", "1 hour"),
    ("86400", "24 hours"),
    ("604800", "7 days"),
];

#[component]
pub(crate) fn AuditPage() -> impl IntoView {
    let query = use_query();
    let text = RwSignal::new(
        query
            .with_untracked(|query| query.get("text"))
            .unwrap_or_default(),
    );
    let filter = Memo::new(move |_| {
        let mut filter = format!("text={}", escape(&text.get()));
        for name in ["result", "max_age_s"] {
            if let Some(value) = query.with(|query| query.get(name)) {
                filter += &format!("&{name}={}", escape(&value));
            }
        }
        filter
    });

    // Start of the page, with the filter that it belongs to. Another filter starts at the latest event.
    let position = RwSignal::new(None::<(String, u64)>);
    let before = Memo::new(move |_| {
        let position = position.get().filter(|(of, _)| *of == filter.get());
        position.map(|(_, before)| before)
    });
    let params = Memo::new(move |_| match before.get() {
        Some(before) => format!("{}&before={before}", filter.get()),
        None => filter.get(),
    });

    let refresh = RwSignal::new(0);
    poll_while_mounted(refresh, REFRESH_MS);
    let state = use_polled_value(params, refresh, api::audit);
    let status = last_response::status(state);
    let page = last_response::response(state);
    let events = Memo::new_with_compare(
        move |_| page.with(|page| page.as_deref().map(table)),
        |_, _| true,
    );
    let next = Memo::new(move |_| page.with(|page| page.as_ref()?.next));

    let confirm = ConfirmContext::provide();
    let older = move |_| {
        position.set(
            next.get_untracked()
                .map(|next| (filter.get_untracked(), next)),
        )
    };
    view! {
        <div class="page filters audit">
            <PageHeader title="Audit log" help="Sign-ins and administrative changes in the whole cluster.">
                <a
                    class="button primary"
                    href=move || format!("/admin/v1/audit/export?{}", filter.get())
                    download=""
                    rel="external"
                >
                    "Export CSV"
                </a>
            </PageHeader>
            <div class="toolbar">
                <FilterBox filter=text parameter="text" hint="user, source, event or details"/>
                <QueryTabs label="Result" parameter="result" options=fixed_options(&RESULTS)/>
                <QueryTabs label="Time range" parameter="max_age_s" options=fixed_options(&AGES)/>
            </div>
            <PolledView status refresh lines=9>
                {table_card(events.into(), false, confirm)}
                <p class="pager">
                    {move || before.get().map(|_| view! { <button on:click=move |_| position.set(None)>"Latest"</button> })}
                    {move || next.get().map(|_| view! { <button on:click=older>"Older"</button> })}
                </p>
            </PolledView>
        </div>
    }
    .into_any()
}

fn table(page: &EventPage) -> DataTable {
    DataTable {
        title: "Events".to_owned(),
        columns: &["Time", "User", "Source", "Event", "Result"],
        rows: page.events.iter().map(row).collect(),
        empty: "No matching events.".to_owned(),
        ..DataTable::default()
    }
}

fn row(event: &AuditEvent) -> TableRow {
    let result = match event.result.as_str() {
        "ok" => Cell::Badge("good", "ok".to_owned(), String::new()),
        "rejected" => Cell::Warning("rejected".to_owned(), String::new()),
        error => Cell::Warning("failed".to_owned(), error.to_owned()),
    };

    TableRow {
        id: event.number.to_string(),
        cells: vec![
            Cell::Time(event.unix_ms.unsigned_abs()),
            Cell::text(event.user_label()),
            Cell::text(event.source_label()),
            Cell::Text(event.operation.clone(), event.detail.clone()),
            result,
        ],
        actions: Vec::new(),
    }
}
