//! Member actions: their buttons, and the reasons why they are disabled.

use kvorum_admin_api::health::{may_need_replacement, member_label};
use kvorum_admin_api::upgrade::RestartMemberRequest;
use kvorum_admin_api::{MemberAction, MemberId, MemberRole, endpoints};
use kvorum_settings::{BACKUP_MEMBER, BACKUP_TARGET};
use kvorum_ui_logic::components::dialogs::confirm::ChangeFuture;
use kvorum_ui_logic::pages::members::Guide;
use kvorum_ui_logic::pages::members::actions::{confirm_action, confirm_restart, label};
use leptos::prelude::*;

use super::find_member;
use crate::api;
use crate::components::{ConfirmContext, Menu};
use crate::live_context::use_live;
use crate::submit::use_submit;

/// Returns the actions that apply to a member with this role.
const fn available_actions(role: MemberRole, is_arbiter: bool) -> &'static [MemberAction] {
    match role {
        MemberRole::Follower if is_arbiter => &[MemberAction::Remove],
        MemberRole::Leader => &[MemberAction::Remove],
        MemberRole::Follower => &[MemberAction::TransferLeadership, MemberAction::Remove],
        MemberRole::Learner => &[MemberAction::Promote, MemberAction::Remove],
    }
}

/// Action buttons, followed by the reason for each disabled one.
#[component]
pub(super) fn Actions(id: MemberId, confirm: ConfirmContext) -> impl IntoView {
    let context = use_live();
    let member = Memo::new(move |_| {
        context.live.with(|live| {
            let member = find_member(live, id)?;
            let is_unreachable = may_need_replacement(live.overview.as_ref()?, member);
            let actions = available_actions(member.role, member.is_arbiter);
            Some((member_label(member), actions, is_unreachable))
        })
    });
    let name = move || member.with(|member| member.as_ref().map(|(name, ..)| name.clone()));

    // Memoized so that the buttons are not recreated, which would drop the focus.
    let actions = Memo::new(move |_| {
        member.with(|member| member.as_ref().map_or(&[][..], |(_, actions, _)| *actions))
    });
    let blocker = move |action: MemberAction| {
        context.live.with(|live| {
            let member = find_member(live, id)?;
            action.console_blocker(live.overview.as_ref()?, member)
        })
    };

    let is_other = Memo::new(move |_| {
        context
            .live
            .with(|live| find_member(live, id).is_some_and(|member| !member.is_self))
    });
    // A console can never remove its own member, so only the button's tooltip says that.
    let blockers = Memo::new(move |_| {
        let actions = actions
            .get()
            .iter()
            .copied()
            .filter(|action| is_other.get() || *action != MemberAction::Remove);
        let mut blockers: Vec<String> = actions.filter_map(blocker).collect();
        blockers.dedup();
        blockers
    });

    let button = move |action: MemberAction| {
        let reason = Memo::new(move |_| blocker(action));
        let request = use_submit();
        let on_click = move |_| {
            let confirmation = context.live.with_untracked(|live| {
                confirm_action(live.overview.as_ref()?, id, action, send_action)
            });
            let (Some(mut confirmation), Some(name)) = (confirmation, name()) else {
                return;
            };

            request.send(async move {
                if action == MemberAction::Remove && is_backup_member(&name).await {
                    confirmation.text += " This member takes the backups, so they stop until you choose another one.";
                }
                confirm.open(confirmation);
Ok(()) });
        };

        view! {
            <button
                class:destructive=action == MemberAction::Remove
                aria-label=move || name().map(|name| format!("{}: {name}", label(action)))
                disabled=move || reason.with(Option::is_some)
                title=reason
                on:click=on_click
            >
                {label(action)}
            </button>
        }
    };

    let is_unreachable =
        Memo::new(move |_| member.with(|member| matches!(member, Some((_, _, true)))));
    let replace = move || {
        is_unreachable.get().then(|| {
            let href = Guide::Replace(id).href();
            let label = name().map(|name| format!("Replace: {name}"));
            view! { <a class="button" href=href data-noscroll="" aria-label=label>"Replace"</a> }
        })
    };

    let lock_out = move || {
        is_other.get().then(|| {
            let href = Guide::LockOut(id).href();
            let label = name().map(|name| format!("Lock out: {name}"));
            view! { <a class="destructive" href=href data-noscroll="" aria-label=label title="For a stolen or breached host">"Lock out"</a> }
        })
    };

    view! {
        <div class="actions">
            <For each=move || actions.get().iter().copied().filter(|action| *action != MemberAction::Remove) key=|action| *action let:action>
                {button(action)}
            </For>
            {replace}
            <span class="spacer"></span>
            <Menu label=Signal::derive(move || format!("More actions: {}", name().unwrap_or_default()))>
                <Show when=move || !is_unreachable.get()><RestartButton id name=Signal::derive(name) confirm/></Show>
                {button(MemberAction::Remove)}
                {lock_out}
            </Menu>
        </div>
        {move || {
            let reasons = blockers.get().into_iter();
            reasons.map(|reason| view! { <p class="muted small">{reason}</p> }).collect_view()
        }}
    }
    .into_any()
}

#[component]
fn RestartButton(
    id: MemberId,
    name: Signal<Option<String>>,
    confirm: ConfirmContext,
) -> impl IntoView {
    let live = use_live().live;
    let open = move |_| {
        let confirmation =
            live.with_untracked(|live| confirm_restart(live.overview.as_ref()?, id, send_restart));
        if let Some(confirmation) = confirmation {
            confirm.open(confirmation);
        }
    };

    let label = move || name.get().map(|name| format!("Restart: {name}"));
    view! { <button aria-label=label on:click=open>"Restart"</button> }
}

fn send_restart(request: RestartMemberRequest) -> ChangeFuture {
    api::change(endpoints::RestartMember, request)
}

async fn is_backup_member(name: &str) -> bool {
    api::get(endpoints::GetBackupOverview)
        .await
        .is_ok_and(|backups| {
            let member = backups.setting(BACKUP_MEMBER);
            backups.setting(BACKUP_TARGET).is_some()
                && member.is_some_and(|member| member.value == name)
        })
}

/// Sends the request for a confirmed action.
pub(super) fn send_action((action, id): (MemberAction, MemberId)) -> ChangeFuture {
    Box::pin(async move { api::change_member(action, id).await.map(drop) })
}
