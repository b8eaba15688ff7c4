//! The view of the watched keys: tiles, the filter, and the table.

use kvorum_admin_api::{Series, endpoints, format};
use kvorum_ui_logic::charts::lines::Line;
use kvorum_ui_logic::charts::plot::Unit;
use kvorum_ui_logic::components::tile::Stat;
use kvorum_ui_logic::pages::watches::cluster::ClusterWatches;
use kvorum_ui_logic::pages::watches::delivery::describe_known_time;
use kvorum_ui_logic::pages::watches::groups::{self, Grouping};
use leptos::prelude::*;

use super::table::{WatchTable, trend};
use crate::api;
use crate::charts::history::HistoryContext;
use crate::components::{
    ConfirmContext, ConfirmDialog, EmptyView, FilterBox, MissingMembers, PageHeader, PolledView,
    QueryTabs, SpanTabs, Tile, fixed_options, sparkline,
};
use crate::loader::{Loader, use_loader};
use crate::query::use_query;

const REFRESH_MS: u32 = 2000;
const GROUPINGS: [(&str, &str); 2] = [("", "By key"), ("client", "By client")];

#[component]
pub(super) fn WatchList() -> impl IntoView {
    HistoryContext::provide(&[Series::Watches]);
    let confirm = ConfirmContext::provide();

    let loader = use_loader(
        || (),
        |()| async {
            let watches = api::get(endpoints::ListWatches).await?;
            Ok((watches, api::get(endpoints::ListDeliveries).await?))
        },
    );
    let Loader {
        last: response,
        status,
    } = loader.poll(REFRESH_MS);
    let cluster = Memo::new(move |before: Option<&ClusterWatches>| {
        let response = response.get().unwrap_or_default();
        let (reports, deliveries) = &*response;
        let polled_ms = status.requested_ms.get_untracked().unwrap_or_default();
        let mut cluster = ClusterWatches::merge(
            reports,
            polled_ms,
            before.unwrap_or(&ClusterWatches::default()),
        );
        cluster.deliveries.clone_from(deliveries);
        cluster
    });

    let query = use_query();
    let grouping = Memo::new(
        move |_| match query.with(|query| query.get("by")).as_deref() {
            Some("client") => Grouping::ByClient,
            _ => Grouping::ByKey,
        },
    );
    let filter = RwSignal::new(String::new());
    let rows = Memo::new(move |_| {
        cluster.with(|cluster| groups::rows(cluster, grouping.get(), &filter.get()))
    });

    let missing = Memo::new(move |_| cluster.with(|cluster| cluster.missing.clone()));
    let total = Memo::new(move |_| cluster.with(|cluster| cluster.total));
    let has_watches = Memo::new(move |_| {
        cluster.with(|cluster| {
            cluster.total > 0
                || !cluster.churn.is_empty()
                || !groups::rows(cluster, Grouping::ByKey, "").is_empty()
        })
    });
    let empty = move || {
        let title = if missing.with(Vec::is_empty) {
            "No active watches"
        } else {
            "No active watches on the members that responded"
        };
        view! {
            <EmptyView
                title
                text="A watch delivers each change of a key or prefix to a client. Open one on a member's host:"
                command="kvorum watch --prefix /"
            />
        }
    };

    view! {
        <PageHeader help="Who watches which keys, and whether the latest change was delivered to them."><SpanTabs/></PageHeader>
        <PolledView status lines=6>
            <MissingMembers missing/>
            <Tiles cluster/>
            <Show when=move || has_watches.get() fallback=empty>
                <div class="toolbar">
                    <FilterBox filter parameter="filter" hint="key, client or address"/>
                    <QueryTabs label="Grouping" parameter="by" options=fixed_options(&GROUPINGS)/>
                </div>
                <WatchTable rows grouping total/>
                <p class="muted small watch-note">{move || cluster.with(|cluster| describe_known_time(cluster.deliveries.known_ms))}</p>
            </Show>
        </PolledView>
        <ConfirmDialog confirm/>
    }
    .into_any()
}

#[component]
fn Tiles(cluster: Memo<ClusterWatches>) -> impl IntoView {
    let history: HistoryContext = expect_context();
    let watchers =
        history.line(|members| members.total("", "", &|point| Some(point.watchers.into())));
    let events =
        history.line(|members| members.sum("", "", &|point| Some(point.watch_events_per_s)));
    let average = history.select(|members| members.rate(&|point| Some(point.watch_events_per_s)));
    let recorded = move |line: Signal<Line>| {
        move || line.with(|line| sparkline(&line.points, history.time.get()))
    };

    let total = Signal::derive(move || {
        cluster.with(|cluster| {
            // A client that is gone still has a row.
            let rows = groups::rows(cluster, Grouping::ByClient, "");
            let clients = rows.iter().filter(|row| row.watches > 0).count() as u64;
            Stat::new(
                format::count(cluster.total),
                format!("from {}", format::plural(clients, "client", "clients")),
            )
        })
    });
    let delivered = Signal::derive(move || {
        let peak = events.with(|events| events.values().fold(0.0, f64::max));
        Stat::measured(
            average.get(),
            Unit::Rate,
            "",
            format!("average · peak {}", format::rate(peak)),
        )
    });
    let behind = Signal::derive(move || {
        let lagging = cluster.with(|cluster| cluster.lagging.last().copied().unwrap_or(0.0));
        let note = cluster.with(ClusterWatches::describe_backlog);
        Stat::measured(Some(lagging), Unit::Count, "", note.to_owned()).warn_if(lagging > 0.0)
    });

    view! {
        <div class="tiles">
            <Tile name="Watchers" stat=total>{recorded(watchers)}</Tile>
            <Tile name="Events delivered per second" stat=delivered>{recorded(events)}</Tile>
            <Tile name="Watchers behind" stat=behind>{move || cluster.with(|cluster| trend(&cluster.lagging, cluster.lagging.iter().copied().fold(0.0, f64::max)))}</Tile>
        </div>
    }
}
