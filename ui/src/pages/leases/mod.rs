//! Leases page: the cluster's leases with their keys and clients, and the locks and elections built on them.

mod lease_table;
mod lock_tables;

use kvorum_admin_api::LeaseId;
use kvorum_ui_logic::pages::leases::{HREF, lease_href};
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use crate::auth::use_auth;
use crate::components::{ConfirmContext, ConfirmDialog, DataTables, PageHeader};
use crate::loader::use_loader;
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

    let confirm = ConfirmContext::provide();

    let body = move || {
        if selected.get() == LOCKS_HREF {
            let tables = use_loader(|| (), |()| lock_tables::fetch()).poll(LOCKS_REFRESH_MS);
            view! { <DataTables tables confirm filterable=true/> }.into_any()
        } else {
            // A lease that was looked up is shown however its ID was written.
            let text = RwSignal::new(String::new());
            let filter = Signal::derive(move || {
                if id.with(String::is_empty) {
                    text.get()
                } else {
                    String::new()
                }
            });
            let tables = use_loader(move || id.get(), lease_table::fetch).poll(LEASES_REFRESH_MS);
            view! {
                <div class="toolbar"><SearchBox id text/></div>
                <DataTables tables confirm filter/>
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
            <ConfirmDialog confirm/>
        </div>
    }
    .into_any()
}

/// Input whose `text` filters the listed leases. Enter looks up an ID, which also finds a lease beyond the list.
#[component]
fn SearchBox(id: Memo<String>, text: RwSignal<String>) -> impl IntoView {
    let navigate = StoredValue::new_local(use_navigate());
    let look_up = move |id: &str| {
        navigate.with_value(|navigate| navigate(&lease_href(id), NavigateOptions::default()));
    };

    // The effect's value is the ID that it has put into the input.
    Effect::new(move |shown: Option<String>| {
        let id = id.get();
        if !id.is_empty() || shown.is_some_and(|shown| shown == text.get_untracked().trim()) {
            text.set(id.clone());
        }
        id
    });

    let edit = move |event| {
        text.set(event_target_value(&event));
        if !id.with_untracked(String::is_empty) {
            look_up("");
        }
    };
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let text = text.get_untracked();
        if text.trim().parse::<LeaseId>().is_ok() {
            look_up(&text);
        }
    };
    view! {
        <form class="prefix" role="search" on:submit=submit>
            <label for=SEARCH_ID>"Search"</label>
            <input
                id=SEARCH_ID
                type="text"
                prop:value=text
                on:input=edit
                placeholder="lease ID, key or client"
                autocomplete="off"
                spellcheck="false"
            />
            <kbd aria-hidden="true">"/"</kbd>
        </form>
    }
    .into_any()
}
