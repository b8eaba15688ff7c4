//! Replica thread: owns the replica, shares its runtime with the peer connections, and never waits for the disk unless
//! it is the only member.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kvorum_core::backend::BackendError;
use kvorum_core::raft_log::LogBatch;
use kvorum_core::raft_node::{Leadership, MessageError};
use kvorum_core::replica::{
    ApplyError, Divergence, LossOutcome, Replica, ReplicaOutput, ReplicaRequest,
};
use kvorum_core::{Index, MemberId, StateMachine};
use kvorum_peer::{PeerEvent, PeerRequestError, Staged};
use kvorum_proto::kvorumpb::{PeerMessage, RaftMessage};
use kvorum_storage::{StagedDatabase, StorageError};
use kvorum_telemetry::member_names;
use kvorum_telemetry::metrics::{CommitTimeline, ReplicaPass};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::cluster::{data_loss, fence};
use crate::exit_reason::ExitReason;
use crate::runtime::output_dispatcher::{ApplyMetricsObserver, OutputDispatcher};
use crate::runtime::peer_bridge;
use crate::state::MemberState;
use crate::state::inputs::{LogInput, ReplicaInput, StoreInput};
use crate::state::replicated::awaited_founders;

/// Size of the log entries kept in memory for peers that are slightly behind, in bytes.
pub(crate) const TAIL_BYTES: usize = 4 << 20;
/// Maximum number of election timeouts that a removed leader waits for its peers to learn that the removal is
/// committed.
const REMOVAL_TIMEOUTS_MAX: u32 = 10;
/// Amount of unflushed data that triggers an early flush, unless memory is scarce.
const FLUSH_BYTES: usize = 8 << 20;
const TIMEOUT_UPDATE_INTERVAL: Duration = Duration::from_millis(500);
/// A pass that takes longer than this yields to the peer connections.
const YIELD_AFTER: Duration = Duration::from_millis(1);

pub(crate) struct ReplicaThread {
    shared: Arc<MemberState>,
    replica: Box<Replica>,
    out: ReplicaOutput,
    dispatcher: OutputDispatcher,
    observer: ApplyMetricsObserver,
    timeline: CommitTimeline,
    /// Last log batch passed to the log thread and not yet written, 0 for none.
    in_flight: u64,
    /// Whether an early flush has been requested and not completed yet.
    flush_requested: bool,
    stopping: bool,
    /// Latest received snapshot.
    staged: Option<Box<StagedDatabase>>,
    /// Time at which this member learned of its removal.
    removed_at: Option<Instant>,
    /// Whether a peer has reported that this member's ID was removed.
    has_removal_notice: bool,
    next_timeout_update: Instant,
}

impl ReplicaThread {
    /// Also publishes the member list, so that a peer's first request does not see an empty list.
    pub(crate) fn new(shared: Arc<MemberState>, replica: Replica) -> Self {
        let dispatcher = OutputDispatcher::new(shared.clone());
        dispatcher.publish_view(replica.state_machine());
        if replica.has_log_loss() {
            let detail = data_loss::waiting_notice(&shared.options.data_dir);
            shared
                .telemetry
                .local_checks()
                .set(data_loss::LOG_DAMAGED, Some(detail));
        }

        let out = ReplicaOutput {
            view_changed: true,
            ..ReplicaOutput::default()
        };

        Self {
            dispatcher,
            observer: ApplyMetricsObserver::new(shared.clone()),
            timeline: CommitTimeline::default(),
            shared,
            replica: Box::new(replica),
            out,
            in_flight: 0,
            flush_requested: false,
            stopping: false,
            staged: None,
            removed_at: None,
            has_removal_notice: false,
            next_timeout_update: Instant::now(),
        }
    }

