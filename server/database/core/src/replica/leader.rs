//! Leader tasks: proposals, lease expiry and leadership transfer.

use kvorum_proto::kvorumpb::{Command, CorruptionCheck, ElectionCause, command::Op};

use super::Replica;
use super::elections::LeaderElection;
use super::output::ReplicaOutput;
use super::request::ReplicaResponse;
use super::slow_disk::SlowDiskAction;
use crate::raft_node::Leadership;
use crate::types::{MemberId, RequestId};

/// Maximum capacity preallocated for the next batch of commands, which avoids repeated reallocation.
const COMMANDS_CAPACITY_MAX: usize = 64;

/// Creates an internal command, which has no client to respond to.
pub(super) fn internal_command(op: Op) -> Command {
    Command {
        request_id: 0,
        op: Some(op),
        ..Command::default()
    }
}

impl Replica {
    pub(super) fn tick_leader(&mut self, now_ms: u64) {
        self.tick_leases(now_ms);
        if now_ms >= self.next_digest_ms && !self.node.is_sole_voter() {
            self.next_digest_ms = now_ms + self.options.digest_interval_ms;
            self.commands
                .push(internal_command(Op::DigestCheck(CorruptionCheck {})));
        }
    }

    /// Returns `true` if this member is the leader and has commands that it can propose now.
    pub(super) fn can_propose(&self) -> bool {
        self.leadership.is_leader
            && !self.commands.is_empty()
            && !self.has_backpressure
            && !self.node.is_transferring_leadership()
            && !self.is_paused_for_removal()
    }

    /// Proposes the pending commands.
    pub(super) fn propose_commands(&mut self, now_ms: u64, out: &mut ReplicaOutput) {
        if !self.can_propose() {
            return;
        }

        let next_batch = Vec::with_capacity(self.commands.len().min(COMMANDS_CAPACITY_MAX));
        let mut commands = std::mem::replace(&mut self.commands, next_batch);
        let count = self.revocations_that_fit(&commands);
        self.commands.extend(commands.drain(count..));

        // Commands with a proposal ID are retried with the next leader. The clients of all others get an error.
        let non_retryable: Vec<RequestId> = commands
            .iter()
            .filter(|c| c.proposal_id.is_none() && c.request_id != 0)
            .map(|c| RequestId(c.request_id))
            .collect();

        let offset_ms = self.unix_offset_ms;
        let unix_ms = offset_ms.map_or(0, |offset_ms| offset_ms.saturating_add_unsigned(now_ms));
        match self.node.propose(commands, unix_ms) {
            Ok(()) => self.proposed_term = Some(self.node.leadership().term),
            Err(error) => {
                for id in non_retryable {
                    out.respond(id, ReplicaResponse::Rejected(error));
                }
            }
        }
    }

    pub(super) fn on_leadership_change(
        &mut self,
        leadership: Leadership,
        now_ms: u64,
        out: &mut ReplicaOutput,
    ) {
        let before = std::mem::replace(&mut self.leadership, leadership);
        let own = self.id();
        let election = self.elections.on_change(own, before, leadership, now_ms);
        self.report_election(election, out);
        out.leadership = Some(leadership);

        // A member can lose its leadership and win a later term between two passes. Its leader state belongs to the old
        // term, so it stops leading in that case too.
        let changed = before.leader != leadership.leader || before.term != leadership.term;
        if before.is_leader && (!leadership.is_leader || changed) {
            self.stop_leading(out);
        }

        if changed {
            // The previous leader may never respond to the reads and requests that it has received, so they are sent
            // again. A command that it did propose is recognized by its proposal ID, and applied only once.
            self.reads.restart();
            if leadership.leader != 0 {
                self.decided_term = leadership.term;
                self.timeouts.record_leader();
                self.pending_requests.resend_all();
            } else if before.term != leadership.term {
                self.timeouts.record_undecided_term();
            }
        }
    }

    pub(super) fn stop_leading(&mut self, out: &mut ReplicaOutput) {
        // Commands with a proposal ID are retried by the member that sent them, and the next leader creates its own
        // internal commands. Nothing would retry the commands that this member accepted as a sole voter, so only those
        // stay queued.
        self.commands
            .retain(|c| c.proposal_id.is_none() && c.request_id != 0);

        self.corruption_checker.clear_reports();
        self.return_pending_changes(out);
        self.confirmed_term = None;
        self.upgrade_step_since_ms = None;
        self.stop_lease_timers();
    }

    /// Records a tick and compensates for a pause of the process or host that lasted longer than an election timeout.
    /// The pause counts toward neither request timeouts nor disk stall detection. A leader also restarts its lease
    /// timers, because no client could renew during the pause.
    pub(super) fn detect_pause(&mut self, now_ms: u64) {
        let last_ms = std::mem::replace(&mut self.last_tick_ms, now_ms);
        let pause_ms = now_ms.saturating_sub(last_ms);
        if pause_ms <= self.options.election_timeout_ms {
            return;
        }

        self.pending_requests.exclude_pause(pause_ms);
        self.reads.exclude_pause(pause_ms);
        self.stall.restart();
        self.slow_disk.exclude_pause(pause_ms, now_ms);
        for (_, _, since_ms) in &mut self.transfers {
            *since_ms += pause_ms;
        }

        if self.confirmed_term.is_some() {
            self.restart_lease_timers(now_ms);
        }
    }

