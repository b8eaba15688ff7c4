//! Setup page, opened by a one-time link. Sets the password of root or another user, or signs in a declared user.

use std::cell::RefCell;

use kvorum_admin_api::SetupLinkCheckResponse;
use kvorum_admin_api::settings::SettingChanges;
use kvorum_settings::CLUSTER_NAME;
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::auth::AuthStatus;
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::pages::setup::{cluster_name_error, parse_code};
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos::task::spawn_local;
use leptos_router::hooks::use_navigate;

use crate::api;
use crate::auth::use_auth;
use crate::components::{CommandLine, Field, FormError, Skeleton, SubmitButton};
use crate::shell::SignedOutLayout;

thread_local! {
    /// Code from the setup link. It is kept out of the URL so that it does not end up in the browser history or in
    /// logs.
    static CODE: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Name of the code in the tab's session storage, where it outlasts a reload until it is used.
const STORED_CODE: &str = "kvorum.setup";

fn session_storage() -> Option<web_sys::Storage> {
    window().session_storage().ok()?
}

/// Stores a code for the setup page, or deletes it if `code` is empty.
pub(crate) fn store_code(code: String) {
    if let Some(storage) = session_storage() {
        let _ = if code.is_empty() {
            storage.remove_item(STORED_CODE)
        } else {
            storage.set_item(STORED_CODE, &code)
        };
    }
    CODE.with_borrow_mut(|stored| *stored = code);
}

/// Returns the code and removes it from the URL, so that it does not remain in the browser history.
fn take_code() -> String {
    let hash = window().location().hash().unwrap_or_default();
    if hash.len() > 1 {
        store_code(parse_code(&hash));
        if let Ok(history) = window().history() {
            let state = wasm_bindgen::JsValue::NULL;
            let _ = history.replace_state_with_url(&state, "", Some("/setup"));
        }
    }

    let code = Some(CODE.with_borrow(Clone::clone)).filter(|code| !code.is_empty());
    code.or_else(|| session_storage()?.get_item(STORED_CODE).ok()?)
        .unwrap_or_default()
}

#[derive(Clone, Debug, PartialEq)]
enum SetupLinkState {
    Checking,
    Valid(SetupLinkCheckResponse),
    /// The link is invalid, or could not be checked.
    Failed(ApiError),
}

#[component]
pub(crate) fn SetupPage() -> impl IntoView {
    let code = StoredValue::new(take_code());
    let link = RwSignal::new(SetupLinkState::Checking);
    spawn_local(async move {
        let result = api::check_setup_link(&code.get_value()).await;
        let state = result.map_or_else(SetupLinkState::Failed, SetupLinkState::Valid);
        let _ = link.try_set(state);
    });

    move || {
        match link.get() {
        SetupLinkState::Checking => {
            view! { <SignedOutLayout title="Setup"><Skeleton lines=3/></SignedOutLayout> }
                .into_any()
        }
        SetupLinkState::Failed(failure) if failure.has_unknown_outcome() => view! {
            <SignedOutLayout title="Setup">
                <p class="auth-lead" role="alert">{sentence(&failure.message)}" To try again, reload this page."</p>
            </SignedOutLayout>
        }
        .into_any(),
        SetupLinkState::Failed(failure) => view! {
            <SignedOutLayout title="Invalid setup link">
                <p class="auth-lead" role="alert">{sentence(&failure.message)}</p>
                <p class="auth-lead">"To generate a new link, run this on a member's host:"</p>
                <CommandLine text="kvorum admin login-link"/>
                <p class="auth-alternative"><a class="button" href="/">"Go to console"</a></p>
            </SignedOutLayout>
        }
        .into_any(),
        SetupLinkState::Valid(link) if link.first_run => view! {
            <SignedOutLayout title="Create the administrator"><SetupForm code link/></SignedOutLayout>
        }
        .into_any(),
        SetupLinkState::Valid(link) => view! {
            <SignedOutLayout title=if link.is_declared { "Sign in" } else { "Set password" }><SetupForm code link/></SignedOutLayout>
        }
        .into_any(),
    }
    }
}

#[component]
fn SetupForm(code: StoredValue<String>, link: SetupLinkCheckResponse) -> impl IntoView {
    let auth = use_auth();
    let user = RwSignal::new(link.user.clone());
    let password = RwSignal::new(String::new());
    let confirmation = RwSignal::new(String::new());
    let cluster_name = RwSignal::new(String::new());
    let busy = RwSignal::new(false);
    let failure = RwSignal::new(None);
    let navigate = StoredValue::new_local(use_navigate());

    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        if busy.get_untracked() {
            return;
        }
        if password.get_untracked() != confirmation.get_untracked() {
            failure.set(Some(password_mismatch()));
            return;
        }
        if let Some(message) = cluster_name_error(cluster_name.get_untracked().trim()) {
            failure.set(Some(ApiError {
                code: None,
                message,
                request_id: None,
            }));
            return;
        }

        busy.set(true);
        failure.set(None);
        let secret = password.get_untracked();
        let name = cluster_name.get_untracked();
        spawn_local(async move {
            let result = api::complete_setup(&code.get_value(), &secret).await;
            busy.set(false);
            match result {
                Ok(state) => {
                    store_code(String::new());
                    let next = name_cluster(name.trim()).await;
                    auth.set_status(AuthStatus::Known(state));
                    navigate.with_value(|navigate| navigate(next, Default::default()));
                }
                Err(error) => failure.set(Some(error)),
            }
        });
    };

    let lead = if link.first_run {
        "The administrator is named root, and has full access in the console and with etcdctl."
    } else if link.is_declared {
        "The session ends when this user is removed from the configuration file."
    } else {
        "Setting a new password signs the user out of all sessions."
    };
    view! {
        <p class="auth-lead">{lead}</p>
        <form class="form" on:submit=submit>
            <Field id="user" label="User" value=user autocomplete="username" readonly=true/>
            {(!link.is_declared).then(|| view! { <NewPassword password confirmation focus=true/> })}
            {link.first_run.then(|| view! {
                <Field id="cluster-name" label="Cluster name" value=cluster_name autocomplete="off" optional=true hint="Shown in the console and in alerts, such as store-17."/>
            })}
            <FormError failure/>
            <SubmitButton label=if link.is_declared { "Sign in" } else { "Save and sign in" } busy/>
        </form>
    }
}

/// Saves the cluster's name, and returns the page to continue on: the settings, if the name was rejected.
async fn name_cluster(name: &str) -> &'static str {
    let changes = SettingChanges::default().set(CLUSTER_NAME, name);
    if name.is_empty() || api::update_cluster_config(changes).await.is_ok() {
        "/"
    } else {
        "/settings?edit=cluster-name"
    }
}

/// Inputs for a new password and its confirmation.
#[component]
pub(crate) fn NewPassword(
    password: RwSignal<String>,
    confirmation: RwSignal<String>,
    #[prop(optional)] focus: bool,
) -> impl IntoView {
    view! {
        <Field
            id="new-password"
            label="New password"
            kind="password"
            value=password
            autocomplete="new-password"
            hint="At least 12 characters."
            focus
        />
        <Field
            id="confirm-password"
            label="Confirm password"
            kind="password"
            value=confirmation
            autocomplete="new-password"
        />
    }
}

pub(crate) fn password_mismatch() -> ApiError {
    ApiError {
        code: None,
        message: "Passwords do not match.".into(),
        request_id: None,
    }
}
