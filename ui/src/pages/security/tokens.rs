//! Join tokens.

use kvorum_console_api::{
    CreateJoinTokenRequest, CreateJoinTokenResponse, JoinTokenRole, JoinTokenSummary, TokenState,
};
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::certificates::ExpiryTime;
use super::confirm::ConfirmAction;
use crate::api;
use crate::components::{CommandLine, ConfirmContext, FormError, SubmitButton};

#[component]
pub(super) fn Tokens(
    tokens: Vec<JoinTokenSummary>,
    may_change: bool,
    asking: ConfirmContext,
    again: RwSignal<u32>,
) -> impl IntoView {
    let open: Vec<JoinTokenSummary> = tokens
        .into_iter()
        .filter(|token| token.state == TokenState::Open)
        .collect();
    let list = if open.is_empty() {
        view! { <p class="quiet">"No token is open: nobody can join now."</p> }.into_any()
    } else {
        view! { <Table tokens=open may_change asking/> }.into_any()
    };

    view! {
        <section class="card">
            <h2>"Open join tokens"</h2>
            {list}
            {may_change.then(|| view! { <Create again/> })}
        </section>
    }
}

#[component]
fn Table(tokens: Vec<JoinTokenSummary>, may_change: bool, asking: ConfirmContext) -> impl IntoView {
    let row = move |token: JoinTokenSummary| {
        let label = format!("Take back the token {}", token.id);
        let id = token.id.clone();
        let revoke = move |_| asking.ask(ConfirmAction::RevokeToken(id.clone()));
        let button = may_change
            .then(|| view! { <button aria-label=label on:click=revoke>"Take back"</button> });
        let role = match token.role {
            JoinTokenRole::Voter => "voter",
            JoinTokenRole::Learner => "learner",
            JoinTokenRole::Client => "client",
            JoinTokenRole::Rejoin => "member that is back",
            JoinTokenRole::Admin => "administrator",
        };

        let name = match token.name.as_str() {
            "" => "any".to_owned(),
            name => name.to_owned(),
        };

        view! {
            <tr>
                <th scope="row"><code>{token.id}</code></th>
                <td>{role} <span class="quiet small">" " {name}</span></td>
                <td><ExpiryTime unix_s=token.expires_unix_s/></td>
                <td class="number">{button}</td>
            </tr>
        }
    };
    view! {
        <div class="scroll" tabindex="0" role="region" aria-label="Open join tokens">
            <table class="table stacked">
                <thead>
                    <tr>
                        <th scope="col">"Token"</th>
                        <th scope="col">"For"</th>
                        <th scope="col">"Ends"</th>
                        <th scope="col"><span class="unseen">"Take back"</span></th>
                    </tr>
                </thead>
                <tbody>{tokens.into_iter().map(row).collect_view()}</tbody>
            </table>
        </div>
    }
}

/// Token roles offered here, with their labels.
const ROLES: [(JoinTokenRole, &str); 4] = [
    (JoinTokenRole::Voter, "A member that votes"),
    (
        JoinTokenRole::Learner,
        "A member that learns and never votes",
    ),
    (JoinTokenRole::Client, "A client"),
    (JoinTokenRole::Admin, "An administrator"),
];

#[component]
fn Create(again: RwSignal<u32>) -> impl IntoView {
    let name = RwSignal::new(String::new());
    let role = RwSignal::new(JoinTokenRole::Voter);
    let busy = RwSignal::new(false);
    let failure = RwSignal::new(None);
    let made = made();
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        if busy.get_untracked() {
            return;
        }

        busy.set(true);
        failure.set(None);
        let wish = CreateJoinTokenRequest {
            role: role.get_untracked(),
            name: name.get_untracked().trim().to_owned(),
            life_s: 0,
        };
        spawn_local(async move {
            let answer = api::create_token(&wish).await;
            let _ = busy.try_set(false);
            match answer {
                Ok(token) => {
                    made.set(Some((wish.role, token)));
                    again.update(|again| *again += 1);
                }
                Err(refused) => {
                    let _ = failure.try_set(Some(refused));
                }
            }
        });
    };

    let label = Signal::derive(move || match role.get() {
        JoinTokenRole::Admin => "Make a token for ten minutes",
        _ => "Make a token for half an hour",
    });

    view! {
        <Made/>
        <details class="more">
            <summary>"Let somebody in"</summary>
            <form class="form" on:submit=submit>
                <Roles role/>
                <Name name role/>
                <FormError failure/>
                <SubmitButton label busy/>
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
            <legend>"Who is to come in"</legend>
            {ROLES.into_iter().map(option).collect_view()}
        </fieldset>
    }
}

#[component]
fn Name(name: RwSignal<String>, role: RwSignal<JoinTokenRole>) -> impl IntoView {
    let is_user = move || role.get().is_user_role();
    let label = move || {
        if is_user() {
            "Name of the user"
        } else {
            "Name of the member"
        }
    };

    let hint = move || match role.get() {
        JoinTokenRole::Client => {
            "Its certificate says this name; with authentication on, it is this user."
        }
        JoinTokenRole::Admin => {
            "Whoever uses it may make tokens, revoke certificates and change the root."
        }
        _ => "Leave it empty for any name.",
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
            <p class="quiet small" id="token-name-hint">{hint}</p>
        </div>
    }
}

/// Returns the last created token, which only this page stores.
fn made() -> RwSignal<Option<(JoinTokenRole, CreateJoinTokenResponse)>> {
    expect_context::<CreatedToken>().0
}

/// Last created token, shared by the page so that reloading the list does not remove it.
#[derive(Clone, Copy)]
pub(super) struct CreatedToken(
    pub(super) RwSignal<Option<(JoinTokenRole, CreateJoinTokenResponse)>>,
);

#[component]
fn Made() -> impl IntoView {
    let token = made();
    move || {
        token.get().map(|(role, made)| {
            let command = format!("{} {}", role.join_command(), made.token.0);
            let text = if role.is_user_role() {
"Run this on the user's machine: key and certificate are written where it is run. It is shown once \
                     and works once."
} else {
"Run this on the machine that is to join. It is shown once and works once."
};

            view! {
                <div class="made" role="status">
                    <p>{text}</p>
                    <CommandLine text=command/>
                    <button on:click=move |_| token.set(None)>"Done"</button>
                </div>
            }
        })
    }
}
