//! Leases page: the cluster's leases with their keys and clients, and the locks and elections built on them.

mod lease_table;
mod lock_tables;

use kvorum_ui_logic::pages::leases::{HREF, lease_href};
use leptos::ev::SubmitEvent;
use leptos::html::Input;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use crate::auth::use_auth;
use crate::components::{ConfirmContext, ConfirmDialog, DataTables, PageHeader};
use crate::query::use_query;
use crate::shortcuts::SEARCH_ID;

const LEASES_REFRESH_MS: u32 = 2000;
/// Longer, because finding locks requires a scan of all keys.
const LOCKS_REFRESH_MS: u32 = 5000;
const LOCKS_HREF: &str = "/leases?view=locks";

#[component]
pub(crate) fn LeasesPage() -> impl IntoView {
    let query = use_query();
    let parameter = move |name: &str| query.with(|query| query.get(name).unwrap_or_default());
    let selected = Memo::new(move |_| {
        if parameter("view") == "locks" {
            LOCKS_HREF
        } else {
            HREF
        }
    });
    let id = Memo::new(move |_| parameter("id"));
    let refresh = RwSignal::new(0);
    let confirm = ConfirmContext::provide();

    let body = move || {
        if selected.get() == LOCKS_HREF {
            let params = Memo::new(|_| String::new());
            view! {
                <DataTables params fetch=lock_tables::fetch refresh_ms=LOCKS_REFRESH_MS refresh confirm filterable=true/>
            }
            .into_any()
        } else {
            view! {
                <div class="toolbar"><IdBox id/></div>
                <DataTables params=id fetch=lease_table::fetch refresh_ms=LEASES_REFRESH_MS refresh confirm filterable=true/>
            }
            .into_any()
        }
    };

    view! {
        <div class="page">
            <PageHeader view=selected help="Keys that expire unless their client renews them, and the locks built on them."/>
            {(!use_auth().can_read_all()).then(|| view! {
                <p class="inline-notice"><span>"Leases and locks on keys that you may not read are hidden."</span></p>
            })}
            {body}
            <ConfirmDialog confirm refresh/>
        </div>
    }
    .into_any()
}

/// Input for looking up a lease by ID.
#[component]
fn IdBox(id: Memo<String>) -> impl IntoView {
    let input = NodeRef::<Input>::new();
    let navigate = use_navigate();
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let text = input.get_untracked().map(|input| input.value());
        let href = lease_href(&text.unwrap_or_default());
        navigate(&href, NavigateOptions::default());
    };
    view! {
        <form class="prefix" role="search" on:submit=submit>
            <label for=SEARCH_ID>"Lease ID"</label>
            <input
                id=SEARCH_ID
                node_ref=input
                type="text"
                prop:value=id
                placeholder="all leases"
                autocomplete="off"
                spellcheck="false"
            />
            <kbd aria-hidden="true">"/"</kbd>
        </form>
    }
    .into_any()
}
