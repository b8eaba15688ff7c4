//! Cluster CA: the root CA and the console's public certificate.

use kvorum_admin_api::{CaResponse, ClusterCaStatus, endpoints};
use leptos::prelude::*;

use super::public_certificate::PublicCertificateCard;
use super::root_ca::RootCaCard;
use crate::api;
use crate::async_value::use_async_value;
use crate::components::{ConfirmContext, EmptyView, ErrorView, Skeleton};

/// Polling interval during a root CA rotation.
const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_secs(3);

#[component]
pub(super) fn CaCards(refresh: RwSignal<u32>, confirm: ConfirmContext) -> impl IntoView {
    let state = use_async_value(Memo::new(|_| ()), refresh, |()| api::get(endpoints::GetCa));
    let is_rotating = Memo::new(move |_| {
        state.with(|state| {
            let cluster_ca = state.value.as_ref().and_then(|ca| ca.cluster_ca.as_ref());
            cluster_ca.is_some_and(|cluster_ca| cluster_ca.rotation.is_some())
        })
    });

    let timer = set_interval_with_handle(
        move || {
            if is_rotating.get_untracked() {
                refresh.update(|count| *count += 1);
            }
        },
        POLL_INTERVAL,
    );

    // The error is a `JsValue`, which is not `Send`, so `on_cleanup` cannot capture it.
    let timer = timer.ok();
    on_cleanup(move || {
        if let Some(timer) = timer {
            timer.clear();
        }
    });

    // Keep the last response while the next request is in progress.
    let ca = Memo::new(move |previous: Option<&Option<CaResponse>>| {
        let value = state.with(|state| state.value.clone());
        value.or_else(|| previous.cloned().flatten())
    });
    let failure = move || state.with(|state| state.failure.clone());
    let body = move || match (ca.get(), failure()) {
        (_, Some(failure)) => {
            view! { <section class="card"><ErrorView failure refresh latest=""/></section> }
                .into_any()
        }
        (Some(ca), None) => view! { <Cards ca confirm/> }.into_any(),
        (None, None) => view! { <section class="card"><Skeleton lines=4/></section> }.into_any(),
    };

    body.into_any()
}

#[component]
fn Cards(ca: CaResponse, confirm: ConfirmContext) -> impl IntoView {
    let cluster_ca = match ca.cluster_ca {
        Some(status) => {
            let note = status.client_restart_note();
            let ClusterCaStatus { domain, roots, rotation, .. } = status;
            view! { <RootCaCard domain roots rotation note confirm/> }.into_any()
        }
        None => view! {
            <EmptyView
                title="Cluster CA is not enabled"
                text="This cluster uses certificate files or no TLS. A cluster started without certificate files \
                      issues, renews and revokes its own certificates."
                command="kvorum --advertise node1.example"
            />
        }
        .into_any(),
    };
    view! {
        {cluster_ca}
        {ca.public.map(|public| view! { <PublicCertificateCard public/> })}
    }
}
