//! Security page: the user's account and, for administrators, certificates, join tokens and the audit log.

mod audit_log;
mod ca;
mod certificates;
mod confirm;
mod password;
mod public_certificate;
mod root_ca;
mod tokens;

use leptos::prelude::*;

use crate::auth::use_auth;
use crate::components::EmptyView;

use audit_log::AuditLog;
use ca::CaCards;
use password::AccountCard;
use tokens::CreatedToken;

#[component]
pub(crate) fn SecurityPage() -> impl IntoView {
    let current_user = use_auth().current_user();
    let is_root = use_auth().is_root();

    // Shared counter, so that changes in one card update the others.
    let refresh = RwSignal::new(0);
    provide_context(CreatedToken(RwSignal::new(None)));
    view! {
        <div class="page security">
            <header class="head"><h1 tabindex="-1">"Security"</h1></header>
            <Show when=move || current_user.get().is_some() fallback=LoginDisabled>
                <AccountCard refresh/>
            </Show>
            <Show when=move || is_root.get()>
                <CaCards refresh/>
                <AuditLog refresh/>
            </Show>
        </div>
    }
}

#[component]
fn LoginDisabled() -> impl IntoView {
    view! {
        <EmptyView
            title="Login is disabled"
            text="Anyone who can reach the console port can read all keys. Enable login in the member's settings."
            command="kvorum --console-login required"
        />
    }
}
