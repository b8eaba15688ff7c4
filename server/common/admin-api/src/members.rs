//! Membership changes: their effect on the quorum, and the conditions that block them.

use std::collections::BTreeMap;

use kvorum_types::MemberId;
use serde::{Deserialize, Serialize};

use crate::assessment::health::member_label;
use crate::assessment::quorum::Quorum;
use crate::{MemberRole, MemberStatus, Overview, format};

/// Version and uptime of a member's process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MemberProcess {
    /// Version of the server.
    pub version: String,
    /// Time since its start, in seconds.
    pub uptime_s: u64,
    /// URL of the member's console; `None` if it has none.
    pub console_url: Option<String>,
}

/// Request body of `PromoteMember`, `RemoveMember` and `TransferLeadership`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ChangeMemberRequest {
    /// ID of the member to promote, to remove, or to make the leader.
    pub member_id: MemberId,
}

/// Response of `RemoveMember`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RemovedMember {
    /// Names the changes that the backups lack, if the member may have had their only copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// Response of `ListMembers`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Membership {
    /// All members.
    pub members: Vec<MemberStatus>,
    /// True if the member has no quorum, and reports its last known state.
    pub is_stale: bool,
    /// Hosts in the `members` setting whose member was removed, and that cannot join until they are admitted.
    #[serde(default)]
    pub barred_hosts: Vec<String>,
}

/// Request body of `AddMember`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct AddMemberRequest {
    /// Peer URLs of the new member.
    pub peer_urls: Vec<String>,
    /// Role of the new member.
    #[serde(default)]
    pub role: NewMemberRole,
}

/// Role of an added member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum NewMemberRole {
    /// Voter.
    #[default]
    Voter,
    /// Member without a vote.
    Learner,
    /// Voter that serves no clients.
    Arbiter,
}

/// Request body of `UpdateMember` and `ReplaceMember`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct MemberUrlsRequest {
    /// ID of the member to update or to replace.
    pub member_id: MemberId,
    /// New peer URLs of the member, or those of its replacement.
    pub peer_urls: Vec<String>,
}

/// Added member, with what it needs to start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AddedMember {
    /// ID of the new member.
    pub id: MemberId,
    /// All members, including the new one.
    pub members: Vec<MemberAddress>,
}

/// Address of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MemberAddress {
    /// Member ID.
    pub id: MemberId,
    /// Name of the member; empty until its first start.
    pub name: String,
    /// Peer URLs.
    pub peer_urls: Vec<String>,
}

/// Request body of `AdmitHost`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct AdmitHostRequest {
    /// Name of the host in the `members` setting.
    pub name: String,
}

/// Request body of `RelocateMembers`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RelocateRequest {
    /// New IP address or host name of each moved member, by the member's name or ID.
    pub hosts: BTreeMap<String, String>,
}

/// Action on an existing member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MemberAction {
    /// Transfer leadership to the member.
    TransferLeadership,
    /// Promote the learner to voter.
    Promote,
    /// Remove the member permanently.
    Remove,
}

impl MemberAction {
    /// Describes the action's effect on the quorum.
    #[must_use]
    pub fn describe_effect(self, members: &[MemberStatus], member: &MemberStatus) -> String {
        let quorum = Quorum::of(members);
        let name = member_label(member);
        let now = quorum.describe();
        match self {
            Self::TransferLeadership => format!(
                "{now}. A leadership transfer does not affect the quorum; writes pause briefly until {name} is the \
                 leader."
            ),
            Self::Promote => {
                let after = with_voter(quorum, member);
                let needs = after.describe_needs();
                format!(
                    "{now}. After promoting {name}, there are {} voters and {needs}.",
                    after.voters
                )
            }
            Self::Remove if member.role == MemberRole::Learner => {
                format!("{now}. {name} has no vote, so the quorum stays the same.")
            }
            Self::Remove => {
                let after = without_voter(quorum, member);
                let remain = match after.voters {
                    1 => "1 voter remains".to_owned(),
                    voters => format!("{voters} voters remain"),
                };
                let needs = after.describe_needs();
                format!("{now}. After removing {name}, {remain} and {needs}.")
            }
        }
    }

