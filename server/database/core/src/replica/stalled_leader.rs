//! A leader that cannot commit gives way, whatever the reason: a full disk, too little memory, or a link that carries
//! heartbeats and loses entries. Raft alone would keep it, because its followers still hear from it.
//!
//! It stays unless the other voters can form a quorum without it. If they are stalled too, a new leader could not commit
//! its first entry, and reads would stop as well.

use std::collections::BTreeMap;

use kvorum_proto::kvorumpb::{ElectionCause, RaftMessage};

use super::Replica;
use crate::mutants::{self, Mutant};
use crate::raft_node::MessageKind;
use crate::types::{Index, MemberId};

/// Election timeouts without progress after which a leader transfers leadership. Requests in flight outlast them.
const TRANSFER_AFTER: u64 = 3;
/// Election timeouts during which it then does not campaign. It has the longest log, and would win again.
const ABSTAIN_FOR: u64 = 5;

/// Progress of this leader, and the health of its followers.
#[derive(Debug, Default)]
pub(super) struct StallDetector {
    applied: Index,
    /// Time since which work has been waiting without any entry being applied.
    waiting_since_ms: Option<u64>,
    has_tried_transfer: bool,
    abstain_until_ms: u64,
    /// Time of the last heartbeat response of each follower that can write.
    healthy_ms: BTreeMap<MemberId, u64>,
}

impl StallDetector {
    pub(super) fn record_message(&mut self, message: &RaftMessage, now_ms: u64) {
        if message.is_stalled {
            self.healthy_ms.remove(&MemberId(message.from));
        } else if MessageKind::of(message) == MessageKind::HeartbeatResponse {
            self.healthy_ms.insert(MemberId(message.from), now_ms);
        }
    }

    /// Starts the measurement again, after progress or a pause of the process.
    pub(super) fn restart(&mut self) {
        self.waiting_since_ms = None;
        self.has_tried_transfer = false;
    }

    pub(super) fn is_abstaining(&self, now_ms: u64) -> bool {
        now_ms < self.abstain_until_ms
    }
}

impl Replica {
    /// Tells the receiver whether this member can write entries.
    pub(super) fn add_stall_report(&self, message: &mut RaftMessage, now_ms: u64) {
        message.is_stalled = self.has_backpressure
            || self.slow_disk.waiting_ms(now_ms) >= self.timeouts.stall_limit_ms();
    }

    /// Gives up leadership if this leader makes no progress and the others could.
    pub(super) fn check_progress(&mut self, now_ms: u64) {
        let has_work = !self.commands.is_empty() || self.node.last_entry().0 > self.applied;
        let has_applied = std::mem::replace(&mut self.stall.applied, self.applied) != self.applied;
        let timeout_ms = self.timeouts.election_ms();
        let is_healthy = |id| {
            let at_ms = self.stall.healthy_ms.get(&id);
            at_ms.is_some_and(|at_ms| now_ms.saturating_sub(*at_ms) <= timeout_ms)
        };

        // `healthy_ms` contains only followers, so the quorum here is one that does not need this leader.
        if !self.leadership.is_leader
            || !has_work
            || has_applied
            || !self.node.has_quorum(is_healthy)
            || mutants::on(Mutant::StalledLeaderStays)
        {
            return self.stall.restart();
        }

        // A successor needs all committed entries. Until a follower has them, catching up is the only way forward.
        let committed = self.node.committed();
        let peers = self.node.progress();
        let has_successor = peers
            .iter()
            .any(|p| !p.is_learner && p.matched >= committed);
        if self.node.has_committed_in_term() && !has_successor {
            return self.stall.restart();
        }

        let waited_ms = now_ms - *self.stall.waiting_since_ms.get_or_insert(now_ms);
        let limit_ms = (TRANSFER_AFTER * timeout_ms).max(self.timeouts.stall_limit_ms());
        if waited_ms >= limit_ms + timeout_ms {
            // Raft cancels a transfer after an election timeout. This member still leads, so the transfer has failed,
            // and only stepping down lets the others campaign.
            self.node.step_down();
        } else if waited_ms >= limit_ms && !self.stall.has_tried_transfer {
            self.stall.has_tried_transfer = true;
            self.stall.abstain_until_ms = now_ms + ABSTAIN_FOR * timeout_ms;
            self.transfer_leadership(ElectionCause::SlowDisk);
        }
    }
}
