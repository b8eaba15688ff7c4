//! Configuration changes, replication progress of the peers, and leadership transfer.

use std::collections::BTreeSet;

use kvorum_proto::kvorumpb::{self, MemberChange, RaftMessage, member_op};
use prost::Message as _;
use raft::eraftpb::{
    self, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, MessageType,
};
use raft::{GetEntriesContext, INVALID_ID, StateRole};

use super::error::RaftStateError;
use super::{RaftNode, Ready, convert};
use crate::error::Error;
use crate::feature_level::{Unsupported, decode_exact};
use crate::raft_log::{Entry, EntryKind, HardState, LogBatch};
use crate::types::{Index, MemberId};

/// Replication progress of a peer, as known to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerProgress {
    /// ID of the peer.
    pub id: MemberId,
    /// Index of the last entry that the peer is known to have.
    pub matched: Index,
    /// True if the peer has responded within the last election timeout.
    pub active: bool,
    /// True if the peer is a learner.
    pub is_learner: bool,
}

/// Removal of this member from the cluster.
#[derive(Clone, Debug)]
pub(super) struct Removal {
    /// Index of the entry that removed this member.
    index: u64,
    /// True if another leader is known to have committed that entry.
    is_confirmed: bool,
    /// Peers that have confirmed the removal.
    confirmed_by: BTreeSet<MemberId>,
}

/// The voters after all configuration changes in the log.
struct PendingVoters {
    /// Current voters that no change removes.
    remaining: BTreeSet<MemberId>,
    /// Members that a change makes voters.
    added: BTreeSet<MemberId>,
}

impl RaftNode {
    /// Returns the voters of the current configuration, in both halves of a joint one.
    #[must_use]
    pub fn voters(&self) -> Vec<MemberId> {
        let state = self.raw.raft.prs().conf().to_conf_state();
        let mut voters: Vec<u64> = state.voters.clone();
        voters.extend(&state.voters_outgoing);
        voters.sort_unstable();
        voters.dedup();
        voters.into_iter().map(MemberId).collect()
    }

    /// Returns the voters, and the members that an unapplied entry would make voters. If a write after this log is
    /// committed, at least two of them have stored it.
    ///
    /// Returns `None` if that is not certain: a sole voter may be left, which commits alone, or an entry is unreadable.
    #[must_use]
    pub fn possible_voters(&self) -> Option<BTreeSet<MemberId>> {
        let PendingVoters { remaining, added } = self.pending_voters()?;
        (remaining.len() > 1).then(|| self.voters().into_iter().chain(added).collect())
    }

    /// Returns the effect of the unapplied entries on the voters, or `None` if an entry is unreadable.
    fn pending_voters(&self) -> Option<PendingVoters> {
        let log = &self.raw.raft.raft_log;
        let context = GetEntriesContext::empty(false);
        let unapplied = log.entries(log.applied + 1, None, context).ok()?;

        let current = self.raw.raft.prs().conf().to_conf_state().voters;
        let mut remaining: BTreeSet<_> = current.into_iter().map(MemberId).collect();
        let mut added = BTreeSet::new();
        for entry in unapplied.into_iter().map(convert::entry) {
            let Some(change) = decode_member_change(&entry).ok()? else {
                continue;
            };

            for single in change.ops.iter().map(conf_change_single) {
                let id = MemberId(single.get_node_id());
                if single.get_change_type() == ConfChangeType::AddNode {
                    added.insert(id);
                } else {
                    remaining.remove(&id);
                }
            }
        }

        Some(PendingVoters { remaining, added })
    }

    /// Returns `true` if a change leaves two voters out of more, and one of them has not synced this leader's whole log.
    pub(crate) fn would_leave_single_copy(&self, change: &MemberChange) -> bool {
        let is_removed = |id: &MemberId| {
            let removal = Some(member_op::Op::Remove(id.0));
            change.ops.iter().any(|op| op.op == removal)
        };
        let (removed, remaining): (Vec<_>, Vec<_>) =
            self.voters().into_iter().partition(is_removed);

        let raft = &self.raw.raft;
        let is_behind = |id: &MemberId| {
            let progress = raft.prs().get(id.0);
            progress.is_none_or(|progress| progress.matched < raft.raft_log.last_index())
        };
        !removed.is_empty() && remaining.len() == 2 && remaining.iter().any(is_behind)
    }

