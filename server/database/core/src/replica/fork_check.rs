//! Detects that this member runs on an old copy of its files, and has formed a quorum that its cluster has outgrown. A
//! first member that is reverted to an image from before the others joined is the usual case.
//!
//! A member acts as a voter only after its promotion was committed. So when a peer acts as one, a linearizable read
//! that starts afterward must show it as a voter or as removed. If it does not, the peer has a later membership of
//! another history. A member that is merely behind passes the check, because the read makes it catch up.
//!
//! A sole voter needs no read to judge a notice of its removal: in its own history, no one else can have committed that.
//!
//! From the pass that finds a fork, the replica serves nothing. Stopping the process takes too long to ensure that.
//!
//! `server/decisions/fork-check.md` has the design.

use kvorum_proto::kvorumpb::RaftMessage;

use super::Replica;
use super::output::ReplicaOutput;
use super::read_index::ReadWaiter;
use crate::mutants::{self, Mutant};
use crate::raft_node::MessageKind;
use crate::types::MemberId;

/// Messages that only a voter sends.
const VOTER_MESSAGES: [MessageKind; 4] = [
    MessageKind::Append,
    MessageKind::Heartbeat,
    MessageKind::PreVoteRequest,
    MessageKind::VoteRequest,
];

impl Replica {
    /// Starts the check if the sender acts as a voter and is not known as one. Returns `false` if Raft must not see the
    /// message: it could mix two histories before the check has ended.
    pub(super) fn admit_unknown_voter(&mut self, message: &RaftMessage, now_ms: u64) -> bool {
        let from = MemberId(message.from);
        let leader = self.node.leadership().leader;

        // The check is a linearizable read, which needs a quorum. A member without one of its own can only catch up by
        // following the sender, so it admits the message. A learner never campaigns and keeps its leader's ID after
        // that leader is gone, so only the leader of a voter counts as a sign of a quorum.
        let has_other_leader = leader != 0 && leader != from.0 && self.node.is_voter(self.id());
        let has_own_quorum = self.commits_alone() || has_other_leader;
        if !has_own_quorum || self.is_known_voter(from) || mutants::on(Mutant::UncheckedFork) {
            return true;
        }

        // A follower of the other history may still take this member for its leader, and request a read index.
        if !VOTER_MESSAGES.contains(&MessageKind::of(message)) {
            return self.node.is_in_configuration(from);
        }

        // A voter repeats its heartbeats and vote requests. One check per election timeout is therefore enough, and a
        // read that times out is started again.
        if now_ms >= self.next_fork_check_ms {
            self.next_fork_check_ms = now_ms + self.options.election_timeout_ms;
            self.reads.add(ReadWaiter::ForkCheck(from), now_ms);
        }
        false
    }

    /// Ends the check of a peer, once its read has been served.
    pub(super) fn finish_fork_check(&mut self, peer: MemberId) {
        if !self.is_known_voter(peer) {
            self.forked_from = Some(peer);
        }
    }

    /// Returns `true` if this member is the only voter, and has lost no entries that could have added others.
    pub(super) fn commits_alone(&self) -> bool {
        self.node.is_sole_voter() && !self.may_lack_members()
    }

    /// If a fork is known, reports it, withdraws the output for clients and peers, and returns `true`. Requests that
    /// have waited for the election complete in the same pass as the check.
    pub(super) fn halt_if_forked(&mut self, out: &mut ReplicaOutput) -> bool {
        if self.forked_from.is_none() {
            return false;
        }

        // The runtime serves reads by itself on a confirmed sole voter, and reports a member that has caught up as
        // ready. This member's state is not the cluster's, so it must claim neither.
        self.confirmed_term = None;
        self.has_caught_up = false;

        // The entries of this pass are already applied in memory, so the disk work remains to keep the files consistent
        // with them. Only the output for clients and peers is withdrawn.
        out.responses.clear();
        out.events = Default::default();
        out.messages.clear();
        out.snapshots.clear();
        out.forked_from = self.forked_from;
        true
    }

    fn is_known_voter(&self, peer: MemberId) -> bool {
        self.node.is_voter(peer) || self.state_machine.members().is_removed(peer)
    }
}
