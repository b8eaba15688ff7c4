//! The five tiles: keys, watches, leader, commit latency and disk. Each links to its page.

use kvorum_admin_api::Latency;
use kvorum_ui_logic::charts::chart_span::keep_span;
use kvorum_ui_logic::charts::lines::{Line, Quantile};
use kvorum_ui_logic::components::tile::Stat;
use kvorum_ui_logic::pages::overview::tiles::{
    RangeSummary, TileStats, key_counts, watcher_counts,
};
use leptos::prelude::*;
use leptos_router::hooks::use_location;

use crate::auth::use_auth;
use crate::charts::history::HistoryContext;
use crate::components::{LeaderTerms, Tile, sparkline};
use crate::leader_changes::LeaderChanges;
use crate::live_context::use_live;

#[component]
pub(super) fn Tiles() -> impl IntoView {
    let history: HistoryContext = expect_context();
    let context = use_live();
    let search = use_location().search;
    let link = move |page: &'static str| Signal::derive(move || keep_span(page, &search.get()));

    let changes = expect_context::<LeaderChanges>().0.last;
    let range = Memo::new(move |_| {
        let latest = history.current();
        latest.as_deref().map(RangeSummary::new).unwrap_or_default()
    });
    let stats = Memo::new(move |_| {
        let (range, now_ms) = (range.get(), context.clock_ms.get());
        let changes = changes.get().unwrap_or_default();
        context.live.with(|live| {
            let overview = live.overview.as_ref().filter(|_| !live.is_outdated(now_ms));
            TileStats::new(overview, &range, &changes)
        })
    });
    let stat = move |pick: fn(TileStats) -> Stat| Signal::derive(move || pick(stats.get()));
    let keys_stat = stat(|stats| stats.keys);
    let watches_stat = stat(|stats| stats.watches);
    let leader_stat = stat(|stats| stats.leader);
    let commit_stat = stat(|stats| stats.commit);
    let disk_stat = stat(|stats| stats.disk);

    let trend = move |line: Signal<Line>| {
        move || line.with(|line| sparkline(&line.points, history.time.get()))
    };
    let keys = history.line(key_counts);
    let watchers = history.line(watcher_counts);
    let commit = history.line(|members| members.latency("", "", Latency::Commit, Quantile::P99));
    let fsync = history.line(|members| members.latency("", "", Latency::Fsync, Quantile::P99));

    // The list of watches has other clients' key names. Their number is also among the metrics.
    let watches_page = if use_auth().can_read_all() {
        "/watches"
    } else {
        "/metrics"
    };

    let keys_page = if use_auth().rights().get_untracked().is_only_observer {
        "/storage"
    } else {
        "/keys"
    };

    view! {
        <nav class="tiles" aria-label="Summary">
            <Tile name="Keys" stat=keys_stat href=link(keys_page)>{trend(keys)}</Tile>
            <Tile name="Watches" stat=watches_stat href=link(watches_page)>{trend(watchers)}</Tile>
            <Tile name="Leader" stat=leader_stat href=link("/events?kind=leader")><LeaderTerms/></Tile>
            <Tile name="Commit latency" stat=commit_stat href=link("/metrics/latency")>{trend(commit)}</Tile>
            <Tile name="Disk" stat=disk_stat href=link("/storage/disks")>
                <Show when=move || !stats.with(|stats| stats.is_space_low)>{trend(fsync)}</Show>
            </Tile>
        </nav>
    }
}
