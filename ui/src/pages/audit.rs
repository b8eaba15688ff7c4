//! Audit log page.

use leptos::prelude::*;

use crate::components::PageHeader;

#[component]
pub(crate) fn AuditPage() -> impl IntoView {
    view! {
        <div class="page">
            <PageHeader title="Audit log" help="Sign-ins and administrative changes."/>
        </div>
    }
    .into_any()
}
