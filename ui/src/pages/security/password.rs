//! Account card: the signed-in user, session expiry and password change.

use kvorum_console_api::SessionState;
use kvorum_console_api::format;
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::api;
use crate::auth::{AuthStatus, use_auth};
use crate::components::{Field, FormError, SubmitButton};
use crate::live_context::use_live;
use crate::pages::setup::{NewPassword, password_mismatch};

#[component]
pub(crate) fn AccountCard(refresh: RwSignal<u32>) -> impl IntoView {
    let auth = use_auth();
    let session = Memo::new(move |_| match auth.status.get() {
        AuthStatus::Known(SessionState::SignedIn {
            user,
            has_password,
            expires_unix_ms,
            ..
        }) => Some((user, has_password, expires_unix_ms)),
        _ => None,
    });
    let name = move || session.get().map(|(user, ..)| user);
    let clock_ms = use_live().clock_ms;

    let expires_in = move || {
        let (_, _, expires_ms) = session.get()?;
        let left_ms = expires_ms.unsigned_abs().saturating_sub(clock_ms.get());
        Some(format!(
            "in {}",
            format::duration(left_ms / 60_000 * 60_000)
        ))
    };

    let has_password = Memo::new(move |_| {
        session
            .get()
            .is_some_and(|(_, has_password, _)| has_password)
    });
    view! {
        <section class="card">
            <h2>"Account"</h2>
            <dl class="facts">
                <div><dt>"Signed in as"</dt><dd>{name}</dd></div>
                <div><dt>"Session expires"</dt><dd>{expires_in}</dd></div>
            </dl>
            <Show
                when=move || has_password.get()
                fallback=|| view! { <p class="muted small">"This account uses a certificate and has no password."</p> }
            >
                <ChangePassword changed=refresh/>
            </Show>
        </section>
    }
}

#[component]
fn ChangePassword(changed: RwSignal<u32>) -> impl IntoView {
    let auth = use_auth();
    let live = use_live().live;
    let texts = [(); 3].map(|()| RwSignal::new(String::new()));
    let [current, password, confirmation] = texts;
    let busy = RwSignal::new(false);
    let failure = RwSignal::new(None);
    let done = RwSignal::new(false);

    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        if busy.get_untracked() {
            return;
        }

        done.set(false);
        if password.get_untracked() != confirmation.get_untracked() {
            failure.set(Some(password_mismatch()));
            return;
        }

        busy.set(true);
        failure.set(None);
        let old = current.get_untracked();
        let new = password.get_untracked();
        spawn_local(async move {
            let result = api::change_password(&old, &new).await;
            busy.set(false);
            match result {
                Ok(state) => {
                    texts.iter().for_each(|text| text.set(String::new()));
                    auth.set_status(AuthStatus::Known(state));
                    done.set(true);
                    changed.update(|changed| *changed += 1);
                    // The event stream was closed along with the old session.
                    api::subscribe(live);
                }
                Err(error) => failure.set(Some(error)),
            }
        });
    };

    let success_notice = move || {
        done.get()
            .then(|| view! { <p class="done">"Password changed. Your other sessions were signed out."</p> })
    };

    view! {
        <details class="more">
            <summary>"Change password"</summary>
            <form class="form" on:submit=submit>
                <Field
                    id="current"
                    label="Current password"
                    kind="password"
                    value=current
                    autocomplete="current-password"
                />
                <NewPassword password confirmation/>
                <FormError failure/>
                <div role="status">{success_notice}</div>
                <SubmitButton label="Change password" busy/>
            </form>
        </details>
    }
}
