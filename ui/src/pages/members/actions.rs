//! Member actions: their buttons, the reasons why they are disabled, and their confirmations.

use kvorum_admin_api::health::member_label;
use kvorum_admin_api::{MemberAction, MemberId, MemberRole, Overview, endpoints};
use kvorum_settings::{BACKUP_MEMBER, BACKUP_TARGET};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::Guide;
use super::find_member;
use crate::api;
use crate::auth::use_auth;
use crate::components::{ConfirmContext, Confirmation, Menu};
use crate::live_context::use_live;
use crate::text::bytes::shell_word;

const FLEET_WARNING: &str =
    "To swap a host of this fleet, do not remove its member: an empty host replaces it by itself.";

/// Returns the actions that apply to a member with this role.
const fn available_actions(role: MemberRole, is_arbiter: bool) -> &'static [MemberAction] {
    match role {
        MemberRole::Follower if is_arbiter => &[MemberAction::Remove],
        MemberRole::Leader => &[MemberAction::Remove],
        MemberRole::Follower => &[MemberAction::TransferLeadership, MemberAction::Remove],
        MemberRole::Learner => &[MemberAction::Promote, MemberAction::Remove],
    }
}

const fn label(action: MemberAction) -> &'static str {
    match action {
        MemberAction::TransferLeadership => "Transfer leadership",
        MemberAction::Promote => "Promote",
        MemberAction::Remove => "Remove",
    }
}

/// Action buttons, followed by the reason for each disabled one.
#[component]
pub(super) fn Actions(id: MemberId, confirm: ConfirmContext) -> impl IntoView {
    let context = use_live();
    let can_modify = use_auth().is_root();
    let member = Memo::new(move |_| {
        context.live.with(|live| {
            let member = find_member(live, id)?;
            let is_unreachable = member.unreachable_since_unix_ms.is_some();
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

    let blockers = Memo::new(move |_| {
        let mut blockers: Vec<String> = actions.get().iter().copied().filter_map(blocker).collect();
        blockers.dedup();
        blockers
    });

    let button = move |action: MemberAction| {
        let is_blocked = Memo::new(move |_| blocker(action).is_some());
        let on_click = move |_| {
            let confirmation = context
                .live
                .with_untracked(|live| confirm_action(live.overview.as_ref()?, id, action));
            let (Some(mut confirmation), Some(name)) = (confirmation, name()) else {
                return;
            };

            spawn_local(async move {
                if action == MemberAction::Remove && is_backup_member(&name).await {
                    confirmation.text += " This member takes the backups, so they stop until you choose another one.";
                }
                confirm.open(confirmation);
            });
        };

        view! {
            <button
                class:destructive=action == MemberAction::Remove
                aria-label=move || name().map(|name| format!("{}: {name}", label(action)))
                disabled=move || !can_modify.get() || is_blocked.get()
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

    let is_other = Memo::new(move |_| {
        context
            .live
            .with(|live| find_member(live, id).is_some_and(|member| !member.is_self))
    });
    let lock_out = move || {
        (is_other.get() && can_modify.get()).then(|| {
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

async fn is_backup_member(name: &str) -> bool {
    api::get(endpoints::GetBackupOverview)
        .await
        .is_ok_and(|backups| {
            let member = backups.setting(BACKUP_MEMBER);
            backups.setting(BACKUP_TARGET).is_some()
                && member.is_some_and(|member| member.value == name)
        })
}

/// Builds the confirmation for an action, including its effect on the quorum. Returns `None` for an unknown member.
pub(super) fn confirm_action(
    overview: &Overview,
    id: MemberId,
    action: MemberAction,
) -> Option<Confirmation> {
    let mut members = overview.members.iter();
    let member = members.find(|member| member.id == id)?;
    let name = member_label(member);
    let effect = action.describe_effect(&overview.members, member);
    let (title, text, command) = match action {
        MemberAction::TransferLeadership => {
            let command = move_leader_command(overview, id);
            (format!("Transfer leadership to {name}?"), effect, command)
        }
        MemberAction::Promote => {
            let command = format!("kvorum member promote {id}");
            (format!("Promote {name}?"), effect, command)
        }
        MemberAction::Remove => {
            let text = format!(
                "{effect} The removed member shuts down and cannot rejoin. To reuse its host, delete its data \
                 directory and add it as a new member. Its disk keeps the key of the cluster CA: if the host was \
                 stolen, choose Lock out instead."
            );
            let text = if overview.identity.is_in_fleet {
                format!("{text} {FLEET_WARNING}")
            } else {
                text
            };
            let command = format!("kvorum member remove {id}");
            (format!("Remove {name}?"), text, command)
        }
    };

    let run = move || {
        let changed = api::change_member(action, id);
        async move { changed.await.map(drop) }
    };
    let confirmation = Confirmation::new(title, text, label(action), command, run);
    Some(match action {
        MemberAction::Remove => confirmation,
        MemberAction::TransferLeadership | MemberAction::Promote => confirmation.non_destructive(),
    })
}

/// Returns the `move-leader` command, which must be sent to the current leader.
fn move_leader_command(overview: &Overview, to: MemberId) -> String {
    let mut members = overview.members.iter();
    let leader = members.find(|member| member.role == MemberRole::Leader);
    let url = leader.and_then(|leader| leader.client_urls.first());
    let endpoint = url.map(|url| format!("--endpoints={} ", shell_word(url.as_bytes())));
    format!("etcdctl {}move-leader {to}", endpoint.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::MemberStatus;

    use super::*;

    #[test]
    fn confirmation_includes_quorum_and_command() {
        let member = |id: &str, role| MemberStatus {
            id: id.parse().expect("the ID is hexadecimal"),
            name: format!("m{id}"),
            role,
            client_urls: vec![format!("https://m{id}:2379")],
            ..MemberStatus::default()
        };

        let overview = Overview {
            members: vec![
                member("1", MemberRole::Leader),
                member("2", MemberRole::Follower),
                member("3", MemberRole::Follower),
            ],
            ..Overview::default()
        };
        let build = |id, action| confirm_action(&overview, MemberId(id), action);
        let remove = build(3, MemberAction::Remove).expect("member exists");
        assert_eq!(remove.title, "Remove m3?");
        assert!(remove.text.contains("2 voters remain"), "{}", remove.text);
        assert_eq!(remove.command, "kvorum member remove 3");

        let lead = build(2, MemberAction::TransferLeadership).expect("member exists");
        assert_eq!(
            lead.command,
            "etcdctl --endpoints=https://m1:2379 move-leader 2"
        );
        assert!(build(4, MemberAction::Promote).is_none());
    }
}
