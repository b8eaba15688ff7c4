//! Metrics page.

use leptos::prelude::*;

use crate::components::PageHeader;

#[component]
pub(crate) fn MetricsPage() -> impl IntoView {
    view! {
        <div class="page">
            <PageHeader title="Metrics" help="Requests, errors and resource usage over time."/>
        </div>
    }
    .into_any()
}