    /// Runs until the member stops or its storage fails.
    pub(crate) async fn run(mut self, mut received: UnboundedReceiver<ReplicaInput>) {
        let tick = self.shared.options.heartbeat_interval;
        // A sole voter becomes leader with its first tick.
        let mut next_tick = Instant::now();
        let mut inputs = Vec::new();
        while !self.stopping && !self.shared.is_stopping() {
            let now = Instant::now();
            if now >= next_tick {
                // Missed ticks are not made up for. After a pause of this process, a burst of them would start an
                // election before the leader's queued heartbeats have been read.
                next_tick = now + tick;
                let (time, now_ms) = (self.shared.wall_clock().time(), self.shared.clock.now_ms());
                self.replica
                    .set_wall_clock(time.is_known.then_some(time.now.unix_ms()), now_ms);
                self.replica.tick(now_ms);
                self.shared.log.set_retention(self.replica.log_retention());
                self.update_timeouts(now);
                self.update_quota();
                self.replica.set_promotable(self.shared.memory.promotable());
            }

            for input in inputs.drain(..) {
                self.handle_input(input);
            }

            if let Err(error) = self.process().await {
                match error {
                    ApplyError::Backend(error) => self.shared.fail(error),
                    ApplyError::Unsupported(what) => self.shared.end(ExitReason::Unsupported(what)),
                    ApplyError::InvalidEntry(reason) => {
                        self.shared.end(ExitReason::DiskFailed(reason));
                    }
                }
                break;
            }

            let pause = next_tick.saturating_duration_since(Instant::now());
            // Nothing wakes this thread when a flush has freed part of the memory, so held-back proposals need polling.
            let pause = if self.replica.has_backpressure() {
                pause.min(Duration::from_millis(5))
            } else {
                pause
            };
            if !received.is_empty() && self.has_peers() {
                // Let the peer connections on this thread run.
                tokio::task::yield_now().await;
            }

            self.shared.idle_replica.lend(self.replica);
            let receiving = received.recv_many(&mut inputs, usize::MAX);
            // A timeout means that the next tick is due.
            let _ = tokio::time::timeout(pause, receiving).await;
            self.replica = self.shared.idle_replica.take_back();
        }

        // The stop is queued behind the last batches, so the log thread still syncs them.
        self.shared.log.push(LogInput::Stop);
        self.shared.close_channels();
    }

    /// Passes the round-trip times to the replica, and publishes its effective election timeout.
    fn update_timeouts(&mut self, now: Instant) {
        if now < self.next_timeout_update {
            return;
        }
        self.next_timeout_update = now + TIMEOUT_UPDATE_INTERVAL;

        for peer in self.shared.peers.statuses() {
            if let Some(round_trip) = peer.round_trip.filter(|_| peer.is_connected) {
                let round_trip_ms = u64::try_from(round_trip.as_millis()).unwrap_or(u64::MAX);
                self.replica.on_round_trip(peer.id, round_trip_ms);
            }
        }

        let timeout_ms = self.replica.election_timeout_ms();
        let published = &self.shared.published.election_timeout_ms;
        let previous_ms = published.swap(timeout_ms, Ordering::Relaxed);
        if previous_ms != 0 && previous_ms / 1000 != timeout_ms / 1000 {
            tracing::info!(
                timeout_ms,
                previous_ms,
                "adjusted the election timeout to disk and network latency"
            );
        }
    }

    fn handle_input(&mut self, input: ReplicaInput) {
        let now_ms = self.shared.clock.now_ms();
        match input {
            ReplicaInput::Requests(requests, at) => {
                for request in requests {
                    if matches!(request, ReplicaRequest::Propose(_)) {
                        self.timeline.requested(at);
                    }
                    self.replica.handle_request(request, now_ms, &mut self.out);
                }
            }
            ReplicaInput::Persisted(number) => {
                if number == self.in_flight {
                    self.in_flight = 0;
                }
                self.timeline.synced(number);
                self.replica.on_persisted(number);
            }
            ReplicaInput::Flushed(index) => {
                self.flush_requested = false;
                self.replica.on_flushed(index);
            }
            ReplicaInput::LogReleased(index) => self.replica.on_log_released(index),
            ReplicaInput::LogRead(read, entries) => self.replica.on_log_read(read, entries),
            ReplicaInput::Installed(machine, index) => self.installed(*machine, index),
            ReplicaInput::Peer(event) => self.handle_peer_event(*event, now_ms),
            ReplicaInput::Stop => self.stopping = true,
        }
    }

