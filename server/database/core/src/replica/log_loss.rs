//! A member whose log may have lost acknowledged entries. (Alagappan et al., "Protocol-Aware Recovery for
//! Consensus-Based Storage", FAST 2018)
//!
//! Raft elects no leader that lacks a committed entry, because every majority contains a member that has it. A member
//! that has lost such an entry must therefore vote as if it still had it, and cannot lead. That ends in one of two ways:
//!
//! - It catches up with a leader.
//! - It learns the last entry of every other voter from their vote requests. What none of them has is lost anyway, so
//!   the best of those logs is good enough.
//!
//! If synced entries are lost, so may be membership changes. Every member that this one has known then counts as a voter.
//! Learners and removed members request no votes, so it is also enough to hear from all voters that the best log names:
//! had a later entry been committed, one of them would have it.
//!
//! After a [torn write](LogLoss::TORN_WRITE), a member votes and leads as usual. It only makes the leader forget its log
//! position, so that it catches up even if the frame had been acknowledged after all.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_proto::kvorumpb::RaftMessage;

use super::Replica;
use super::output::{LossOutcome, ReplicaOutput};
use crate::mutants::{self, Mutant};
use crate::raft_log::{LogLoss, LogPosition};
use crate::raft_node::MessageKind;
use crate::types::MemberId;

/// This member's unsettled loss, and those of its peers.
#[derive(Debug, Default)]
pub(super) struct LossTracker {
    own: Option<LogLoss>,
    /// Log of each peer that has requested a vote since this process started.
    reports: BTreeMap<MemberId, LogReport>,
    /// Possible voters according to the best log, as of the last report. Empty if unknown.
    best_log_voters: BTreeSet<MemberId>,
    /// Members that this one knew before it lost its entries.
    known_members: BTreeSet<MemberId>,
    /// Most recent log of the other voters, when all of them had last reported.
    best_reported: Option<LogPosition>,
    /// Latest process of each peer that has reported a loss.
    sessions: BTreeMap<MemberId, u64>,
}

