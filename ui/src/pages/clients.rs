//! Clients page: the clients and key prefixes with the most requests and bytes.

use kvorum_admin_api::queries::TrafficQuery;
use kvorum_admin_api::{TrafficEntry, TrafficRates, TrafficReport, endpoints, format};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::charts::chart_span::ChartSpan;
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable, TableRow};
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::text::bytes;
use kvorum_ui_logic::text::client_name::describe_client;
use leptos::prelude::*;
use leptos_router::hooks::use_location;

use crate::api;
use crate::auth::use_auth;
use crate::components::{
    ConfirmContext, DataTables, EmptyView, PageHeader, QueryTabs, RangeNotice, fixed_options,
};
use crate::loader::use_loader;
use crate::query::use_query;

const REFRESH_MS: u32 = 3000;
/// Length in seconds, and label.
const SPANS: [(&str, &str); 4] = [
    ("", "1 min"),
    ("300", "5 min"),
    ("900", "15 min"),
    ("3600", "1 h"),
];

#[component]
pub(crate) fn ClientsPage() -> impl IntoView {
    let confirm = ConfirmContext::provide();
    let search = use_location().search;
    view! {
        <div class="page clients">
            <PageHeader help="The busiest clients and key prefixes of the whole cluster.">
                <Show when=move || ChartSpan::parse(&search.get()).end_unix_s.is_none()>
                    <QueryTabs label="Time range" parameter="span_s" options=fixed_options(&SPANS)/>
                </Show>
            </PageHeader>
            <RangeNotice/>
            <Traffic confirm/>
        </div>
    }
    .into_any()
}

/// The busiest clients and prefixes of the time range in the URL.
#[component]
pub(super) fn Traffic(confirm: ConfirmContext) -> impl IntoView {
    let query = use_query();
    let search = use_location().search;
    let params = move || {
        let span = ChartSpan::parse(&search.get());
        let (_, to) = span.bounds();
        let span_s = match to {
            Some(_) => span.seconds.min(TrafficReport::SPAN_MAX_S),
            None => query.read().parse("span_s").unwrap_or(60),
        };
        TrafficQuery { span_s, to }
    };

    if use_auth().can_read_all() {
        let tables = use_loader(params, fetch).poll(REFRESH_MS);
        view! { <DataTables tables is_of_range=true confirm filterable=true/> }.into_any()
    } else {
        view! { <EmptyView title="Permission denied" text="Traffic reveals key names, so it requires read access to all keys."/> }.into_any()
    }
}

async fn fetch(query: TrafficQuery) -> Result<Vec<DataTable>, ApiError> {
    Ok(tables(&api::call(endpoints::GetTraffic, &query).await?))
}

fn tables(report: &TrafficReport) -> Vec<DataTable> {
    let mut notes = vec![format!(
        "All clients, over {}: {} requests/s, {} received, {} sent",
        format::duration(report.covered_s.round() as u64 * 1000),
        format::rate(report.total.requests_per_s),
        throughput(report.total.received_bytes_per_s),
        throughput(report.total.sent_bytes_per_s)
    )];
    if report.total == TrafficRates::default() {
        notes.clear();
    }
    if !report.unreachable_members.is_empty() {
        notes.push(format!(
            "No response from {}",
            report.unreachable_members.join(", ")
        ));
    }

    let rows = |entries: &[TrafficEntry], row: fn(&TrafficEntry) -> TableRow| {
        let rows = entries.iter().map(row);
        let rest = [rest_row(report.rest(entries)), unattributed_row(report)];
        rows.chain(rest.into_iter().flatten()).collect()
    };

    let clients = DataTable {
        title: "Top clients".to_owned(),
        notes,
        columns: &[
            "Client",
            "Requests/s",
            "Errors/s",
            "Received",
            "Sent",
            "Largest call",
        ],
        rows: rows(&report.clients, client_row),
        empty: "No requests are recorded for this time range. Members keep these statistics for one hour, and lose them when they restart.".to_owned(),
    };
    let prefixes = DataTable {
        title: "Top prefixes".to_owned(),
        notes: vec![
            "A request is counted under the prefix of its first key. Watch events and requests without a key are \
             under Other".to_owned(),
        ],
        columns: &[
            "Prefix",
            "Requests/s",
            "Errors/s",
            "Received",
            "Sent",
            "Largest call",
        ],
        rows: rows(&report.prefixes, prefix_row),
        empty: "No key requests are recorded for this time range.".to_owned(),
    };
    vec![clients, prefixes]
}

/// The traffic that no row has, so that the rows add up to the total.
fn rest_row(rates: TrafficRates) -> Option<TableRow> {
    let subject = Cell::Text("Other".to_owned(), "the rest of the total".to_owned());
    (rates != TrafficRates::default()).then(|| row("*".to_owned(), subject, rates, Cell::text("")))
}

/// The traffic of members that cannot report their clients.
fn unattributed_row(report: &TrafficReport) -> Option<TableRow> {
    if report.unattributed_members.is_empty() {
        return None;
    }

    let members = report.unattributed_members.join(", ");
    let subject = Cell::Text(
        "Unknown".to_owned(),
        format!("through {members}, without details"),
    );
    Some(row(
        "?".to_owned(),
        subject,
        report.unattributed,
        Cell::text(""),
    ))
}

fn client_row(entry: &TrafficEntry) -> TableRow {
    let (name, details) = describe_client(&entry.client);
    let call = match &entry.prefix {
        Some(prefix) => format!("{} {}", entry.method, bytes::escaped(&prefix.bytes())),
        None => entry.method.clone(),
    };
    let id = format!("{name} {details}");
    row(
        id,
        Cell::Text(name, details),
        entry.rates,
        largest_call(entry, call),
    )
}

fn prefix_row(entry: &TrafficEntry) -> TableRow {
    let prefix = entry.prefix.clone().unwrap_or_default();
    let key = prefix.bytes();
    let link = Cell::Link(bytes::escaped(&key), KeysUrl::default().under(&key).href());
    let call = format!("{} by {}", entry.method, describe_client(&entry.client).0);
    row(prefix.base64, link, entry.rates, largest_call(entry, call))
}

fn largest_call(entry: &TrafficEntry, call: String) -> Cell {
    Cell::Text(format::bytes(entry.largest_bytes), call).sorted_by(entry.largest_bytes as f64)
}

fn row(id: String, subject: Cell, rates: TrafficRates, largest_call: Cell) -> TableRow {
    let TrafficRates {
        requests_per_s,
        errors_per_s,
        received_bytes_per_s,
        sent_bytes_per_s,
    } = rates;
    let errors = if errors_per_s > 0.0 {
        Cell::Warning(format::rate(errors_per_s), String::new())
    } else {
        Cell::text("0")
    };

    TableRow {
        id,
        cells: vec![
            subject,
            Cell::text(format::rate(requests_per_s)).sorted_by(requests_per_s),
            errors.sorted_by(errors_per_s),
            Cell::text(throughput(received_bytes_per_s)).sorted_by(received_bytes_per_s),
            Cell::text(throughput(sent_bytes_per_s)).sorted_by(sent_bytes_per_s),
            largest_call,
        ],
        actions: Vec::new(),
    }
}

fn throughput(bytes_per_s: f64) -> String {
    format!("{}/s", format::bytes(bytes_per_s.round() as u64))
}
