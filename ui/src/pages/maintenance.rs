//! Maintenance page: alarms, storage usage, compaction, snapshots and restore instructions.

mod restore;
mod snapshots;
mod tables;

use leptos::prelude::*;

use crate::components::{
    ConfirmContext, ConfirmDialog, DataTables, PageHeader, PrimaryLink, ViewTabs,
};
use crate::live_context::use_live;
use crate::query::use_query;
use snapshots::Snapshots;

/// Polling interval for alarms.
const FAST_POLL_MS: u32 = 10_000;
/// Polling interval for expensive requests, such as those that scan all keys.
const SLOW_POLL_MS: u32 = 60_000;

const STORAGE_HREF: &str = "/maintenance";
const SNAPSHOTS_HREF: &str = "/maintenance?view=snapshots";
const COMPACT_HREF: &str = "/maintenance?compact=1";
const VIEWS: &[(&str, &str)] = &[("Storage", STORAGE_HREF), ("Snapshots", SNAPSHOTS_HREF)];

#[component]
pub(crate) fn MaintenancePage() -> impl IntoView {
    let query = use_query();
    let selected = Memo::new(
        move |_| match query.with(|query| query.get("view")).as_deref() {
            Some("snapshots") => SNAPSHOTS_HREF,
            _ => STORAGE_HREF,
        },
    );

    let changed = RwSignal::new(0);
    let confirm = ConfirmContext::provide();
    confirm.open_on_query("compact", || Some(tables::compact_form().into()));

    let body = move || match selected.get() {
        SNAPSHOTS_HREF => {
            let params = Memo::new(|_| String::new());
            view! {
                <Snapshots/>
                <DataTables params fetch=restore::fetch refresh_ms=SLOW_POLL_MS refresh=RwSignal::new(0) confirm/>
            }
            .into_any()
        }
        _ => view! { <Storage changed confirm/> }.into_any(),
    };

    view! {
        <div class="page">
            <PageHeader title="Maintenance" help="Alarms, storage usage, compaction and snapshots.">
                <PrimaryLink label="Compact history" href=COMPACT_HREF/>
            </PageHeader>
            <ViewTabs views=VIEWS selected/>
            {body}
            <ConfirmDialog confirm refresh=changed/>
        </div>
    }
    .into_any()
}

/// Alarms, storage usage and compaction plans.
#[component]
fn Storage(changed: RwSignal<u32>, confirm: ConfirmContext) -> impl IntoView {
    let alarms = RwSignal::new(0);
    let storage = RwSignal::new(0);
    let live = use_live().live;
    let alarm_count = Memo::new(move |_| {
        live.with(|live| {
            live.overview
                .as_ref()
                .map_or(0, |overview| overview.alarms.len())
        })
    });

    // Refresh after an action, and when an alarm is raised or cleared elsewhere.
    Effect::new(move |previous: Option<()>| {
        changed.track();
        // Memos are lazy: with `track` alone, this one would never be computed and never notify.
        alarm_count.with(|_| ());
        if previous.is_some() {
            alarms.update(|count: &mut u32| *count += 1);
            storage.update(|count: &mut u32| *count += 1);
        }
    });

    let params = Memo::new(|_| String::new());
    view! {
        <DataTables params fetch=tables::fetch_alarms refresh_ms=FAST_POLL_MS refresh=alarms confirm/>
        <DataTables params fetch=tables::fetch_storage refresh_ms=SLOW_POLL_MS refresh=storage confirm/>
    }
    .into_any()
}
