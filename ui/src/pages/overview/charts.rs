//! Charts for throughput, write latency and WAL fsync latency.

use leptos::prelude::*;

use crate::charts::history::{self, HistoryContext};
use crate::charts::plot::Unit;
use crate::components::{Chart, HistoryCharts};

#[component]
pub(super) fn Charts() -> impl IntoView {
    let history: HistoryContext = expect_context();
    let throughput = history.lines(|history| {
        vec![
            // Every member applies all puts but serves only its own gets, so take the maximum of one and the sum of the
            // other.
            history::aggregate(history, "puts", "a", |point| point.puts_per_s, f64::max),
            history::aggregate(history, "gets", "b", |point| point.gets_per_s, |a, b| a + b),
        ]
    });

    let writes = history.by_member(|point| Some(point.commit?.p99_ms));
    let syncs = history.by_member(|point| Some(point.sync?.p99_ms));
    view! {
        <HistoryCharts label="Metrics">
            <div class="third">
                <Chart title="Throughput" note="Cluster-wide requests per second" lines=throughput unit=Unit::Rate/>
            </div>
            <div class="third">
                <Chart title="Write latency (p99)" note="Per member" lines=writes unit=Unit::Millis/>
            </div>
            <div class="third">
                <Chart title="WAL fsync latency (p99)" note="Per member" lines=syncs unit=Unit::Millis/>
            </div>
        </HistoryCharts>
    }
}
