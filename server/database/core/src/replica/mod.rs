//! Replica of one member: the Raft node, the state machine, and all logic that production and the simulator share. Uses
//! no clock, threads, files or sockets; time and messages are passed in, and work is returned.
//!
//! Call an input method, then `advance` until it returns `false`, and drain `ReplicaOutput` after each call.
//!
//! Start reading at [`Replica::advance`]. A write passes through `forwarding`, `leader` and `apply`; a linearizable
//! read through `read_index`; a lease renewal through `lease_requests`. `log_loss`, `incarnation` and `fork_check`
//! handle files that are damaged, emptied or reverted, and `failover` a leader that has crashed.

mod apply;
mod corruption_check;
mod elections;
mod failover;
mod fork_check;
mod forwarding;
mod incarnation;
mod leader;
mod lease_requests;
mod log_loss;
mod membership;
mod no_leader;
mod output;
mod peer_messages;
mod read_index;
mod request;
mod silence;
mod slow_disk;
mod sole_voter;
mod stalled_leader;
mod timeouts;
mod upgrade;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use kvorum_proto::kvorumpb::{Command, ElectionCause, ForwardedResponse};

pub use apply::{ApplyError, META_CONF_STATE};
pub use elections::LeaderElection;
pub use membership::{MembershipOptions, PeerBuild};
pub use output::{
    ApplyObserver, Divergence, LossOutcome, OutgoingMessage, PeerChannel, ReplicaOutput,
    SnapshotRequest, StoreAccess,
};
pub use request::{ReplicaRequest, ReplicaResponse};
pub use upgrade::UpgradeOptions;

use crate::error::Error;
use crate::lease::LeaseKeys;
use crate::mutants::{self, Mutant};
use crate::raft_log::{Entry, LogBatch, LogRead, LogRetention};
use crate::raft_node::{
    Leadership, MessageError, RaftNode, RaftNodeOptions, RaftStart, RaftStateError, Ready,
};
use crate::state_machine::StateMachine;
use crate::types::{Index, MemberId, RequestId, Term};
use corruption_check::CorruptionChecker;
use elections::ElectionTracker;
use failover::Failover;
use forwarding::{LeaseRequest, LeaseRequestKind, PendingRequest, PendingRequests};
use lease_requests::LeaderLeases;
use log_loss::LossTracker;
use membership::MembershipController;
use read_index::{ReadIndexQueue, ReadWaiter};
use silence::Silence;
use slow_disk::SlowDiskDetector;
use stalled_leader::StallDetector;
use timeouts::{AdaptiveTimeouts, TimerPhase};

/// Number of committed but not applied entries above which proposals are rejected. (etcd:
/// maxGapBetweenApplyAndCommitIndex)
const APPLY_GAP_MAX: u64 = 5000;

/// Options of a replica.
#[derive(Clone, Debug)]
pub struct ReplicaOptions {
    /// Options of the Raft node.
    pub node: RaftNodeOptions,
    /// Random number, unique to this run of the process. Identifies forwarded requests and read contexts.
    pub session: u64,
    /// Configured election timeout, in milliseconds. A slow disk or link lengthens it.
    pub election_timeout_ms: u64,
    /// Shortest silence after which a majority replaces its leader, in milliseconds; at least four ticks. With the
    /// election timeout or more, only that applies.
    pub silence_min_ms: u64,
    /// Time after which a request is dropped without a response, in milliseconds.
    pub request_timeout_ms: u64,
    /// Interval between comparisons of the members' states, in milliseconds.
    pub digest_interval_ms: u64,
    /// Size of the entries kept in memory for slightly slower peers, in bytes.
    pub tail_bytes: usize,
    /// Membership options.
    pub membership: MembershipOptions,
    /// Supported feature levels and upgrade timing.
    pub upgrade: UpgradeOptions,
}

