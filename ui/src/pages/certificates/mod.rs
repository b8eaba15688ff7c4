//! Certificates page: the issued certificates and the cluster CA.

mod ca;
pub(super) mod confirm;
pub(super) mod issued;
mod public_certificate;
mod root_ca;
pub(super) mod tokens;

use leptos::prelude::*;

use crate::components::{ConfirmContext, ConfirmDialog, DataTables, PageHeader, PrimaryLink};
use crate::loader::use_loader;
use ca::CaCards;

const REFRESH_MS: u32 = 10_000;

#[component]
pub(crate) fn CertificatesPage() -> impl IntoView {
    let tokens = use_loader(|| (), |()| tokens::fetch_for_users()).poll(REFRESH_MS);
    let issued = use_loader(|| (), |()| issued::fetch()).poll(REFRESH_MS);
    let confirm = ConfirmContext::provide();
    confirm.open_on_query("add", || Some(tokens::admin_form().into()));

    view! {
        <div class="page security">
            <PageHeader help="Certificates issued by the cluster CA. To issue one for a client, go to Applications.">
                <PrimaryLink label="New administrator certificate" href="/certificates?add=1"/>
            </PageHeader>
            <DataTables tables=tokens confirm/>
            <DataTables tables=issued confirm filterable=true/>
            <CaCards confirm/>
            <ConfirmDialog confirm/>
        </div>
    }
    .into_any()
}
