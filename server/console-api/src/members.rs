//! Changes of the members: what each does to the quorum, and why it may be impossible now.

use serde::{Deserialize, Serialize};

use crate::assessment::health::member_label;
use crate::assessment::quorum::Quorum;
use crate::{MemberRole, MemberStatus, Overview, format};

/// Process of a member, as it describes itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MemberProcess {
    /// Version of the server.
    pub version: String,
    /// Time since its start, seconds.
    pub uptime_s: u64,
}

/// Request body of `POST /admin/v1/members/promote`, `/remove` and `/leader`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ChangeMemberRequest {
    /// Id of the member to promote, to remove, or to make the leader; hexadecimal.
    #[cfg_attr(feature = "openapi", schema(pattern = "^0*[0-9a-fA-F]{1,16}$"))]
    pub member_id: String,
}

/// Change of a member that exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MemberAction {
    /// Leadership is handed over to it.
    Lead,
    /// The learner becomes a voter.
    Promote,
    /// It is removed permanently.
    Remove,
}

impl MemberAction {
    /// Says what the change does to the quorum.
    #[must_use]
    pub fn describe_effect(self, members: &[MemberStatus], member: &MemberStatus) -> String {
        let quorum = Quorum::of(members);
        let name = member_label(member);
        let now = quorum.describe();
        match self {
            Self::Lead => format!(
                "{now}. Handing over changes no vote, so the quorum stays the same; writes wait for a moment until \
                 {name} leads."
            ),
            Self::Promote => {
                let after = with_vote_of(quorum, member);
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
                let after = without_vote_of(quorum, member);
                let remain = match after.voters {
                    1 => "1 voter remains".to_owned(),
                    voters => format!("{voters} voters remain"),
                };
                let needs = after.describe_needs();
                format!("{now}. After removing {name}, {remain} and {needs}.")
            }
        }
    }

    /// Returns why the change is impossible now and what to do about it; `None` if it is possible.
    #[must_use]
    pub fn find_obstacle(self, overview: &Overview, member: &MemberStatus) -> Option<String> {
        let quorum = Quorum::of(&overview.members);
        let name = member_label(member);
        if self == Self::Remove && member.role != MemberRole::Learner && quorum.voters == 1 {
            return Some(format!(
                "{name} is the only voter, and a cluster needs one: add another member first."
            ));
        }
        if !quorum.is_met() {
            return Some(format!(
                "Without a quorum nothing can be changed: {} first. If that is impossible, see \"Recover from a lost \
                 majority\" in the manual.",
                start_again(&overview.members)
            ));
        }

        if overview.raft.leader_id.is_empty() {
            return Some("The voters are electing a leader: wait a moment.".to_owned());
        }

        match self {
            Self::Remove => removal_obstacle(overview, member, quorum),
            Self::Lead | Self::Promote if member.name.is_empty() => Some(format!(
                "{name} has not started yet: start it on its machine first."
            )),
            Self::Lead | Self::Promote if member.silent_since_unix_ms.is_some() => {
                Some(format!("{name} does not answer: start it again first."))
            }
            Self::Lead => match member.role {
                MemberRole::Leader => Some(format!("{name} leads already.")),
                MemberRole::Learner => Some(format!("{name} has no vote: promote it first.")),
                MemberRole::Follower => None,
            },
            Self::Promote if member.role != MemberRole::Learner => {
                Some(format!("{name} votes already."))
            }
            Self::Promote => member
                .behind
                .filter(|behind| is_far_behind(*behind, overview.now.committed))
                .map(|behind| {
                    let behind = format::plural(behind, "entry", "entries");
                    format!("{name} is {behind} behind: wait until it has caught up.")
                }),
        }
    }
}

