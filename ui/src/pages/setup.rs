//! Setup page, opened by a one-time link: sets the password of root or of another user.

use std::cell::RefCell;

use kvorum_console_api::SetupLinkCheckResponse;
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos::task::spawn_local;
use leptos_router::hooks::use_navigate;

use crate::api::{self, ApiError};
use crate::auth::{AuthStatus, use_auth};
use crate::components::{
    CommandLine, Field, FormError, SignedOutLayout, Skeleton, SubmitButton, sentence,
};

thread_local! {
    /// Code from the link. It is passed outside of the URL, so that it appears neither in the history nor in a log.
    static CODE: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Stores a code for the setup page.
pub(crate) fn keep(code: String) {
    CODE.with_borrow_mut(|kept| *kept = code);
}

/// Returns the part of a link after `#`. A code alone is accepted as well.
pub(crate) fn code_of(link: &str) -> String {
    let link = link.trim();
    link.rsplit_once('#')
        .map_or(link, |(_, code)| code)
        .to_owned()
}

/// Removes the code from the URL, so that it does not stay in the history.
fn take_code() -> String {
    let hash = window().location().hash().unwrap_or_default();
    if hash.len() > 1 {
        keep(code_of(&hash));
        if let Ok(history) = window().history() {
            let nothing = wasm_bindgen::JsValue::NULL;
            let _ = history.replace_state_with_url(&nothing, "", Some("/setup"));
        }
    }
    CODE.with_borrow(Clone::clone)
}

#[derive(Clone, Debug, PartialEq)]
enum SetupLinkState {
    Asking,
    Usable(SetupLinkCheckResponse),
    Refused(ApiError),
}

#[component]
pub(crate) fn SetupPage() -> impl IntoView {
    let code = StoredValue::new(take_code());
    let link = RwSignal::new(SetupLinkState::Asking);
    spawn_local(async move {
        let answer = api::set_up_check(&code.get_value()).await;
        let told = answer.map_or_else(SetupLinkState::Refused, SetupLinkState::Usable);
        let _ = link.try_set(told);
    });

    move || match link.get() {
        SetupLinkState::Asking => {
            view! { <SignedOutLayout title="Set-up"><Skeleton lines=3/></SignedOutLayout> }
                .into_any()
        }
        SetupLinkState::Refused(failure) => view! {
            <SignedOutLayout title="This link cannot be used">
                <p class="gate-lead" role="alert">{sentence(&failure.message)}</p>
                <p class="gate-lead">"On a member's machine, this makes a new one:"</p>
                <CommandLine text="kvorum admin login-link"/>
                <p class="gate-or"><a class="button" href="/">"To the console"</a></p>
            </SignedOutLayout>
        }
        .into_any(),
        SetupLinkState::Usable(link) if link.first_run => view! {
            <SignedOutLayout title="Create the user root"><SetUp code link/></SignedOutLayout>
        }
        .into_any(),
        SetupLinkState::Usable(link) => view! {
            <SignedOutLayout title="Set a password"><SetUp code link/></SignedOutLayout>
        }
        .into_any(),
    }
}

#[component]
fn SetUp(code: StoredValue<String>, link: SetupLinkCheckResponse) -> impl IntoView {
    let access = use_auth();
    let user = RwSignal::new(link.user.clone());
    let password = RwSignal::new(String::new());
    let again = RwSignal::new(String::new());
    let busy = RwSignal::new(false);
    let failure = RwSignal::new(None);
    let navigate = StoredValue::new_local(use_navigate());

    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        if busy.get_untracked() {
            return;
        }
        if password.get_untracked() != again.get_untracked() {
            failure.set(Some(password_mismatch()));
            return;
        }

        busy.set(true);
        failure.set(None);
        let secret = password.get_untracked();
        spawn_local(async move {
            let answer = api::set_up(&code.get_value(), &secret).await;
            busy.set(false);
            match answer {
                Ok(state) => {
                    keep(String::new());
                    access.take(AuthStatus::Known(state));
                    navigate.with_value(|navigate| navigate("/", Default::default()));
                }
                Err(refused) => failure.set(Some(refused)),
            }
        });
    };

    let lead = if link.first_run {
        "The user root may see and change everything, here and with etcdctl. Choose its password."
    } else {
        "This becomes the password of the user, and all sessions of the user end."
    };
    view! {
        <p class="gate-lead">{lead}</p>
        <form class="form" on:submit=submit>
            <Field id="user" label="User" value=user fills="username" fixed=true/>
            <NewPassword password again focus=true/>
            <FormError failure/>
            <SubmitButton label="Save and sign in" busy/>
        </form>
    }
}

/// Fields for a new password and its repetition.
#[component]
pub(crate) fn NewPassword(
    password: RwSignal<String>,
    again: RwSignal<String>,
    #[prop(optional)] focus: bool,
) -> impl IntoView {
    view! {
        <Field
            id="new-password"
            label="New password"
            kind="password"
            value=password
            fills="new-password"
            hint="At least 12 characters. A few words in a row are easy to remember."
            focus
        />
        <Field id="again" label="The same again" kind="password" value=again fills="new-password"/>
    }
}

/// Returns the error for two different passwords.
pub(crate) fn password_mismatch() -> ApiError {
    ApiError {
        code: None,
        message: "The two passwords are not the same.".into(),
        request_id: None,
    }
}

#[cfg(test)]
mod tests {
    use super::code_of;

    #[test]
    fn a_code_is_found_in_a_link_and_alone() {
        let code = "00ff";
        for link in ["https://a.example:2382/setup#00ff", "#00ff", " 00ff\n"] {
            assert_eq!(code_of(link), code);
        }
    }
}
