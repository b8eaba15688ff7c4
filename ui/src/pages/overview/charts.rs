//! Bottom row of the page: the charts of commit latency and requests, and what happened last.

use kvorum_admin_api::HistoryPoint;
use kvorum_ui_logic::charts::plot::Unit;
use leptos::prelude::*;

use super::activity::Activity;
use super::next_steps::NextSteps;
use crate::charts::history::HistoryContext;
use crate::components::{Chart, HistoryCharts};

#[component]
pub(super) fn Charts() -> impl IntoView {
    let history: HistoryContext = expect_context();
    let latency = history.lines(|members| {
        vec![
            members.max("p99", "a", &|point| Some(point.commit?.p99_ms)),
            members.mean("median", "c", &|point| Some(point.commit?.p50_ms)),
        ]
    });
    let requests = history.lines(|members| {
        vec![
            members.sum("reads", "a", &|point| Some(point.requests.range)),
            members.sum("writes", "c", &|point| Some(writes_per_s(point))),
            members.sum("errors", "e", &|point| Some(point.errors_per_s)),
        ]
    });

    view! {
        <HistoryCharts label="Activity" is_quiet=true>
            <div class="third"><Chart title="Commit latency" lines=latency unit=Unit::Millis/></div>
            <div class="third"><Chart title="Requests per second" lines=requests unit=Unit::Rate/></div>
            <div class="third card feeds"><div><NextSteps/><Activity/></div></div>
        </HistoryCharts>
    }
}

/// Returns the rate of puts, deletions and transactions.
fn writes_per_s(point: &HistoryPoint) -> f64 {
    let requests = point.requests;
    requests.put + requests.delete + requests.txn
}
