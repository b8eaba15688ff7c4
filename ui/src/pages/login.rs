//! Login page.

use kvorum_console_api::SessionState;
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos::task::spawn_local;
use leptos_router::hooks::use_navigate;

use crate::api::{self, ApiError};
use crate::auth::{AuthStatus, use_auth};
use crate::components::{CommandLine, Field, FormError, SignedOutLayout, Skeleton, SubmitButton};
use crate::pages::setup;

/// Command that creates a setup link on the member's machine.
const LOGIN_LINK: &str = "kvorum admin login-link";

#[component]
pub(crate) fn LoginPage() -> impl IntoView {
    let access = use_auth();
    let shown = Memo::new(move |_| match access.standing.get() {
        AuthStatus::Known(SessionState::SignedOut {
            first_run,
            certificate,
        }) => LoginView::Login {
            first_run,
            certificate,
        },
        AuthStatus::Failed(failure) => LoginView::Failed(failure),
        _ => LoginView::Nothing,
    });
    move || match shown.get() {
        LoginView::Nothing => {
            view! { <SignedOutLayout title="Console"><Skeleton lines=3/></SignedOutLayout> }
                .into_any()
        }
        LoginView::Failed(failure) => view! {
            <SignedOutLayout title="No answer">
                <p class="gate-lead">{crate::components::sentence(&failure.message)}</p>
                <button class="primary" on:click=move |_| access.refresh()>"Try again"</button>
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
    Nothing,
    Failed(ApiError),
    Login {
        first_run: bool,
        certificate: Option<String>,
    },
}

#[component]
fn SignIn(certificate: Option<String>) -> impl IntoView {
    let access = use_auth();
    let user = RwSignal::new(String::new());
    let password = RwSignal::new(String::new());
    let busy = RwSignal::new(false);
    let failure = RwSignal::new(None);
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        if busy.get_untracked() {
            return;
        }

        busy.set(true);
        failure.set(None);
        let name = user.get_untracked();
        let secret = password.get_untracked();
        spawn_local(async move {
            let answer = api::sign_in(name.trim(), &secret).await;
            busy.set(false);
            match answer {
                Ok(state) => access.take(AuthStatus::Known(state)),
                Err(refused) => {
                    password.set(String::new());
                    failure.set(Some(refused));
                }
            }
        });
    };

    let notice = move || {
        access.expired.get().then(|| {
            view! { <p class="gate-note" role="status">"Your session has ended. Sign in to go on where you were."</p> }
        })
    };
    view! {
        {notice}
        <form class="form" on:submit=submit>
            <Field id="user" label="User" value=user fills="username" focus=true/>
            <Field id="password" label="Password" kind="password" value=password fills="current-password"/>
            <FormError failure/>
            <SubmitButton label="Sign in" busy/>
        </form>
        <ByCertificate certificate/>
        <details class="gate-help">
            <summary>"Forgot the password?"</summary>
            <p>"On a member's machine, this prints a link that sets a new one:"</p>
            <CommandLine text=LOGIN_LINK/>
        </details>
    }
}

/// Sign-in button for clients that have presented a certificate.
#[component]
fn ByCertificate(certificate: Option<String>) -> impl IntoView {
    let access = use_auth();
    let failure = RwSignal::new(None);
    let go = move || {
        spawn_local(async move {
            match api::sign_in_by_certificate().await {
                Ok(state) => access.take(AuthStatus::Known(state)),
                Err(refused) => failure.set(Some(refused)),
            }
        });
    };

    // A client certificate signs in automatically, but not after a session has ended or the user has signed out.
    if certificate.is_some() && access.is_fresh() {
        go();
    }

    certificate.map(|name| {
        view! {
            <div class="gate-or">
                <button on:click=move |_| go()>"Continue as " <b>{name}</b> " by certificate"</button>
                <FormError failure/>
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
        let code = setup::code_of(&link.get_untracked());
        setup::keep(code);
        navigate("/setup", Default::default());
    };

    view! {
        <p class="gate-lead">
            "There is no administrator yet. The member has written a link to its log that sets the password of root; it "
            "works once, for 15 minutes. This prints another:"
        </p>
        <CommandLine text=LOGIN_LINK/>
        <form class="form" on:submit=submit>
            <Field id="link" label="Link or code" value=link fills="off" focus=true/>
            <SubmitButton label="Go on" busy=RwSignal::new(false)/>
        </form>
        <ByCertificate certificate/>
    }
}
