//! Account page: the signed-in user, session expiry and password change.

use kvorum_admin_api::SessionState;
use kvorum_admin_api::format;
use kvorum_ui_logic::auth::AuthStatus;
use kvorum_ui_logic::components::dialogs::confirm::form::{
    Form, FormField, FormOutcome, FormValues,
};
use leptos::prelude::*;

use crate::api;
use crate::auth::{AuthContext, use_auth};
use crate::components::result_view;
use crate::components::{ConfirmContext, ConfirmDialog, EmptyView, PageHeader, PrimaryLink};
use crate::live_context::use_live;
use crate::pages::setup::password_mismatch;

/// Returns `true` if the signed-in user has a password.
fn has_password(auth: AuthContext) -> bool {
    auth.status.with(|status| {
        matches!(
            status,
            AuthStatus::Known(SessionState::SignedIn {
                has_password: true,
                ..
            })
        )
    })
}

#[component]
pub(crate) fn AccountPage() -> impl IntoView {
    let auth = use_auth();
    let has_password = Memo::new(move |_| has_password(auth));
    let confirm = ConfirmContext::provide();
    confirm.open_on_query("password", move || {
        has_password.get().then(|| password_form(auth).into())
    });

    let body = if auth.current_user().get_untracked().is_some() {
        view! { <AccountCard/> }.into_any()
    } else {
        view! {
            <EmptyView
                title="Login is disabled"
                text="Anyone who can reach the console port can read all keys. Enable login in the member's settings."
                command="kvorum --console-login required"
            />
        }
        .into_any()
    };

    view! {
        <div class="page security">
            <PageHeader help="A session times out after 30 minutes of inactivity, or after 12 hours at most. Only the Overview then stays open.">
                {move || has_password.get().then(|| view! { <PrimaryLink label="Change password" href="/account?password=1"/> })}
            </PageHeader>
            {body}
            <ConfirmDialog confirm/>
        </div>
    }
    .into_any()
}

#[component]
fn AccountCard() -> impl IntoView {
    let auth = use_auth();
    let session = Memo::new(move |_| match auth.status.get() {
        AuthStatus::Known(SessionState::SignedIn {
            user,
            expires_unix_ms,
            ..
        }) => Some((user, expires_unix_ms)),
        _ => None,
    });
    let name = move || session.get().map(|(user, _)| user);
    let clock_ms = use_live().clock_ms;

    let expires_in = move || {
        let (_, expires_ms) = session.get()?;
        let left_ms = expires_ms.unsigned_abs().saturating_sub(clock_ms.get());
        Some(format!(
            "in {}",
            format::duration(left_ms / 60_000 * 60_000)
        ))
    };

    let method = move || {
        if has_password(auth) {
            "password or certificate"
        } else {
            "certificate only"
        }
    };
    view! {
        <section class="card">
            <h2>"Session"</h2>
            <dl class="facts">
                <div><dt>"Signed in as"</dt><dd>{name}</dd></div>
                <div><dt>"Authentication"</dt><dd>{method}</dd></div>
                <div><dt>"Session expires"</dt><dd>{expires_in}</dd></div>
            </dl>
        </section>
    }
}

/// Returns the form that changes the signed-in user's password.
fn password_form(auth: AuthContext) -> Form {
    let fields = vec![
        FormField::password("current", "Current password").autocomplete("current-password"),
        FormField::password("new", "New password").hint("At least 12 characters."),
        FormField::password("confirmation", "Confirm password"),
    ];

    Form::new(
        "Change password",
        "Change password",
        fields,
        move |values: FormValues| async move {
            if values.get("new") != values.get("confirmation") {
                return Err(password_mismatch());
            }

            let state = api::change_password(values.get("current"), values.get("new")).await?;
            auth.set_status(AuthStatus::Known(state));

            let notice = || view! { <p>"Your other sessions were signed out."</p> }.into_any();
            Ok(FormOutcome::view("Password changed", result_view(notice)))
        },
    )
}
