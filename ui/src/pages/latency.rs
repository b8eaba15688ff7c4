//! Latency page: how long writes take at each member, which part of it, and the slowest requests.

mod slow;

use leptos::prelude::*;

use crate::auth::use_auth;
use crate::charts::history::HistoryContext;
use crate::charts::plot::Unit;
use crate::components::{Chart, HeatChart, HistoryCharts, SpanTabs};
use crate::leader_changes::LeaderChanges;
use slow::SlowRequests;

#[component]
pub(crate) fn LatencyPage() -> impl IntoView {
    let history = HistoryContext::provide();
    LeaderChanges::provide();
    let median = history.by_member(|point| Some(point.commit?.p50_ms));
    let slowest = history.by_member(|point| Some(point.commit?.p99_ms));
    let waiting = history.by_member(|point| Some(point.stages.waiting?.p99_ms));
    let log_sync = history.by_member(|point| Some(point.stages.log_sync?.p99_ms));
    let replication = history.by_member(|point| Some(point.stages.replication?.p99_ms));
    let apply = history.by_member(|point| Some(point.stages.apply?.p99_ms));
    let part = |title, note, lines| {
        view! { <div class="quarter"><Chart title note lines unit=Unit::Millis/></div> }.into_any()
    };

    view! {
        <div class="page latency">
            <header class="head">
                <h1 tabindex="-1">"Latency"</h1>
                <span class="spring"></span>
                <SpanTabs/>
            </header>
            <HistoryCharts label="Duration of writes">
                <div class="half">
                    <Chart
                        title="Writes, median"
                        note="half of them took at most this long, by member that answered"
                        lines=median
                        unit=Unit::Millis
                    />
                </div>
                <div class="half">
                    <Chart title="Writes, 99 %" note="99 of 100 took at most this long" lines=slowest unit=Unit::Millis/>
                </div>
                <div class="full"><HeatChart/></div>
                <h2 class="full">"Parts of a write, 99 %"</h2>
                {part("Waiting", "until the leader hands the write to its log", waiting)}
                {part("Log sync", "until it is on this member's disk", log_sync)}
                {part("Replication", "further time until a majority has it", replication)}
                {part("Apply", "from there until readers see it", apply)}
            </HistoryCharts>
            // They name keys of all users.
            {use_auth().reads_all().then(|| view! { <SlowRequests/> })}
        </div>
    }
}
