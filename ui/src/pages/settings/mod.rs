//! Settings page: the cluster settings, and each member's effective settings.

mod cluster;
mod effective;

use kvorum_admin_api::endpoints;
use kvorum_admin_api::settings::SettingChanges;
use kvorum_settings::cluster_setting;
use kvorum_ui_logic::components::dialogs::confirm::ChangeFuture;
use kvorum_ui_logic::pages::settings::edit;
use kvorum_ui_logic::pages::settings::effective::{DIFFERENT, SET};
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::api;
use crate::components::{
    ConfirmContext, ConfirmDialog, DataTables, FilterBox, PageHeader, QueryTabs, fixed_options,
};
use crate::query::use_query;

const CLUSTER_HREF: &str = "/settings";
const MEMBERS_HREF: &str = "/settings?tab=members";
/// Polling interval for settings, which rarely change.
const REFRESH_MS: u32 = 15_000;

#[component]
pub(crate) fn SettingsPage() -> impl IntoView {
    let query = use_query();
    let selected = Memo::new(move |_| match query.with(|query| query.get("tab")) {
        Some(_) => MEMBERS_HREF,
        None => CLUSTER_HREF,
    });

    let refresh = RwSignal::new(0);
    let confirm = ConfirmContext::provide();
    open_editor_on_query(confirm, refresh);

    let body = move || {
        if selected.get() == MEMBERS_HREF {
            return view! { <EffectiveSettings refresh confirm/> }.into_any();
        }

        let params = Memo::new(|_| String::new());
        view! { <DataTables params fetch=cluster::fetch refresh_ms=REFRESH_MS refresh confirm/> }
            .into_any()
    };
    view! {
        <div class="page settings">
            <PageHeader view=selected help="Cluster settings apply to all members without a restart. A member's own flag or file takes precedence."/>
            {body}
            <ConfirmDialog confirm refresh/>
        </div>
    }
    .into_any()
}

/// Opens the form for `?edit=NAME` with the current value of that setting.
fn open_editor_on_query(confirm: ConfirmContext, refresh: RwSignal<u32>) {
    let query = use_query();
    let is_requested = Memo::new(move |_| query.with(|query| query.get("edit")).is_some());
    let config = RwSignal::new(None);
    Effect::new(move || {
        config.set(None);
        if !is_requested.get() {
            return;
        }

        spawn_local(async move {
            match api::get(endpoints::GetConfig).await {
                Ok(current) => _ = config.try_set(Some(current)),
                // The table requests the same URL and shows the error.
                Err(_) => _ = refresh.try_update(|count| *count += 1),
            }
        });
    });

    confirm.open_on_query("edit", move || {
        let definition = cluster_setting(&query.with(|query| query.get("edit"))?)?;
        config.with(|config| Some(edit::one(config.as_ref()?, definition, send_changes).into()))
    });
}

#[component]
fn EffectiveSettings(refresh: RwSignal<u32>, confirm: ConfirmContext) -> impl IntoView {
    let query = use_query();
    let params = Memo::new(move |_| {
        let get = |name: &str| query.with(|query| query.get(name)).unwrap_or_default();
        format!("{}\n{}", get("only"), get("find"))
    });
    let options = [("", "All"), (SET, "Configured"), (DIFFERENT, "Mismatched")];
    let filter = RwSignal::new(String::new());

    view! {
        <div class="toolbar">
            <FilterBox filter parameter="find" hint="name, description or value"/>
            <QueryTabs label="Settings" parameter="only" options=fixed_options(&options)/>
        </div>
        <DataTables params fetch=effective::fetch refresh_ms=REFRESH_MS refresh confirm/>
    }
    .into_any()
}

/// Sends changed settings to the server.
fn send_changes(changes: SettingChanges) -> ChangeFuture {
    Box::pin(async move { api::update_cluster_config(changes).await.map(drop) })
}
