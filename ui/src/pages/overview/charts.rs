//! Charts for requests, errors and latency.

use leptos::prelude::*;

use crate::charts::history::HistoryContext;
use crate::charts::plot::Unit;
use crate::components::{Chart, HistoryCharts};

#[component]
pub(super) fn Charts() -> impl IntoView {
    let history: HistoryContext = expect_context();
    let requests = history.lines(|members| members.requests_by_type());
    let errors = history.lines(|members| members.errors_by_code());
    let reads = history.by_member(|point| Some(point.read?.p99_ms));
    let writes = history.by_member(|point| Some(point.commit?.p99_ms));
    let chart = |width: &'static str, title, note, lines, unit| {
        view! { <div class=width><Chart title note lines unit/></div> }.into_any()
    };

    view! {
        <HistoryCharts label="Metrics">
            {chart("half", "Throughput", "Successful requests per second, cluster-wide", requests, Unit::Rate)}
            {chart("half", "Errors", "Failed requests per second, cluster-wide", errors, Unit::Rate)}
            {chart("half", "Read latency (p99)", "Per member", reads, Unit::Millis)}
            {chart("half", "Commit latency (p99)", "Per member", writes, Unit::Millis)}
        </HistoryCharts>
    }
}
