//! Replica thread: owns the replica, shares its time with the connections to other members, and never waits for the disk.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kvorum_core::backend::BackendError;
use kvorum_core::raft_log::LogBatch;
use kvorum_core::raft_node::{Leadership, MessageError};
use kvorum_core::replica::{ApplyError, Divergence, Replica, ReplicaOutput, ReplicaRequest};
use kvorum_core::{Index, MemberId, StateMachine};
use kvorum_proto::kvorumpb::{PeerMessage, RaftMessage};
use kvorum_storage::{StagedDatabase, StorageError};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::cluster::rejected_data_dir;
use crate::exit_reason::ExitReason;
use crate::inspect::leader_changes;
use crate::metrics::commit_timeline::CommitTimeline;
use crate::peer::{PeerEvent, Staged};
use crate::runtime::output_dispatcher::{ApplyMetricsObserver, OutputDispatcher, SharedStore};
use crate::runtime::peer_bridge;
use crate::runtime::state::{LogInput, MemberState, ReplicaInput, StoreInput};

/// Size of the log entries kept in memory for peers that are slightly behind, bytes.
pub(crate) const TAIL_BYTES: usize = 4 << 20;
/// Number of election timeouts for which a removed leader waits at most until its peers know that the removal is
/// committed.
const FAREWELL: u32 = 10;
/// Size of unflushed data from which a flush does not wait for its interval, bytes.
const FLUSH_BYTES: usize = 8 << 20;
/// Duration of a pass after which the connections have their turn.
const TURN: Duration = Duration::from_millis(1);

pub(crate) struct ReplicaThread {
    shared: Arc<MemberState>,
    replica: Replica,
    out: ReplicaOutput,
    driver: OutputDispatcher,
    counter: ApplyMetricsObserver,
    timeline: CommitTimeline,
    /// Last log batch passed to the log thread and not yet written, 0 for none.
    in_flight: u64,
    /// The store thread was woken early for a flush that has not happened yet.
    flush_called: bool,
    stopping: bool,
    /// Newest received snapshot.
    staged: Option<Box<StagedDatabase>>,
    /// Time at which this member learned of its removal.
    removed_at: Option<Instant>,
}

impl ReplicaThread {
    /// Also publishes the members, so that the first question of a peer is not answered with an empty list.
    pub(crate) fn new(shared: Arc<MemberState>, replica: Replica) -> Self {
        let driver = OutputDispatcher::new(shared.clone());
        driver.publish_view(replica.state_machine());
        let out = ReplicaOutput {
            view_changed: true,
            ..ReplicaOutput::default()
        };

        Self {
            driver,
            counter: ApplyMetricsObserver::new(shared.clone()),
            timeline: CommitTimeline::default(),
            shared,
            replica,
            out,
            in_flight: 0,
            flush_called: false,
            stopping: false,
            staged: None,
            removed_at: None,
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
                next_tick = now + tick;
                self.replica.tick(self.shared.clock.now_ms());
                *self.shared.log_retention.lock() = self.replica.log_retention();
            }

            for input in inputs.drain(..) {
                self.take(input);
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
            let pause = if self.replica.has_backpressure() {
                pause.min(Duration::from_millis(5))
            } else {
                pause
            };
            if !received.is_empty() && self.has_peers() {
                // The connections of this thread take turns with the replica.
                tokio::task::yield_now().await;
            }

            let receiving = received.recv_many(&mut inputs, usize::MAX);
            // If nothing comes, it is time for the next tick.
            let _late = tokio::time::timeout(pause, receiving).await;
        }

        self.shared.log.push(LogInput::Stop);
        self.shared.close_ports();
    }