    fn handle_peer_event(&mut self, event: PeerEvent, now_ms: u64) {
        match event {
            // The entries would pile up in memory. The leader sends them again, as after any lost message.
            PeerEvent::Message { message, .. }
                if self.shared.log.is_out_of_space() && peer_bridge::has_log_entries(&message) => {}
            PeerEvent::Message { from, mut message } => {
                peer_bridge::set_route(&mut message, from, self.replica.id());
                self.timeline.received(&message);
                self.handle_peer_message(from, message, now_ms);
            }
            PeerEvent::Unreachable(peer) => self.replica.report_unreachable(peer),
            PeerEvent::Connected { peer, build } => self.replica.on_connected(peer, build, now_ms),
            PeerEvent::Disconnected(peer) => self.replica.on_disconnected(peer),
            PeerEvent::Refused(peer) => self.replica.on_refused(peer, now_ms),
            PeerEvent::SnapshotArrived { from, raft, staged } => {
                self.handle_snapshot(from, *raft, staged);
            }
            PeerEvent::SnapshotAborted { from } => tracing::warn!(
                peer = %from,
                "incoming snapshot was aborted"
            ),
            PeerEvent::SnapshotSent { to, ok } => self.replica.report_snapshot(to, ok),
            PeerEvent::Duplicate => {
                // Another process is connected with this member's ID. It may be gone at the next start, as after a move
                // to another host, so stop without writing the fence to disk.
                let reason = PeerRequestError::Duplicate.to_string();
                self.shared.end(ExitReason::Fenced(reason));
            }
            PeerEvent::Removed { by } => {
                self.has_removal_notice = true;
                self.replica.on_removal_notice(by, &mut self.out);
                let peer = by.to_string();
                tracing::debug!(peer, "peer reported that this member was removed");
            }
        }
    }

    /// Returns `true` if the unflushed data has reached its limit in memory, or that of the free disk space.
    fn must_wait_for_flush(&self) -> bool {
        let flush_bytes_max = &self.shared.disk_pressure.flush_bytes_max;
        let store = self.shared.store.read();
        store.unflushed_bytes() > self.shared.options.unflushed_bytes_max
            || store.flush_bytes_max() as u64 > flush_bytes_max.load(Ordering::Relaxed)
    }

    /// Returns the memory of unflushed records above which committed entries wait, in bytes.
    fn apply_limit_bytes(&self) -> usize {
        // Without space for a flush, the wait would not end, and reads would fail too.
        if self.shared.disk.is_full() {
            return usize::MAX;
        }
        // Reads wait for these entries, so the limit leaves room for those in flight when backpressure starts.
        let backpressure_bytes = self.shared.options.unflushed_bytes_max;
        backpressure_bytes.saturating_add(backpressure_bytes / 2)
    }

    /// Passes the effective quota to the state machine.
    fn update_quota(&mut self) {
        // Writes that were admitted together may overshoot the quota. If the history gives way, the next ones wait for that.
        let quota_bytes = if self.shared.history_gives_way() {
            i64::MAX
        } else {
            self.shared.settings.quota_bytes()
        };
        self.replica.set_quota_bytes(quota_bytes);
    }

    /// Processes all inputs until no work is left.
    async fn process(&mut self) -> Result<(), ApplyError> {
        self.replica.set_backpressure(self.must_wait_for_flush());
        self.replica
            .set_unflushed_bytes_max(self.apply_limit_bytes());
        let shared = self.shared.clone();
        let store = &shared.store;

        loop {
            shared
                .published
                .replica_passes
                .fetch_add(1, Ordering::Relaxed);

            let start = Instant::now();
            let now_ms = shared.clock.now_ms();
            let before = self.replica.applied();
            let more = self
                .replica
                .advance(store, &mut self.observer, now_ms, &mut self.out)?;
            let applied = self.replica.applied();
            if applied != before {
                self.observer.finish_pass();
            }

            let pass = ReplicaPass {
                start,
                end: Instant::now(),
                committed_index: self.replica.node().committed().0,
                applied_index: applied.0,
            };
            self.timeline
                .advance(pass, &shared.telemetry.metrics().commits);
            self.drain()?;
            if !more {
                break;
            }

            if start.elapsed() > YIELD_AFTER {
                // With a large apply backlog, this pass's messages must not wait for the last pass.
                tokio::task::yield_now().await;
            }
        }

        if !self.replica.has_backpressure() {
            self.timeline.forget_requests();
        }
        self.publish();
        Ok(())
    }

