//! Setup page, opened by a one-time link. Sets the password of root or another user, or signs in a declared user.

use std::cell::RefCell;
use std::sync::Arc;

use kvorum_admin_api::SetupLinkCheckResponse;
use kvorum_admin_api::settings::SettingChanges;
use kvorum_settings::CLUSTER_NAME;
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::auth::AuthStatus;
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::pages::setup::{cluster_name_error, parse_code};
use leptos::ev::{self, SubmitEvent};
use leptos::prelude::*;
use leptos_router::hooks::use_navigate;

use crate::api;
use crate::auth::use_auth;
use crate::components::{CommandLine, Field, FormError, Skeleton, SubmitButton};
use crate::loader::{LoadStatus, use_loader};
use crate::shell::SignedOutLayout;
use crate::submit::use_submit;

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

#[component]
pub(crate) fn SetupPage() -> impl IntoView {
    let code = RwSignal::new(take_code());
    // The browser does not load the page again for a new link, which differs only in its fragment.
    let listener = window_event_listener(ev::hashchange, move |_| code.set(take_code()));
    on_cleanup(move || listener.remove());

    let link = use_loader(
        move || code.get(),
        |code| async move { api::check_setup_link(&code).await },
    );
    let LoadStatus {
        failure,
        is_outdated,
        ..
    } = link.status;

    move || {
        match (link.current(), failure.get().filter(|_| !is_outdated.get())) {
        (None, None) => {
            view! { <SignedOutLayout title="Setup"><Skeleton lines=3/></SignedOutLayout> }
                .into_any()
        }
        (_, Some(failure)) if failure.has_unknown_outcome() => view! {
            <SignedOutLayout title="Setup">
                <p class="auth-lead" role="alert">{sentence(&failure.message)}" To try again, reload this page."</p>
            </SignedOutLayout>
        }
        .into_any(),
        (_, Some(failure)) => view! {
            <SignedOutLayout title="Invalid setup link">
                <p class="auth-lead" role="alert">{sentence(&failure.message)}</p>
                <p class="auth-lead">"To generate a new link, run this on a member's host:"</p>
                <CommandLine text="kvorum admin login-link"/>
                <p class="auth-alternative"><a class="button" href="/">"Go to console"</a></p>
            </SignedOutLayout>
        }
        .into_any(),
        (Some(link), _) if link.first_run => view! {
            <SignedOutLayout title="Create the administrator"><SetupForm code link/></SignedOutLayout>
        }
        .into_any(),
        (Some(link), _) => view! {
            <SignedOutLayout title=if link.is_declared { "Sign in" } else { "Set password" }><SetupForm code link/></SignedOutLayout>
        }
        .into_any(), }
    }
}

#[component]
fn SetupForm(code: RwSignal<String>, link: Arc<SetupLinkCheckResponse>) -> impl IntoView {
    let auth = use_auth();
    let user = RwSignal::new(link.user.clone());
    let password = RwSignal::new(String::new());
    let confirmation = RwSignal::new(String::new());
    let cluster_name = RwSignal::new(String::new());
    let request = use_submit();
    let navigate = StoredValue::new_local(use_navigate());

    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let [code, secret, repeated, name] =
            [code, password, confirmation, cluster_name].map(|text| text.get_untracked());
        let navigate = navigate.get_value();
        request.send(async move {
            if secret != repeated {
                return Err(password_mismatch());
            }
            if let Some(message) = cluster_name_error(name.trim()) {
                return Err(ApiError::invalid_input(&message));
            }

            let state = api::complete_setup(&code, &secret).await?;
            store_code(String::new());
            let next = name_cluster(name.trim()).await;
            auth.set_status(AuthStatus::Known(state));
            navigate(next, Default::default());
            Ok(())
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
            <FormError failure=request.failure/>
            <SubmitButton label=if link.is_declared { "Sign in" } else { "Save and sign in" } busy=request.is_busy/>
        </form>
    }
}

/// Saves the cluster's name, and returns the page to continue on: the settings, if the name was rejected.
async fn name_cluster(name: &str) -> &'static str {
    let changes = SettingChanges::default().set(CLUSTER_NAME, name);
    if name.is_empty() || api::configure(changes).await.is_ok() {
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
    ApiError::invalid_input("Passwords do not match.")
}