    /// Like [`Self::blocker`], for a page that the responding member serves and that would disappear with it.
    #[must_use]
    pub fn console_blocker(self, overview: &Overview, member: &MemberStatus) -> Option<String> {
        let name = member_label(member);
        self.blocker(overview, member).or_else(|| {
            (self == Self::Remove && member.is_self).then(|| {
                format!(
                    "This console runs on {name}: remove it from the console of another member."
                )
            })
        })
    }

    /// Explains why the action is currently impossible and what to do; `None` if it is possible.
    #[must_use]
    pub fn blocker(self, overview: &Overview, member: &MemberStatus) -> Option<String> {
        let quorum = Quorum::of(&overview.members);
        let name = member_label(member);
        if self == Self::Remove && member.role != MemberRole::Learner && quorum.voters == 1 {
            return Some(format!(
                "{name} is the only voter, and a cluster needs one: add another member first."
            ));
        }
        if !quorum.is_met() {
            return Some(format!(
                "No changes are possible without a quorum: {} first. If that is impossible, see \"A majority is \
                 lost\" in the manual.",
                return_advice(&overview.members)
            ));
        }

        if overview.raft.leader_id.is_none() {
            return Some("No changes are possible while this member has no leader.".to_owned());
        }

        match self {
            Self::Remove => removal_obstacle(overview, member, quorum),
            Self::TransferLeadership if member.is_arbiter => Some(format!(
                "{name} is an arbiter and does not keep leadership: choose another voter."
            )),
            Self::TransferLeadership | Self::Promote if member.name.is_empty() => Some(format!(
                "{name} has not started yet: start it on its host first."
            )),
            Self::TransferLeadership | Self::Promote
                if member.unreachable_since_unix_ms.is_some() =>
            {
                Some(format!("{name} is not online: bring it back first."))
            }
            Self::TransferLeadership => match member.role {
                MemberRole::Leader => Some(format!("{name} is already the leader.")),
                MemberRole::Learner => Some(format!("{name} is a learner: promote it first.")),
                MemberRole::Follower => None,
            },
            Self::Promote if member.role != MemberRole::Learner => {
                Some(format!("{name} is already a voter."))
            }
            Self::Promote => member
                .entries_behind
                .filter(|behind| is_far_behind(*behind, overview.now.commit_index))
                .map(|behind| {
                    let behind = format::plural(behind, "entry", "entries");
                    format!("{name} is {behind} behind: wait until it has caught up.")
                }),
        }
    }
}

/// Describes the effect of adding a member on the quorum.
#[must_use]
pub fn describe_addition(members: &[MemberStatus]) -> String {
    let now = Quorum::of(members);
    let after = with_voter(now, &MemberStatus::default());
    let advice = if after.voters.is_multiple_of(2) {
        " An odd number of voters is recommended: add another one soon."
    } else if now.voters == 2 && !members.iter().any(|member| member.is_arbiter) {
        " An arbiter on a small host is enough for this."
    } else {
        ""
    };
    format!(
        "{}. The new member has no vote until it has caught up; then there are {} voters and {}.{advice}",
        now.describe(),
        after.voters,
        after.describe_needs()
    )
}

/// Describes the effect of replacing a member on the quorum, step by step.
#[must_use]
pub fn describe_replacement(members: &[MemberStatus], old: &MemberStatus) -> String {
    let removal = MemberAction::Remove.describe_effect(members, old);
    if old.role == MemberRole::Learner {
        return removal;
    }
    let rest = without_voter(Quorum::of(members), old);
    let after = with_voter(rest, &MemberStatus::default());
    let voters = format::plural(after.voters as u64, "voter", "voters");
    let needs = after.describe_needs();
    let new = if old.is_arbiter {
        "the new arbiter"
    } else {
        "its replacement"
    };
    format!("{removal} Once {new} has caught up, there are {voters} again and {needs}.")
}