    /// Returns `true` if this leader's log may have an unapplied change that leaves two voters out of more.
    pub(crate) fn is_shrinking_to_two(&self) -> bool {
        self.raw.raft.has_pending_conf()
            && self.voters().len() > 2
            && self
                .pending_voters()
                .is_none_or(|pending| pending.remaining.len() == 2)
    }

    /// Returns `true` if the member is a voter, in either half of a joint configuration.
    #[must_use]
    pub fn is_voter(&self, id: MemberId) -> bool {
        self.raw.raft.prs().conf().voters().contains(id.0)
    }

    /// Forgets which entries a peer has acknowledged, because it may have lost some. Raft then probes its log again.
    pub fn forget_progress(&mut self, peer: MemberId) {
        let next = self.raw.raft.raft_log.last_index() + 1;
        if let Some(progress) = self.raw.raft.mut_prs().get_mut(peer.0) {
            progress.become_probe();
            progress.matched = 0;
            progress.next_idx = next;
        }
    }

    /// Returns `true` if the members for which `is_available` returns `true` form a quorum, in both halves of a joint
    /// configuration.
    #[must_use]
    pub fn has_quorum(&self, is_available: impl Fn(MemberId) -> bool) -> bool {
        let state = self.raw.raft.prs().conf().to_conf_state();
        let has_majority = |half: &[u64]| {
            let available = half
                .iter()
                .filter(|id| is_available(MemberId(**id)))
                .count();
            half.is_empty() || available * 2 > half.len()
        };
        has_majority(&state.voters) && has_majority(&state.voters_outgoing)
    }

    /// Returns `true` if the member is a voter or learner of the current configuration, in either half of a joint one.
    #[must_use]
    pub fn is_in_configuration(&self, id: MemberId) -> bool {
        self.raw
            .raft
            .prs()
            .iter()
            .any(|(member, _)| *member == id.0)
    }

    /// Returns `true` if this member is a voter or learner.
    #[must_use]
    pub fn is_member(&self) -> bool {
        let raft = &self.raw.raft;
        raft.prs().iter().any(|(id, _)| *id == raft.id)
    }

    /// Returns all peers in the configuration, sorted by ID. Their progress is only meaningful on the leader.
    #[must_use]
    pub fn progress(&self) -> Vec<PeerProgress> {
        let raft = &self.raw.raft;
        let conf = raft.prs().conf();
        let mut all: Vec<PeerProgress> = raft
            .prs()
            .iter()
            .filter(|(id, _)| **id != raft.id)
            .map(|(id, progress)| PeerProgress {
                id: MemberId(*id),
                matched: Index(progress.matched),
                active: progress.recent_active,
                is_learner: conf.learners().contains(id),
            })
            .collect();
        all.sort_by_key(|p| p.id);
        all
    }

    /// Proposes a change of voters and learners, which is stored inside Raft's configuration change.
    ///
    /// # Errors
    /// Returns an error if this member is not the leader or another change is in progress.
    pub fn propose_change(&mut self, change: &MemberChange) -> Result<(), Error> {
        let raft = &self.raw.raft;
        if raft.state != StateRole::Leader {
            return Err(Error::NotLeader);
        }
        if self.has_pending_change() {
            return Err(Error::TooManyRequests);
        }

        let proposed = self
            .raw
            .propose_conf_change(Vec::new(), conf_change(change));
        proposed.map_err(|_| Error::NotLeader)
    }

    /// Returns `true` while a change is in the log but not applied, or the configuration is joint. Raft
    /// would ignore another change.
    #[must_use]
    pub fn has_pending_change(&self) -> bool {
        let raft = &self.raw.raft;
        let conf = raft.prs().conf().to_conf_state();
        raft.has_pending_conf() || !conf.voters_outgoing.is_empty()
    }

    /// Applies a committed configuration change. Returns the new configuration, encoded for the meta table.
    ///
    /// # Errors
    /// Returns an error if the entry is not a valid change.
    pub fn apply_conf_change(&mut self, entry: &Entry) -> Result<bytes::Bytes, RaftStateError> {
        let applied = match entry.kind {
            EntryKind::ConfChangeV2 => {
                let mut change = convert::conf_change_v2(&entry.data)?;
                if let Some(learner) = take_replacing_learner(&mut change) {
                    self.raw.apply_conf_change(&learner)?;
                }
                self.raw.apply_conf_change(&change)
            }
            _ => {
                let change = convert::conf_change(&entry.data)?;
                self.raw.apply_conf_change(&change)
            }
        };
        let state: eraftpb::ConfState = applied?;
        self.raw
            .mut_store()
            .set_conf_state(entry.index, state.clone());
        self.is_sole_voter = convert::is_sole_voter(&state, self.raw.raft.id);
        self.conf_changed_at = Some(entry.index);

        if self.is_member() {
            self.removal = None;
        } else if self.removal.is_none() {
            let leader = self.raw.raft.leader_id;
            self.removal = Some(Removal {
                index: entry.index,
                is_confirmed: leader != INVALID_ID && leader != self.raw.raft.id,
                confirmed_by: BTreeSet::new(),
            });
        }

        Ok(convert::encode(&state))
    }

