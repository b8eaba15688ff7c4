//! Login page.

use kvorum_admin_api::SessionState;
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::auth::AuthStatus;
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::pages::setup::parse_code;
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos_router::hooks::use_navigate;

use crate::api;
use crate::auth::{AuthContext, use_auth};
use crate::components::{CommandLine, Field, FormError, Skeleton, SubmitButton};
use crate::pages::setup;
use crate::shell::SignedOutLayout;
use crate::submit::use_submit;

/// Command that creates a setup link when run on a member's host.
const LOGIN_LINK: &str = "kvorum admin login-link";

#[component]
pub(crate) fn LoginPage() -> impl IntoView {
    let auth = use_auth();
    let state = Memo::new(move |_| match auth.status.get() {
        AuthStatus::Known(SessionState::SignedOut {
            first_run,
            certificate,
            ..
        }) => LoginView::Login {
            first_run,
            certificate,
        },
        AuthStatus::Failed(failure) => LoginView::Failed(failure),
        _ => LoginView::Loading,
    });
    move || match state.get() {
        LoginView::Loading => {
            view! { <SignedOutLayout title="Console"><Skeleton lines=3/></SignedOutLayout> }
                .into_any()
        }
        LoginView::Failed(failure) => view! {
            <SignedOutLayout title="Connection failed">
                <p class="auth-lead">{sentence(&failure.message)}</p>
                <button class="primary" on:click=move |_| auth.refresh()>"Retry"</button>
            </SignedOutLayout>
        }
        .into_any(),
        LoginView::Login {
            first_run: true,
            certificate,
        } => view! {
            <SignedOutLayout title="Welcome to kvorum"><FirstRun certificate/></SignedOutLayout>
        }
        .into_any(),
        LoginView::Login { certificate, .. } => view! {
            <SignedOutLayout title="Sign in"><SignIn certificate/></SignedOutLayout>
        }
        .into_any(),
    }
}

#[derive(Clone, Debug, PartialEq)]
enum LoginView {
    Loading,
    Failed(ApiError),
    Login {
        first_run: bool,
        certificate: Option<String>,
    },
}

#[component]
fn SignIn(certificate: Option<String>) -> impl IntoView {
    let auth = use_auth();
    let user = RwSignal::new(String::new());
    let password = RwSignal::new(String::new());
    let request = use_submit();
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let (name, secret) = (user.get_untracked(), password.get_untracked());
        request.send(async move {
            let result = api::sign_in(name.trim(), &secret).await;
            password.try_set(String::new());
            auth.set_status(AuthStatus::Known(result?));
            Ok(())
        });
    };

    // A declared user has no password, and gets in only with a link.
    let wants_link =
        RwSignal::new(certificate.is_none() && AuthContext::last_user_lacks_password());
    let by_link = move || {
        view! {
            <p class="auth-lead">"To get a new sign-in link, run this command with your key:"</p>
            <CommandLine text=LOGIN_LINK/>
            <p class="auth-alternative"><button on:click=move |_| wants_link.set(false)>"Sign in with a password"</button></p>
        }
    };

    let notice = move || {
        auth.expired.get().then(|| {
            view! { <p class="callout" role="status">"Your session has ended. Sign in to continue."</p> }
        })
    };
    let is_idle = auth.is_idle();
    view! {
        {notice}
        <Show when=move || !wants_link.get() fallback=by_link>
            <form class="form" on:submit=submit>
                <Field id="user" label="User" value=user autocomplete="username" focus=true/>
                <Field id="password" label="Password" kind="password" value=password autocomplete="current-password"/>
                <FormError failure=request.failure/>
                <SubmitButton label="Sign in" busy=request.is_busy/>
            </form>
        </Show>
        <CertificateSignIn certificate/>
        <Show when=move || is_idle.get()>
            <p class="auth-alternative">
                <a class="button" href="/" on:click=move |_| auth.wants_sign_in.set(false)>"Back to Overview"</a>
            </p>
        </Show>
        <details class="auth-help" hidden=wants_link>
            <summary>"Forgot password?"</summary>
            <p>"Run this command on a member's host to get a password reset link, or with your own key if kvorum.toml lists it:"</p>
            <CommandLine text=LOGIN_LINK/>
        </details>
    }
}

/// Sign-in button for browsers that presented a client certificate.
#[component]
fn CertificateSignIn(certificate: Option<String>) -> impl IntoView {
    let auth = use_auth();
    let request = use_submit();
    let sign_in = move || {
        request.send(async move {
            auth.set_status(AuthStatus::Known(api::sign_in_by_certificate().await?));
            Ok(())
        });
    };

    // Sign in automatically with a client certificate, except after a sign-out or session expiry.
    if certificate.is_some() && auth.is_fresh() {
        sign_in();
    }

    certificate.map(|name| {
        view! {
            <div class="auth-alternative">
                <button on:click=move |_| sign_in()>"Sign in as " <b>{name}</b> " with certificate"</button>
                <FormError failure=request.failure/>
            </div>
        }
    })
}

#[component]
fn FirstRun(certificate: Option<String>) -> impl IntoView {
    let link = RwSignal::new(String::new());
    let navigate = use_navigate();
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let code = parse_code(&link.get_untracked());
        setup::store_code(code);
        navigate("/setup", Default::default());
    };

    view! {
        <p class="auth-lead">
            "No administrator exists yet. To set the root password, run this command on a member's host, and open "
            "the link that it prints. The link is single-use and expires after 15 minutes."
        </p>
        <CommandLine text=LOGIN_LINK/>
        <form class="form" on:submit=submit>
            <Field id="link" label="Setup link or code" value=link autocomplete="off" focus=true/>
            <SubmitButton label="Continue"/>
        </form>
        <CertificateSignIn certificate/>
    }
}
