//! Latency page: write latency per member, its breakdown by stage, and slow requests.

mod slow_requests;

use leptos::prelude::*;

use crate::auth::use_auth;
use crate::charts::history::HistoryContext;
use crate::charts::plot::Unit;
use crate::components::{Chart, HeatmapChart, HistoryCharts, MemberTabs, SpanTabs};
use crate::leader_changes::LeaderChanges;
use slow_requests::SlowRequests;

#[component]
pub(crate) fn LatencyPage() -> impl IntoView {
    let history = HistoryContext::provide();
    LeaderChanges::provide();
    let p50 = history.by_member(|point| Some(point.commit?.p50_ms));
    let p99 = history.by_member(|point| Some(point.commit?.p99_ms));
    let waiting = history.by_member(|point| Some(point.stages.waiting?.p99_ms));
    let log_sync = history.by_member(|point| Some(point.stages.log_sync?.p99_ms));
    let replication = history.by_member(|point| Some(point.stages.replication?.p99_ms));
    let apply = history.by_member(|point| Some(point.stages.apply?.p99_ms));
    let stage = |title, note, lines| {
        view! { <div class="quarter"><Chart title note lines unit=Unit::Millis/></div> }.into_any()
    };

    view! {
        <div class="page latency">
            <header class="head">
                <h1 tabindex="-1">"Latency"</h1>
                <span class="spacer"></span>
                <SpanTabs/>
            </header>
            <MemberTabs/>
            <HistoryCharts label="Write latency">
                <div class="half">
                    <Chart
                        title="Write latency (p50)"
                        note="By the member that served the request"
                        lines=p50
                        unit=Unit::Millis
                    />
                </div>
                <div class="half">
                    <Chart
                        title="Write latency (p99)"
                        note="By the member that served the request"
                        lines=p99
                        unit=Unit::Millis
                    />
                </div>
                <div class="full"><HeatmapChart/></div>
                <h2 class="full">"Latency breakdown (p99)"</h2>
                {stage("Queue", "Until the leader appends to its log", waiting)}
                {stage("WAL fsync", "Until durable on this member", log_sync)}
                {stage("Replication", "Until replicated to a quorum", replication)}
                {stage("Apply", "From commit until visible to readers", apply)}
            </HistoryCharts>
            // Reveals key names, so it requires read access to all keys.
            {use_auth().can_read_all().then(|| view! { <SlowRequests/> })}
        </div>
    }
}
