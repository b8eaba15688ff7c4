//! Guide for replacing a failed member. In a declared cluster, an empty host does that by itself; elsewhere, the member is removed
//! and a new one is added.

use kvorum_admin_api::members::describe_replacement;
use kvorum_admin_api::{MemberAction, MemberId};
use kvorum_ui_logic::pages::members::actions::confirm_action;
use leptos::prelude::*;

use super::actions::send_action;
use super::find_member;
use super::join::JoinSteps;
use crate::components::ConfirmContext;
use crate::live_context::use_live;

#[component]
pub(super) fn ReplaceSteps(id: MemberId, confirm: ConfirmContext) -> impl IntoView {
    let context = use_live();
    let is_declared = context.select(|overview| overview.identity.is_declared);
    if is_declared.get_untracked() {
        return view! { <DeclaredSteps id/> }.into_any();
    }

    let is_member = Memo::new(move |_| context.live.with(|live| find_member(live, id).is_some()));
    let is_arbiter = context
        .live
        .with_untracked(|live| find_member(live, id).is_some_and(|member| member.is_arbiter));

    // The current step is derived from the membership, so it survives a reload.
    let state = move |step| match (step, is_member.get()) {
        (1, false) => "done",
        (1, true) | (2, false) => "now",
        _ => "later",
    };

    view! {
        <ol class="steps">
            <li data-state=move || state(1)>"Remove failed member"</li>
            <li data-state=move || state(2)>"Add replacement"</li>
        </ol>
        {move || if is_member.get() {
            view! { <Removal id confirm/> }.into_any()
        } else {
            view! { <JoinSteps is_arbiter/> }.into_any()
        }}
    }
    .into_any()
}

/// Steps for a host of a declared cluster, none of which is done in the console.
#[component]
fn DeclaredSteps(id: MemberId) -> impl IntoView {
    let context = use_live();
    let name = context
        .live
        .with_untracked(|live| find_member(live, id).map(|member| member.name.clone()));
    let is_replaced = move || context.live.with(|live| find_member(live, id).is_none());

    view! {
        <p>
            "This cluster is declared in kvorum.toml, so the replacement is automatic. "<b>"Do not remove the member:"</b>
            " a host with the name of a removed member cannot join until you admit it."
        </p>
        <ol class="guide-steps">
            <li>"Install kvorum on an empty host, with the same configuration file and bootstrap secret as the others."</li>
            <li>"Give it the host name and address of "<b>{name.unwrap_or_else(|| "the lost host".to_owned())}</b>", and start it."</li>
            <li>"It takes the place of the lost member as long as a majority is online."</li>
        </ol>
        <Show when=is_replaced><p class="form-success" role="status">"The old member has left the cluster."</p></Show>
    }
}

/// First step: explains the effect on the quorum and removes the member.
#[component]
fn Removal(id: MemberId, confirm: ConfirmContext) -> impl IntoView {
    let context = use_live();

    // Effect on the quorum, the reason why removal is blocked, and whether the member is online again.
    let plan = Memo::new(move |_| {
        context.live.with(|live| {
            let member = find_member(live, id)?;
            let overview = live.overview.as_ref()?;
            Some((
                describe_replacement(&overview.members, member),
                MemberAction::Remove.console_blocker(overview, member),
                member.unreachable_since_unix_ms.is_none(),
            ))
        })
    });
    let effect = move || plan.with(|plan| plan.as_ref().map(|plan| plan.0.clone()));

    let blocker = move || plan.with(|plan| plan.as_ref().and_then(|plan| plan.1.clone()));
    let is_online = move || plan.with(|plan| plan.as_ref().is_some_and(|plan| plan.2));
    let on_click = move |_| {
        let confirmation = context.live.with_untracked(|live| {
            confirm_action(
                live.overview.as_ref()?,
                id,
                MemberAction::Remove,
                send_action,
            )
        });
        if let Some(confirmation) = confirmation {
            confirm.open(confirmation);
        }
    };

    view! {
        <p>{effect}</p>
        <Show when=is_online>
            <p class="inline-notice" role="status">"This member is online and does not need to be replaced."</p>
        </Show>
        <p class="muted small">{blocker}</p>
        <div class="actions">
            <button disabled=move || blocker().is_some() on:click=on_click>
                "Remove failed member"
            </button>
        </div>
    }
    .into_any()
}
