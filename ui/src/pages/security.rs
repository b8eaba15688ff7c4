//! Security page: the signed-in user, and for administrators certificates, join tokens, and audit log.

mod ca;
mod certificates;
mod confirm;
mod events;
mod password;
mod public_certificate;
mod root_ca;
mod tokens;

use leptos::prelude::*;

use crate::auth::use_auth;
use crate::components::EmptyView;

use ca::CaCards;
use events::Events;
use password::OwnUser;
use tokens::CreatedToken;

#[component]
pub(crate) fn SecurityPage() -> impl IntoView {
    let who = use_auth().who();
    let is_root = use_auth().is_root();

    // Shared counter, so that changes in one card update the others.
    let again = RwSignal::new(0);
    provide_context(CreatedToken(RwSignal::new(None)));
    view! {
        <div class="page security">
            <header class="head"><h1 tabindex="-1">"Security"</h1></header>
            <Show when=move || who.get().is_some() fallback=NoLogin>
                <OwnUser again/>
            </Show>
            <Show when=move || is_root.get()>
                <CaCards again/>
                <Events again/>
            </Show>
        </div>
    }
}

#[component]
fn NoLogin() -> impl IntoView {
    view! {
        <EmptyView
            title="This console has no login"
            text="Whoever can reach its port can read every key. Turn the login on in the member's settings."
            command="kvorum --console-login required"
        />
    }
}
