//! Logs page.

use leptos::prelude::*;

use crate::components::PageHeader;

#[component]
pub(crate) fn LogsPage() -> impl IntoView {
    view! {
        <div class="page">
            <PageHeader title="Logs" help="Recent log lines of each member."/>
        </div>
    }
    .into_any()
}
