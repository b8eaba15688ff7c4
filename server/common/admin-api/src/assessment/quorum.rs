//! Quorum arithmetic: voters, how many are online, and how many failures the cluster tolerates.

use crate::{MemberRole, MemberStatus};

/// Voter counts of a cluster. It accepts writes while a majority is online.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// Number of voters.
    pub voters: usize,
    /// Number of voters that are online.
    pub online: usize,
}

impl Quorum {
    /// Counts the voters among the members.
    #[must_use]
    pub fn of(members: &[MemberStatus]) -> Self {
        let voters = members
            .iter()
            .filter(|member| member.role != MemberRole::Learner);
        let online = voters
            .clone()
            .filter(|member| member.unreachable_since_unix_ms.is_none());

        Self {
            voters: voters.count(),
            online: online.count(),
        }
    }

    /// Returns the size of a majority.
    #[must_use]
    pub const fn needed(self) -> usize {
        self.voters / 2 + 1
    }

    /// Returns `true` if a majority is online.
    #[must_use]
    pub const fn is_met(self) -> bool {
        self.online >= self.needed()
    }

    /// Returns a summary such as "2 of 3 voters online".
    #[must_use]
    pub fn describe(self) -> String {
        format!("{} of {} voters online", self.online, self.voters)
    }

    /// Returns a summary such as "2 must be online: one failure is tolerated".
    #[must_use]
    pub fn describe_needs(self) -> String {
        let tolerated = self.describe_tolerance();
        match self.voters {
            0 | 1 => format!("it must be online: {tolerated}"),
            2 => format!("both must be online: {tolerated}"),
            _ => format!("{} must be online: {tolerated}", self.needed()),
        }
    }

    /// Describes how many further failures are tolerated.
    #[must_use]
    pub fn describe_tolerance(self) -> String {
        let has_failed = self.online < self.voters;
        match (self.online.checked_sub(self.needed()), has_failed) {
            (None, _) => "quorum is lost, so writes are blocked".to_owned(),
            (Some(0), false) => "no failure is tolerated".to_owned(),
            (Some(0), true) => "no further failure is tolerated".to_owned(),
            (Some(1), false) => "one failure is tolerated".to_owned(),
            (Some(1), true) => "one more failure is tolerated".to_owned(),
            (Some(spare), false) => format!("{spare} failures are tolerated"),
            (Some(spare), true) => format!("{spare} more failures are tolerated"),
        }
    }
}