    /// Persists the commit index after a configuration change. Otherwise, if all members crash, they could restart with
    /// the old configuration and wait for the vote of a removed member that no longer exists.
    pub(super) fn write_conf_commit(&mut self, out: &mut Ready) -> bool {
        let Some(at) = self
            .conf_changed_at
            .take()
            .filter(|at| *at > self.saved_commit)
        else {
            return false;
        };

        self.saved_commit = at;
        let hard_state = HardState {
            commit: at,
            ..self.hard_state()
        };

        // Uses the number of the last batch: everything that waits for that batch can wait for this write as well.
        out.log_batches.push(LogBatch {
            number: self.last_batch,
            entries: Vec::new(),
            hard_state: Some(hard_state),
        });
        true
    }

    /// Returns `true` for a leader that was removed from the cluster. Its only remaining job is to inform the others
    /// that the removal is committed: raft-rs 0.7 panics if the log of such a leader grows, and lets it serve reads
    /// without a quorum once a single voter is left. (Raft thesis, 4.2.2)
    pub(super) fn is_removed_leader(&self) -> bool {
        self.removal.is_some() && self.raw.raft.state == StateRole::Leader
    }

    /// Returns `true` if a removed leader must ignore this message: a read, or an acknowledgment that would commit
    /// more entries. It handles all others, since members that lack entries up to the removal need them to elect a new
    /// leader.
    pub(super) fn must_ignore(&mut self, message: &RaftMessage) -> bool {
        if !self.is_removed_leader() {
            return false;
        }
        if message.kind != MessageType::MsgAppendResponse as i32 {
            return message.kind == MessageType::MsgReadIndex as i32;
        }
        let committed = self.raw.raft.raft_log.committed;
        let quorum_index = self.raw.raft.mut_prs().maximal_committed_index().0;
        !message.reject && message.index.max(quorum_index) > committed
    }

    /// Marks this member's removal as confirmed once another leader's commit index covers it.
    pub(super) fn observe_commit(&mut self, message: &RaftMessage) {
        let kind = message.kind;
        let from_leader =
            kind == MessageType::MsgAppend as i32 || kind == MessageType::MsgHeartbeat as i32;
        if let Some(removal) = &mut self.removal
            && from_leader
            && message.commit >= removal.index
        {
            removal.is_confirmed = true;
        }
    }

    /// Returns the index of the entry that removed this member, if it was removed.
    #[must_use]
    pub fn removed_at(&self) -> Option<Index> {
        self.removal.as_ref().map(|removal| Index(removal.index))
    }

    /// Returns `false` for a removed member until a majority knows that the removal is committed. Until then, the
    /// others may still use the old configuration and need this member's vote to elect a leader.
    #[must_use]
    pub fn can_stop_after_removal(&self) -> bool {
        let Some(removal) = self
            .removal
            .as_ref()
            .filter(|removal| !removal.is_confirmed)
        else {
            return true;
        };

        let prs = self.raw.raft.prs();
        let has_committed = |id: &MemberId| {
            let progress = prs.get(id.0).filter(|_| self.is_removed_leader());
            progress.is_some_and(|p| p.committed_index >= removal.index)
        };
        let has_confirmed = |id: &&MemberId| removal.confirmed_by.contains(id) || has_committed(id);
        let voters = self.voters();
        voters.iter().filter(has_confirmed).count() * 2 > voters.len()
    }

    /// Records a peer's notice that this member was removed.
    pub fn on_removal_notice(&mut self, by: MemberId) {
        if let Some(removal) = &mut self.removal {
            removal.confirmed_by.insert(by);
        }
    }

    /// Starts a leadership transfer.
    ///
    /// # Errors
    /// Returns an error if this member is not the leader or the other one is a learner or an arbiter.
    pub fn transfer_leadership(&mut self, to: MemberId) -> Result<(), Error> {
        let raft = &self.raw.raft;
        if raft.state != StateRole::Leader {
            return Err(Error::NotLeader);
        }
        if to.0 == raft.id {
            return Ok(());
        }
        if !self.voters().contains(&to) {
            return Err(Error::BadLeaderTransferee);
        }
        if self.arbiters.contains(&to) {
            return Err(Error::TransfereeIsArbiter);
        }

        self.raw.transfer_leader(to.0);
        Ok(())
    }

