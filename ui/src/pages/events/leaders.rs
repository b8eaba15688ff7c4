//! Leader changes: a timeline of who led and who was down, and the reason and pause of each change.

use std::collections::BTreeSet;

use kvorum_admin_api::{LeaderChange, MemberId, Series, explain, format, health};
use kvorum_ui_logic::charts::chart_span::ChartSpan;
use kvorum_ui_logic::charts::leadership;
use kvorum_ui_logic::charts::outages::HostPeriods;
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable, TableRow};
use kvorum_ui_logic::components::tile::Stat;
use kvorum_ui_logic::pages::events::leaders::Pauses;
use kvorum_ui_logic::pages::overview::tiles::missing_leader;
use leptos::prelude::*;

use super::charts_link;
use crate::charts::history::HistoryContext;
use crate::components::{
    ConfirmContext, FormerLeadershipBar, LeadershipBar, PageHeader, PolledView, SpanTabs, Tile,
    TimeAxis, ZoomNotice, table_card,
};
use crate::leader_changes::LeaderChanges;
use crate::live_context::use_live;
use crate::loader::Loader;

const ROWS_MAX: usize = 100;

#[component]
pub(super) fn LeadersView() -> impl IntoView {
    // The timeline needs only the times of the points, and this is the smallest group of values.
    let history = HistoryContext::provide(&[Series::Watches]);
    let Loader {
        last: response,
        status,
    } = LeaderChanges::provide().0;

    let confirm = ConfirmContext::provide();
    let table = Signal::derive(move || {
        response
            .get()
            .map(|changes| table(&changes, history.span.get(), history.time.get().end_ms))
    });
    let all = Signal::derive(move || {
        response
            .get()
            .map(|changes| changes.to_vec())
            .unwrap_or_default()
    });

    view! {
        <div class="page leaders">
            <PageHeader view=Memo::new(|_| "/events?kind=leader") help="Which member was the leader, which were down, and why the leader changed."><SpanTabs/></PageHeader>
            <ZoomNotice/>
            <PolledView status lines=6>
                <Tiles changes=all/>
                <Lanes/>
                {table_card(table, false, confirm)}
            </PolledView>
        </div>
    }
    .into_any()
}

#[component]
fn Tiles(changes: Signal<Vec<LeaderChange>>) -> impl IntoView {
    let history: HistoryContext = expect_context();
    let time = history.time;
    // The first election of a cluster replaces no leader.
    let shown = Memo::new(move |_| {
        let (span, now_ms) = (history.span.get(), time.get().end_ms);
        let mut changes = changes.get();
        changes
            .retain(|change| span.contains(change.unix_ms, now_ms) && !change.previous.is_empty());
        changes
    });

    let leader = use_live().select(|overview| match &overview.raft {
        raft if raft.leader_id.is_none() => missing_leader(overview).unwrap_or_default(),
        raft => Stat::new(
            &raft.leader_name,
            format!("term {}", format::count(raft.term)),
        ),
    });
    let count = Signal::derive(move || {
        let shown = shown.get();
        let is_unplanned = |change: &&LeaderChange| {
            explain::leader_change_severity(&change.cause) != health::Severity::Good
        };
        let unplanned = shown.iter().filter(is_unplanned).count();
        Stat::new(shown.len().to_string(), format!("{unplanned} unplanned")).warn_if(unplanned > 0)
    });
    let pauses = Memo::new(move |_| {
        let availability = history.availability.get();
        let pauses = |_| Pauses::new(&shown.get(), availability.as_deref(), time.get());
        history.current().map(pauses).unwrap_or_default()
    });
    let longest = Signal::derive(move || pauses.get().longest);
    let total = Signal::derive(move || pauses.get().total);

    view! {
        <div class="tiles">
            <Tile name="Leader" stat=leader/>
            <Tile name="Changes" stat=count/>
            <Tile name="Longest pause" stat=longest/>
            <Tile name="Total pause" stat=total/>
        </div>
    }
}

