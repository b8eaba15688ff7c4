//! Cluster CA: certificates, join tokens, root CA, and the console's public certificate.

use kvorum_console_api::{CaResponse, ClusterCaStatus};
use leptos::prelude::*;

use super::certificates::Certificates;
use super::public_certificate::PublicCertificateCard;
use super::root_ca::RootCaCard;
use super::tokens::Tokens;
use crate::api;
use crate::async_value::use_async_value;
use crate::auth::use_auth;
use crate::components::{ConfirmContext, ConfirmDialog, EmptyView, ErrorView, Skeleton};

/// Interval between updates during a root CA rotation.
const LOOK_EVERY: std::time::Duration = std::time::Duration::from_secs(3);

#[component]
pub(crate) fn CaCards(again: RwSignal<u32>) -> impl IntoView {
    // Separate counter, so that frequent updates do not reload the other cards.
    let looks = RwSignal::new(0);
    Effect::new(move || {
        again.track();
        looks.update(|looks| *looks += 1);
    });

    let state = use_async_value(Memo::new(|_| ()), looks, |()| api::authority());
    let moving = Memo::new(move |_| {
        state.with(|state| {
            let own = state.value.as_ref().and_then(|told| told.own.as_ref());
            own.is_some_and(|own| own.rotation.is_some())
        })
    });

    let timer = set_interval_with_handle(
        move || {
            if moving.get_untracked() {
                looks.update(|looks| *looks += 1);
            }
        },
        LOOK_EVERY,
    );

    // The browser's error value cannot be stored.
    let timer = timer.ok();
    on_cleanup(move || {
        if let Some(timer) = timer {
            timer.clear();
        }
    });

    let asking = ConfirmContext::provide();
    // Keep the last response while the next request is in progress.
    let told = Memo::new(move |before: Option<&Option<CaResponse>>| {
        let value = state.with(|state| state.value.clone());
        value.or_else(|| before.cloned().flatten())
    });
    let failure = move || state.with(|state| state.failure.clone());
    let body = move || match (told.get(), failure()) {
        (_, Some(failure)) => {
            view! { <section class="card"><ErrorView failure again newest=""/></section> }
                .into_any()
        }
        (Some(told), None) => view! { <Cards told asking again/> }.into_any(),
        (None, None) => view! { <section class="card"><Skeleton lines=4/></section> }.into_any(),
    };

    view! {
        {body}
        <ConfirmDialog asking again/>
    }
}

#[component]
fn Cards(told: CaResponse, asking: ConfirmContext, again: RwSignal<u32>) -> impl IntoView {
    let own = match told.own {
        Some(own) => view! { <Own own asking again/> }.into_any(),
        None => view! {
            <EmptyView
                title="This cluster has no authority of its own"
                text="Its certificates come from files, or it speaks plain text. A cluster that starts without such files makes, renews and revokes its certificates itself."
                command="kvorum --advertise node1.example"
            />
        }
        .into_any(),
    };
    view! {
        {own}
        {told.public.map(|public| view! { <PublicCertificateCard public/> })}
    }
}

#[component]
fn Own(own: ClusterCaStatus, asking: ConfirmContext, again: RwSignal<u32>) -> impl IntoView {
    let ClusterCaStatus {
        domain,
        roots,
        issuer_not_after_unix_s,
        certificates,
        tokens,
        denied,
        rotation,
    } = own;

    // Without a login there are no accounts, and only an account may make changes here.
    let may_change = use_auth().is_root().get_untracked();
    view! {
        <Certificates certificates denied rotating=rotation.is_some() may_change asking/>
        <div class="halves even">
            <Tokens tokens may_change asking again/>
            <RootCaCard domain roots issuer_not_after_unix_s rotation may_change asking/>
        </div>
    }
}