    fn take(&mut self, input: ReplicaInput) {
        let now_ms = self.shared.clock.now_ms();
        match input {
            ReplicaInput::Requests(asks, at) => {
                for ask in asks {
                    if matches!(ask, ReplicaRequest::Propose(_)) {
                        self.timeline.requested(at);
                    }
                    self.replica.handle_request(ask, now_ms, &mut self.out);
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
                self.flush_called = false;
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
            PeerEvent::Message { from, message } => {
                self.timeline.received(&message);
                self.handle_peer_message(from, message, now_ms);
            }
            PeerEvent::Unreachable(peer) => self.replica.report_unreachable(peer),
            PeerEvent::Connected { peer, build } => self.replica.on_connected(peer, build, now_ms),
            PeerEvent::Disconnected(peer) => self.replica.on_disconnected(peer),
            PeerEvent::SnapshotArrived { from, raft, staged } => {
                self.handle_snapshot(from, *raft, staged);
            }
            PeerEvent::SnapshotAborted { from } => tracing::warn!(
                from = format!("{:x}", from.0),
                "a snapshot was not received completely"
            ),
            PeerEvent::SnapshotSent { to, ok } => self.replica.report_snapshot(to, ok),
            PeerEvent::Removed { by } => {
                self.replica.on_told_removal(by, &mut self.out);
                let by = format!("{:x}", by.0);
                tracing::debug!(by, "a peer says that this member was removed");
            }
        }
    }

    /// Processes all inputs until no work is left.
    async fn process(&mut self) -> Result<(), ApplyError> {
        let holding =
            self.shared.store.read().unflushed_bytes() > self.shared.options.unflushed_bytes_max;
        self.replica.set_backpressure(holding);
        let shared = self.shared.clone();
        let store = SharedStore(&shared.store);

        loop {
            shared
                .published
                .replica_passes
                .fetch_add(1, Ordering::Relaxed);

            let begin = Instant::now();
            let now_ms = shared.clock.now_ms();
            let before = self.replica.applied();
            let more = self
                .replica
                .advance(&store, &mut self.counter, now_ms, &mut self.out)?;
            let applied = self.replica.applied();
            if applied != before {
                self.counter.finish_pass();
            }

            self.timeline.advance(
                (begin, Instant::now()),
                (self.replica.node().committed().0, applied.0),
                &shared.meters.commits,
                &shared.recent_commits,
            );
            self.drain()?;
            if !more {
                break;
            }

            if begin.elapsed() > TURN {
                // With much to apply, what this pass has to send must not wait for the last one.
                tokio::task::yield_now().await;
            }
        }

        if !self.replica.has_backpressure() {
            self.timeline.forget_requests();
        }
        self.publish();
        Ok(())
    }

    fn drain(&mut self) -> Result<(), BackendError> {
        if self.out.install.take().is_some()
            && let Some(staged) = self.staged.take()
        {
            self.shared.store_thread.push(StoreInput::Install(staged));
        }

        self.write_log()?;
        for send in self.out.messages.drain(..) {
            self.shared.peers.send(send.to, send.channel, send.message);
        }

        if let Some(read) = self.out.log_read.take() {
            self.shared.store_thread.push(StoreInput::ReadLog(read));
        }

        for wanted in self.out.snapshots.drain(..) {
            // Before the next flush releases the entries that follow the snapshot.
            *self.shared.log_retention.lock() = self.replica.log_retention();
            let wanted = StoreInput::SendSnapshot(Box::new(wanted));
            self.shared.store_thread.push(wanted);
        }

        let applied = self.replica.applied().0;
        let p = &self.shared.published;

        // Stored in this order and read in reverse, so that the applied index never exceeds the committed one.
        p.committed
            .store(self.replica.node().committed().0, Ordering::SeqCst);
        p.applied.store(applied, Ordering::SeqCst);

        // The store thread flushes whole entries, starting with one that contains this compaction.
        if let Some(at) = self.out.compacted.take() {
            p.compaction.store(at, Ordering::SeqCst);
        }

        if let Some(leadership) = self.out.leadership.take() {
            self.tell_leader(leadership);
        }

        for election in self.out.elections.drain(..) {
            leader_changes::record(&self.shared, election);
        }

        if std::mem::take(&mut self.out.view_changed) {
            self.driver.publish_view(self.replica.state_machine());
            peer_bridge::set_members(&self.shared);
        }

        self.driver.deliver(&mut self.out);
        self.check_membership();
        if !self.flush_called && self.shared.store.read().bytes_since_flush() > FLUSH_BYTES {
            self.flush_called = true;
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
                tracing::warn!(from = format!("{:x}", from.0), %error, "rejected a message from a peer");
            }
            MessageError::LostEntries { .. }
            | MessageError::Conflict { .. }
            | MessageError::OwnDataLost { .. } => {
                let o = &self.shared.options;
                let reason = rejected_data_dir::advice(self.replica.id().0, o, &error.to_string());
                rejected_data_dir::mark_rejected(&o.data_dir, &reason);
                self.shared.end(ExitReason::DataDirMismatch(reason));
            }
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
            let patience = self.shared.options.election_timeout;
            let heard = self.replica.node().can_stop_after_removal() && at.elapsed() >= patience;
            if heard || at.elapsed() >= patience * FAREWELL {
                self.shared.end(ExitReason::Removed);
            }
        }

        match self.out.divergence.take() {
            Some(Divergence::MinorityDiffers { index }) => {
                self.shared.end(ExitReason::RebuildRequired(format!(
                    "at entry {index} the state of this member differs from that of the majority"
                )))
            }
            Some(Divergence::NoMajority { index }) => tracing::error!(
                index,
                "the states of the members differ, and no majority agrees: compare their HashKV and replace the wrong \
                 ones"
            ),
            None => {}
        }
    }

    /// Passes a received snapshot to Raft, which decides if it is needed.
    fn handle_snapshot(&mut self, from: MemberId, mut raft: RaftMessage, staged: Staged) {
        let Ok(staged) = staged.downcast::<StagedDatabase>() else {
            // Unreachable: `peer_bridge` creates all of them.
            return;
        };

        raft.snapshot = staged
            .header()
            .and_then(crate::runtime::snapshot_install::snapshot_metadata);
        let snapshot = (raft, staged.summary());
        let store = SharedStore(&self.shared.store);

        match self
            .replica
            .on_snapshot_received(from, snapshot, &store, &mut self.out)
        {
            Ok(()) => self.staged = Some(staged),
            Err(error) => self.handle_rejection(from, error),
        }
    }

    /// Restarts the log after the installed snapshot, before anything else is written to it.
    fn installed(&mut self, machine: StateMachine, index: Index) {
        let mut hard_state = self.replica.node().hard_state();
        hard_state.commit = hard_state.commit.min(index.0);
        let term = self.shared.store.read().applied().1;
        self.shared
            .log
            .push(LogInput::Reset(index, term, hard_state));
        self.replica.on_installed(machine, index, &mut self.out);

        // Changes that the watchers have not received are read from history.
        let revision = self.shared.store.read().current();
        self.out.events.first = revision + 1;
        self.out.events.last = revision;
        self.out.events.term = self.replica.leadership().term;
    }

    fn has_peers(&self) -> bool {
        self.replica.state_machine().members().iter().count() > 1
    }

    /// Passes log batches to the log thread. The only member writes small ones itself: a slow disk delays no other one
    /// there, and switching threads costs as much as the write.
    fn write_log(&mut self) -> Result<(), StorageError> {
        let mut groups: Vec<LogBatch> = std::mem::take(&mut self.out.log_batches);
        let is_leader = self.replica.leadership().is_leader;
        for group in &groups {
            self.timeline.handed(group, is_leader);
        }

        if let [group] = groups.as_slice()
            && self.replica.node().is_sole_voter()
            && !self.has_peers()
            && self.in_flight == 0
            && crate::runtime::log_thread::write_inline(&self.shared, group)?
        {
            self.timeline.synced(group.number);
            self.replica.on_persisted(group.number);
            return Ok(());
        }

        for group in groups.drain(..) {
            self.in_flight = group.number;
            self.shared.log.push(LogInput::Append(group));
        }

        Ok(())
    }

    fn tell_leader(&self, leadership: Leadership) {
        let p = &self.shared.published;
        let before = p.leader.swap(leadership.leader, Ordering::SeqCst);
        p.term.store(leadership.term.0, Ordering::SeqCst);
        if before != leadership.leader && leadership.leader != 0 {
            p.leader_changes.fetch_add(1, Ordering::Relaxed);
            self.shared.meters.leader_changes.inc();
            tracing::info!(
                leader = format!("{:x}", leadership.leader),
                term = leadership.term.0,
                "leader elected"
            );
        }
    }

    fn publish(&self) {
        let p = &self.shared.published;
        let replica = &self.replica;
        let machine = replica.state_machine();
        p.committed
            .store(replica.node().committed().0, Ordering::Relaxed);
        p.leases
            .store(machine.lessor().len() as u64, Ordering::Relaxed);
        p.pending
            .store(replica.pending_count() as u64, Ordering::Relaxed);

        let waiting_ms = replica.sync_pending_ms(self.shared.clock.now_ms());
        p.disk_waiting_ms.store(waiting_ms, Ordering::Relaxed);
        let free = replica.is_ready_leader() && replica.node().is_sole_voter();
        p.reads_freely.store(free, Ordering::SeqCst);

        let is_ready = replica.has_caught_up() && machine.cluster_version().is_some();
        self.shared
            .ready
            .send_if_modified(|was| is_ready && !std::mem::replace(was, true));
    }
}