    /// Executes the replica's output: log writes, peer messages, store work, and responses.
    fn drain(&mut self) -> Result<(), BackendError> {
        if self.out.install.take().is_some()
            && let Some(staged) = self.staged.take()
        {
            self.shared.store_thread.push(StoreInput::Install(staged));
        }

        // Reads must stop relying on the local state before a message lets another member get ahead of it.
        if !self.replica.is_sole_authority() {
            let is_sole_authority = &self.shared.published.is_sole_authority;
            is_sole_authority.store(false, Ordering::SeqCst);
        }

        // The log write starts before the messages are sent, so that the disk and the network work in parallel. The
        // replica holds back each message that promises durability until its batch has been reported as persisted.
        self.write_log()?;
        for mut send in self.out.messages.drain(..) {
            peer_bridge::set_route(&mut send.message, MemberId(0), MemberId(0));
            self.shared.peers.send(send.to, send.channel, send.message);
        }

        if let Some(read) = self.out.log_read.take() {
            self.shared.store_thread.push(StoreInput::ReadLog(read));
        }

        for request in self.out.snapshots.drain(..) {
            // Publish the retention first, or the next flush could release the entries that follow the snapshot.
            self.shared.log.set_retention(self.replica.log_retention());
            let request = StoreInput::SendSnapshot(Box::new(request));
            self.shared.store_thread.push(request);
        }

        let applied = self.replica.applied().0;
        let published = &self.shared.published;

        // Stored in this order and read in reverse, so that the applied index never exceeds the committed one.
        let committed = self.replica.node().committed().0;
        published.committed.store(committed, Ordering::SeqCst);
        let previous = published.applied.swap(applied, Ordering::SeqCst);
        assert!(
            (previous..=committed).contains(&applied),
            "applied index {applied} after {previous}, with {committed} committed"
        );

        // The store thread starts a compaction after its next flush, and flushes only whole entries. Publish the
        // compaction now that its entry is fully applied, so that this flush contains it.
        if let Some(at) = self.out.compacted.take() {
            self.shared.store.compactions().schedule(Some(at));
        }

        if let Some(leadership) = self.out.leadership.take() {
            self.publish_leadership(leadership);
        }

        for election in self.out.elections.drain(..) {
            let view = self.shared.replicated.view();
            self.shared.telemetry.history().record_election(
                election,
                &view.members,
                self.shared.moment(),
            );
        }

        if std::mem::take(&mut self.out.view_changed) {
            self.dispatcher.publish_view(self.replica.state_machine());
            // Lost log entries may include membership changes. The saved member list is then newer than that of the
            // state machine, and must not be overwritten.
            if !self.replica.has_log_loss() {
                peer_bridge::set_members(&self.shared);
            }

            self.update_quota();
        }

        let lessor = self.replica.state_machine().lessor();
        self.shared.memory.lease_keys.publish(lessor.key_memory());

        // Responses come after everything that is published above. A client that has its response, and then asks for the
        // status or the member list, must see its own change.
        self.dispatcher.deliver(&mut self.out);
        self.check_membership();
        self.check_files();

        let flush_bytes = FLUSH_BYTES.min(self.shared.options.unflushed_bytes_max / 4);
        if !self.flush_requested && self.shared.store.read().bytes_since_flush() > flush_bytes {
            self.flush_requested = true;
            self.shared.store_thread.push(StoreInput::Wake);
        }

        Ok(())
    }

    /// Passes a message to the replica. An invalid message is dropped; one that proves that this member has lost data
    /// stops it.
    fn handle_peer_message(&mut self, from: MemberId, message: PeerMessage, now_ms: u64) {
        if let Err(error) = self.replica.receive(from, message, now_ms, &mut self.out) {
            self.handle_rejection(from, error);
        }
    }

