//! Backups page: setup, status, snapshots, and the steps of a restore.

mod recovery_key;
mod setup;
mod status;

use std::sync::Arc;

use kvorum_admin_api::backups::BackupOverview;
use kvorum_admin_api::{Endpoint as _, endpoints};
use kvorum_settings::BACKUP_TARGET;
use kvorum_ui_logic::pages::backups::restore_guide;
use leptos::prelude::*;

use super::recovery::step_list;
use crate::api;
use crate::auth::use_auth;
use crate::components::{
    ConfirmContext, ConfirmDialog, DataTables, FormError, PageHeader, PolledView, PrimaryLink,
};
use crate::live_context::use_live;
use crate::loader::{Loader, use_edits, use_get, use_loader};
use crate::submit::{Submit, use_submit};

const POLL_MS: u32 = 2000;
/// The snapshot table is also refreshed whenever the inventory changes.
const TABLE_POLL_MS: u32 = 60_000;
const SETUP: &str = "/backups?setup=1";
const SNAPSHOT_HINT: &str =
    "All current keys, leases, users and roles as one unencrypted file in etcd's format";

type Overview = Memo<Option<Arc<BackupOverview>>>;

/// Returns a memo of one aspect of the overview.
fn select<T>(overview: Overview, read: fn(&BackupOverview) -> T) -> Memo<T>
where
    T: Default + PartialEq + Send + Sync + 'static,
{
    Memo::new(move |_| overview.with(|overview| overview.as_deref().map(read).unwrap_or_default()))
}

#[component]
pub(crate) fn BackupsPage() -> impl IntoView {
    let Loader {
        last: overview,
        status,
    } = use_get(endpoints::GetBackupOverview).poll(POLL_MS);

    // An observer only reads this page.
    let is_root = use_auth().is_root().get_untracked();
    let confirm = ConfirmContext::provide();
    confirm.open_on_query("setup", move || {
        overview
            .get()
            .filter(|_| is_root)
            .map(|overview| setup::form(overview).into())
    });

    let is_configured = select(overview, |overview| {
        overview.state.is_some() || overview.setting(BACKUP_TARGET).is_some()
    });

    let content = move || {
        if is_configured.get() {
            untrack(|| summary(overview, confirm, is_root))
        } else {
            not_configured(is_root)
        }
    };
    let request = use_submit();
    let actions =
        move || (is_root && is_configured.get()).then(|| untrack(|| actions(overview, request)));

    view! {
        <div class="page backups">
            <PageHeader help="Snapshots and a continuous log of changes, from which any point in time can be restored.">
                <Show when=move || is_root>
                    <a href=endpoints::DownloadSnapshot::ROUTE.path class="button" download="" rel="external" title=SNAPSHOT_HINT>"Download snapshot"</a>
                </Show>
                {actions}
            </PageHeader>
            <FormError failure=request.failure/>
            <PolledView status lines=6>{content}</PolledView>
            <ConfirmDialog confirm/>
        </div>
    }
    .into_any()
}

/// Renders the steps that restore this cluster from its backups.
fn restore_steps(overview: Overview) -> AnyView {
    let is_declared = use_live().select(|overview| overview.identity.is_declared);
    let source = select(overview, |overview| {
        let report = overview.state.as_ref().map(|state| &state.report);
        let reported = report.map(|report| report.folder.as_ref().unwrap_or(&report.target));
        reported
            .or(overview.setting(BACKUP_TARGET).map(|target| &target.value))
            .cloned()
            .unwrap_or_default()
    });

    view! {
        <section class="card table-card" aria-labelledby="restore">
            <header><h2 id="restore">"Restore the cluster"</h2></header>
            <p class="muted">
                "A restore replaces the whole cluster, and stops this console, so save these steps first. They are for hosts with "
                "the kvorum package; the "<a href="/manual/backup/restore-cluster" rel="external">"manual"</a>" covers other cases. "
                "If only some keys are wrong, "<a href="/keys/changes">"roll them back"</a>" instead."
            </p>
            {move || step_list(&restore_guide::steps(&source.get(), is_declared.get()))}
        </section>
    }
    .into_any()
}

fn not_configured(is_root: bool) -> AnyView {
    view! {
        <div class="notice">
            <h2>"Backups are off"</h2>
            <p>"Choose a directory or an S3 bucket. The cluster then saves a daily snapshot, and every change within seconds."</p>
            {is_root.then(|| view! { <PrimaryLink label="Set up backups" href=SETUP/> })}
        </div>
    }
    .into_any()
}

fn actions(overview: Overview, request: Submit) -> AnyView {
    let is_saving = select(overview, |overview| {
        overview.state.as_ref().is_some_and(|state| state.is_saving)
    });
    let edits = use_edits();
    let is_busy = move || is_saving.get() || request.is_busy.get();

    let back_up = move |_| {
        request.send(async move {
            let result = api::backups::request_snapshot().await;
            edits.notify();
            result.map(drop)
        });
    };

    view! {
        <a class="button" href="/keys?backup=1">"Browse keys"</a>
        <button class="primary" disabled=is_busy on:click=back_up>
            {move || if is_busy() { "Backing up…" } else { "Back up now" }}
        </button>
    }
    .into_any()
}

fn summary(overview: Overview, confirm: ConfirmContext, is_root: bool) -> AnyView {
    // Changes when a snapshot is added or deleted.
    let snapshots = select(overview, |overview| {
        let inventory = status::inventory(overview);
        let newest = inventory
            .and_then(|inventory| inventory.snapshots.first())
            .map(|snapshot| snapshot.name.clone());
        (inventory.map(|inventory| inventory.snapshot_count), newest)
    });

    let tables = use_loader(move || is_root, status::fetch_snapshots)
        .poll(TABLE_POLL_MS)
        .reload_on(move || snapshots.get());

    view! {
        {status::tiles(overview)}
        {status::target(overview, confirm, is_root)}
        <DataTables tables confirm/>
        {is_root.then(|| restore_steps(overview))}
    }
    .into_any()
}
