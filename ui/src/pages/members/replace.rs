//! Guide for a member whose machine is lost: remove it, then let a new machine join.

use kvorum_console_api::MemberAction;
use kvorum_console_api::members::describe_replacement;
use leptos::prelude::*;

use super::actions::question;
use super::card::find;
use super::join::JoinSteps;
use crate::auth::use_auth;
use crate::components::ConfirmContext;
use crate::live_context::use_live;

#[component]
pub(super) fn ReplaceSteps(id: String, asking: ConfirmContext) -> impl IntoView {
    let now = use_live();
    let of = id.clone();
    let is_member = Memo::new(move |_| now.live.with(|live| find(live, &of).is_some()));

    // The cluster says how far the replacement has come, so that a reload changes nothing.
    let state = move |step| match (step, is_member.get()) {
        (1, false) => "done",
        (1, true) | (2, false) => "now",
        _ => "later",
    };

    view! {
        <ol class="steps">
            <li data-state=move || state(1)>"Remove the lost member"</li>
            <li data-state=move || state(2)>"Let a new machine join"</li>
        </ol>
        {move || match is_member.get() {
            true => view! { <Removal id=id.clone() asking/> }.into_any(),
            false => view! { <JoinSteps/> }.into_any(),
        }}
    }
    .into_any()
}

/// First step: what the replacement does to the quorum, and the removal.
#[component]
fn Removal(id: String, asking: ConfirmContext) -> impl IntoView {
    let now = use_live();
    let is_root = use_auth().is_root();
    let id = StoredValue::new(id);

    // The effect, the reason why it is impossible now, and whether the member is back.
    let plan = Memo::new(move |_| {
        now.live.with(|live| {
            let member = id.with_value(|id| find(live, id))?;
            let overview = live.overview.as_ref()?;
            Some((
                describe_replacement(&overview.members, member),
                MemberAction::Remove.find_obstacle(overview, member),
                member.silent_since_unix_ms.is_none(),
            ))
        })
    });
    let effect = move || plan.with(|plan| plan.as_ref().map(|plan| plan.0.clone()));

    let obstacle = move || plan.with(|plan| plan.as_ref().and_then(|plan| plan.1.clone()));
    let is_back = move || plan.with(|plan| plan.as_ref().is_some_and(|plan| plan.2));
    let ask = move |_| {
        let question = now.live.with_untracked(|live| {
            id.with_value(|id| question(live.overview.as_ref()?, id, MemberAction::Remove))
        });
        if let Some(question) = question {
            asking.ask(question);
        }
    };

    view! {
        <p>{effect}</p>
        <Show when=is_back><p class="remark" role="status">"This member answers: it need not be replaced."</p></Show>
        <p class="quiet small">{obstacle}</p>
        <div class="actions">
            <button disabled=move || !is_root.get() || obstacle().is_some() on:click=ask>
                "Remove the lost member"
            </button>
        </div>
    }
    .into_any()
}