    /// Starts the leader tasks once this leader has applied an entry of its own term, and thus everything committed
    /// before it. Until then, its lease table and member list may be stale.
    pub(super) fn confirm_leadership(&mut self, now_ms: u64) {
        let is_confirmed = self.leadership.is_leader && self.applied_term == self.leadership.term;
        if self.confirmed_term.is_some() || !is_confirmed || !self.is_member() {
            return;
        }

        self.confirmed_term = Some(self.leadership.term);
        self.next_digest_ms = now_ms + self.options.digest_interval_ms;
        self.restart_lease_timers(now_ms);

        // `set_initial_level` recognizes a new cluster by its missing cluster version. The level is therefore proposed
        // before the version: otherwise a leader change between the two could leave it unset.
        self.set_initial_level();
        self.publish_attributes(now_ms);
        self.update_cluster_version(now_ms);
    }

    /// Returns `true` if writes to this member's log are stalled. A leader then gives up leadership if that helps.
    pub(super) fn check_slow_disk(&mut self, now_ms: u64) -> bool {
        // A sole voter has no successor, and must be able to elect itself however slow its disk is.
        if self.node.is_sole_voter() {
            return false;
        }

        // Log batches are held back while a snapshot is installed. That wait says nothing about the disk, so it must
        // not lengthen the election timeout.
        if !self.node.is_installing() {
            self.slow_disk.observe(now_ms);
        }

        let limit_ms = self.timeouts.stall_limit_ms();
        let is_outpaced = self.leadership.is_leader && self.node.has_unsynced_commits();
        match self.slow_disk.next_action(is_outpaced, now_ms, limit_ms) {
            Some(SlowDiskAction::TransferLeadership) => {
                self.transfer_leadership(ElectionCause::SlowDisk);
            }
            Some(SlowDiskAction::StepDown) => self.node.step_down(),
            None => {}
        }

        self.slow_disk.waiting_ms(now_ms) >= limit_ms
    }

    /// Reports the outcome of an election.
    pub(super) fn report_election(
        &mut self,
        election: Option<LeaderElection>,
        out: &mut ReplicaOutput,
    ) {
        let Some(election) = election else { return };
        if election.report.cause() == ElectionCause::SlowDisk {
            self.timeouts.record_stall_election();
        }
        out.elections.push(election);
    }

    /// Returns the voter that should lead after this member.
    pub(super) fn successor(&self) -> Option<MemberId> {
        let is_connected = |id| self.membership.build(id).is_some();
        self.node.best_transferee(is_connected)
    }

    /// Transfers leadership to its successor, and sends it the reason.
    pub(super) fn transfer_leadership(&mut self, cause: ElectionCause) {
        self.elections.record_transfer(cause, String::new());
        if let Some(successor) = self.successor() {
            // Cannot fail: the successor is a voter and this member is the leader.
            let _offered = self.node.transfer_leadership(successor);
        }
    }

    pub(super) fn request_transfer(
        &mut self,
        id: RequestId,
        to: MemberId,
        now_ms: u64,
        out: &mut ReplicaOutput,
    ) {
        match self.node.transfer_leadership(to) {
            Ok(()) => self.transfers.push((id, to, now_ms)),
            Err(error) => out.respond(id, ReplicaResponse::Rejected(error)),
        }

        // If the target already leads, no leader change will follow, and the request is complete now.
        self.complete_transfers(out);
    }

    /// Responds to transfer requests once the leadership has moved.
    pub(super) fn complete_transfers(&mut self, out: &mut ReplicaOutput) {
        let leader = MemberId(self.leadership.leader);
        let (done, rest) = std::mem::take(&mut self.transfers)
            .into_iter()
            .partition::<Vec<_>, _>(|(_, to, _)| *to == leader);
        self.transfers = rest;
        for (id, ..) in done {
            out.respond(id, ReplicaResponse::LeaderTransferred);
        }
    }

    /// Retries a requested transfer, which Raft cancels after an election timeout, until the request times out.
    pub(super) fn tick_transfers(&mut self, now_ms: u64) {
        let timeout_ms = self.options.request_timeout_ms;
        self.transfers
            .retain(|(_, _, since)| now_ms.saturating_sub(*since) < timeout_ms);
        let requested = self.transfers.first().map(|(_, to, _)| *to);
        if let Some(to) = requested
            && self.leadership.is_leader
            && !self.node.is_transferring_leadership()
        {
            let _offered = self.node.transfer_leadership(to);
        }
    }
}