/// Says what a new member does to the quorum.
#[must_use]
pub fn describe_addition(members: &[MemberStatus]) -> String {
    let now = Quorum::of(members);
    let after = with_vote_of(now, &MemberStatus::default());
    let advice = if after.voters.is_multiple_of(2) {
        " An odd number of voters tolerates more: add another one soon."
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

/// Says what the replacement of a member does to the quorum, step by step.
#[must_use]
pub fn describe_replacement(members: &[MemberStatus], old: &MemberStatus) -> String {
    let removal = MemberAction::Remove.describe_effect(members, old);
    if old.role == MemberRole::Learner {
        return removal;
    }
    let rest = without_vote_of(Quorum::of(members), old);
    let after = with_vote_of(rest, &MemberStatus::default());
    let voters = format::plural(after.voters as u64, "voter", "voters");
    let needs = after.describe_needs();
    format!("{removal} Once its replacement has caught up, there are {voters} again and {needs}.")
}

fn with_vote_of(quorum: Quorum, member: &MemberStatus) -> Quorum {
    Quorum {
        voters: quorum.voters + 1,
        answering: quorum.answering + usize::from(member.silent_since_unix_ms.is_none()),
    }
}

fn without_vote_of(quorum: Quorum, member: &MemberStatus) -> Quorum {
    let answers = usize::from(member.silent_since_unix_ms.is_none());
    Quorum {
        voters: quorum.voters.saturating_sub(1),
        answering: quorum.answering.saturating_sub(answers),
    }
}

fn removal_obstacle(overview: &Overview, member: &MemberStatus, now: Quorum) -> Option<String> {
    let name = member_label(member);
    let after = without_vote_of(now, member);
    if member.role != MemberRole::Learner && !after.is_met() {
        return Some(format!(
            "Without {name} there would be no quorum: {} first.",
            start_again(&overview.members)
        ));
    }

    member.is_self.then(|| {
        format!("This console runs on {name}: remove it in the console of another member.")
    })
}

/// Names the voters that do not answer, and what to do about them.
fn start_again(members: &[MemberStatus]) -> String {
    let silent = members.iter().filter(|member| {
        member.role != MemberRole::Learner && member.silent_since_unix_ms.is_some()
    });
    let names: Vec<String> = silent.map(member_label).collect();
    format!("start {} again", names.join(" and "))
}

/// Returns `true` for a learner that the leader does not promote. (etcd: readyPercentThreshold)
const fn is_far_behind(behind: u64, committed: u64) -> bool {
    behind.saturating_mul(10) > committed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MetricsSample, RaftStatus};

    /// Members by name: `a` leads and serves the console, upper-case ones do not answer, and `x` learns.
    fn cluster(names: &str) -> Overview {
        let member = |name: char| MemberStatus {
            name: name.to_ascii_lowercase().into(),
            role: match name.to_ascii_lowercase() {
                'a' => MemberRole::Leader,
                'x' => MemberRole::Learner,
                _ => MemberRole::Follower,
            },
            is_self: name == 'a',
            silent_since_unix_ms: name.is_uppercase().then_some(1),
            behind: Some(0),
            ..MemberStatus::default()
        };
        Overview {
            raft: RaftStatus {
                leader_id: "a".into(),
                ..RaftStatus::default()
            },
            members: names.chars().map(member).collect(),
            now: MetricsSample {
                committed: 1000,
                ..MetricsSample::default()
            },
            ..Overview::default()
        }
    }

    fn find<'a>(overview: &'a Overview, name: &str) -> &'a MemberStatus {
        let found = overview.members.iter().find(|member| member.name == name);
        found.expect("a member of the cluster")
    }

    #[test]
    fn each_change_says_what_it_does_to_the_quorum() {
        use MemberAction::{Lead, Promote, Remove};
        for (members, action, name, effect) in [
            (
                "abC",
                Remove,
                "c",
                "3 voters, 2 answer. After removing c, 2 voters remain and both must answer: no failure is tolerated.",
            ),
            (
                "ab",
                Remove,
                "b",
                "2 voters, and all answer. After removing b, 1 voter remains and it must answer: no failure is tolerated.",
            ),
            (
                "abcdE",
                Remove,
                "d",
                "5 voters, 4 answer. After removing d, 4 voters remain and 3 must answer: no further failure is tolerated.",
            ),
            (
                "abcx",
                Remove,
                "x",
                "3 voters, and all answer. x has no vote, so the quorum stays the same.",
            ),
            (
                "ax",
                Promote,
                "x",
                "1 voter, and it answers. After promoting x, there are 2 voters and both must answer: no failure is tolerated.",
            ),
            (
                "abcdx",
                Promote,
                "x",
                "4 voters, and all answer. After promoting x, there are 5 voters and 3 must answer: 2 failures are tolerated.",
            ),
            (
                "abc",
                Lead,
                "b",
                "3 voters, and all answer. Handing over changes no vote, so the quorum stays the same; writes wait for a \
                 moment until b leads.",
            ),
        ] {
            let overview = cluster(members);
            let told = action.describe_effect(&overview.members, find(&overview, name));
            assert_eq!(told, effect);
        }
    }

    #[test]
    fn a_new_member_and_a_replacement_are_told_up_to_their_vote() {
        let two = cluster("ab");
        assert_eq!(
            describe_addition(&two.members),
            "2 voters, and all answer. The new member has no vote until it has caught up; then there are 3 voters and 2 \
             must answer: one failure is tolerated."
        );

        let odd = describe_addition(&cluster("abc").members);
        assert!(odd.ends_with("one failure is tolerated. An odd number of voters tolerates more: add another one soon."));
        let three = cluster("abC");
        let told = describe_replacement(&three.members, find(&three, "c"));
        assert!(
            told.ends_with(
                "no failure is tolerated. Once its replacement has caught up, there are 3 voters again and 2 must answer: \
                 one failure is tolerated."
            ),
            "{told}"
        );
    }

    #[test]
    fn an_impossible_change_says_what_to_do() {
        use MemberAction::{Lead, Promote, Remove};

        for (members, action, name, part) in [
            ("abc", Remove, "b", None),
            ("abC", Remove, "c", None),
            ("abcx", Promote, "x", None),
            ("abc", Lead, "c", None),
            ("a", Remove, "a", Some("add another member first")),
            ("abc", Remove, "a", Some("console of another member")),
            ("abC", Remove, "b", Some("no quorum: start c again first")),
            ("aBC", Remove, "c", Some("start b and c again first")),
            ("aBC", Lead, "b", Some("nothing can be changed")),
            ("abC", Lead, "c", Some("c does not answer")),
            ("abc", Lead, "a", Some("leads already")),
            ("abx", Lead, "x", Some("promote it first")),
            ("abc", Promote, "b", Some("votes already")),
            ("abX", Promote, "x", Some("does not answer")),
        ] {
            let overview = cluster(members);
            let obstacle = action.find_obstacle(&overview, find(&overview, name));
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
            overview.members[2].behind = Some(behind);
            let obstacle = Promote.find_obstacle(&overview, find(&overview, "x"));
            assert_eq!(obstacle.as_deref(), expected);
        }

        overview.raft.leader_id.clear();
        let obstacle = Remove.find_obstacle(&overview, find(&overview, "b"));
        assert!(obstacle.is_some_and(|text| text.contains("electing")));
    }
}
