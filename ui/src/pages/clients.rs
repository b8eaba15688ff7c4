//! Clients page: the clients and key prefixes with the most requests and bytes.

use kvorum_admin_api::{TrafficEntry, TrafficRates, TrafficReport, format};
use leptos::prelude::*;

use crate::api;
use crate::auth::use_auth;
use crate::components::{
    Cell, ConfirmContext, DataTable, DataTables, EmptyView, LinkTab, LinkTabs, PageHeader,
    TableRow, TablesFuture,
};
use crate::keys_url::KeysUrl;
use crate::query::use_query;
use crate::text::bytes;
use crate::text::client_name::describe_client;

const REFRESH_MS: u32 = 3000;
/// Label and length in seconds. The first is the default.
const SPANS: [(&str, &str); 4] = [
    ("1 min", "60"),
    ("5 min", "300"),
    ("15 min", "900"),
    ("1 h", "3600"),
];

#[component]
pub(crate) fn ClientsPage() -> impl IntoView {
    let query = use_query();
    let span = Memo::new(move |_| {
        let requested = query.with(|query| query.get("span_s"));
        let known =
            requested.filter(|requested| SPANS.iter().any(|(_, span_s)| span_s == requested));
        known.unwrap_or_else(|| SPANS[0].1.to_owned())
    });
    let choices = Memo::new(move |_| {
        let tab = |(label, span_s)| LinkTab {
            label,
            href: format!("/clients?span_s={span_s}"),
            selected: span.get() == span_s,
        };
        SPANS.map(tab).to_vec()
    });

    let confirm = ConfirmContext::provide();
    let body = if use_auth().can_read_all() {
        view! { <DataTables params=span fetch refresh_ms=REFRESH_MS refresh=RwSignal::new(0) confirm filterable=true/> }.into_any()
    } else {
        view! { <EmptyView title="Permission denied" text="Traffic reveals key names, so it requires read access to all keys."/> }.into_any()
    };

    view! {
        <div class="page clients">
            <PageHeader title="Clients" help="The busiest clients and key prefixes of the whole cluster.">
                <LinkTabs label="Time range" choices/>
            </PageHeader>
            {body}
        </div>
    }
    .into_any()
}

fn fetch(span_s: String) -> TablesFuture {
    Box::pin(async move { Ok(tables(&api::traffic(&span_s).await?)) })
}

fn tables(report: &TrafficReport) -> Vec<DataTable> {
    let mut notes = vec![format!(
        "All clients: {} requests/s, {} received, {} sent",
        format::rate(report.total.requests_per_s),
        throughput(report.total.received_bytes_per_s),
        throughput(report.total.sent_bytes_per_s)
    )];
    if !report.unreachable_members.is_empty() {
        notes.push(format!(
            "No response from {}; their traffic is missing",
            report.unreachable_members.join(", ")
        ));
    }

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
        rows: report.clients.iter().map(client_row).collect(),
        empty: "No requests in this time range.".to_owned(),
    };
    let prefixes = DataTable {
        title: "Top prefixes".to_owned(),
        notes: vec![
            "By the first key of each request. Watch events count only for their client".to_owned(),
        ],
        columns: &[
            "Prefix",
            "Requests/s",
            "Errors/s",
            "Received",
            "Sent",
            "Largest call",
        ],
        rows: report.prefixes.iter().map(prefix_row).collect(),
        empty: "No key requests in this time range.".to_owned(),
    };
    vec![clients, prefixes]
}

fn client_row(entry: &TrafficEntry) -> TableRow {
    let (name, details) = describe_client(&entry.client);
    let call = match &entry.prefix {
        Some(prefix) => format!("{} {}", entry.method, bytes::escaped(&prefix.bytes())),
        None => entry.method.clone(),
    };
    row(
        format!("{name} {details}"),
        Cell::Text(name, details),
        entry,
        call,
    )
}

fn prefix_row(entry: &TrafficEntry) -> TableRow {
    let prefix = entry.prefix.clone().unwrap_or_default();
    let key = prefix.bytes();
    let link = Cell::Link(bytes::escaped(&key), KeysUrl::default().under(&key).href());
    let call = format!("{} by {}", entry.method, describe_client(&entry.client).0);
    row(prefix.base64, link, entry, call)
}

fn row(id: String, subject: Cell, entry: &TrafficEntry, call: String) -> TableRow {
    let TrafficRates {
        requests_per_s,
        errors_per_s,
        received_bytes_per_s,
        sent_bytes_per_s,
    } = entry.rates;
    let errors = if errors_per_s > 0.0 {
        Cell::Warning(format::rate(errors_per_s), String::new())
    } else {
        Cell::text("0")
    };

    TableRow {
        id,
        cells: vec![
            subject,
            Cell::text(format::rate(requests_per_s)),
            errors,
            Cell::text(throughput(received_bytes_per_s)),
            Cell::text(throughput(sent_bytes_per_s)),
            Cell::Text(format::bytes(entry.largest_bytes), call),
        ],
        actions: Vec::new(),
    }
}

fn throughput(bytes_per_s: f64) -> String {
    format!("{}/s", format::bytes(bytes_per_s.round() as u64))
}
