//! Summary of the commit latency in the displayed range, compared with the threshold.

use kvorum_admin_api::format;
use kvorum_ui_logic::charts::lines::Line;
use kvorum_ui_logic::charts::plot::Unit;
use kvorum_ui_logic::components::tile::Stat;
use leptos::prelude::*;

use super::COMMIT_THRESHOLD_MS;
use crate::charts::history::HistoryContext;
use crate::components::{Tile, UsageBar, sparkline};
use crate::time_zone;

#[component]
pub(super) fn LatencySummary() -> impl IntoView {
    let history: HistoryContext = expect_context();
    let p99 = history.line(|members| members.max("", "", &|point| Some(point.commit?.p99_ms)));
    let median = history.line(|members| members.mean("", "", &|point| Some(point.commit?.p50_ms)));
    let stages = history.lines(|members| {
        vec![
            members.max("Queue", "", &|point| Some(point.stages.waiting?.p99_ms)),
            members.max("WAL fsync", "", &|point| {
                Some(point.stages.log_sync?.p99_ms)
            }),
            members.max("Replication", "", &|point| {
                Some(point.stages.replication?.p99_ms)
            }),
            members.max("Apply", "", &|point| Some(point.stages.apply?.p99_ms)),
        ]
    });

    let verdict = Memo::new(move |_| p99.with(verdict));
    let share = Signal::derive(move || p99.with(Line::recent).unwrap_or(0.0) / COMMIT_THRESHOLD_MS);
    let latest = Signal::derive(move || {
        let note = format!("{} of the threshold", format::percent(share.get()));
        Stat::measured(p99.with(Line::recent), Unit::Millis, "", note).warn_if(share.get() > 1.0)
    });
    let typical = Signal::derive(move || {
        Stat::measured(
            median.with(Line::recent),
            Unit::Millis,
            "",
            "averaged over the members".to_owned(),
        )
    });

    view! {
        <p class="status-line" data-level=move || verdict.get().0><i class="dot"></i>{move || verdict.get().1}</p>
        <div class="tiles">
            <Tile name="p99 in the last minute" stat=latest><UsageBar label="Share of the threshold" used=share allocated=share/></Tile>
            <Tile name="Median in the last minute" stat=typical>{move || median.with(|line| sparkline(&line.points, history.time.get()))}</Tile>
            <Tile name="Highest p99" stat=Signal::derive(move || p99.with(highest))>
                {move || p99.with(|line| sparkline(&line.points, history.time.get()))}
            </Tile>
            <Tile name="Slowest stage" stat=Signal::derive(move || stages.with(|stages| slowest_stage(stages)))/>
        </div>
    }
    .into_any()
}

/// Returns the level and the sentence that say how often the p99 exceeded the threshold.
fn verdict(p99: &Line) -> (&'static str, String) {
    let threshold = format::millis(COMMIT_THRESHOLD_MS);
    let slow = p99.values().filter(|ms| *ms > COMMIT_THRESHOLD_MS).count();

    match (p99.values().count(), slow) {
        (0, _) => ("unknown", "There were no writes in this range.".to_owned()),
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
    Stat::measured(ms, Unit::Millis, "", note.unwrap_or_default())
        .warn_if(ms > Some(COMMIT_THRESHOLD_MS))
}

fn slowest_stage(stages: &[Line]) -> Stat {
    let means = stages
        .iter()
        .filter_map(|stage| Some((stage, stage.mean()?)));
    match means.max_by(|a, b| a.1.total_cmp(&b.1)) {
        Some((stage, ms)) => Stat::new(
            &stage.name,
            format!("p99 of {} on average", format::millis(ms)),
        ),
        None => Stat::new("–", ""),
    }
}
