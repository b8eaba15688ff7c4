//! Display status of a member, derived from the live state.

use kvorum_admin_api::{MemberId, MemberRole, MemberStatus, Overview, format, health};

use crate::live::LiveState;
use crate::text::case::capitalize;

/// Member state, which determines the status icon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    Leader,
    Follower,
    Learner,
    /// Has never started.
    New,
    Unreachable,
    /// The console's data is stale.
    Unknown,
}

impl MemberState {
    /// Returns the value of the `data-state` attribute.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Learner => "learner",
            Self::New => "new",
            Self::Unreachable => "unreachable",
            Self::Unknown => "unknown",
        }
    }
}

/// What the console displays about a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberSummary {
    pub name: String,
    pub is_self: bool,
    pub state: MemberState,
    pub status: String,
    /// Unix time in milliseconds since which the member has been unreachable.
    pub since_unix_ms: Option<u64>,
    pub address: String,
}

/// Returns a member's summary, or `None` if it is no longer in the cluster.
pub fn summarize(live: &LiveState, id: MemberId, now_ms: u64) -> Option<MemberSummary> {
    let overview = live.overview.as_ref()?;
    let member = overview.members.iter().find(|member| member.id == id)?;
    let (state, status) = if !live.is_outdated(now_ms) {
        status(overview, member)
    } else if member.is_self {
        let age = format::duration(live.age_ms(now_ms));
        (MemberState::Unreachable, format!("Unreachable for {age}"))
    } else {
        (MemberState::Unknown, "Unknown".to_owned())
    };
    let is_unreachable = state == MemberState::Unreachable && !member.is_self;

    Some(MemberSummary {
        name: health::member_label(member),
        is_self: member.is_self,
        state,
        status,
        since_unix_ms: member.unreachable_since_unix_ms.filter(|_| is_unreachable),
        address: address(member),
    })
}

fn status(overview: &Overview, member: &MemberStatus) -> (MemberState, String) {
    if member.name.is_empty() && !member.is_disk_stalled {
        return (MemberState::New, "Not started".to_owned());
    }
    if let Some(state) = health::describe_offline(member, overview.now.unix_ms) {
        return (MemberState::Unreachable, capitalize(&state));
    }

    // A member without a link to the leader learns of it only from the others.
    if health::leader_of_others(overview).is_some_and(|(_, leader)| leader.id == member.id) {
        return (MemberState::Leader, "Leader".to_owned());
    }

    let behind = match member.entries_behind {
        None => String::new(),
        Some(0) => ", up to date".to_owned(),
        Some(behind) => format!(", {} behind", format::plural(behind, "entry", "entries")),
    };

    match member.role {
        MemberRole::Leader if member.is_arbiter => {
            (MemberState::Leader, "Arbiter, temporary leader".to_owned())
        }
        MemberRole::Learner if member.is_arbiter => {
            (MemberState::Learner, format!("Arbiter, joining{behind}"))
        }
        MemberRole::Leader => (MemberState::Leader, "Leader".to_owned()),
        MemberRole::Learner => (MemberState::Learner, format!("Learner{behind}")),
        MemberRole::Follower if overview.raft.leader_id.or(member.leader_id).is_none() => {
            (MemberState::Follower, "Waiting for leader".to_owned())
        }
        MemberRole::Follower if member.is_arbiter => {
            (MemberState::Follower, format!("Arbiter{behind}"))
        }
        MemberRole::Follower => (MemberState::Follower, format!("Follower{behind}")),
    }
}

/// Returns the host and port of the first client URL, or of the peer URL for an arbiter.
fn address(member: &MemberStatus) -> String {
    let url = member
        .client_urls
        .first()
        .or(member.peer_urls.first())
        .map(String::as_str)
        .unwrap_or_default();
    url.split_once("://")
        .map_or(url, |(_, address)| address)
        .to_owned()
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::{MetricsSample, OverviewEvent, RaftStatus};

    use super::*;

    fn member(id: &str, role: MemberRole) -> MemberStatus {
        MemberStatus {
            id: id.parse().expect("the ID is hexadecimal"),
            name: id.into(),
            role,
            entries_behind: Some(0),
            ..MemberStatus::default()
        }
    }

    /// Returns a cluster state sampled and received at second 100.
    fn live(members: Vec<MemberStatus>) -> LiveState {
        let overview = Overview {
            raft: RaftStatus {
                leader_id: Some(MemberId(0xa)),
                ..RaftStatus::default()
            },
            members,
            now: MetricsSample {
                unix_ms: 100_000,
                ..MetricsSample::default()
            },
            ..Overview::default()
        };

        let mut live = LiveState::default();
        live.apply(OverviewEvent::Full { overview }, 100_000);
        live
    }

    fn text(live: &LiveState, id: &str, now_ms: u64) -> (MemberState, String) {
        let id = id.parse().expect("the ID is hexadecimal");
        let summary = summarize(live, id, now_ms).expect("the member is in the cluster");
        (summary.state, summary.status)
    }

    #[test]
    fn leader_of_the_others_is_no_follower() {
        let mut members = ["a", "b", "c"].map(|id| member(id, MemberRole::Follower));
        members[1].leader_id = Some(members[0].id);
        let overview = Overview {
            members: members.to_vec(),
            ..Overview::default()
        };

        let states = members.map(|member| status(&overview, &member).1);
        assert_eq!(
            states,
            ["Leader", "Follower, up to date", "Waiting for leader"]
        );
    }

    #[test]
    fn describes_each_state() {
        let mut lagging = member("b", MemberRole::Follower);
        lagging.entries_behind = Some(1203);
        let mut unreachable = member("c", MemberRole::Follower);
        unreachable.unreachable_since_unix_ms = Some(88_000);

        let mut new = member("d", MemberRole::Learner);
        new.name.clear();
        let live = live(vec![
            member("a", MemberRole::Leader),
            lagging,
            unreachable,
            new,
            member("e", MemberRole::Learner),
        ]);

        for (id, state, status) in [
            ("a", MemberState::Leader, "Leader"),
            ("b", MemberState::Follower, "Follower, 1,203 entries behind"),
            ("c", MemberState::Unreachable, "Unreachable for 12 s"),
            ("d", MemberState::New, "Not started"),
            ("e", MemberState::Learner, "Learner, up to date"),
        ] {
            assert_eq!(text(&live, id, 100_000), (state, status.to_owned()));
        }

        assert_eq!(summarize(&live, MemberId(0xf), 100_000), None);
    }

    #[test]
    fn stale_data_marks_other_members_unknown() {
        let mut local = member("a", MemberRole::Leader);
        local.is_self = true;
        let live = live(vec![local, member("b", MemberRole::Follower)]);
        assert_eq!(
            text(&live, "a", 120_000),
            (MemberState::Unreachable, "Unreachable for 20 s".to_owned())
        );

        assert_eq!(
            text(&live, "b", 120_000),
            (MemberState::Unknown, "Unknown".to_owned())
        );
    }
}
