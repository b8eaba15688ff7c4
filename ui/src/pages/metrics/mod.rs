//! Metrics page: requests, errors, latency and resource usage of all members or of one.

mod latency_summary;
mod slow_requests;

use kvorum_admin_api::slowness::SLOW_MS;
use kvorum_admin_api::{HistoryPoint, Latency, Series};
use kvorum_ui_logic::charts::lines::{Line, Members, Quantile};
use kvorum_ui_logic::charts::plot::Unit;
use leptos::prelude::*;

use crate::auth::use_auth;
use crate::charts::history::HistoryContext;
use crate::components::{
    Chart, HeatmapChart, HistoryCharts, MemberTabs, PageHeader, SpanTabs, leader_marks,
};
use latency_summary::LatencySummary;
use slow_requests::SlowRequests;

const METRICS_SERIES: &[Series] = &[
    Series::Requests,
    Series::Commit,
    Series::Read,
    Series::Watches,
    Series::Process,
    Series::Network,
];

/// The stages have no histogram, so their points are weighted by the number of fsyncs.
const LATENCY_SERIES: &[Series] = &[
    Series::Requests,
    Series::Commit,
    Series::CommitDetails,
    Series::Disk,
    Series::Process,
    Series::Network,
];

/// Source of a chart's lines.
#[derive(Clone, Copy)]
pub(super) enum Source {
    /// One line per member.
    Each(fn(&HistoryPoint) -> Option<f64>),
    /// One line per member, with a quantile of a latency.
    Quantiles(Latency, Quantile),
    Lines(fn(Members<'_>) -> Vec<Line>),
}

/// Title, note, unit and source of a chart.
pub(super) type ChartSpec = (&'static str, &'static str, Unit, Source);

#[rustfmt::skip]
const SECTIONS: [(&str, &[ChartSpec]); 4] = {
    use Source::{Each, Lines, Quantiles};
    use Unit::{Bytes, BytesPerSecond, Count, Frequency, Millis, Percent};
    [
        ("Requests", &[
            ("Requests by type", "Successful requests", Frequency, Lines(|members| members.requests_by_type())),
            ("Errors by code", "Failed requests", Frequency, Lines(|members| members.errors_by_code())),
            ("Requests by member", "Successful requests", Frequency, Each(|point| Some(point.requests.total()))),
            ("Errors by member", "Failed requests", Frequency, Each(|point| Some(point.errors_per_s))),
        ]),
        ("Latency", &[
            ("Read latency (p50)", "By the member that served the request", Millis, Quantiles(Latency::Read, Quantile::Median)),
            ("Read latency (p99)", "By the member that served the request", Millis, Quantiles(Latency::Read, Quantile::P99)),
            ("Commit latency (p99)", "By the member that served the request", Millis, Quantiles(Latency::Commit, Quantile::P99)),
        ]),
        ("Resources", &[
            ("CPU", "100 % is one core", Percent, Each(|point| Some(point.cpu_percent))),
            ("Memory", "Resident memory of the server process", Bytes, Each(|point| (point.memory_bytes > 0).then_some(point.memory_bytes as f64))),
            ("Watchers", "Open watchers", Count, Each(|point| Some(point.watchers.into()))),
        ]),
        ("Network", &[
            ("Client traffic", "Messages from and to clients", BytesPerSecond, Lines(client_traffic)),
            ("Peer traffic", "Messages sent to other members", BytesPerSecond, Each(|point| Some(point.network.peer_sent_bytes_per_s))),
            ("Round-trip time", "To the slowest peer; select a member to see each", Millis, Lines(|members| members.round_trips())),
        ]),
    ]
};

#[rustfmt::skip]
const STAGES: [ChartSpec; 4] = [
    ("Queue", "Wait on the leader; excludes forwarding from a follower", Unit::Millis, Source::Quantiles(Latency::Waiting, Quantile::P99)),
    ("Log write", "Until durable here, after any fsync in progress", Unit::Millis, Source::Quantiles(Latency::LogSync, Quantile::P99)),
    ("Replication", "Until replicated to a quorum", Unit::Millis, Source::Quantiles(Latency::Replication, Quantile::P99)),
    ("Apply", "From commit until visible to readers", Unit::Millis, Source::Quantiles(Latency::Apply, Quantile::P99)),
];

#[rustfmt::skip]
const PRESSURES: [ChartSpec; 2] = [
    ("CPU wait", "Time in which the member waited for a CPU", Unit::Percent, Source::Each(|point| Some(point.pressure?.cpu_percent))),
    ("I/O pressure", "Time in which a task on the host waited for a disk", Unit::Percent, Source::Each(|point| Some(point.pressure?.io_percent))),
];

/// Renders charts side by side. `width` is a class of the grid.
pub(super) fn charts(history: HistoryContext, width: &'static str, specs: &[ChartSpec]) -> AnyView {
    let chart = |&(title, note, unit, source): &ChartSpec| {
        let lines = history.lines(move |members| {
            let lines = match source {
                Source::Each(value) => members.each(value),
                Source::Quantiles(latency, quantile) => members.each_latency(latency, quantile),
                Source::Lines(lines) => lines(members),
            };
            match unit {
                Unit::Frequency => members.smooth(lines),
                _ => lines,
            }
        });
        view! { <div class=width><Chart title note lines unit/></div> }
    };
    specs.iter().map(chart).collect_view().into_any()
}

#[component]
pub(crate) fn MetricsPage() -> impl IntoView {
    let history = HistoryContext::provide(METRICS_SERIES);
    let section = move |(heading, specs): (&'static str, &'static [ChartSpec])| {
        let width = if specs.len() == 3 { "third" } else { "half" };
        view! { <h2 class="full">{heading}</h2>{charts(history, width, specs)} }
    };

    view! {
        <div class="page metrics">
            <PageHeader help="Requests, errors and resource usage over time."><SpanTabs/></PageHeader>
            <MemberTabs/>
            <HistoryCharts label="Metrics">{SECTIONS.into_iter().map(section).collect_view()}</HistoryCharts>
        </div>
    }
    .into_any()
}

#[component]
pub(crate) fn LatencyPage() -> impl IntoView {
    let history = HistoryContext::provide(LATENCY_SERIES);
    let p99 = history.lines(|members| members.each_latency(Latency::Commit, Quantile::P99));
    let median = history.lines(|members| members.each_latency(Latency::Commit, Quantile::Median));
    let marks = leader_marks(history);
    // Slow requests reveal key names.
    let can_read_all = use_auth().can_read_all();

    view! {
        <div class="page latency">
            <PageHeader help="How long writes take, and where the time goes."><SpanTabs/></PageHeader>
            <MemberTabs/>
            <HistoryCharts label="Commit latency">
                <div class="full"><LatencySummary/></div>
                {can_read_all.then(|| view! { <div class="full"><SlowRequests/></div> })}
                <div class="half"><Chart title="Commit latency (p99)" lines=p99 unit=Unit::Millis threshold=Some(SLOW_MS) marks/></div>
                <div class="half"><Chart title="Commit latency (p50)" lines=median unit=Unit::Millis/></div>
                <div class="full"><HeatmapChart/></div>
                <h2 class="full">"Latency breakdown (p99)"</h2>
                {charts(history, "quarter", &STAGES)}
                <h2 class="full">"Host pressure"</h2>
                {charts(history, "half", &PRESSURES)}
            </HistoryCharts>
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
