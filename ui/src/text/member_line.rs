//! Texts about one member: its state in words, as the live data has it.

use kvorum_console_api::{MemberRole, MemberStatus, Overview, format, health};

use crate::live::LiveState;

/// State of a member, as its symbol shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberState {
    Leader,
    Follower,
    Learner,
    /// Has never started.
    New,
    Silent,
    /// Not known, as the console has no current data.
    Unknown,
}

impl MemberState {
    /// Returns its word for `data-state`.
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Learner => "learner",
            Self::New => "new",
            Self::Silent => "silent",
            Self::Unknown => "unknown",
        }
    }
}

/// Texts about one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberLine {
    pub(crate) name: String,
    pub(crate) is_self: bool,
    pub(crate) state: MemberState,
    pub(crate) status: String,
    /// Start of the silence, milliseconds since 1970.
    pub(crate) since_unix_ms: Option<u64>,
    pub(crate) address: String,
}

/// Returns the texts about a member; `None` if it is no longer in the cluster.
pub(crate) fn line(live: &LiveState, id: &str, now_ms: u64) -> Option<MemberLine> {
    let overview = live.overview.as_ref()?;
    let member = overview.members.iter().find(|member| member.id == id)?;
    let (state, status) = match live.is_outdated(now_ms) {
        true if member.is_self => (
            MemberState::Silent,
            format!("No answer for {}", format::duration(live.age_ms(now_ms))),
        ),
        true => (MemberState::Unknown, "Unknown".to_owned()),
        false => status(overview, member),
    };
    let is_silent = state == MemberState::Silent && !member.is_self;

    Some(MemberLine {
        name: health::member_label(member),
        is_self: member.is_self,
        state,
        status,
        since_unix_ms: member.silent_since_unix_ms.filter(|_| is_silent),
        address: address(member),
    })
}

fn status(overview: &Overview, member: &MemberStatus) -> (MemberState, String) {
    if member.name.is_empty() {
        return (MemberState::New, "Not started yet".to_owned());
    }
    if let Some(since) = member.silent_since_unix_ms {
        let silent_ms = overview.now.unix_ms.saturating_sub(since);
        return (
            MemberState::Silent,
            format!("No answer for {}", format::duration(silent_ms)),
        );
    }

    let behind = match member.behind {
        None => String::new(),
        Some(0) => ", up to date".to_owned(),
        Some(behind) => format!(", {} behind", format::plural(behind, "entry", "entries")),
    };

    match member.role {
        MemberRole::Leader => (MemberState::Leader, "Leader".to_owned()),
        MemberRole::Learner => (
            MemberState::Learner,
            format!("Learner, no vote yet{behind}"),
        ),
        MemberRole::Follower if overview.raft.leader_id.is_empty() => {
            (MemberState::Follower, "Waiting for a leader".to_owned())
        }
        MemberRole::Follower => (MemberState::Follower, format!("Follower{behind}")),
    }
}

/// Returns host and port for clients.
fn address(member: &MemberStatus) -> String {
    let url = member
        .client_urls
        .first()
        .map(String::as_str)
        .unwrap_or_default();
    url.split_once("://")
        .map_or(url, |(_, address)| address)
        .to_owned()
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::{MetricsSample, OverviewEvent, RaftStatus};

    use super::*;

    fn member(id: &str, role: MemberRole) -> MemberStatus {
        MemberStatus {
            id: id.into(),
            name: id.into(),
            role,
            behind: Some(0),
            ..MemberStatus::default()
        }
    }

    /// State of a cluster at second 100, received at the same time of the browser's clock.
    fn live(members: Vec<MemberStatus>) -> LiveState {
        let overview = Overview {
            raft: RaftStatus {
                leader_id: "a".into(),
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
        live.apply(
            OverviewEvent::Full {
                overview,
                samples: Vec::new(),
            },
            100_000,
        );
        live
    }

    fn text(live: &LiveState, id: &str, now_ms: u64) -> (MemberState, String) {
        let line = line(live, id, now_ms).expect("the member is in the cluster");
        (line.state, line.status)
    }

    #[test]
    fn every_state_has_its_words() {
        let mut lagging = member("b", MemberRole::Follower);
        lagging.behind = Some(1203);
        let mut gone = member("c", MemberRole::Follower);
        gone.silent_since_unix_ms = Some(88_000);

        let mut new = member("d", MemberRole::Learner);
        new.name.clear();
        let live = live(vec![
            member("a", MemberRole::Leader),
            lagging,
            gone,
            new,
            member("e", MemberRole::Learner),
        ]);

        for (id, state, status) in [
            ("a", MemberState::Leader, "Leader"),
            ("b", MemberState::Follower, "Follower, 1,203 entries behind"),
            ("c", MemberState::Silent, "No answer for 12 s"),
            ("d", MemberState::New, "Not started yet"),
            (
                "e",
                MemberState::Learner,
                "Learner, no vote yet, up to date",
            ),
        ] {
            assert_eq!(text(&live, id, 100_000), (state, status.to_owned()));
        }

        assert_eq!(line(&live, "f", 100_000), None);
    }

    #[test]
    fn without_current_data_only_the_own_member_is_judged() {
        let mut own = member("a", MemberRole::Leader);
        own.is_self = true;
        let live = live(vec![own, member("b", MemberRole::Follower)]);
        assert_eq!(
            text(&live, "a", 120_000),
            (MemberState::Silent, "No answer for 20 s".to_owned())
        );

        assert_eq!(
            text(&live, "b", 120_000),
            (MemberState::Unknown, "Unknown".to_owned())
        );
    }
}
