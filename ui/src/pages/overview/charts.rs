//! Charts of throughput, the duration of writes, and log syncs.

use leptos::prelude::*;

use crate::charts::history::{self, HistoryContext};
use crate::charts::plot::Unit;
use crate::components::{Chart, HistoryCharts};

#[component]
pub(super) fn Charts() -> impl IntoView {
    let history: HistoryContext = expect_context();
    let throughput = history.lines(|history| {
        vec![
            // Every member applies all puts, but answers its own gets.
            history::combined(history, ("puts", "a"), |point| point.puts_per_s, f64::max),
            history::combined(
                history,
                ("gets", "b"),
                |point| point.gets_per_s,
                |a, b| a + b,
            ),
        ]
    });

    let writes = history.by_member(|point| Some(point.commit?.p99_ms));
    let syncs = history.by_member(|point| Some(point.sync?.p99_ms));
    view! {
        <HistoryCharts label="History">
            <div class="third">
                <Chart title="Throughput" note="requests per second, whole cluster" lines=throughput unit=Unit::Rate/>
            </div>
            <div class="third">
                <Chart title="Writes" note="99 of 100 took at most this long" lines=writes unit=Unit::Millis/>
            </div>
            <div class="third">
                <Chart title="Log syncs" note="99 of 100 took at most this long" lines=syncs unit=Unit::Millis/>
            </div>
        </HistoryCharts>
    }
}
