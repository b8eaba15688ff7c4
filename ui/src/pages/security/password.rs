//! Signed-in user: duration of the session, sign-out, and password change.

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
pub(crate) fn OwnUser(again: RwSignal<u32>) -> impl IntoView {
    let access = use_auth();
    let own = Memo::new(move |_| match access.standing.get() {
        AuthStatus::Known(SessionState::SignedIn {
            user,
            has_password,
            ends_unix_ms,
            ..
        }) => Some((user, has_password, ends_unix_ms)),
        _ => None,
    });
    let name = move || own.get().map(|(user, ..)| user);
    let clock_ms = use_live().clock_ms;

    let left = move || {
        let (_, _, ends) = own.get()?;
        let left_ms = ends.unsigned_abs().saturating_sub(clock_ms.get());
        Some(format!(
            "in {}",
            format::duration(left_ms / 60_000 * 60_000)
        ))
    };

    let has_password =
        Memo::new(move |_| own.get().is_some_and(|(_, has_password, _)| has_password));
    view! {
        <section class="card">
            <h2>"You"</h2>
            <dl class="facts">
                <div><dt>"Signed in as"</dt><dd>{name}</dd></div>
                <div><dt>"Session ends"</dt><dd>{left}</dd></div>
            </dl>
            <Show
                when=move || has_password.get()
                fallback=|| view! { <p class="quiet small">"You sign in by certificate and have no password."</p> }
            >
                <ChangePassword changed=again/>
            </Show>
        </section>
    }
}

#[component]
fn ChangePassword(changed: RwSignal<u32>) -> impl IntoView {
    let access = use_auth();
    let live = use_live().live;
    let texts = [(); 3].map(|()| RwSignal::new(String::new()));
    let [current, password, again] = texts;
    let busy = RwSignal::new(false);
    let failure = RwSignal::new(None);
    let done = RwSignal::new(false);

    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        if busy.get_untracked() {
            return;
        }

        done.set(false);
        if password.get_untracked() != again.get_untracked() {
            failure.set(Some(password_mismatch()));
            return;
        }

        busy.set(true);
        failure.set(None);
        let old = current.get_untracked();
        let new = password.get_untracked();
        spawn_local(async move {
            let answer = api::change_password(&old, &new).await;
            busy.set(false);
            match answer {
                Ok(state) => {
                    texts.iter().for_each(|text| text.set(String::new()));
                    access.take(AuthStatus::Known(state));
                    done.set(true);
                    changed.update(|changed| *changed += 1);
                    // The event stream has ended with the old session.
                    api::subscribe(live);
                }
                Err(refused) => failure.set(Some(refused)),
            }
        });
    };

    let told = move || {
        done.get()
            .then(|| view! { <p class="done">"The password is changed. Your other sessions have ended."</p> })
    };

    view! {
        <details class="more">
            <summary>"Change the password"</summary>
            <form class="form" on:submit=submit>
                <Field id="current" label="Current password" kind="password" value=current fills="current-password"/>
                <NewPassword password again/>
                <FormError failure/>
                <div role="status">{told}</div>
                <SubmitButton label="Change the password" busy/>
            </form>
        </details>
    }
}
