//! Maintenance page: alarms, storage usage, compaction, backups, snapshots and restore instructions.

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

/// Polling interval for alarms and backups.
const FAST_POLL_MS: u32 = 10_000;
/// Polling interval for expensive requests, such as those that scan all keys.
const SLOW_POLL_MS: u32 = 60_000;
/// Query parameter with the number of revisions to retain in the custom compaction plan.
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

    let confirm = ConfirmContext::provide();
    let changed = RwSignal::new(0);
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

    let no_params = Memo::new(|_| String::new());
    view! {
        <div class="page narrow security">
            <header class="head">
                <h1 tabindex="-1">"Maintenance"</h1>
                <span class="muted">"Cluster-wide"</span>
            </header>
            <DataTables params=no_params fetch=tables::fetch_alarms refresh_ms=FAST_POLL_MS refresh=alarms confirm/>
            <DataTables params=keep fetch=tables::fetch_storage refresh_ms=SLOW_POLL_MS refresh=storage confirm/>
            <RetentionForm keep/>
            <DataTables params=no_params fetch=backups::fetch refresh_ms=FAST_POLL_MS refresh=RwSignal::new(0) confirm/>
            <Snapshots/>
            <DataTables params=no_params fetch=restore::fetch refresh_ms=SLOW_POLL_MS refresh=RwSignal::new(0) confirm/>
            <ConfirmDialog confirm refresh=changed/>
        </div>
    }
    .into_any()
}

/// Form for the number of revisions to retain.
#[component]
fn RetentionForm(keep: Memo<String>) -> impl IntoView {
    let text = RwSignal::new(keep.get_untracked());
    let navigate = use_navigate();
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let options = NavigateOptions {
            scroll: false,
            ..NavigateOptions::default()
        };
        let keep = text.with_untracked(|text| escape(text.trim()));
        navigate(&format!("/maintenance?{KEEP}={keep}"), options);
    };

    view! {
        <section class="card">
            <form class="form" on:submit=submit>
                <Field id="keep" label="Revisions to keep" value=text autocomplete="off"/>
                <div><button type="submit">"Preview compaction"</button></div>
            </form>
        </section>
    }
    .into_any()
}
