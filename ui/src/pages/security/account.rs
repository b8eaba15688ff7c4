//! Account card: the signed-in user, session expiry and password change.

use kvorum_admin_api::SessionState;
use kvorum_admin_api::format;
use leptos::prelude::*;

use crate::api;
use crate::auth::{AuthContext, AuthStatus, use_auth};
use crate::components::{Form, FormField, FormOutcome, FormValues};
use crate::live_context::use_live;
use crate::pages::setup::password_mismatch;

/// Returns `true` if the signed-in user has a password.
pub(super) fn has_password(auth: AuthContext) -> bool {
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
pub(super) fn AccountCard() -> impl IntoView {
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
            <h2>"Account"</h2>
            <dl class="facts">
                <div><dt>"Signed in as"</dt><dd>{name}</dd></div>
                <div><dt>"Authentication"</dt><dd>{method}</dd></div>
                <div><dt>"Session expires"</dt><dd>{expires_in}</dd></div>
            </dl>
        </section>
    }
}

/// Returns the form that changes the signed-in user's password.
pub(super) fn password_form(auth: AuthContext) -> Form {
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
            Ok(FormOutcome::view("Password changed", notice))
        },
    )
}
