//! Security page: the user's account and, for administrators, certificates, join tokens and the cluster CA.

mod account;
mod ca;
mod certificates;
mod confirm;
mod public_certificate;
mod root_ca;
mod tokens;

use leptos::prelude::*;

use crate::auth::use_auth;
use crate::components::{
    ConfirmContext, ConfirmDialog, DataTables, EmptyView, PageHeader, PrimaryLink, ViewTabs,
};
use crate::query::use_query;

use account::AccountCard;
use ca::CaCards;

const REFRESH_MS: u32 = 10_000;

const CERTIFICATES: &str = "/security";
const TOKENS: &str = "/security?view=tokens";
const AUTHORITY: &str = "/security?view=ca";
const ACCOUNT: &str = "/security?view=account";
const VIEWS: &[(&str, &str)] = &[
    ("Certificates", CERTIFICATES),
    ("Join tokens", TOKENS),
    ("Cluster CA", AUTHORITY),
    ("Account", ACCOUNT),
];

#[component]
pub(crate) fn SecurityPage() -> impl IntoView {
    let auth = use_auth();
    let current_user = auth.current_user();
    let is_root = auth.is_root();
    let query = use_query();
    let selected = Memo::new(
        move |_| match query.with(|query| query.get("view")).as_deref() {
            _ if !is_root.get() => ACCOUNT,
            Some("tokens") => TOKENS,
            Some("ca") => AUTHORITY,
            Some("account") => ACCOUNT,
            _ => CERTIFICATES,
        },
    );

    let refresh = RwSignal::new(0);
    let has_password = Memo::new(move |_| account::has_password(auth));
    let confirm = ConfirmContext::provide();
    confirm.open_on_query("add", move || {
        is_root.get().then(|| tokens::create_form().into())
    });
    confirm.open_on_query("password", move || {
        has_password
            .get()
            .then(|| account::password_form(auth).into())
    });

    let primary = move || {
        let (label, href) = match selected.get() {
            CERTIFICATES => ("Connect an application", "/connect?add=1".to_owned()),
            TOKENS => ("Create token", format!("{TOKENS}&add=1")),
            ACCOUNT if has_password.get() => ("Change password", format!("{ACCOUNT}&password=1")),
            _ => return None,
        };
        Some(view! { <PrimaryLink label href/> })
    };

    let body = move |view: &'static str| {
        let fetch = match view {
            CERTIFICATES => certificates::fetch,
            TOKENS => tokens::fetch,
            AUTHORITY => return view! { <CaCards refresh confirm/> }.into_any(),
            _ if current_user.get_untracked().is_none() => {
                return view! { <LoginDisabled/> }.into_any();
            }
            _ => return view! { <AccountCard/> }.into_any(),
        };
        let params = Memo::new(|_| String::new());
        view! { <DataTables params fetch refresh_ms=REFRESH_MS refresh confirm filterable=true/> }
            .into_any()
    };

    let help = if is_root.get_untracked() {
        "Certificates, join tokens, the cluster CA and your account."
    } else {
        "Your account and session."
    };
    view! {
        <div class="page security">
            <PageHeader title="Security" help>{primary}</PageHeader>
            {move || is_root.get().then(|| view! { <ViewTabs views=VIEWS selected/> })}
            <For each=move || [selected.get()] key=|view| *view let:view>{body(view)}</For>
            <ConfirmDialog confirm refresh/>
        </div>
    }
    .into_any()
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