/// Raft node and state machine of one member.
#[derive(Debug)]
pub struct Replica {
    options: ReplicaOptions,
    node: RaftNode,
    ready: Ready,
    state_machine: StateMachine,
    leases: LeaderLeases,
    reads: ReadIndexQueue,
    has_caught_up: bool,
    pending_requests: PendingRequests,
    slow_disk: SlowDiskDetector,
    stall: StallDetector,
    loss: LossTracker,
    next_fork_check_ms: u64,
    /// Peer that has shown that this member's history is not the cluster's.
    forked_from: Option<MemberId>,
    timeouts: AdaptiveTimeouts,
    corruption_checker: CorruptionChecker,
    membership: MembershipController,
    /// Commands to propose on this leader.
    commands: Vec<Command>,
    /// Committed entries that are not applied yet.
    committed: VecDeque<Entry>,
    applied: Index,
    applied_term: Term,
    /// Log batches that wait for the installation of a snapshot.
    held_batches: Vec<LogBatch>,
    /// Term in which this leader has applied an entry of its own.
    confirmed_term: Option<Term>,
    /// Last term in which this process has proposed commands.
    proposed_term: Option<Term>,
    leadership: Leadership,
    /// Time since which no leader has been reachable.
    leaderless_since_ms: Option<u64>,
    /// Requests rejected during a tick. The next `advance` responds to them.
    rejected: Vec<(RequestId, Error)>,
    elections: ElectionTracker,
    failover: Option<Failover>,
    silence: Option<Silence>,
    /// Last term whose leader this member has known. In a later term, an election is in progress.
    decided_term: Term,
    /// Responses to forwarded requests, by member and session.
    remote_responses: BTreeMap<(MemberId, u64), Vec<ForwardedResponse>>,
    /// Requested leadership transfers: request, target and start time.
    transfers: Vec<(RequestId, MemberId, u64)>,
    next_digest_ms: u64,
    /// Start of the current step of the feature level waiting period, which is not yet recorded in the log.
    upgrade_step_since_ms: Option<u64>,
    last_tick_ms: u64,
    /// True while proposals, and entries from the leader, wait for the state store.
    has_backpressure: bool,
    /// Memory of unflushed records above which committed entries wait for a flush, in bytes.
    unflushed_bytes_max: usize,
    /// True while the entries in `committed` wait for that flush.
    is_apply_paused: bool,
    /// Wall-clock time minus monotonic time, in milliseconds.
    unix_offset_ms: Option<i64>,
    /// Time before which this member does not elect itself as the sole voter.
    sole_election_ms: u64,
}

impl Replica {
    /// Creates a replica from recovered state.
    ///
    /// # Errors
    /// Returns an error if the recovered state is inconsistent.
    pub fn new(
        options: ReplicaOptions,
        start: RaftStart,
        state_machine: StateMachine,
    ) -> Result<Self, RaftStateError> {
        let applied = start.applied;
        let applied_term = start.applied_term;
        let loss = LossTracker::new(start.loss);
        let mut node = RaftNode::new(options.node, start)?;
        node.trim(applied, options.tail_bytes);
        node.set_arbiters(state_machine.members().arbiters());

        // A linearizable read completes only when there is a leader, and this member has applied the commit index of
        // that leader. One such read therefore shows when this member has caught up.
        let mut reads = ReadIndexQueue::new(options.node.id, options.session);
        reads.add(ReadWaiter::Startup, 0);

        Ok(Self {
            leadership: node.leadership(),
            node,
            ready: Ready::default(),
            state_machine,
            leases: LeaderLeases::default(),
            reads,
            has_caught_up: false,
            pending_requests: PendingRequests::new(options.session),
            slow_disk: SlowDiskDetector::default(),
            stall: StallDetector::default(),
            loss,
            next_fork_check_ms: 0,
            forked_from: None,
            timeouts: AdaptiveTimeouts::new(options.election_timeout_ms),
            corruption_checker: CorruptionChecker::default(),
            membership: MembershipController::new(
                options.membership.clone(),
                options.election_timeout_ms,
            ),
            commands: Vec::new(),
            committed: VecDeque::new(),
            applied,
            applied_term,
            held_batches: Vec::new(),
            confirmed_term: None,
            proposed_term: None,
            leaderless_since_ms: None,
            rejected: Vec::new(),
            elections: ElectionTracker::default(),
            failover: None,
            silence: None,
            decided_term: Term(0),
            remote_responses: BTreeMap::new(),
            transfers: Vec::new(),
            next_digest_ms: 0,
            upgrade_step_since_ms: None,
            last_tick_ms: 0,
            has_backpressure: false,
            unflushed_bytes_max: usize::MAX,
            is_apply_paused: false,
            unix_offset_ms: None,
            sole_election_ms: 0,
            options,
        })
    }

    /// Returns the state machine.
    #[must_use]
    pub fn state_machine(&self) -> &StateMachine {
        &self.state_machine
    }

    /// Changes the quota of the state machine, in bytes.
    pub fn set_quota_bytes(&mut self, quota_bytes: i64) {
        self.state_machine.set_quota_bytes(quota_bytes);
    }