    fn handle_rejection(&self, from: MemberId, error: MessageError) {
        match error {
            MessageError::InstallingSnapshot => {}
            MessageError::Unsupported(what) => self.shared.end(ExitReason::Unsupported(what)),
            MessageError::Malformed(_) | MessageError::SenderDataLost => {
                tracing::warn!(peer = from.to_string(), %error, "rejected a message from a peer");
            }
            MessageError::Conflict { .. } => {
                data_loss::report_other_history(&self.shared.options);
                self.fence(&error.to_string());
            }
            MessageError::LostEntries { .. } | MessageError::OwnDataLost { .. } => {
                self.fence(&error.to_string());
            }
        }
    }

    fn fence(&self, reason: &str) {
        // The advice names the member to replace. If this ID was removed, the cluster may list this host under a new ID
        // that these files do not have, so use the name.
        let member = if self.has_removal_notice {
            self.shared.options.name.clone()
        } else {
            self.replica.id().to_string()
        };

        let reason = fence::set(&member, &self.shared.options, reason);
        self.shared.end(ExitReason::Fenced(reason));
    }

    /// Acts on what the peers have shown about this member's files.
    fn check_files(&mut self) {
        if let Some(peer) = self.out.forked_from.take() {
            let peer = member_names::get(peer.0).unwrap_or_else(|| peer.to_string());
            data_loss::report_other_history(&self.shared.options);
            self.fence(&format!(
                "member {peer} knows of membership changes that this data directory lacks: the directory was reverted to \
                 an earlier copy, and writes that it has accepted since are not in the cluster"
            ));
        }

        if let Some(outcome) = self.out.loss_outcome.take() {
            if let LossOutcome::Lost(index) = outcome {
                data_loss::report_lost_entries(&self.shared.options.data_dir, index);
            }
            self.shared
                .telemetry
                .local_checks()
                .set(data_loss::LOG_DAMAGED, None);
            self.shared.log.push(LogInput::ClearLoss);
            peer_bridge::set_members(&self.shared);
        }
    }

    /// Stops the member if it was removed or its state differs from that of the majority.
    fn check_membership(&mut self) {
        if std::mem::take(&mut self.out.removed) && self.removed_at.is_none() {
            tracing::debug!("this member was removed from the cluster");
            self.removed_at = Some(Instant::now());
        }

        // Peers must learn that the removal is committed before this member stops.
        if let Some(at) = self.removed_at {
            let timeout = self.shared.options.election_timeout;
            let is_acknowledged =
                self.replica.node().can_stop_after_removal() && at.elapsed() >= timeout;
            if is_acknowledged || at.elapsed() >= timeout * REMOVAL_TIMEOUTS_MAX {
                self.shared.end(ExitReason::Removed);
            }
        }

        match self.out.divergence.take() {
            Some(Divergence::MinorityDiffers { index }) => {
                data_loss::report_divergence(&self.shared.options);
                self.shared.end(ExitReason::ReplacementRequired(format!(
                    "at entry {index} the state of this member differs from that of the majority"
                )))
            }
            Some(Divergence::NoMajority { index }) => tracing::error!(
                index,
                "member states have diverged and no majority agrees: compare their HashKV and replace the divergent \
                 members"
            ),
            None => {}
        }
    }

    /// Passes a received snapshot to Raft, which decides if it is needed.
    fn handle_snapshot(&mut self, from: MemberId, mut raft: RaftMessage, staged: Staged) {
        let staged = staged
            .downcast::<StagedDatabase>()
            .expect("the peer bridge stages only databases");

        raft.snapshot = staged
            .header()
            .and_then(crate::runtime::snapshot_install::snapshot_metadata);
        let summary = staged.summary();
        let store = &self.shared.store;

        match self
            .replica
            .on_snapshot_received(from, raft, summary, store, &mut self.out)
        {
            Ok(()) => self.staged = Some(staged),
            Err(error) => self.handle_rejection(from, error),
        }
    }