/// One lane for each host that was a member in the range, with its downtime, above a common time axis.
#[component]
fn Lanes() -> impl IntoView {
    let members = use_live().select(|overview| {
        Vec::from_iter(overview.members.iter().map(|member| {
            let name = health::member_label(member);
            (member.id, name, member.unreachable_since_unix_ms)
        }))
    });
    let history: HistoryContext = expect_context();
    let changes = expect_context::<LeaderChanges>().0.last;

    // Each has the ID of its member unless that is removed, its name, and its downtime.
    let lanes = Memo::new(move |_| {
        let (members, time) = (members.get(), history.time.get());
        let availability = history.availability.get();

        let hosts = availability.iter().flat_map(|report| &report.hosts);
        let mut removed = BTreeSet::from_iter(hosts.map(|host| host.name.clone()));
        removed.extend(leadership::leaders(
            &changes.get().unwrap_or_default(),
            time,
        ));
        removed.retain(|name| members.iter().all(|member| member.1 != *name));

        let current = (members.into_iter()).map(|(id, name, since_ms)| (Some(id), name, since_ms));
        let all = current.chain(removed.into_iter().map(|name| (None, name, None)));
        Vec::from_iter(all.filter_map(|(id, name, since_ms)| {
            let host = HostPeriods::new(availability.as_deref(), &name, since_ms, time.end_ms);
            host.is_in(time)
                .then(|| (id, name, host.describe_downtime(time)))
        }))
    });
    let lane = |(id, name, downtime): (Option<MemberId>, String, String)| {
        let label = id.map_or_else(|| format!("{name} (removed)"), |_| name.clone());
        let bar = match id {
            Some(member_id) => view! { <LeadershipBar member_id/> }.into_any(),
            None => view! { <FormerLeadershipBar name/> }.into_any(),
        };
        view! { <div class="lane-name"><b>{label}</b><span class="muted small">{downtime}</span></div>{bar} }
    };

    let phase = |phase: &'static str, name: &'static str| view! { <span class="legend"><i data-phase=phase></i>{name}</span> };
    let cause = |level: &'static str, name: &'static str| view! { <span class="legend" data-level=level><i class="dot"></i>{name}</span> };

    view! {
        <figure class="card chart lanes">
            <figcaption>
                <h2>"Leadership"</h2>
                <div class="legends">
                    {phase("leader", "leader")}
                    {phase("follower", "follower")}
                    {phase("down", "down")}
                    {cause("good", "transfer")}
                    {cause("warning", "lost host or slow disk")}
                    {cause("critical", "crash")}
                </div>
            </figcaption>
            <div class="lane-grid">
                <For each=move || lanes.get() key=Clone::clone children=lane/>
                <div class="lane-axis"><TimeAxis/></div>
            </div>
        </figure>
    }
}

fn pause(change: &LeaderChange) -> String {
    change
        .leaderless_ms
        .map_or_else(|| "–".to_owned(), |_| explain::describe_pause(change))
}

fn table(changes: &[LeaderChange], span: ChartSpan, now_ms: u64) -> DataTable {
    let row = |change: &LeaderChange| {
        let level = explain::leader_change_severity(&change.cause).word();
        TableRow {
            id: change.term.to_string(),
            cells: vec![
                Cell::Time(change.unix_ms),
                Cell::Badge(
                    level,
                    leadership::kind(&change.cause).to_owned(),
                    String::new(),
                ),
                Cell::text(explain::describe_succession(change)),
                Cell::text(explain::describe_cause(change)),
                change.leaderless_ms.map_or_else(
                    || Cell::text("–"),
                    |ms| Cell::text(pause(change)).sorted_by(ms as f64),
                ),
                Cell::text(format::count(change.term)).sorted_by(change.term as f64),
                Cell::Links(vec![charts_link(change.unix_ms)], String::new()),
            ],
            actions: Vec::new(),
        }
    };

    let shown = changes
        .iter()
        .filter(|change| span.contains(change.unix_ms, now_ms));
    let outside = changes.len() - shown.clone().count();
    let outside_count = format::plural(outside as u64, "change is", "changes are");
    let note = format!("{outside_count} outside this time range");

    DataTable {
        title: "Leader changes".to_owned(),
        notes: Vec::from_iter((outside > 0).then_some(note)),
        columns: &["Time", "Type", "Change", "Reason", "Pause", "Term", "Links"],
        rows: shown.take(ROWS_MAX).map(row).collect(),
        empty: "No leader changes in this time range.".to_owned(),
    }
}