fn with_voter(quorum: Quorum, member: &MemberStatus) -> Quorum {
    Quorum {
        voters: quorum.voters + 1,
        online: quorum.online + usize::from(member.unreachable_since_unix_ms.is_none()),
    }
}

fn without_voter(quorum: Quorum, member: &MemberStatus) -> Quorum {
    let online = usize::from(member.unreachable_since_unix_ms.is_none());
    Quorum {
        voters: quorum.voters.saturating_sub(1),
        online: quorum.online.saturating_sub(online),
    }
}

fn removal_obstacle(overview: &Overview, member: &MemberStatus, now: Quorum) -> Option<String> {
    let name = member_label(member);
    let after = without_voter(now, member);
    if member.role != MemberRole::Learner && !after.is_met() {
        return Some(format!(
            "Without {name} there would be no quorum: {} first.",
            return_advice(&overview.members)
        ));
    }

    let is_data_voter =
        |other: &MemberStatus| other.role != MemberRole::Learner && !other.is_arbiter;
    let mut others = overview.members.iter().filter(|other| *other != member);
    if !others.any(is_data_voter) {
        return Some(format!(
            "Without {name} only arbiters would vote, and they serve no clients: add another member first."
        ));
    }

    None
}

/// Names the voters that are not online. A restart would not help one with a stalled disk or a broken link.
fn return_advice(members: &[MemberStatus]) -> String {
    let unreachable = members.iter().filter(|member| {
        member.role != MemberRole::Learner && member.unreachable_since_unix_ms.is_some()
    });
    let names: Vec<String> = unreachable.map(member_label).collect();
    format!("bring {} back online", names.join(" and "))
}

