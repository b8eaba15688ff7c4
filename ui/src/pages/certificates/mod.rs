//! Certificates page: the issued certificates and the cluster CA.

mod ca;
pub(super) mod confirm;
pub(super) mod issued;
mod public_certificate;
mod root_ca;
pub(super) mod tokens;

use leptos::prelude::*;

use crate::components::{ConfirmContext, ConfirmDialog, DataTables, PageHeader, PrimaryLink};
use ca::CaCards;

const REFRESH_MS: u32 = 10_000;

#[component]
pub(crate) fn CertificatesPage() -> impl IntoView {
    let refresh = RwSignal::new(0);
    let params = Memo::new(|_| String::new());
    let confirm = ConfirmContext::provide();
    confirm.open_on_query("add", || Some(tokens::admin_form().into()));

    view! {
        <div class="page security">
            <PageHeader help="Certificates issued by the cluster CA. To issue one for a client, go to Applications.">
                <PrimaryLink label="New administrator certificate" href="/certificates?add=1"/>
            </PageHeader>
            <DataTables params fetch=tokens::fetch_for_users refresh_ms=REFRESH_MS refresh confirm/>
            <DataTables params fetch=issued::fetch refresh_ms=REFRESH_MS refresh confirm filterable=true/>
            <CaCards refresh confirm/>
            <ConfirmDialog confirm refresh/>
        </div>
    }
    .into_any()
}
