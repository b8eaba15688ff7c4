//! Failover without the election timeout, for a leader whose process has ended or that has gone [silent](super::silence).
//!
//! The host of a dead process closes its connections and refuses new ones. A follower that sees both forgets its leader
//! and requests pre-votes. Members that still follow the leader ignore them, so an election needs the same evidence on a
//! majority. False evidence is safe: Raft lets an election start at any time, and neither reads nor lease renewals
//! assume that a leader lasts.
//!
//! All followers notice at about the same time, and would split the vote. Each therefore supports only the best candidate
//! that it knows of. If that one cannot win, the ordinary rules apply again after an election timeout.

use kvorum_proto::kvorumpb::RaftMessage;

use super::Replica;
use crate::raft_log::LogPosition;
use crate::raft_node::MessageKind;
use crate::types::{MemberId, Term};

/// A message that the leader sent before its crash can arrive after the refused connection, and makes this member
/// follow it again. The failover resumes after this many ticks without another message.
const SILENT_TICKS: usize = 3;

/// Order of candidates; the greatest is preferred. The log comes first, so that every other survivor can vote for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    last_entry: LogPosition,
    is_data_member: bool,
    id: MemberId,
}

/// Reason to believe that the leader is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// Its host has refused a connection.
    Refusal,
    /// A majority has not heard from it.
    Silence,
}

/// Attempt to replace the leader of one term.
#[derive(Clone, Copy, Debug)]
pub(super) struct Failover {
    term: Term,
    evidence: Evidence,
    end_ms: u64,
    /// Best peer that has requested a pre-vote.
    best_peer: Option<Rank>,
}

impl Replica {
    /// Records that the connection to a peer broke, and that its host then reported that the member is not running.
    pub fn on_refused(&mut self, peer: MemberId, now_ms: u64) {
        // A learner neither campaigns nor votes, so it would gain nothing by forgetting its leader.
        if self.node.leadership().leader == peer.0 && self.node.is_voter(self.id()) {
            self.start_failover(Evidence::Refusal, now_ms);
        }
    }

    pub(super) fn start_failover(&mut self, evidence: Evidence, now_ms: u64) {
        // A late message from the leader ends a failover that is based on silence, but not one that is based on a
        // refused connection. Do not replace the stronger evidence with the weaker.
        if evidence == Evidence::Silence && self.current_failover(now_ms).is_some() {
            return;
        }

        self.failover = Some(Failover {
            term: self.node.leadership().term,
            evidence,
            end_ms: now_ms + self.timeouts.detection_ms(),
            best_peer: None,
        });
        self.pursue_failover(now_ms);
    }

    /// Ends a failover that rests on this evidence.
    pub(super) fn withdraw_evidence(&mut self, evidence: Evidence) {
        self.failover
            .take_if(|failover| failover.evidence == evidence);
    }

    /// Repeats the requests, which may have been lost, unless the leader turns out to be alive.
    pub(super) fn tick_failover(&mut self, now_ms: u64) {
        if self.node.leadership().leader == 0 || self.node.silent_ticks() >= SILENT_TICKS {
            self.pursue_failover(now_ms);
        }
    }

    /// Returns `false` for the pre-vote request of any candidate but the best, which Raft must not see.
    pub(super) fn admit_candidate(&mut self, message: &RaftMessage, now_ms: u64) -> bool {
        let Some(mut failover) = self.current_failover(now_ms) else {
            return true;
        };

        // A pre-vote request carries the term that its sender would start, which is one above the current term. A
        // member that has lost entries sends such requests only to report its position, so it is no candidate.
        let is_candidate = MessageKind::of(message) == MessageKind::PreVoteRequest
            && message.term.checked_sub(1) == Some(failover.term.0)
            && message.loss_session == 0;
        if !is_candidate || self.node.leadership().leader != 0 {
            return true;
        }

        let rank = Some(self.rank(MemberId(message.from), message.log_term, message.index));
        failover.best_peer = failover.best_peer.max(rank);
        self.failover = Some(failover);

        // The sender has ignored this member's requests for as long as it followed the leader, so repeat them.
        self.pursue_failover(now_ms);
        rank >= failover.best_peer.max(self.own_rank(now_ms))
    }

    /// Campaigns if this member is the best known candidate. Otherwise leaves the election to the others.
    fn pursue_failover(&mut self, now_ms: u64) {
        let Some(failover) = self.current_failover(now_ms) else {
            return;
        };

        if failover.evidence == Evidence::Refusal {
            self.elections.record_crash();
        }

        // Raft ignores vote requests while it has a recent leader. This member therefore forgets the leader even if it
        // does not campaign itself, so that it can support another candidate.
        self.node.forget_leader();
        if self.own_rank(now_ms) > failover.best_peer {
            self.node.request_pre_votes();
        } else {
            self.node.cancel_pre_vote();
        }
    }

    fn current_failover(&self, now_ms: u64) -> Option<Failover> {
        let term = self.node.leadership().term;
        self.failover
            .filter(|failover| failover.term == term && now_ms < failover.end_ms)
    }

    /// Returns `None` if this member should not lead.
    fn own_rank(&self, now_ms: u64) -> Option<Rank> {
        let can_lead = self.node.can_request_pre_votes()
            && !self.has_log_loss()
            && !self.stall.is_abstaining(now_ms)
            && self.slow_disk.waiting_ms(now_ms) < self.timeouts.stall_limit_ms();
        let (index, term) = self.node.last_entry();
        can_lead.then(|| self.rank(self.id(), term.0, index.0))
    }

    fn rank(&self, id: MemberId, term: u64, index: u64) -> Rank {
        Rank {
            last_entry: LogPosition { term, index },
            is_data_member: !self.state_machine.members().arbiters().contains(&id),
            id,
        }
    }
}
