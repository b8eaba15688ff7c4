//! The five tiles: keys, watches, leader, commit latency and disk. Each links to its page.

use kvorum_admin_api::health::CheckRemedy;
use kvorum_admin_api::{Overview, format};
use kvorum_ui_logic::charts::chart_span::keep_span;
use kvorum_ui_logic::charts::lines::Line;
use kvorum_ui_logic::charts::plot::{TimeRange, Unit};
use kvorum_ui_logic::components::tile::Stat;
use kvorum_ui_logic::pages::overview::tiles::{leader, round_duration};
use leptos::prelude::*;
use leptos_router::hooks::use_location;

use crate::charts::history::HistoryContext;
use crate::components::{LeaderTerms, Tile, sparkline};
use crate::last_response;
use crate::leader_changes::LeaderChanges;
use crate::live_context::use_live;
use crate::pages::metrics::COMMIT_THRESHOLD_MS;

#[component]
pub(super) fn Tiles() -> impl IntoView {
    let history: HistoryContext = expect_context();
    let context = use_live();
    let search = use_location().search;
    let link = move |page: &'static str| Signal::derive(move || keep_span(page, &search.get()));
    let trend = move |line: Signal<Line>| {
        move || line.with(|line| sparkline(&line.points, history.time.get()))
    };

    let keys = history.line(|members| members.max("", "", &|point| Some(point.keys.into())));
    let keys_stat = context.select(move |overview| {
        let writes = format::rate(overview.now.puts_per_s);
        let growth = keys.with(|keys| describe_growth(keys, history.time.get()));
        Stat::new(
            format::count(overview.now.store.keys),
            format!("{growth} · {writes} writes/s"),
        )
    });

    let watchers =
        history.line(|members| members.sum("", "", &|point| Some(point.watchers.into())));
    let events =
        history.line(|members| members.sum("", "", &|point| Some(point.watch_events_per_s)));
    let watches_stat = context.select(move |overview| watches(overview, events.with(Line::latest)));

    let changes = last_response::response(expect_context::<LeaderChanges>().state);
    let leader_stat = context.select(move |overview| {
        let changes = changes.get().unwrap_or_default();
        leader(overview, &changes, history.time.get())
    });

    let commit = history.line(|members| members.max("", "", &|point| Some(point.commit?.p99_ms)));
    let median = history.line(|members| members.mean("", "", &|point| Some(point.commit?.p50_ms)));
    let commit_stat = Signal::derive(move || {
        let p99 = commit.with(Line::recent);
        let note = median.with(Line::recent).map_or_else(
            || "no writes in this range".to_owned(),
            |ms| format!("median {}", format::millis(ms)),
        );
        Stat::measured(p99, Unit::Millis, "p99", note).warn_if(p99 > Some(COMMIT_THRESHOLD_MS))
    });

    let fsync = history.line(|members| members.max("", "", &|point| Some(point.sync?.p99_ms)));
    let disk_stat = context.select(move |overview| {
        Stat::measured(
            fsync.with(Line::recent),
            Unit::Millis,
            "fsync p99",
            describe_space(overview),
        )
    });

    view! {
        <nav class="tiles" aria-label="Summary">
            <Tile name="Keys" stat=keys_stat href=link("/keys")>{trend(keys)}</Tile>
            <Tile name="Watches" stat=watches_stat href=link("/watches")>{trend(watchers)}</Tile>
            <Tile name="Leader" stat=leader_stat href=link("/events?kind=leader")><LeaderTerms/></Tile>
            <Tile name="Commit latency" stat=commit_stat href=link("/metrics/latency")>{trend(commit)}</Tile>
            <Tile name="Disk" stat=disk_stat href=link("/storage/disks")>{trend(fsync)}</Tile>
        </nav>
    }
}

fn describe_growth(keys: &Line, time: TimeRange) -> String {
    let growth = keys
        .latest()
        .zip(keys.values().next())
        .map_or(0, |(last, first)| (last - first) as i64);
    let span = round_duration(time.span_ms);
    match growth {
        0 => "no growth".to_owned(),
        1.. => format!("+{} in {span}", format::signed(growth)),
        _ => format!("{} in {span}", format::signed(growth)),
    }
}

fn watches(overview: &Overview, events_per_s: Option<f64>) -> Stat {
    let mut remedies = overview
        .checks
        .iter()
        .filter_map(|check| check.remedy.as_ref());
    let is_stuck = remedies.any(|remedy| matches!(remedy, CheckRemedy::CancelWatch(_)));
    let note = if is_stuck {
        "a watcher is stuck".to_owned()
    } else {
        format!(
            "{} events/s delivered",
            format::rate(events_per_s.unwrap_or(0.0))
        )
    };
    Stat::new(format::count(overview.now.cluster.watchers), note).warn_if(is_stuck)
}

fn describe_space(overview: &Overview) -> String {
    let store = overview.now.store;
    match store.quota_bytes.cast_signed() {
        0 | i64::MAX => format!("{} stored", format::bytes(store.db_size)),
        _ => format!(
            "{} of {} used",
            format::bytes(store.db_size),
            format::bytes(store.quota_bytes)
        ),
    }
}