/// What a vote request shows of its sender's log.
#[derive(Debug)]
struct LogReport {
    last_entry: LogPosition,
    /// Empty if unknown.
    possible_voters: BTreeSet<MemberId>,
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
        self.loss
            .own
            .is_some_and(|loss| loss != LogLoss::TORN_WRITE)
    }

    /// Returns `true` while a leader may remember entries of this member that its log no longer has.
    pub(super) const fn may_be_behind_own_progress(&self) -> bool {
        self.loss.own.is_some()
    }

    /// Returns the members whose vote requests this one still needs before it can vote for any candidate that it has heard
    /// from. Empty without a loss, or if it can vote.
    #[must_use]
    pub fn awaited_voters(&self) -> BTreeSet<MemberId> {
        let reports = &self.loss.reports;
        let can_vote = |loss| {
            let required = self.required_position(loss);
            reports.values().any(|peer| peer.last_entry >= required)
        };
        if !self.has_log_loss() || self.loss.own.is_some_and(can_vote) {
            return BTreeSet::new();
        }

        let mut voters = self.loss.best_log_voters.clone();
        if voters.is_empty() {
            voters = self.known_voters();
        }
        voters.retain(|id| *id != self.id() && !reports.contains_key(id));
        voters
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

    /// Adds this member's own loss to a message, and what a peer needs to settle one.
    pub(super) fn add_loss_report(&self, message: &mut RaftMessage) {
        if self.may_be_behind_own_progress() {
            message.loss_session = self.options.session.max(1);
        }

        // A peer with a loss uses this list to decide whose reports it still needs. A member that may have lost a
        // membership change could name too few voters, so it sends none, which means unknown.
        if is_vote_request(message) && !self.may_lack_members() {
            let voters = self.node.possible_voters().unwrap_or_default();
            message.possible_voters = voters.iter().map(|id| id.0).collect();
        }
    }

    /// Applies the rules of a loss to a message. Returns `false` if Raft must not see it.
    pub(super) fn admit_despite_loss(&mut self, message: &mut RaftMessage) -> bool {
        let from = MemberId(message.from);

        // Raft never lowers the index that a follower has acknowledged, so a leader would not send lost entries again.
        // The peer reports its loss in every message until it is settled; resetting its progress each time would undo
        // the catch-up, so that happens once per process of the peer.
        let session = message.loss_session;
        if session != 0 && self.loss.sessions.insert(from, session) != Some(session) {
            self.node.forget_progress(from);
        }

        let Some(loss) = self.loss.own else {
            return true;
        };
        let kind = MessageKind::of(message);

        // A leader derives the commit index in a heartbeat from the entries that this member has acknowledged. The log
        // may no longer have them, so ignore that index.
        if kind == MessageKind::Heartbeat {
            message.commit = 0;
        }
        if !self.has_log_loss() {
            return true;
        }

        if is_vote_request(message) {
            let position = LogPosition {
                term: message.log_term,
                index: message.index,
            };
            let report = LogReport {
                last_entry: position,
                possible_voters: message
                    .possible_voters
                    .iter()
                    .copied()
                    .map(MemberId)
                    .collect(),
            };

            // The request is recorded before it is judged, because it may be the last missing report, which can lower
            // the required position.
            self.loss.reports.insert(from, report);
            self.loss.best_log_voters = self.best_log_voters().unwrap_or_default();
            self.loss.best_reported = self.best_peer_position().or(self.loss.best_reported);

            return position >= self.required_position(loss);
        }

        // A leader must have every committed entry, so this member must not start an election. It still requests
        // pre-votes, which shows its position to the others, but it drops the grants, and also a leadership transfer,
        // which skips the pre-vote.
        let is_granted = kind == MessageKind::PreVoteResponse && !message.reject;
        !is_granted && kind != MessageKind::TimeoutNow
    }

    /// Ends the loss once this member's log contains whatever it may have lost and still exists.
    pub(super) fn settle_loss(&mut self, out: &mut ReplicaOutput) {
        let Some(loss) = self.loss.own else { return };

        // Settling erases the record of the loss. Entries that are only in memory would be lost again in a crash, so
        // they count only once they are durable.
        let has_entries = self.has_log_loss()
            && self.own_position() >= self.required_position(loss)
            && self.node.is_log_durable();
        if !self.has_caught_up && !has_entries {
            return;
        }

        // Synced entries are lost only if all other voters have reported logs that end before them. Otherwise either a
        // peer had them, or a leader was elected without them, which proves that they were not committed.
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
        self.best_position_of(&self.known_voters())
            .or_else(|| self.best_position_of(&self.loss.best_log_voters))
    }

    /// Returns `None` unless this member is one of `voters`, and all others have reported.
    fn best_position_of(&self, voters: &BTreeSet<MemberId>) -> Option<LogPosition> {
        if !voters.contains(&self.id()) {
            return None;
        }

        let mut others = voters.iter().filter(|id| **id != self.id());
        others.try_fold(LogPosition::default(), |best, id| {
            Some(best.max(self.loss.reports.get(id)?.last_entry))
        })
    }

    /// Returns the members that may be voters according to this member's own files.
    fn known_voters(&self) -> BTreeSet<MemberId> {
        let mut voters = BTreeSet::from_iter(self.node.voters());
        if self.may_lack_members() && voters.contains(&self.id()) {
            let members = self.state_machine.members();
            let known = self.loss.known_members.iter().copied();
            let all = known.chain(members.iter().map(|member| MemberId(member.id)));
            voters.extend(all.filter(|id| !members.is_removed(*id)));
        }
        voters
    }

    /// Returns the members that may be voters according to the most recent log that is known.
    fn best_log_voters(&self) -> Option<BTreeSet<MemberId>> {
        if mutants::on(Mutant::WaitsForNonVoters) {
            return None;
        }

        // A peer that reports no voters may have lost the same membership change as this member. The voters are then
        // unknown.
        let reports = self.loss.reports.values();
        if reports.clone().any(|peer| peer.possible_voters.is_empty()) {
            return None;
        }

        let best = reports.max_by_key(|peer| peer.last_entry)?;
        if best.last_entry >= self.own_position() {
            Some(best.possible_voters.clone())
        } else {
            self.node.possible_voters()
        }
    }

    fn own_position(&self) -> LogPosition {
        let (index, term) = self.node.last_entry();
        LogPosition {
            term: term.0,
            index: index.0,
        }
    }
}

fn is_vote_request(message: &RaftMessage) -> bool {
    matches!(
        MessageKind::of(message),
        MessageKind::PreVoteRequest | MessageKind::VoteRequest
    )
}
