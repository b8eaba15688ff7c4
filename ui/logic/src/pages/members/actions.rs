//! Confirmations of member actions, with their effect on the quorum.

use kvorum_admin_api::health::member_label;
use kvorum_admin_api::quorum::Quorum;
use kvorum_admin_api::upgrade::RestartMemberRequest;
use kvorum_admin_api::{MemberAction, MemberId, MemberRole, Overview};

use crate::components::dialogs::confirm::{Confirmation, SendChange};
use crate::text::bytes::shell_word;

const DECLARED_WARNING: &str = "The host also keeps the bootstrap secret, so replace that on all remaining hosts. To swap a \
     declared host, do not remove its member: an empty host with the same name replaces it automatically.";

/// Returns the label of an action's button.
pub const fn label(action: MemberAction) -> &'static str {
    match action {
        MemberAction::TransferLeadership => "Transfer leadership",
        MemberAction::Promote => "Promote",
        MemberAction::Remove => "Remove",
    }
}

/// Builds the confirmation for an action, including its effect on the quorum. Returns `None` for an unknown member.
pub fn confirm_action(
    overview: &Overview,
    id: MemberId,
    action: MemberAction,
    send: SendChange<(MemberAction, MemberId)>,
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
                "{effect} The removed member shuts down and cannot return. To reuse its host, delete its data \
                 directory and add it as a new member. Its disk keeps the key of the cluster CA: if the host was \
                 stolen, choose Lock out instead."
            );
            let text = if overview.identity.is_declared {
                format!("{text} {DECLARED_WARNING}")
            } else {
                text
            };
            let command = format!("kvorum member remove {id}");
            (format!("Remove {name}?"), text, command)
        }
    };

    let run = move || send((action, id));
    let confirmation = Confirmation::new(title, text, label(action), command, run);
    Some(match action {
        MemberAction::Remove => confirmation,
        MemberAction::TransferLeadership | MemberAction::Promote => confirmation.non_destructive(),
    })
}

/// Builds the confirmation for restarting a member. Returns `None` for an unknown member.
pub fn confirm_restart(
    overview: &Overview,
    id: MemberId,
    send: SendChange<RestartMemberRequest>,
) -> Option<Confirmation> {
    let member = overview.members.iter().find(|member| member.id == id)?;
    let quorum = Quorum::of(&overview.members);
    let allow_downtime = member.role != MemberRole::Learner && quorum.voters == quorum.needed();

    let effect = match member.role {
        _ if allow_downtime => {
            "With fewer than three voters, the cluster is unavailable until it is back."
        }
        MemberRole::Leader => "It transfers leadership first, and its clients reconnect.",
        MemberRole::Follower | MemberRole::Learner => "Its clients reconnect.",
    };
    let text = format!(
        "{effect} It reads its configuration again, and stays down if that is invalid. The restart is rejected while \
         another member is down or behind."
    );

    let request = RestartMemberRequest {
        member_id: id,
        allow_downtime,
        same_binary: true,
    };
    let title = format!("Restart {}?", member_label(member));
    let run = move || send(request.clone());
    let mut confirmation = Confirmation::new(title, text, "Restart", String::new(), run);
    confirmation.is_destructive = allow_downtime;
    Some(confirmation)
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
    use crate::components::dialogs::confirm::never_send;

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
        let build = |id, action| confirm_action(&overview, MemberId(id), action, never_send);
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
