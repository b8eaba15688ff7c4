//! A member whose log may have lost acknowledged entries. (Alagappan et al., "Protocol-Aware Recovery for
//! Consensus-Based Storage", FAST 2018)
//!
//! Raft elects no leader that lacks a committed entry, because every majority contains a member that has it. A member
//! that has lost such an entry must therefore vote as if it still had it, and cannot lead. That ends in one of two ways:
//!
//! - It catches up with a leader.
//! - It learns the last entry of every other voter from their vote requests. What none of them has is lost anyway, so
//!   the best of those logs is good enough. This is how a cluster starts after a power failure has torn every log.
//!
//! If synced entries are lost, so may be membership changes. Every member that this one has known then counts as a voter.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_proto::kvorumpb::RaftMessage;
use raft::eraftpb::MessageType;

use super::Replica;
use super::output::{LossOutcome, ReplicaOutput};
use crate::mutants::{self, Mutant};
use crate::raft_log::{LogLoss, LogPosition};
use crate::types::MemberId;

/// This member's unsettled loss, and those of its peers.
#[derive(Debug, Default)]
pub(super) struct LossTracker {
    own: Option<LogLoss>,
    /// Last entry of each peer that has requested a vote since this process started.
    positions: BTreeMap<MemberId, LogPosition>,
    /// Members that this one knew before it lost its entries.
    known_members: BTreeSet<MemberId>,
    /// Most recent log of the other voters, when all of them had last reported.
    best_reported: Option<LogPosition>,
    /// Latest process of each peer that has reported a loss.
    sessions: BTreeMap<MemberId, u64>,
}

impl LossTracker {
    pub(super) fn new(own: Option<LogLoss>) -> Self {
        Self {
            own: own.filter(|_| !mutants::on(Mutant::TrustedTornTail)),
            ..Self::default()
        }
    }
}

impl Replica {
    /// Returns `true` while this member may lack entries that it has acknowledged.
    #[must_use]
    pub fn has_log_loss(&self) -> bool {
        self.loss.own.is_some()
    }

    /// Sets the members that this one knew when it last ran, from a record outside the log and the state store. Call it
    /// before the first input, and do not update that record while [`has_log_loss`](Self::has_log_loss).
    pub fn set_known_members(&mut self, members: impl Iterator<Item = MemberId>) {
        self.loss.known_members = members.collect();
    }

    /// Returns `true` while this member's configuration may be older than one that it has helped to commit.
    pub(super) fn may_lack_members(&self) -> bool {
        self.loss.own.is_some_and(|loss| loss.is_certain())
            && !mutants::on(Mutant::ForgottenMembers)
    }

    pub(super) fn add_loss_session(&self, message: &mut RaftMessage) {
        if self.has_log_loss() {
            message.loss_session = self.options.session.max(1);
        }
    }

    /// Applies the rules of a loss to a message. Returns `false` if Raft must not see it.
    pub(super) fn admit_despite_loss(&mut self, message: &mut RaftMessage) -> bool {
        let from = MemberId(message.from);
        let session = message.loss_session;
        if session != 0 && self.loss.sessions.insert(from, session) != Some(session) {
            self.node.forget_progress(from);
        }

        let Some(loss) = self.loss.own else {
            return true;
        };
        let is = |kind: MessageType| message.kind == kind as i32;

        if is(MessageType::MsgRequestPreVote) || is(MessageType::MsgRequestVote) {
            let position = LogPosition {
                term: message.log_term,
                index: message.index,
            };
            self.loss.positions.insert(from, position);
            self.loss.best_reported = self.best_peer_position().or(self.loss.best_reported);
            return position >= self.required_position(loss);
        }

        // The commit index of a heartbeat relies on what this member has acknowledged before.
        if is(MessageType::MsgHeartbeat) {
            message.commit = 0;
            return true;
        }

        // This member still requests pre-votes, which shows its position to the others, but never wins them.
        let is_granted = is(MessageType::MsgRequestPreVoteResponse) && !message.reject;
        !is_granted && !is(MessageType::MsgTimeoutNow)
    }

    /// Ends the loss once this member's log contains whatever it may have lost and still exists.
    pub(super) fn settle_loss(&mut self, out: &mut ReplicaOutput) {
        let Some(loss) = self.loss.own else { return };
        let (index, term) = self.node.last_entry();
        let own = LogPosition {
            term: term.0,
            index: index.0,
        };
        let has_entries = own >= self.required_position(loss) && self.node.is_log_durable();
        if !self.has_caught_up && !has_entries {
            return;
        }

        // A leader that was elected without this member proves that the missing entries were not committed.
        let best = self.loss.best_reported;
        let is_lost = best.is_some_and(|best| best.index < loss.synced_index) && loss.is_certain();
        out.loss_outcome = Some(if is_lost {
            LossOutcome::Lost(loss.synced_index)
        } else {
            LossOutcome::Recovered
        });
        self.loss.own = None;
    }

    /// Returns the position from which a log is known to contain all committed entries that this member has had.
    fn required_position(&self, loss: LogLoss) -> LogPosition {
        let best = self.best_peer_position();
        best.map_or(loss.up_to, |best| best.min(loss.up_to))
    }

    /// Returns the most recent last entry of the other voters, if all of them have reported theirs.
    fn best_peer_position(&self) -> Option<LogPosition> {
        let mut voters = self.node.voters();
        if !voters.contains(&self.id()) {
            return None;
        }
        if self.may_lack_members() {
            let members = self.state_machine.members();
            let known = self.loss.known_members.iter().copied();
            let all = known.chain(members.iter().map(|member| MemberId(member.id)));
            voters.extend(all.filter(|id| !members.is_removed(*id)));
        }
        voters.retain(|id| *id != self.id());

        let mut positions = voters.iter().map(|id| self.loss.positions.get(id));
        positions.try_fold(LogPosition::default(), |best, position| {
            Some(best.max(*position?))
        })
    }
}