    /// Returns the Raft node.
    #[must_use]
    pub fn node(&self) -> &RaftNode {
        &self.node
    }

    /// Returns the ID of this member.
    #[must_use]
    pub fn id(&self) -> MemberId {
        MemberId(self.options.node.id)
    }

    /// Returns the current leader and term.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        self.leadership
    }

    /// Returns the last applied entry.
    #[must_use]
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// Returns `true` if this member is the leader and has applied everything committed before its term.
    #[must_use]
    pub fn is_ready_leader(&self) -> bool {
        self.confirmed_term.is_some()
    }

    /// Returns `true` once this member has had a leader, and has applied everything that was committed then.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        self.has_caught_up
    }

    /// Returns the number of pending requests of this member, or of commands to propose if that is higher.
    #[must_use]
    pub fn pending_count(&self) -> usize {
        self.pending_requests.len().max(self.commands.len())
    }

    /// Returns how long the oldest log batch has been waiting for the disk, in milliseconds.
    #[must_use]
    pub fn sync_pending_ms(&self, now_ms: u64) -> u64 {
        self.slow_disk.waiting_ms(now_ms)
    }

    /// Returns the effective election timeout, in milliseconds.
    #[must_use]
    pub fn election_timeout_ms(&self) -> u64 {
        self.timeouts.election_ms()
    }

    /// Records the current round-trip time to a peer. Only voters take part in elections, so learners are ignored.
    pub fn on_round_trip(&mut self, peer: MemberId, round_trip_ms: u64) {
        if self.node.voters().contains(&peer) {
            self.timeouts.record_round_trip(round_trip_ms);
        }
    }

    /// Pauses proposals, and the acceptance of entries from the leader, while the state store is too far behind.
    pub fn set_backpressure(&mut self, has_backpressure: bool) {
        self.has_backpressure = has_backpressure;
    }

    /// Pauses the application of entries while [`unflushed_bytes`](crate::mvcc::MvccStore::unflushed_bytes) exceeds this.
    ///
    /// A few bytes of the log can delete any number of keys. Backpressure therefore does not bound the memory for entries
    /// that are already in the log, as after a restart.
    pub fn set_unflushed_bytes_max(&mut self, bytes: usize) {
        self.unflushed_bytes_max = bytes;
    }

    /// Reports the wall-clock time at `now_ms`, in milliseconds since the Unix epoch; `None` if it is unknown. A leader
    /// records it in its entries.
    pub fn set_wall_clock(&mut self, unix_ms: Option<i64>, now_ms: u64) {
        self.unix_offset_ms = unix_ms.map(|unix_ms| unix_ms.saturating_sub_unsigned(now_ms));
    }

    /// Returns `true` if proposals wait for the state store.
    #[must_use]
    pub fn has_backpressure(&self) -> bool {
        self.has_backpressure && !self.commands.is_empty()
    }

    /// Keeps a sole voter from serving before `now_ms`. It cannot know whether it is an old image of a member whose cluster
    /// has grown since, but that cluster's members reach it within an election timeout.
    pub fn delay_sole_election(&mut self, now_ms: u64) {
        self.sole_election_ms = now_ms;
    }

    /// Advances the time by one heartbeat interval.
    pub fn tick(&mut self, now_ms: u64) {
        // A pause of the process looks like a stalled disk or leader to the checks below, so it is excluded first.
        // `detect_pause` also overwrites `last_tick_ms`.
        let since_tick_ms = now_ms.saturating_sub(self.last_tick_ms);
        self.detect_pause(now_ms);

        let is_stalled = self.check_slow_disk(now_ms);
        self.check_progress(now_ms);

        // A sole voter elects itself on a Raft tick. Withhold the tick while the cluster may have members that this one
        // does not know of, because its log has lost entries or its files may be an old copy.
        let is_held = self.node.is_sole_voter()
            && (self.may_lack_members() || now_ms < self.sole_election_ms);

        // A vote or a vote request leaves only after its sync. Until then, the election has not had its chance.
        let phase = self.timer_phase();
        let is_syncing_vote = phase == TimerPhase::Voting && self.slow_disk.is_writing();
        if self.timeouts.tick(now_ms, phase) && !is_held {
            self.node
                .tick(!is_stalled && !is_syncing_vote && !self.stall.is_abstaining(now_ms));
        } else {
            // Raft's tick is skipped, usually to lengthen this member's timeouts. The followers may have shorter ones,
            // so a leader still sends its heartbeats.
            self.node.send_heartbeats();
        }

        self.tick_failover(now_ms);
        self.tick_silence(since_tick_ms, now_ms);
        self.reject_without_leader(now_ms);

        self.reads.tick(
            now_ms,
            self.options.request_timeout_ms,
            self.timeouts.round_trip_ms(),
        );
        self.pending_requests.tick(
            now_ms,
            self.options.request_timeout_ms,
            2 * self.options.election_timeout_ms,
        );

        self.tick_transfers(now_ms);
        if self.confirmed_term.is_some() {
            self.tick_leader(now_ms);
        }

        self.tick_membership(now_ms);

        // Applied entries are in the log on disk, so they need not stay in memory until the next flush.
        let replicated = self.applied.min(Index(self.log_retention().all));
        self.node.trim(replicated, self.options.tail_bytes);
    }

    fn timer_phase(&self) -> TimerPhase {
        let is_undecided = self.node.leadership().term > self.decided_term;
        if is_undecided && !self.node.is_pre_candidate() {
            TimerPhase::Voting
        } else if is_undecided || self.node.is_transferring_leadership() {
            TimerPhase::Election
        } else {
            TimerPhase::Detection
        }
    }

    /// Handles a request of a client of this member.
    pub fn handle_request(
        &mut self,
        request: ReplicaRequest,
        now_ms: u64,
        out: &mut ReplicaOutput,
    ) {
        match request {
            ReplicaRequest::Propose(command) => self.propose_command(command, now_ms, out),
            ReplicaRequest::KeepAlive(id, lease, caller) => {
                let kind = LeaseRequestKind::KeepAlive;
                let request = PendingRequest::Lease(
                    id,
                    LeaseRequest {
                        lease,
                        kind,
                        caller,
                    },
                );
                self.pending_requests.add(request, now_ms);
            }
            ReplicaRequest::LeaseTimeToLive(id, lease, with_keys, caller) => {
                let kind = LeaseRequestKind::TimeToLive { with_keys };
                let request = PendingRequest::Lease(
                    id,
                    LeaseRequest {
                        lease,
                        kind,
                        caller,
                    },
                );
                self.pending_requests.add(request, now_ms);
            }
            ReplicaRequest::Leases(id, auth_info) => {
                let response = self.list_leases(&auth_info);
                out.respond(id, response);
            }
            ReplicaRequest::UnusedLeases(id, mut leases) => {
                let lessor = self.state_machine.lessor();
                leases.retain(|lease| lessor.keys(*lease).is_some_and(LeaseKeys::is_empty));
                out.respond(id, ReplicaResponse::Leases(leases));
            }
            ReplicaRequest::LeaseOwners(id) => {
                let owners = self.state_machine.lessor().owners().collect();
                out.respond(id, ReplicaResponse::LeaseOwners(owners));
            }
            ReplicaRequest::LeaseReport(id, leases, auth_info) => {
                let response = self.report_leases(leases.as_deref(), &auth_info, now_ms);
                out.respond(id, response);
            }
            ReplicaRequest::ReadIndex(id) => self.reads.add(ReadWaiter::Client(id), now_ms),
            ReplicaRequest::ChangeMembership(change) => {
                self.request_local_change(change, now_ms, out)
            }
            ReplicaRequest::TransferLeader { id, to, by } => {
                self.elections.record_transfer(ElectionCause::Requested, by);
                self.request_transfer(id, to, now_ms, out);
            }
            ReplicaRequest::RaiseFeatureLevel(id, caller) => {
                self.raise_feature_level(id, &caller, now_ms, out);
            }
            ReplicaRequest::ResignLeadership(id) => {
                self.transfer_leadership(ElectionCause::Stopped);
                out.respond(id, ReplicaResponse::LeaderTransferred);
            }
        }

        if mutants::on(Mutant::UnconfirmedRenewal) && self.leadership.is_leader {
            self.handle_own_requests(now_ms, out);
        }
    }

    fn propose_command(&mut self, command: Command, now_ms: u64, out: &mut ReplicaOutput) {
        let gap = self.node.committed().0.saturating_sub(self.applied.0);
        if gap > APPLY_GAP_MAX {
            let response = ReplicaResponse::Rejected(Error::TooManyRequests);
            out.respond(RequestId(command.request_id), response);
        } else if !self.is_enabled(&command) {
            let response = ReplicaResponse::Rejected(Error::NotCapable);
            out.respond(RequestId(command.request_id), response);
        } else if self.node.is_sole_voter() {
            // A proposal ID lets a command be retried with another leader. A sole voter has no other leader, so it
            // skips the ID and the tracking of the request.
            self.commands.push(command);
        } else {
            self.pending_requests
                .add(PendingRequest::Command(command), now_ms);
        }
    }

    /// Records that the log batch with this number, and all before it, are durable.
    pub fn on_persisted(&mut self, number: u64) {
        let write_ms = self.slow_disk.finish_write(number);
        self.timeouts.record_write(write_ms);
        self.node.on_persisted(number, &mut self.ready);
    }

    /// Records that the state store contains everything up to `index`.
    pub fn on_flushed(&mut self, index: Index) {
        self.node.on_flushed(index);
        self.node.trim(index, self.options.tail_bytes);
    }

    /// Returns how much of the log on disk the peers still need.
    #[must_use]
    pub fn log_retention(&self) -> LogRetention {
        self.node
            .log_retention(|peer| self.membership.build(peer).is_some())
    }

    /// Records that the log on disk no longer has the entries up to `index`.
    pub fn on_log_released(&mut self, index: Index) {
        self.node.on_log_released(index);
    }

    /// Delivers the result of `ReplicaOutput::log_read`. `entries` is empty if the read failed.
    pub fn on_log_read(&mut self, read: LogRead, entries: Vec<Entry>) {
        self.node.on_log_read(read, entries);
    }

    /// Records that a message to a peer could not be delivered.
    pub fn report_unreachable(&mut self, peer: MemberId) {
        self.node.report_unreachable(peer);
    }

    /// Records the end of a snapshot transfer; `complete` if the peer has received all of it.
    pub fn report_snapshot(&mut self, to: MemberId, complete: bool) {
        self.node.report_snapshot(to, complete);
    }

    /// Continues after the installation of a snapshot, with its state machine and applied index.
    ///
    /// # Panics
    /// Panics if no snapshot is being installed, or if the applied index would decrease.
    pub fn on_installed(
        &mut self,
        state_machine: StateMachine,
        applied: Index,
        out: &mut ReplicaOutput,
    ) {
        assert!(
            applied >= self.applied,
            "a snapshot is never older than the state"
        );

        self.node.set_arbiters(state_machine.members().arbiters());
        self.state_machine = state_machine;
        self.applied = applied;
        self.applied_term = self.node.on_installed(&mut self.ready);

        // The installation has reset the log to the snapshot, so the batches that follow it can be written now.
        out.log_batches.append(&mut self.held_batches);
        out.view_changed = true;
    }

    /// Processes pending inputs. Returns `true` if more work remains after `out` has been drained.
    ///
    /// # Errors
    /// Returns an error if the state store cannot be read or an entry is invalid. The process must then exit.
    pub fn advance(
        &mut self,
        store: &impl StoreAccess,
        observer: &mut impl ApplyObserver,
        now_ms: u64,
        out: &mut ReplicaOutput,
    ) -> Result<bool, ApplyError> {
        if self.halt_if_forked(out) {
            return Ok(false);
        }

        for (id, error) in self.rejected.drain(..) {
            out.respond(id, ReplicaResponse::Rejected(error));
        }

        // Proposals and read requests are inputs to Raft. They come before `ready`, so that their log batches and
        // messages leave in this pass.
        self.send_requests(now_ms, out);
        self.start_read_round(now_ms);

        // Take more work from Raft only once the apply backlog is empty, which bounds `committed`. A flush can take longer
        // than an election timeout, so heartbeats and votes do not wait for one. Backpressure is the bound then.
        let may_continue = self.committed.is_empty() || self.is_apply_paused;
        let has_more = may_continue && self.node.ready(&mut self.ready);
        self.process_ready(now_ms, out);

        let applied_term = self.applied_term;
        self.apply(store, observer, now_ms, out)?;

        // A new leader drops read requests until it has committed its first entry. A follower that applies an entry of
        // a new term therefore resends its pending reads, instead of waiting for them to time out.
        if self.applied_term != applied_term && !self.leadership.is_leader {
            self.reads.restart();
        }

        // Lease requests, and the reads of a sole voter, are served only by a confirmed leader. The entries that were
        // just applied may confirm this one, so check that first.
        self.confirm_leadership(now_ms);
        self.serve_reads(now_ms, out);

        // A fork check is one of those reads. If it has found a fork, the responses of this pass must not leave.
        if self.halt_if_forked(out) {
            return Ok(false);
        }

        self.settle_loss(out);
        self.complete_transfers(out);
        self.send_responses(out);
        self.send_silence_report(out);

        Ok(has_more
            || !self.committed.is_empty() && !self.is_apply_paused
            || self.can_propose()
            || self.can_start_read_round())
    }

    fn process_ready(&mut self, now_ms: u64, out: &mut ReplicaOutput) {
        if let Some(leadership) = self.ready.leadership.take() {
            self.on_leadership_change(leadership, now_ms, out);
        }

        if let Some(metadata) = self.ready.install.take() {
            // The snapshot contains the effects of the entries that wait for a flush.
            self.committed.clear();
            out.install = Some(metadata);
        }

        for batch in self.ready.log_batches.drain(..) {
            self.slow_disk.start_write(batch.number, now_ms);
            // Installing a snapshot replaces the log, so a batch written before that would be lost.
            if self.node.is_installing() {
                self.held_batches.push(batch);
            } else {
                out.log_batches.push(batch);
            }
        }

        let messages = std::mem::take(&mut self.ready.messages);
        let snapshots = std::mem::take(&mut self.ready.snapshots);
        self.send_raft(messages, snapshots, now_ms, out);
        out.log_read = out.log_read.or_else(|| self.node.take_log_read());
        for (context, index) in std::mem::take(&mut self.ready.reads) {
            self.reads.confirm(&context, index);
        }

        self.committed.extend(self.ready.committed.drain(..));
    }

    fn can_start_read_round(&self) -> bool {
        // Raft drops a read on a leader that has not committed an entry of its own term.
        let has_leader = if self.leadership.is_leader {
            self.node.has_committed_in_term()
        } else {
            self.leadership.leader != 0
        };

        // No other member can have been elected beside a sole voter, so `serve_reads` serves its reads without a round.
        has_leader && !self.node.is_sole_voter() && self.reads.can_start_round()
    }

    fn start_read_round(&mut self, now_ms: u64) {
        if !self.can_start_read_round() {
            return;
        }
        if let Some(context) = self.reads.start_round(now_ms) {
            self.node.read_index(context);
        }
    }

    /// Responds to reads whose index is applied. A sole voter can serve all pending reads, as it acknowledges writes
    /// only after applying them.
    fn serve_reads(&mut self, now_ms: u64, out: &mut ReplicaOutput) {
        // A sole voter needs no confirmation. Its reads still wait for all committed entries, because a learner may have
        // applied those first, and acknowledged them to its clients.
        if self.confirmed_term.is_some() && self.node.is_sole_voter() {
            self.reads.confirm_all(self.node.committed());
        }
        if mutants::on(Mutant::LocalRead) {
            self.reads.confirm_all(self.applied);
        }

        for waiter in self.reads.take_readable(self.applied) {
            match waiter {
                ReadWaiter::Startup => self.has_caught_up = true,
                ReadWaiter::ForkCheck(peer) => self.finish_fork_check(peer),
                ReadWaiter::Client(id) => out.respond(id, ReplicaResponse::ReadReady),
                ReadWaiter::Lease(requester, request) => {
                    self.decide_lease_request(requester, *request, now_ms, out);
                }
            }
        }
    }

    /// Sends pending requests to the leader, or handles them if that is this member.
    fn send_requests(&mut self, now_ms: u64, out: &mut ReplicaOutput) {
        if self.leadership.is_leader {
            self.handle_own_requests(now_ms, out);
            self.propose_changes(now_ms, out);
            self.propose_commands(now_ms, out);
        } else if self.pending_requests.has_unsent() && self.can_reach_leader() {
            let to = MemberId(self.leadership.leader);
            let requests = self.pending_requests.take_unsent(now_ms);
            let term = self.node.leadership().term;
            for forward in self.pending_requests.messages(requests, term) {
                out.messages.push(peer_messages::forward(to, forward));
            }
        }
    }

    /// Handles a message from a peer.
    ///
    /// # Errors
    /// Returns an error if the message is invalid, or if it shows that this member has lost data.
    pub fn receive(
        &mut self,
        from: MemberId,
        message: kvorum_proto::kvorumpb::PeerMessage,
        now_ms: u64,
        out: &mut ReplicaOutput,
    ) -> Result<(), MessageError> {
        self.on_peer_message(from, now_ms);
        self.receive_body(from, message, now_ms, out)
    }
}
