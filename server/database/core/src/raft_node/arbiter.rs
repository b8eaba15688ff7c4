//! Arbiters. For Raft they are ordinary voters, so one that alone has all committed entries can still be elected. They
//! only campaign later than the data members.
//!
//! The Raft library's priorities are not used: they ignore terms, so two members can reject each other forever. Nor are
//! ticks skipped: the arbiter would keep following a dead leader and ignore vote requests.

use std::collections::BTreeSet;

use super::RaftNode;
use crate::types::MemberId;

/// An arbiter campaigns within this many election timeouts; a data member within two.
pub(super) const TIMEOUT_FACTOR: usize = 3;

/// Returns the ticks after which an arbiter campaigns: 2.5 to 3 times `minimum`. `random` is less than `minimum`.
pub(super) const fn election_ticks(minimum: usize, random: usize) -> usize {
    TIMEOUT_FACTOR * minimum - 1 - random / 2
}

impl RaftNode {
    /// Sets the members that are arbiters.
    pub fn set_arbiters(&mut self, arbiters: &BTreeSet<MemberId>) {
        self.arbiters.clone_from(arbiters);
        self.randomized_for = None;
        self.randomize_election_timeout();
    }

    /// Returns `true` if a peer has all entries that this leader has committed.
    #[must_use]
    pub fn is_caught_up(&self, peer: MemberId) -> bool {
        let progress = self.raw.raft.prs().get(peer.0);
        self.has_committed_in_term() && progress.is_some_and(|p| p.matched >= self.committed().0)
    }
}
