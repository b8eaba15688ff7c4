//! Number of voters of a cluster, how many answer, and how many failures it tolerates.

use crate::{MemberRole, MemberStatus, format};

/// Voters of a cluster. It serves writes as long as more than half of them answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// Number of voters.
    pub voters: usize,
    /// Number of voters that answer.
    pub answering: usize,
}

impl Quorum {
    /// Counts the voters among the members.
    #[must_use]
    pub fn of(members: &[MemberStatus]) -> Self {
        let voters = members
            .iter()
            .filter(|member| member.role != MemberRole::Learner);
        let answering = voters
            .clone()
            .filter(|member| member.silent_since_unix_ms.is_none());

        Self {
            voters: voters.count(),
            answering: answering.count(),
        }
    }

    /// Returns the number of voters that must answer.
    #[must_use]
    pub const fn needed(self) -> usize {
        self.voters / 2 + 1
    }

    /// Returns `true` if enough voters answer.
    #[must_use]
    pub const fn is_met(self) -> bool {
        self.answering >= self.needed()
    }

    /// Says how many voters there are and how many answer: "3 voters, 2 answer".
    #[must_use]
    pub fn describe(self) -> String {
        let voters = format::plural(self.voters as u64, "voter", "voters");
        match self.answering {
            answering if answering != self.voters => match answering {
                0 => format!("{voters}, none answers"),
                1 => format!("{voters}, 1 answers"),
                _ => format!("{voters}, {answering} answer"),
            },
            1 => format!("{voters}, and it answers"),
            _ => format!("{voters}, and all answer"),
        }
    }

    /// Says how many voters must answer, and what that tolerates: "2 must answer: one failure is tolerated".
    #[must_use]
    pub fn describe_needs(self) -> String {
        let tolerated = self.describe_tolerance();
        match self.voters {
            0 | 1 => format!("it must answer: {tolerated}"),
            2 => format!("both must answer: {tolerated}"),
            _ => format!("{} must answer: {tolerated}", self.needed()),
        }
    }

    /// Says how many failures are tolerated, beyond those that there are.
    #[must_use]
    pub fn describe_tolerance(self) -> String {
        let has_failed = self.answering < self.voters;
        match (self.answering.checked_sub(self.needed()), has_failed) {
            (None, _) => "too few do, so writes wait".to_owned(),
            (Some(0), false) => "no failure is tolerated".to_owned(),
            (Some(0), true) => "no further failure is tolerated".to_owned(),
            (Some(1), false) => "one failure is tolerated".to_owned(),
            (Some(1), true) => "one more failure is tolerated".to_owned(),
            (Some(spare), false) => format!("{spare} failures are tolerated"),
            (Some(spare), true) => format!("{spare} more failures are tolerated"),
        }
    }
}
