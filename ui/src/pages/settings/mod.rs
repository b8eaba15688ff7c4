//! Settings page: the cluster settings, and each member's effective settings.

mod cluster;
mod effective;

use kvorum_admin_api::endpoints;
use kvorum_settings::cluster_setting;
use kvorum_ui_logic::pages::settings::edit;
use kvorum_ui_logic::pages::settings::effective::{DIFFERENT, SET};
use leptos::prelude::*;

use crate::api;
use crate::components::{
    ConfirmContext, ConfirmDialog, DataTables, FilterBox, PageHeader, QueryTabs, fixed_options,
};
use crate::loader::{use_edits, use_loader};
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

    let confirm = ConfirmContext::provide();
    open_editor_on_query(confirm);

    let body = move || {
        if selected.get() == MEMBERS_HREF {
            return view! { <EffectiveSettings confirm/> }.into_any();
        }

        let tables = use_loader(|| (), |()| cluster::fetch()).poll(REFRESH_MS);
        view! { <DataTables tables confirm/> }.into_any()
    };
    view! {
        <div class="page settings">
            <PageHeader view=selected help="Cluster settings apply to all members without a restart. A member's own flag or file takes precedence."/>
            {body}
            <ConfirmDialog confirm/>
        </div>
    }
    .into_any()
}

/// Opens the form for `?edit=NAME` with the current value of that setting.
fn open_editor_on_query(confirm: ConfirmContext) {
    let query = use_query();
    let edits = use_edits();
    let is_requested = move || query.read().get("edit").is_some();
    let config = use_loader(is_requested, move |is_requested| async move {
        if !is_requested {
            return Ok(None);
        }

        // The table requests the same URL, and shows the error.
        let config = api::get(endpoints::GetConfig).await;
        config.map(Some).inspect_err(|_| edits.notify())
    });

    confirm.open_on_query("edit", move || {
        let definition = cluster_setting(&query.with(|query| query.get("edit"))?)?;
        let config = config.current()?;
        Some(edit::one((*config).as_ref()?, definition, api::configure).into())
    });
}

#[component]
fn EffectiveSettings(confirm: ConfirmContext) -> impl IntoView {
    let query = use_query();
    let get = move |name| query.read().get(name).unwrap_or_default();
    let params = move || (get("only"), get("find"));
    let tables = use_loader(params, |(only, text)| effective::fetch(only, text)).poll(REFRESH_MS);
    let options = [("", "All"), (SET, "Configured"), (DIFFERENT, "Mismatched")];
    let filter = RwSignal::new(String::new());

    view! {
        <div class="toolbar">
            <FilterBox filter parameter="find" hint="name, description or value"/>
            <QueryTabs label="Settings" parameter="only" options=fixed_options(&options)/>
        </div>
        <DataTables tables confirm/>
    }
    .into_any()
}
