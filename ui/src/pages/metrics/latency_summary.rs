//! Summary of the commit latency in the displayed range, compared with the threshold.

use kvorum_admin_api::{Latency, LatencyQuantiles, format};
use kvorum_ui_logic::charts::lines::{Line, Quantile};
use kvorum_ui_logic::charts::plot::Unit;
use kvorum_ui_logic::charts::pressure::SLOW_MS;
use kvorum_ui_logic::components::tile::Stat;
use kvorum_ui_logic::pages::metrics::latency_summary::{describe_slowest_stage, slowest_stage};
use leptos::prelude::*;

use crate::charts::history::HistoryContext;
use crate::components::{PressureNotice, Tile, sparkline};
use crate::time_zone;

#[component]
pub(super) fn LatencySummary() -> impl IntoView {
    let history: HistoryContext = expect_context();
    let overall = history.select(|members| members.quantiles(Latency::Commit));

    // The highest p99 of each step of the history, which says when a write was slow.
    let peaks = history.line(|members| members.max("", "", &|point| Some(point.commit?.p99_ms)));
    let verdict = Memo::new(move |_| peaks.with(verdict));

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

    let stage = history.select(slowest_stage);
    let stage_stat = Signal::derive(move || {
        describe_slowest_stage(stage.get(), history.slowdown.get().as_ref())
    });

    let median = history.line(|members| members.latency("", "", Latency::Commit, Quantile::Median));
    let p99 = history.line(|members| members.latency("", "", Latency::Commit, Quantile::P99));

    view! {
        <p class="status-line" data-level=move || verdict.get().0><i class="dot"></i>{move || verdict.get().1}</p>
        <PressureNotice/>
        <div class="tiles">
            <Tile name="p99" stat=p99_stat>{move || p99.with(|line| sparkline(&line.points, history.time.get()))}</Tile>
            <Tile name="Median" stat=median_stat>{move || median.with(|line| sparkline(&line.points, history.time.get()))}</Tile>
            <Tile name="Highest p99" stat=Signal::derive(move || peaks.with(highest))>
                {move || peaks.with(|line| sparkline(&line.points, history.time.get()))}
            </Tile>
            <Tile name="Slowest stage" stat=stage_stat/>
        </div>
    }
    .into_any()
}

/// Returns the level and the sentence that say how often the p99 exceeded the threshold.
fn verdict(p99: &Line) -> (&'static str, String) {
    let threshold = format::millis(SLOW_MS);
    let slow = p99.values().filter(|ms| *ms > SLOW_MS).count();

    match (p99.values().count(), slow) {
        (0, _) => (
            "unknown",
            "No writes were recorded in this range.".to_owned(),
        ),
        (_, 0) => (
            "good",
            format!("The p99 stayed below the threshold of {threshold} throughout this range."),
        ),
        (all, _) => {
            let share = format::percent(slow as f64 / all as f64);
            (
                "warning",
                format!(
                    "The p99 exceeded the threshold of {threshold} for {share} of the time with writes."
                ),
            )
        }
    }
}

fn highest(p99: &Line) -> Stat {
    let points = p99
        .points
        .iter()
        .filter_map(|(unix_ms, ms)| Some((*unix_ms, (*ms)?)));
    let (unix_ms, ms) = points.max_by(|a, b| a.1.total_cmp(&b.1)).unzip();
    let note = unix_ms.map(|unix_ms| format!("at {}", time_zone::moment(unix_ms.cast_signed())));
    Stat::measured(ms, Unit::Millis, "", note.unwrap_or_default()).warn_if(ms > Some(SLOW_MS))
}
