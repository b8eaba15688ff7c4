//! Maintenance page: alarms, room for data, compactions, backups, snapshots, and how to restore one.

mod backups;
mod restore;
mod snapshots;
mod tables;

use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use crate::components::{ConfirmContext, ConfirmDialog, DataTables, Field};
use crate::keys_url::escape;
use crate::live_context::use_live;
use crate::query::use_query;
use snapshots::Snapshots;

/// Interval between questions about alarms and disks, milliseconds.
const ALARMS_MS: u32 = 10_000;
/// Interval between questions for which a member visits all keys, milliseconds.
const ROOM_MS: u32 = 60_000;
/// Parameter of the address: number of revisions that one of the compactions keeps.
const KEEP: &str = "keep";
const KEEP_DEFAULT: &str = "1000";

#[component]
pub(crate) fn MaintenancePage() -> impl IntoView {
    let query = use_query();
    let keep = Memo::new(move |_| {
        let keep = query.with(|query| query.get(KEEP));
        let keep = keep.filter(|keep| keep.parse::<u64>().is_ok());
        keep.unwrap_or_else(|| KEEP_DEFAULT.to_owned())
    });

    let asking = ConfirmContext::provide();
    let changed = RwSignal::new(0);
    let alarms = RwSignal::new(0);
    let room = RwSignal::new(0);
    let live = use_live().live;
    let raised = Memo::new(move |_| {
        live.with(|live| live.overview.as_ref().map_or(0, |it| it.alarms.len()))
    });

    // Alarms come and go also without this page.
    Effect::new(move |before: Option<()>| {
        changed.track();
        // `track` alone would never compute the memo, and it would hear of no change.
        raised.with(|_| ());
        if before.is_some() {
            alarms.update(|again: &mut u32| *again += 1);
            room.update(|again: &mut u32| *again += 1);
        }
    });

    let nothing = Memo::new(|_| String::new());
    view! {
        <div class="page narrow security">
            <header class="head">
                <h1 tabindex="-1">"Maintenance"</h1>
                <span class="quiet">"of the whole cluster"</span>
            </header>
            <DataTables question=nothing ask=tables::ask_alarms refresh_ms=ALARMS_MS again=alarms asking/>
            <DataTables question=keep ask=tables::ask_room refresh_ms=ROOM_MS again=room asking/>
            <KeepForm keep/>
            <DataTables question=nothing ask=backups::ask refresh_ms=ALARMS_MS again=RwSignal::new(0) asking/>
            <Snapshots/>
            <DataTables question=nothing ask=restore::ask refresh_ms=ROOM_MS again=RwSignal::new(0) asking/>
            <ConfirmDialog asking again=changed/>
        </div>
    }
    .into_any()
}

/// Form for the number of revisions that one of the compactions keeps.
#[component]
fn KeepForm(keep: Memo<String>) -> impl IntoView {
    let typed = RwSignal::new(keep.get_untracked());
    let navigate = use_navigate();
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let options = NavigateOptions {
            scroll: false,
            ..NavigateOptions::default()
        };
        let keep = typed.with_untracked(|typed| escape(typed.trim()));
        navigate(&format!("/maintenance?{KEEP}={keep}"), options);
    };

    view! {
        <section class="card">
            <form class="form" on:submit=submit>
                <Field id="keep" label="Number of revisions to keep" value=typed fills="off"/>
                <div><button type="submit">"Show what a compaction would remove"</button></div>
            </form>
        </section>
    }
    .into_any()
}
