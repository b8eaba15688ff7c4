//! Join tokens.

use kvorum_console_api::{
    CreateJoinTokenRequest, CreateJoinTokenResponse, JoinTokenRole, JoinTokenSummary, TokenState,
};
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::certificates::ExpiryTime;
use super::confirm::CaAction;
use crate::api;
use crate::components::{CommandLine, ConfirmContext, FormError, SubmitButton};

#[component]
pub(super) fn Tokens(
    tokens: Vec<JoinTokenSummary>,
    can_modify: bool,
    confirm: ConfirmContext,
    refresh: RwSignal<u32>,
) -> impl IntoView {
    let active: Vec<JoinTokenSummary> = tokens
        .into_iter()
        .filter(|token| token.state == TokenState::Open)
        .collect();
    let list = if active.is_empty() {
        view! { <p class="muted">"No active tokens."</p> }.into_any()
    } else {
        view! { <Table tokens=active can_modify confirm/> }.into_any()
    };

    view! {
        <section class="card">
            <h2>"Join tokens"</h2>
            {list}
            {can_modify.then(|| view! { <CreateForm refresh/> })}
        </section>
    }
}

#[component]
fn Table(
    tokens: Vec<JoinTokenSummary>,
    can_modify: bool,
    confirm: ConfirmContext,
) -> impl IntoView {
    let row = move |token: JoinTokenSummary| {
        let label = format!("Revoke token {}", token.id);
        let id = token.id.clone();
        let revoke = move |_| confirm.open(CaAction::RevokeToken(id.clone()));
        let button = can_modify
            .then(|| view! { <button aria-label=label on:click=revoke>"Revoke"</button> });
        let role = match token.role {
            JoinTokenRole::Voter => "voter",
            JoinTokenRole::Learner => "learner",
            JoinTokenRole::Arbiter => "arbiter",
            JoinTokenRole::Client => "client",
            JoinTokenRole::Rejoin => "rejoin",
            JoinTokenRole::Admin => "administrator",
        };

        let name = match token.name.as_str() {
            "" => "any".to_owned(),
            name => name.to_owned(),
        };

        view! {
            <tr>
                <th scope="row"><code>{token.id}</code></th>
                <td>{role} <span class="muted small">" " {name}</span></td>
                <td><ExpiryTime unix_s=token.expires_unix_s/></td>
                <td class="number">{button}</td>
            </tr>
        }
    };
    view! {
        <div class="scroll" tabindex="0" role="region" aria-label="Join tokens">
            <table class="table stacked">
                <thead>
                    <tr>
                        <th scope="col">"Token"</th>
                        <th scope="col">"Type"</th>
                        <th scope="col">"Expires"</th>
                        <th scope="col"><span class="sr-only">"Actions"</span></th>
                    </tr>
                </thead>
                <tbody>{tokens.into_iter().map(row).collect_view()}</tbody>
            </table>
        </div>
    }
}

/// Token types offered in the form, with their labels.
const ROLES: [(JoinTokenRole, &str); 5] = [
    (JoinTokenRole::Voter, "Voter"),
    (JoinTokenRole::Learner, "Learner"),
    (JoinTokenRole::Arbiter, "Arbiter"),
    (JoinTokenRole::Client, "Client"),
    (JoinTokenRole::Admin, "Administrator"),
];

#[component]
fn CreateForm(refresh: RwSignal<u32>) -> impl IntoView {
    let name = RwSignal::new(String::new());
    let role = RwSignal::new(JoinTokenRole::Voter);
    let busy = RwSignal::new(false);
    let failure = RwSignal::new(None);
    let created = use_created_token();
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        if busy.get_untracked() {
            return;
        }

        busy.set(true);
        failure.set(None);
        let request = CreateJoinTokenRequest {
            role: role.get_untracked(),
            name: name.get_untracked().trim().to_owned(),
            ttl_s: 0,
        };
        spawn_local(async move {
            let result = api::create_token(&request).await;
            let _ = busy.try_set(false);
            match result {
                Ok(token) => {
                    created.set(Some((request.role, token)));
                    refresh.update(|count| *count += 1);
                }
                Err(error) => {
                    let _ = failure.try_set(Some(error));
                }
            }
        });
    };

    let lifetime = move || match role.get() {
        JoinTokenRole::Admin => "The token expires after 10 minutes.",
        _ => "The token expires after 30 minutes.",
    };

    view! {
        <CreatedTokenNotice/>
        <details class="more">
            <summary>"Create token"</summary>
            <form class="form" on:submit=submit>
                <Roles role/>
                <Name name role/>
                <p class="muted small">{lifetime}</p>
                <FormError failure/>
                <SubmitButton label="Create" busy/>
            </form>
        </details>
    }
}

#[component]
fn Roles(role: RwSignal<JoinTokenRole>) -> impl IntoView {
    let option = move |(value, label): (JoinTokenRole, &'static str)| {
        view! {
            <label class="option">
                <input
                    type="radio"
                    name="token-role"
                    prop:checked=move || role.get() == value
                    on:change=move |_| role.set(value)
                />
                {label}
            </label>
        }
    };
    view! {
        <fieldset>
            <legend>"Token type"</legend>
            {ROLES.into_iter().map(option).collect_view()}
        </fieldset>
    }
}

#[component]
fn Name(name: RwSignal<String>, role: RwSignal<JoinTokenRole>) -> impl IntoView {
    let is_user = move || role.get().is_user_role();
    let label = move || {
        if is_user() { "Username" } else { "Member name" }
    };

    let hint = move || match role.get() {
        JoinTokenRole::Client => {
            "Subject of the certificate. With authentication enabled, the client acts as this user."
        }
        JoinTokenRole::Admin => {
            "Administrators can create tokens, revoke certificates and rotate the root CA."
        }
        _ => "Leave empty to allow any name.",
    };

    view! {
        <div class="field">
            <label for="token-name">{label}</label>
            <input
                id="token-name"
                autocomplete="off"
                autocapitalize="none"
                spellcheck="false"
                aria-describedby="token-name-hint"
                required=is_user
                prop:value=name
                on:input=move |event| name.set(event_target_value(&event))
            />
            <p class="muted small" id="token-name-hint">{hint}</p>
        </div>
    }
}

/// Returns the most recently created token. Its secret exists only in this page's memory.
fn use_created_token() -> RwSignal<Option<(JoinTokenRole, CreateJoinTokenResponse)>> {
    expect_context::<CreatedToken>().0
}

/// Most recently created token. It is a page-level context so that it survives a reload of the token list.
#[derive(Clone, Copy)]
pub(super) struct CreatedToken(
    pub(super) RwSignal<Option<(JoinTokenRole, CreateJoinTokenResponse)>>,
);

#[component]
fn CreatedTokenNotice() -> impl IntoView {
    let token = use_created_token();
    move || {
        token.get().map(|(role, created)| {
            let command = format!("{} {}", role.join_command(), created.token.0);
            let text = if role.is_user_role() {
                "Run this on the user's host; it writes the key and certificate to the current directory. The token \
                 is single-use and will not be shown again."
            } else {
                "Run this on the joining host. The token is single-use and will not be shown again."
            };

            view! {
                <div class="created" role="status">
                    <p>{text}</p>
                    <CommandLine text=command/>
                    <button on:click=move |_| token.set(None)>"Done"</button>
                </div>
            }
        })
    }
}
