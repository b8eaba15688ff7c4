//! Clients page.

use leptos::prelude::*;

use crate::components::PageHeader;

#[component]
pub(crate) fn ClientsPage() -> impl IntoView {
    view! {
        <div class="page">
            <PageHeader title="Clients" help="The clients and prefixes with the most requests."/>
        </div>
    }
    .into_any()
}