    /// Restarts the log after the installed snapshot, before anything else is written to it.
    fn installed(&mut self, machine: StateMachine, index: Index) {
        // The new log has no entries yet. A commit index beyond the snapshot would look like lost entries after a crash.
        let mut hard_state = self.replica.node().hard_state();
        hard_state.commit = hard_state.commit.min(index.0);
        let term = self.shared.store.read().applied().1;
        self.shared
            .log
            .push(LogInput::Reset(index, term, hard_state));
        self.replica.on_installed(machine, index, &mut self.out);

        // An empty batch at the new revision makes watchers detect the gap and read the skipped changes from history.
        let revision = self.shared.store.read().current();
        self.out.events.first = revision + 1;
        self.out.events.last = revision;
        self.out.events.term = self.replica.leadership().term;
    }

    fn has_peers(&self) -> bool {
        self.replica.state_machine().members().iter().count() > 1
    }

    /// Passes log batches to the log thread. A single member writes a lone batch inline: a slow disk delays no peer
    /// there, and a thread switch costs as much as the write.
    fn write_log(&mut self) -> Result<(), StorageError> {
        let mut batches: Vec<LogBatch> = std::mem::take(&mut self.out.log_batches);
        let is_leader = self.replica.leadership().is_leader;
        for batch in &batches {
            self.timeline.submitted(batch, is_leader);
        }

        // Batches must reach the disk in order, so none may be written here while the log thread still has one.
        if let [batch] = batches.as_slice()
            && self.replica.node().is_sole_voter()
            && !self.has_peers()
            && self.in_flight == 0
            && self
                .shared
                .log
                .try_append(batch, self.shared.telemetry.metrics())?
        {
            self.timeline.synced(batch.number);
            self.replica.on_persisted(batch.number);
            return Ok(());
        }

        for batch in batches.drain(..) {
            self.in_flight = batch.number;
            self.shared.log.push(LogInput::Append(batch));
        }

        Ok(())
    }

    fn publish_leadership(&self, leadership: Leadership) {
        let published = &self.shared.published;
        let before = published.leader.swap(leadership.leader, Ordering::SeqCst);
        published.term.store(leadership.term.0, Ordering::SeqCst);
        if before != leadership.leader && leadership.leader != 0 {
            published.leader_changes.fetch_add(1, Ordering::Relaxed);
            self.shared.telemetry.metrics().leader_changes.inc();
            tracing::info!(
                leader = %MemberId(leadership.leader),
                term = leadership.term.0,
                "leader elected"
            );
        }
    }

    fn publish(&self) {
        let published = &self.shared.published;
        let replica = &self.replica;
        let machine = replica.state_machine();
        published
            .committed
            .store(replica.node().committed().0, Ordering::Relaxed);
        published
            .leases
            .store(machine.lessor().len() as u64, Ordering::Relaxed);
        published
            .pending
            .store(replica.pending_count() as u64, Ordering::Relaxed);

        let (last_index, last_term) = replica.node().last_entry();
        published.last_index.store(last_index.0, Ordering::Relaxed);
        published.last_term.store(last_term.0, Ordering::Relaxed);

        let waiting_ms = replica.sync_pending_ms(self.shared.clock.now_ms());
        published
            .disk_waiting_ms
            .store(waiting_ms, Ordering::Relaxed);

        published
            .is_sole_authority
            .store(replica.is_sole_authority(), Ordering::SeqCst);

        // A learner rejects watches and leases with an error on which clients give up, whereas they avoid a member that is
        // not ready. One that is about to vote therefore stays unready until then.
        let members = machine.members();
        let own = members.get(replica.id());
        let awaits_promotion = members.pending_promotions().any(|id| id == replica.id())
            || (self.shared.options.auto_promote && own.is_some_and(|own| own.is_learner));

        // As in etcd, a member is not ready until its name appears in the member list.
        let is_ready = replica.has_caught_up()
            && machine.cluster_version().is_some()
            && awaited_founders(machine).is_none()
            && own.is_some_and(|own| !own.name.is_empty())
            && !awaits_promotion;
        if is_ready {
            self.shared.run.set_ready();
        }
    }
}
