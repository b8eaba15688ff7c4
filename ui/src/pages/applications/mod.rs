//! Applications page: the list of applications, and the dialog that creates one.

mod credentials;
mod forms;
mod table;

use kvorum_admin_api::endpoints;
use leptos::prelude::*;

use crate::api;
use crate::components::{ConfirmContext, ConfirmDialog, DataTables, PageHeader};
use crate::last_response::{self, use_polled_value};

const REFRESH_MS: u32 = 10_000;

#[component]
pub(crate) fn ApplicationsPage() -> impl IntoView {
    let confirm = ConfirmContext::provide();
    let refresh = RwSignal::new(0);
    let params = Memo::new(|_| String::new());
    let state = last_response::response(use_polled_value(params, refresh, |_| {
        api::get(endpoints::ListApplications)
    }));

    confirm.open_on_query("add", move || {
        state.get().map(|state| forms::create(&state).into())
    });

    let open = move |_| {
        if let Some(state) = state.get_untracked() {
            confirm.open(forms::create(&state));
        }
    };
    let warning = Memo::new(move |_| state.get().and_then(|state| state.auth_warning.clone()));
    let notice = move || {
        warning.get().map(|warning| {
            let enable = move |_| confirm.open(forms::enable_auth(warning.clone()));
            view! {
                <p class="inline-notice" role="status">
                    <span>"Authentication is off, so prefixes are not enforced: this member accepts clients that it does not identify."</span>
                    <button on:click=enable>"Turn on…"</button>
                </p>
            }
        })
    };

    view! {
        <div class="page">
            <PageHeader help="Give each application its own credentials and key prefix.">
                <button class="primary" disabled=move || state.with(Option::is_none) on:click=open>
                    "New application"
                </button>
            </PageHeader>
            {notice}
            <DataTables params fetch=table::fetch refresh_ms=REFRESH_MS refresh confirm filterable=true/>
            <ConfirmDialog confirm refresh/>
        </div>
    }
    .into_any()
}
