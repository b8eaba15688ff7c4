//! Notifications page.

use leptos::prelude::*;

use crate::components::PageHeader;

#[component]
pub(crate) fn NotificationsPage() -> impl IntoView {
    view! {
        <div class="page">
            <PageHeader title="Notifications" help="Where failing health checks are reported."/>
        </div>
    }
    .into_any()
}
