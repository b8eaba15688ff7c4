//! Overview page: health, key metrics, charts, leader changes and details.

mod attention;
mod cards;
mod charts;
mod leaders;
mod members;
mod next_steps;
mod tiles;

use leptos::prelude::*;
use leptos_router::hooks::use_location;

use crate::charts::chart_span::keep_span;
use crate::charts::history::HistoryContext;
use crate::components::{Skeleton, SpanTabs};
use crate::leader_changes::LeaderChanges;
use crate::live_context::use_live;
use attention::NeedsAttention;
use cards::{DatabaseCard, MemberCard, RaftCard};
use charts::Charts;
use leaders::LeaderCard;
use members::ClusterCard;
use next_steps::NextSteps;
use tiles::Tiles;

#[component]
pub(crate) fn OverviewPage() -> impl IntoView {
    let context = use_live();
    HistoryContext::provide();
    LeaderChanges::provide();
    let is_loaded = Memo::new(move |_| context.live.with(|live| live.overview.is_some()));
    let outdated = Memo::new(move |_| {
        context
            .live
            .with(|live| live.is_outdated(context.clock_ms.get()))
    });

    let search = use_location().search;
    let link = move |path: &'static str, label: &'static str| {
        view! { <a class="button" href=move || keep_span(path, &search.get())>{label}</a> }
    };

    view! {
        <div class="page overview">
            <header class="head">
                <h1 tabindex="-1">"Overview"</h1>
                <span class="spacer"></span>
                <SpanTabs/>
            </header>
            <Show when=move || is_loaded.get() fallback=|| view! { <Skeleton lines=9/> }>
                <div class:outdated=outdated><NeedsAttention/></div>
                <ClusterCard/>
                <NextSteps/>
                <div class:outdated=outdated><Tiles/></div>
                <nav class="more-links" aria-label="More metrics">
                    {link("/metrics/latency", "Commit latency")}
                    {link("/storage/disks", "Disk metrics")}
                    {link("/clients", "Clients")}
                    <a class="button" href="/events?kind=leader">"Leader changes"</a>
                </nav>
                <Charts/>
                <div class:outdated=outdated>
                    <section class="grid" aria-label="Details">
                        <LeaderCard/>
                        <DatabaseCard/>
                        <RaftCard/>
                    </section>
                    <MemberCard/>
                </div>
            </Show>
        </div>
    }
}
