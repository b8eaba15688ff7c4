//! Recovery page.

use leptos::prelude::*;

use crate::components::PageHeader;

#[component]
pub(crate) fn RecoveryPage() -> impl IntoView {
    view! {
        <div class="page">
            <PageHeader title="Recovery" help="What to do when the cluster has lost its quorum."/>
        </div>
    }
    .into_any()
}