/// Returns `true` if a learner is too far behind for the leader to promote it. (etcd: readyPercentThreshold)
const fn is_far_behind(behind: u64, committed: u64) -> bool {
    behind.saturating_mul(10) > committed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MetricsSample, RaftStatus};

    /// Members by name: `a` is the leader and serves the console, uppercase ones are unreachable, and `x` is a learner.
    fn cluster(names: &str) -> Overview {
        let member = |name: char| MemberStatus {
            name: name.to_ascii_lowercase().into(),
            role: match name.to_ascii_lowercase() {
                'a' => MemberRole::Leader,
                'x' => MemberRole::Learner,
                _ => MemberRole::Follower,
            },
            is_self: name == 'a',
            unreachable_since_unix_ms: name.is_uppercase().then_some(1),
            entries_behind: Some(0),
            ..MemberStatus::default()
        };
        Overview {
            raft: RaftStatus {
                leader_id: Some(MemberId(0xa)),
                ..RaftStatus::default()
            },
            members: names.chars().map(member).collect(),
            now: MetricsSample {
                commit_index: 1000,
                ..MetricsSample::default()
            },
            ..Overview::default()
        }
    }

    #[test]
    fn arbiter_neither_leads_nor_remains_alone() {
        let mut overview = cluster("ab");
        overview.members[1].is_arbiter = true;
        for (action, name, expected) in [
            (MemberAction::TransferLeadership, "b", "b is an arbiter"),
            (MemberAction::Remove, "a", "only arbiters"),
        ] {
            let obstacle = action
                .blocker(&overview, find(&overview, name))
                .expect("an obstacle");
            assert!(obstacle.contains(expected), "{obstacle}");
        }
    }

    fn find<'a>(overview: &'a Overview, name: &str) -> &'a MemberStatus {
        let found = overview.members.iter().find(|member| member.name == name);
        found.expect("a member of the cluster")
    }

    #[test]
    fn describes_effect_on_quorum() {
        use MemberAction::{Promote, Remove, TransferLeadership};
        for (members, action, name, effect) in [
            (
                "abC",
                Remove,
                "c",
                "2 of 3 voters online. After removing c, 2 voters remain and both must be online: no failure is \
                 tolerated.",
            ),
            (
                "ab",
                Remove,
                "b",
                "2 of 2 voters online. After removing b, 1 voter remains and it must be online: no failure is \
                 tolerated.",
            ),
            (
                "abcdE",
                Remove,
                "d",
                "4 of 5 voters online. After removing d, 4 voters remain and 3 must be online: no further \
                 failure is tolerated.",
            ),
            (
                "abcx",
                Remove,
                "x",
                "3 of 3 voters online. x has no vote, so the quorum stays the same.",
            ),
            (
                "ax",
                Promote,
                "x",
                "1 of 1 voters online. After promoting x, there are 2 voters and both must be online: no \
                 failure is tolerated.",
            ),
            (
                "abcdx",
                Promote,
                "x",
                "4 of 4 voters online. After promoting x, there are 5 voters and 3 must be online: 2 failures \
                 are tolerated.",
            ),
            (
                "abc",
                TransferLeadership,
                "b",
                "3 of 3 voters online. A leadership transfer does not affect the quorum; writes pause briefly until b \
                 is the leader.",
            ),
        ] {
            let overview = cluster(members);
            let text = action.describe_effect(&overview.members, find(&overview, name));
            assert_eq!(text, effect);
        }
    }

    #[test]
    fn describes_addition_and_replacement() {
        let two = cluster("ab");
        assert_eq!(
            describe_addition(&two.members),
            "2 of 2 voters online. The new member has no vote until it has caught up; then there are 3 voters and 2 \
             must be online: one failure is tolerated. An arbiter on a small host is enough for this."
        );

        let odd = describe_addition(&cluster("abc").members);
        assert!(odd.ends_with("one failure is tolerated. An odd number of voters is recommended: add another one soon."));
        let three = cluster("abC");
        let text = describe_replacement(&three.members, find(&three, "c"));
        assert!(
            text.ends_with(
                "no failure is tolerated. Once its replacement has caught up, there are 3 voters again and 2 \
                 must be online: \
                 one failure is tolerated."
            ),
            "{text}"
        );
    }

    #[test]
    fn explains_blocked_actions() {
        use MemberAction::{Promote, Remove, TransferLeadership};

        for (members, action, name, part) in [
            ("abc", Remove, "b", None),
            ("abC", Remove, "c", None),
            ("abcx", Promote, "x", None),
            ("abc", TransferLeadership, "c", None),
            ("a", Remove, "a", Some("add another member first")),
            ("abc", Remove, "a", Some("console of another member")),
            (
                "abC",
                Remove,
                "b",
                Some("no quorum: bring c back online first"),
            ),
            ("aBC", Remove, "c", Some("bring b and c back online first")),
            (
                "aBC",
                TransferLeadership,
                "b",
                Some("No changes are possible"),
            ),
            ("abC", TransferLeadership, "c", Some("c is not online")),
            ("abc", TransferLeadership, "a", Some("already the leader")),
            ("abx", TransferLeadership, "x", Some("promote it first")),
            ("abc", Promote, "b", Some("already a voter")),
            ("abX", Promote, "x", Some("is not online")),
        ] {
            let overview = cluster(members);
            let obstacle = action.console_blocker(&overview, find(&overview, name));
            match (&obstacle, part) {
                (Some(text), Some(part)) => assert!(text.contains(part), "{text}"),
                _ => assert_eq!(obstacle.as_deref(), part, "{members}: {action:?} {name}"),
            }
        }

        let mut overview = cluster("abx");
        for (behind, expected) in [
            (100, None),
            (
                101,
                Some("x is 101 entries behind: wait until it has caught up."),
            ),
        ] {
            overview.members[2].entries_behind = Some(behind);
            let obstacle = Promote.blocker(&overview, find(&overview, "x"));
            assert_eq!(obstacle.as_deref(), expected);
        }

        overview.raft.leader_id = None;
        let obstacle = Remove.blocker(&overview, find(&overview, "b"));
        assert!(obstacle.is_some_and(|text| text.contains("no leader")));
    }
}
