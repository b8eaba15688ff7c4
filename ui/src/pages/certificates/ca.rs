//! Cluster CA: the root CA and the console's public certificate.

use std::sync::Arc;

use kvorum_admin_api::{CaResponse, ClusterCaStatus, endpoints};
use leptos::prelude::*;

use super::REFRESH_MS;
use super::public_certificate::PublicCertificateCard;
use super::root_ca::RootCaCard;
use crate::components::{ConfirmContext, EmptyView, Loaded};
use crate::loader::use_get;

/// Polling interval during a root CA rotation.
const ROTATION_REFRESH_MS: u32 = 3000;

#[component]
pub(super) fn CaCards(confirm: ConfirmContext) -> impl IntoView {
    let ca = use_get(endpoints::GetCa).after_edits();
    let is_rotating = move || Some(ca.last.get()?.cluster_ca.as_ref()?.rotation.is_some());
    ca.poll_with(move || {
        Some(if is_rotating() == Some(true) {
            ROTATION_REFRESH_MS
        } else {
            REFRESH_MS
        })
    });

    view! { <Loaded loader=ca lines=4 let:ca><Cards ca=Arc::unwrap_or_clone(ca) confirm/></Loaded> }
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
