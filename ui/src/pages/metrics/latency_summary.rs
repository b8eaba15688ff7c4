//! Summary of the commit latency in the displayed range: whether writes were slow, and why.

use kvorum_admin_api::slowness::SLOW_MS;
use kvorum_admin_api::{Latency, LatencyQuantiles};
use kvorum_ui_logic::charts::lines::Quantile;
use kvorum_ui_logic::charts::plot::Unit;
use kvorum_ui_logic::components::tile::Stat;
use kvorum_ui_logic::pages::metrics::latency_summary::{describe_cause, highest_p99};
use leptos::prelude::*;

use crate::charts::history::HistoryContext;
use crate::components::{Tile, sparkline};
use crate::time_zone;

#[component]
pub(super) fn LatencySummary() -> impl IntoView {
    let history: HistoryContext = expect_context();
    let overall = history.select(|members| members.quantiles(Latency::Commit));
    let diagnosis = history.select(|members| members.diagnosis());
    let peak = history.select(highest_p99);

    let quantile = move |pick: fn(LatencyQuantiles) -> f64| {
        Signal::derive(move || {
            Stat::measured(
                overall.get().map(pick),
                Unit::Millis,
                "",
                "of all writes".to_owned(),
            )
        })
    };
    let p99_stat = quantile(|overall| overall.p99_ms);
    let median_stat = quantile(|overall| overall.p50_ms);

    let median = history.line(|members| members.latency("", "", Latency::Commit, Quantile::Median));
    let p99 = history.line(|members| members.latency("", "", Latency::Commit, Quantile::P99));

    view! {
        <p class="status-line" data-level=move || diagnosis.get().finding.verdict.word()>
            <i class="dot"></i>{move || diagnosis.get().finding.text}
        </p>
        <div class="tiles">
            <Tile name="p99" stat=p99_stat>{move || p99.with(|line| sparkline(&line.points, history.time.get()))}</Tile>
            <Tile name="Median" stat=median_stat>{move || median.with(|line| sparkline(&line.points, history.time.get()))}</Tile>
            <Tile name="Highest p99" stat=Signal::derive(move || highest(peak.get()))/>
            <Tile name="Bottleneck" stat=Signal::derive(move || diagnosis.with(describe_cause))/>
        </div>
    }
    .into_any()
}

fn highest(peak: Option<(u64, f64)>) -> Stat {
    let (unix_ms, ms) = peak.unzip();
    let note = unix_ms.map(|unix_ms| format!("at {}", time_zone::moment(unix_ms.cast_signed())));
    Stat::measured(ms, Unit::Millis, "", note.unwrap_or_default()).warn_if(ms > Some(SLOW_MS))
}
