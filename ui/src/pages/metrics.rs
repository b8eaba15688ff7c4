//! Metrics page: requests, errors, latency and resource usage of all members or of one.

use kvorum_admin_api::HistoryPoint;
use leptos::prelude::*;

use crate::charts::history::HistoryContext;
use crate::charts::lines::{Line, Members};
use crate::charts::plot::Unit;
use crate::components::{Chart, HistoryCharts, MemberTabs, PageHeader, SpanTabs};
use crate::leader_changes::LeaderChanges;

/// Source of a chart's lines.
#[derive(Clone, Copy)]
enum Source {
    /// One line per member.
    Each(fn(&HistoryPoint) -> Option<f64>),
    Lines(fn(Members<'_>) -> Vec<Line>),
}

/// Title, note, unit and source of a chart.
type ChartSpec = (&'static str, &'static str, Unit, Source);

#[rustfmt::skip]
const SECTIONS: [(&str, &[ChartSpec]); 5] = {
    use Source::{Each, Lines};
    use Unit::{Bytes, BytesPerSecond, Count, Millis, Percent, Rate};
    [
        ("Requests", &[
            ("Requests by type", "Successful requests per second", Rate, Lines(|members| members.requests_by_type())),
            ("Errors by code", "Failed requests per second", Rate, Lines(|members| members.errors_by_code())),
            ("Requests by member", "Successful requests per second", Rate, Each(|point| Some(point.requests.total()))),
            ("Errors by member", "Failed requests per second", Rate, Each(|point| Some(point.errors_per_s))),
        ]),
        ("Latency", &[
            ("Read latency (p50)", "By the member that served the request", Millis, Each(|point| Some(point.read?.p50_ms))),
            ("Read latency (p99)", "By the member that served the request", Millis, Each(|point| Some(point.read?.p99_ms))),
            ("Write latency (p99)", "By the member that served the request", Millis, Each(|point| Some(point.commit?.p99_ms))),
        ]),
        ("Resources", &[
            ("CPU", "100 % is one core", Percent, Each(|point| Some(point.cpu_percent))),
            ("Memory", "Resident memory of the server process", Bytes, Each(|point| Some(point.memory_bytes as f64))),
            ("Watchers", "Open watchers", Count, Each(|point| Some(point.watchers.into()))),
        ]),
        ("Network", &[
            ("Client traffic", "Messages from and to clients", BytesPerSecond, Lines(client_traffic)),
            ("Peer traffic", "Messages sent to other members", BytesPerSecond, Each(|point| Some(point.network.peer_sent_bytes_per_s))),
            ("Round-trip time", "To the slowest peer; select a member to see each", Millis, Lines(|members| members.round_trips())),
        ]),
        ("Storage", &[
            ("WAL fsync latency (p99)", "Every write waits for an fsync", Millis, Each(|point| Some(point.sync?.p99_ms))),
            ("Disk write throughput", "Bytes written by the server process", BytesPerSecond, Each(|point| Some(point.written_bytes_per_s))),
            ("Database size", "Writes are rejected at the quota", Bytes, Each(|point| Some(point.db_size as f64))),
        ]),
    ]
};

#[component]
pub(crate) fn MetricsPage() -> impl IntoView {
    let history = HistoryContext::provide();
    LeaderChanges::provide();
    let section = move |(heading, charts): (&'static str, &'static [ChartSpec])| {
        let width = if charts.len() == 3 { "third" } else { "half" };
        let chart = |&(title, note, unit, source): &ChartSpec| {
            let lines = match source {
                Source::Each(value) => history.by_member(value),
                Source::Lines(lines) => history.lines(lines),
            };
            view! { <div class=width><Chart title note lines unit/></div> }
        };
        view! { <h2 class="full">{heading}</h2>{charts.iter().map(chart).collect_view()} }
    };

    view! {
        <div class="page metrics">
            <PageHeader title="Metrics" help="Requests, errors and resource usage over time."><SpanTabs/></PageHeader>
            <MemberTabs/>
            <HistoryCharts label="Metrics">{SECTIONS.into_iter().map(section).collect_view()}</HistoryCharts>
        </div>
    }
    .into_any()
}

fn client_traffic(members: Members<'_>) -> Vec<Line> {
    vec![
        members.sum("sent", "a", &|point| {
            Some(point.network.client_sent_bytes_per_s)
        }),
        members.sum("received", "b", &|point| {
            Some(point.network.client_received_bytes_per_s)
        }),
    ]
}
