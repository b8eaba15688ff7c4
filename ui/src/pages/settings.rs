//! Settings page: the members' effective settings.

mod effective;

use leptos::prelude::*;

use crate::components::{ConfirmContext, DataTables, FilterBox, QueryTabs, fixed_options};
use crate::query::use_query;

/// Polling interval for settings, which rarely change.
const REFRESH_MS: u32 = 30_000;

#[component]
pub(crate) fn SettingsPage() -> impl IntoView {
    view! {
        <div class="page settings">
            <header class="head"><h1 tabindex="-1">"Settings"</h1></header>
            <EffectiveSettings/>
        </div>
    }
    .into_any()
}

#[component]
fn EffectiveSettings() -> impl IntoView {
    let query = use_query();
    let params = Memo::new(move |_| {
        let get = |name: &str| query.with(|query| query.get(name)).unwrap_or_default();
        format!("{}\n{}", get("only"), get("find"))
    });
    let options = [
        ("", "All"),
        (effective::SET, "Configured"),
        (effective::DIFFERENT, "Mismatched"),
    ];
    let filter = RwSignal::new(String::new());

    let refresh = RwSignal::new(0);
    let confirm = ConfirmContext::provide();
    view! {
        <div class="toolbar">
            <FilterBox filter parameter="find" hint="name, description or value"/>
            <QueryTabs label="Settings" parameter="only" options=fixed_options(&options)/>
        </div>
        <DataTables params fetch=effective::fetch refresh_ms=REFRESH_MS refresh confirm/>
    }
    .into_any()
}
