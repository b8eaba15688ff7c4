//! Overview page: the verdict, what is wrong, keys, watches, leader, commit latency and disk, all on the first screen.

mod activity;
mod attention;
mod availability;
mod charts;
mod members;
mod next_steps;
mod tiles;
mod verdict;

use kvorum_admin_api::Series;
use leptos::prelude::*;

use crate::charts::history::HistoryContext;
use crate::components::{Skeleton, SlownessNotice, SpanTabs};
use crate::leader_changes::LeaderChanges;
use crate::live_context::use_live;
use attention::{AlertBanner, Attention, AttentionDialog, Suggestions};
use availability::AvailabilityLine;
use charts::Charts;
use members::MemberTable;
use tiles::Tiles;
use verdict::Verdict;

const SERIES: &[Series] = &[
    Series::Requests,
    Series::Commit,
    Series::Disk,
    Series::Space,
    Series::Watches,
    Series::Process,
    Series::Network,
];

#[component]
pub(crate) fn OverviewPage() -> impl IntoView {
    let context = use_live();
    HistoryContext::provide(SERIES);
    LeaderChanges::provide();
    let state = Attention::new();

    let is_loaded = context.select(|_| true);
    let outdated = Memo::new(move |_| {
        context
            .live
            .with(|live| live.is_outdated(context.clock_ms.get()))
    });

    view! {
        <div class="page overview">
            <header class="head">
                <Verdict><Suggestions state/></Verdict>
                <SpanTabs/>
            </header>
            <Show when=move || is_loaded.get() fallback=|| view! { <Skeleton lines=9/> }>
                <div class:outdated=outdated><AvailabilityLine/><AlertBanner state/><Tiles/><SlownessNotice/></div>
                <MemberTable/>
                <Charts/>
            </Show>
            <AttentionDialog state/>
        </div>
    }
}
