//! Connect an application page.

use leptos::prelude::*;

use crate::components::PageHeader;

#[component]
pub(crate) fn ConnectPage() -> impl IntoView {
    view! {
        <div class="page">
            <PageHeader title="Connect an application" help="Credentials and example code for a client."/>
        </div>
    }
    .into_any()
}
