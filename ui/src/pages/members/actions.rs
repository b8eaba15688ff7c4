//! Changes of one member: a button for each, disabled with the reason if it is impossible now, and the question before.

use kvorum_console_api::health::member_label;
use kvorum_console_api::{MemberAction, MemberRole, Overview};
use leptos::prelude::*;

use super::Guide;
use super::card::find;
use crate::api;
use crate::auth::use_auth;
use crate::components::{ConfirmContext, Confirmation};
use crate::live_context::use_live;
use crate::text::bytes::shell_word;

/// Changes that make sense for a member of this role.
const fn offered(role: MemberRole) -> &'static [MemberAction] {
    match role {
        MemberRole::Leader => &[MemberAction::Remove],
        MemberRole::Follower => &[MemberAction::Lead, MemberAction::Remove],
        MemberRole::Learner => &[MemberAction::Promote, MemberAction::Remove],
    }
}

const fn label(action: MemberAction) -> &'static str {
    match action {
        MemberAction::Lead => "Make leader",
        MemberAction::Promote => "Promote",
        MemberAction::Remove => "Remove",
    }
}

/// Buttons for all changes, and the reasons for those that are impossible.
#[component]
pub(super) fn Actions(id: String, asking: ConfirmContext) -> impl IntoView {
    let now = use_live();
    let may_change = use_auth().is_root();
    let id = StoredValue::new(id);
    let member = Memo::new(move |_| {
        now.live.with(|live| {
            let member = id.with_value(|id| find(live, id))?;
            let is_silent = member.silent_since_unix_ms.is_some();
            Some((member_label(member), member.role, is_silent))
        })
    });
    let name = move || member.with(|it| it.as_ref().map(|(name, ..)| name.clone()));

    // Buttons are created once for each change, as a new one would lose the focus.
    let actions =
        Memo::new(move |_| member.with(|it| it.as_ref().map_or(&[][..], |it| offered(it.1))));
    let obstacle = move |action: MemberAction| {
        now.live.with(|live| {
            let member = id.with_value(|id| find(live, id))?;
            action.find_obstacle(live.overview.as_ref()?, member)
        })
    };

    let obstacles = Memo::new(move |_| {
        let mut obstacles: Vec<String> =
            actions.get().iter().copied().filter_map(obstacle).collect();
        obstacles.dedup();
        obstacles
    });

    let button = move |action: MemberAction| {
        let is_impossible = Memo::new(move |_| obstacle(action).is_some());
        let ask = move |_| {
            let question = now.live.with_untracked(|live| {
                id.with_value(|id| question(live.overview.as_ref()?, id, action))
            });
            if let Some(question) = question {
                asking.ask(question);
            }
        };

        view! {
            <button
                aria-label=move || name().map(|name| format!("{}: {name}", label(action)))
                disabled=move || !may_change.get() || is_impossible.get()
                on:click=ask
            >
                {label(action)}
            </button>
        }
    };

    let is_silent = Memo::new(move |_| member.with(|it| it.as_ref().is_some_and(|it| it.2)));
    let replace = move || {
        is_silent.get().then(|| {
            let href = Guide::Replace(id.get_value()).href();
            let label = name().map(|name| format!("Replace: {name}"));
            view! { <a class="button" href=href data-noscroll="" aria-label=label>"Replace"</a> }
        })
    };

    view! {
        <div class="actions">
            <For each=move || actions.get().iter().copied() key=|action| *action let:action>
                {button(action)}
            </For>
            {replace}
        </div>
        {move || obstacles.get().into_iter().map(|reason| view! { <p class="quiet small">{reason}</p> }).collect_view()}
    }
    .into_any()
}

/// Returns the question before a change, with what it does to the quorum; `None` if the member is gone.
pub(super) fn question(
    overview: &Overview,
    id: &str,
    action: MemberAction,
) -> Option<Confirmation> {
    let mut members = overview.members.iter();
    let member = members.find(|member| member.id == id)?;
    let name = member_label(member);
    let effect = action.describe_effect(&overview.members, member);
    let (title, text, command) = match action {
        MemberAction::Lead => {
            let command = move_leader_command(overview, id);
            (format!("Make {name} the leader?"), effect, command)
        }
        MemberAction::Promote => {
            let command = format!("kvorum member promote {id}");
            (format!("Promote {name}?"), effect, command)
        }
        MemberAction::Remove => {
            let text = format!(
                "{effect} The removed member stops by itself and never comes back. To use its machine again, delete its \
                 data directory and add it as a new member."
            );
            let command = format!("kvorum member remove {id}");
            (format!("Remove {name}?"), text, command)
        }
    };

    let id = id.to_owned();
    let run = move || {
        let changed = api::change_member(action, id.clone());
        async move { changed.await.map(drop) }
    };
    let question = Confirmation::new(title, text, (label(action), command), run);
    Some(match action {
        MemberAction::Remove => question,
        MemberAction::Lead | MemberAction::Promote => question.harmless(),
    })
}

/// Returns the command for a transfer, which only the leader accepts.
fn move_leader_command(overview: &Overview, to: &str) -> String {
    let mut members = overview.members.iter();
    let leader = members.find(|member| member.role == MemberRole::Leader);
    let url = leader.and_then(|leader| leader.client_urls.first());
    let endpoint = url.map(|url| format!("--endpoints={} ", shell_word(url.as_bytes())));
    format!("etcdctl {}move-leader {to}", endpoint.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::MemberStatus;

    use super::*;

    #[test]
    fn a_question_has_the_quorum_and_the_command() {
        let member = |id: &str, role| MemberStatus {
            id: id.into(),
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
        let ask = |id, action| question(&overview, id, action);
        let remove = ask("3", MemberAction::Remove).expect("it exists");
        assert_eq!(remove.title, "Remove m3?");
        assert!(remove.text.contains("2 voters remain"), "{}", remove.text);
        assert_eq!(remove.command, "kvorum member remove 3");

        let lead = ask("2", MemberAction::Lead).expect("it exists");
        assert_eq!(
            lead.command,
            "etcdctl --endpoints=https://m1:2379 move-leader 2"
        );
        assert!(ask("4", MemberAction::Promote).is_none());
    }
}
