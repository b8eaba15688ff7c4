//! Pre-votes ahead of the election timeout. Nothing here changes the term, the vote or the log.

use raft::{INVALID_ID, StateRole};

use super::RaftNode;

impl RaftNode {
    /// Makes a follower respond to candidates, until its leader's next message. (etcd: `ForgetLeader`)
    pub(crate) fn forget_leader(&mut self) {
        if self.raw.raft.state == StateRole::Follower {
            self.raw.raft.leader_id = INVALID_ID;
        }
    }

    /// Returns `true` if this member is a voter that can campaign and needs other votes. A sole voter would win at once,
    /// and [`tick`](Self::tick) decides when it may.
    pub(crate) fn can_request_pre_votes(&self) -> bool {
        self.raw.raft.promotable() && !self.is_installing() && !self.is_sole_voter
    }

    /// Returns `true` while this member waits for the responses to its pre-vote.
    pub(crate) fn is_pre_candidate(&self) -> bool {
        self.raw.raft.state == StateRole::PreCandidate
    }

    /// Starts a pre-vote. The election timer keeps running.
    pub(crate) fn request_pre_votes(&mut self) {
        assert!(self.can_request_pre_votes(), "{self:?} cannot campaign");

        // Raft does nothing while a committed membership change is not applied.
        let _campaigning = self.raw.campaign();
        self.randomize_election_timeout();
    }

    /// Ends this member's pre-vote, so that responses to it start no election.
    pub(crate) fn cancel_pre_vote(&mut self) {
        let raft = &mut self.raw.raft;
        if raft.state == StateRole::PreCandidate {
            raft.become_follower(raft.term, INVALID_ID);
            self.randomize_election_timeout();
        }
    }

    /// Returns the ticks since a follower last heard from its leader.
    pub(crate) fn silent_ticks(&self) -> usize {
        self.raw.raft.election_elapsed
    }
}
