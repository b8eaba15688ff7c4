//! Backups page.

use leptos::prelude::*;

use crate::components::PageHeader;

#[component]
pub(crate) fn BackupsPage() -> impl IntoView {
    view! {
        <div class="page">
            <PageHeader title="Backups" help="Backup target, snapshots and restores."/>
        </div>
    }
    .into_any()
}