    /// Returns the active voter with the most entries, other than an arbiter. Connected voters are preferred, because
    /// one that has just stopped still counts as active for an election timeout.
    #[must_use]
    pub fn best_transferee(&self, is_connected: impl Fn(MemberId) -> bool) -> Option<MemberId> {
        let is_eligible =
            |p: &PeerProgress| p.active && !p.is_learner && !self.arbiters.contains(&p.id);
        let all = self.progress();
        let best = all
            .iter()
            .filter(|p| is_eligible(p))
            .max_by_key(|p| (is_connected(p.id), p.matched))?;
        Some(best.id)
    }

    /// Gives up the leadership without a successor. Another voter will campaign.
    pub fn step_down(&mut self) {
        let raft = &mut self.raw.raft;
        if raft.state == StateRole::Leader {
            raft.become_follower(raft.term, INVALID_ID);
        }
        self.randomize_election_timeout();
    }
}

/// Splits the new learner off a replacement, which leaves the removal of the old member.
///
/// raft-rs enters a joint configuration for any change with two parts. To leave it, a cluster of two voters would need the
/// vote of the removed member, which its peers no longer accept. A replacement changes only one voter, so it is just as
/// safe as two simple changes.
fn take_replacing_learner(change: &mut ConfChangeV2) -> Option<ConfChangeV2> {
    let kinds: Vec<_> = change
        .get_changes()
        .iter()
        .map(ConfChangeSingle::get_change_type)
        .collect();
    if kinds != [ConfChangeType::RemoveNode, ConfChangeType::AddLearnerNode] {
        return None;
    }

    let mut learner = ConfChangeV2::default();
    learner.mut_changes().push(change.mut_changes().pop()?);
    Some(learner)
}

fn conf_change(change: &MemberChange) -> ConfChangeV2 {
    let mut conf_change = ConfChangeV2::default();
    conf_change.set_transition(ConfChangeTransition::Auto);
    for op in &change.ops {
        conf_change.mut_changes().push(conf_change_single(op));
    }
    conf_change.set_context(change.encode_to_vec().into());
    conf_change
}

/// Returns the data of an entry of the kind `ConfChangeV2` with this change.
#[must_use]
pub fn encode_member_change(change: &MemberChange) -> bytes::Bytes {
    let singles =
        change
            .ops
            .iter()
            .map(conf_change_single)
            .map(|single| kvorumpb::ConfChangeSingle {
                change_type: single.get_change_type() as i32,
                node_id: single.get_node_id(),
            });
    let change = kvorumpb::ConfChangeV2 {
        transition: ConfChangeTransition::Auto as i32,
        changes: singles.collect(),
        context: change.encode_to_vec().into(),
    };
    change.encode_to_vec().into()
}

fn conf_change_single(op: &kvorumpb::MemberOp) -> ConfChangeSingle {
    let (kind, id) = match &op.op {
        Some(member_op::Op::Add(m)) => (ConfChangeType::AddNode, m.id),
        Some(member_op::Op::AddLearner(m)) => (ConfChangeType::AddLearnerNode, m.id),
        Some(member_op::Op::Promote(id)) => (ConfChangeType::AddNode, *id),
        Some(member_op::Op::Remove(id)) => (ConfChangeType::RemoveNode, *id),
        // Raft ignores a change of member 0.
        None => (ConfChangeType::RemoveNode, INVALID_ID),
    };

    let mut change = ConfChangeSingle::default();
    change.set_change_type(kind);
    change.set_node_id(id);
    change
}

/// Returns the membership change inside a configuration change; `None` for the second half of a joint one.
///
/// # Errors
/// Returns an error if the entry contains data unknown to this build.
pub fn decode_member_change(entry: &Entry) -> Result<Option<MemberChange>, Unsupported> {
    if entry.kind != EntryKind::ConfChangeV2 || entry.data.is_empty() {
        return Ok(None);
    }

    let unknown = || Unsupported::UnknownEntry { index: entry.index };
    let change = kvorumpb::ConfChangeV2::decode(entry.data.clone()).map_err(|_| unknown())?;
    if change.changes.is_empty() {
        return Ok(None);
    }

    decode_exact(&change.context).map(Some).ok_or_else(unknown)
}
