//! The replica, log and store threads of a member, simulated one event at a time.

use kvorum_core::backend::Record;
use kvorum_core::mvcc::{CompactionCursor, FlushPlan};
use kvorum_core::raft_log::LogBatch;
use kvorum_core::replica::{ApplyError, OutgoingMessage, ReplicaResponse, SnapshotRequest};
use kvorum_core::watch::EventBatch;
use kvorum_core::{RequestId, Revision};
use kvorum_proto::kvorumpb::PeerMessage;
use kvorum_proto::kvorumpb::peer_message::Body;
use kvorum_storage::StorageError;

use crate::check::{Checked, fail};
use crate::client::Outcome;
use crate::config::within;
use crate::member::{LogItem, Running};
use crate::simulation::{Event, MemberEvent, Simulation};

/// Retry interval for a full or stalled disk.
const RETRY_US: u64 = 50_000;
/// Kind of Raft's heartbeat message.
const HEARTBEAT: i32 = 8;
/// More consecutive turns than this indicate a livelock.
const TURNS_MAX: usize = 10_000;

impl Simulation {
    pub(crate) fn member_event(&mut self, id: u64, event: MemberEvent) -> Checked {
        match event {
            MemberEvent::Tick => {
                self.next_tick(id);
                let now_us = self.now_us();
                if let Some((member, now_ms)) = self.running(id, now_us) {
                    member.replica.tick(now_ms);
                }
                // Like the replica thread, accept pending inputs before the turn.
                self.turn_soon(id);
                Ok(())
            }
            MemberEvent::Turn => self.turn(id),
            MemberEvent::Written => self.written(id),
            MemberEvent::Store => self.run_store_thread(id),
            MemberEvent::Install => self.install(id),
            MemberEvent::LogRead => self.read_log(id),
            MemberEvent::Leave => {
                if self.may_leave(id) {
                    self.retire_removed(id);
                } else {
                    self.schedule(id, 200_000, MemberEvent::Leave);
                }
                Ok(())
            }
        }
    }

    /// Returns `true` once a majority of voters has persisted the commit of this member's removal.
    ///
    /// The real member stops as soon as the others know of the removal. If they all lose power before persisting it,
    /// the removed member must be restarted manually, which the simulated operator never does.
    fn may_leave(&self, id: u64) -> bool {
        let Some(running) = self.members.get(&id).and_then(|m| m.running.as_deref()) else {
            return false;
        };

        // The voters must have persisted a commit index that covers the removal.
        let removed_at = running.replica.node().removed_at().map_or(0, |at| at.0);
        let voters = running.replica.node().voters();

        // A flushed state that includes the removal is equivalent, because the entry need not be applied again.
        let has_persisted = |id: &kvorum_core::MemberId| {
            self.members.get(&id.0).is_some_and(|m| {
                let flushed = m.running.as_deref().map_or(0, |r| r.flushed.0);
                m.wrote_commit.max(flushed) >= removed_at
            })
        };
        running.replica.node().can_stop_after_removal()
            && voters.iter().filter(|v| has_persisted(v)).count() * 2 > voters.len()
    }

    /// Returns a running member and its local time.
    pub(crate) fn running(&mut self, id: u64, now_us: u64) -> Option<(&mut Running, u64)> {
        let member = self.members.get_mut(&id)?;
        let now_ms = member.now_ms(now_us);
        Some((member.running.as_deref_mut()?, now_ms))
    }

    /// Schedules the processing of new inputs.
    pub(crate) fn turn_soon(&mut self, id: u64) {
        let Some(running) = self.members.get_mut(&id).and_then(|m| m.running.as_mut()) else {
            return;
        };
        if !std::mem::replace(&mut running.turn_due, true) {
            let us = self.config.turn_us;
            self.schedule(id, us, MemberEvent::Turn);
        }
    }

    pub(crate) fn deliver_message(
        &mut self,
        from: u64,
        to: u64,
        incarnation: u64,
        message: PeerMessage,
    ) -> Checked {
        let now_us = self.now_us();
        if self
            .members
            .get(&to)
            .is_none_or(|m| m.incarnation != incarnation)
        {
            return Ok(());
        }

        if matches!(&message.body, Some(Body::Raft(raft)) if raft.kind == HEARTBEAT) {
            self.check_fenced_in_time(to)?;
        }

        let build = self.build_of(from);
        let round_trip_ms = 2 * self.config.delay_us.0 / 1000;
        let Some((running, now_ms)) = self.running(to, now_us) else {
            return Ok(());
        };

        let from = kvorum_core::MemberId(from);
        if running.replica.state_machine().members().is_removed(from) {
            self.notify_removal(from.0, to);
            return Ok(());
        }
        if running.connected.insert(from.0) {
            running.replica.on_connected(from, build, now_ms);
            running.replica.on_round_trip(from, round_trip_ms);
        }

        let error = running
            .replica
            .receive(from, message, now_ms, &mut running.out)
            .err();
        if let Some(error) = error {
            self.on_message_rejected(to, from.0, &error)?;
        }

        self.turn_soon(to);
        Ok(())
    }

    /// Rejects the connection of a removed member, as the transport does, which tells that member of its removal.
    fn notify_removal(&mut self, removed: u64, by: u64) {
        if self.net.passes(by, removed)
            && let Some((running, _)) = self.running(removed, self.now_us())
            && running.notified_by.insert(by)
        {
            running
                .replica
                .on_removal_notice(kvorum_core::MemberId(by), &mut running.out);
            self.turn_soon(removed);
        }
    }

    /// Handles a message that failed validation. With intact disks, no message may indicate data loss.
    fn on_message_rejected(
        &mut self,
        to: u64,
        from: u64,
        error: &kvorum_core::raft_node::MessageError,
    ) -> Checked {
        use kvorum_core::raft_node::MessageError;

        self.stats.rejected_messages += 1;
        self.trace_line(to, || format!("rejects a message from {from}: {error}"));
        let bits_flipped = self.members.values().any(|m| m.bits_flipped);
        match error {
            MessageError::LostEntries { .. }
            | MessageError::Conflict { .. }
            | MessageError::OwnDataLost { .. }
                if !bits_flipped =>
            {
                self.fence(to, &format!("message from {from}: {error}"))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn unreachable(&mut self, from: u64, to: u64) {
        let now_us = self.now_us();
        if let Some((running, _)) = self.running(from, now_us) {
            running
                .replica
                .report_unreachable(kvorum_core::MemberId(to));
            self.turn_soon(from);
        }
    }

    /// Processes pending inputs until the replica is idle.
    pub(crate) fn turn(&mut self, id: u64) -> Checked {
        let now_us = self.now_us();
        let has_no_space = self.members.get(&id).is_some_and(|m| m.has_no_space);

        // A member requests the flush for which entries wait. Here flushes follow a timer, so that wait counts as a fault.
        let pauses = self.config.params.seed % 2 == 1 && !self.healing && !has_no_space;

        for _ in 0..TURNS_MAX {
            let Some((running, now_ms)) = self.running(id, now_us) else {
                return Ok(());
            };

            running.turn_due = false;
            let backpressure =
                has_no_space || running.store.0.borrow().unflushed_bytes() > 64 << 10;
            running.replica.set_backpressure(backpressure);
            // Far below the limit for backpressure, so that entries often wait for a flush.
            let bytes_max = if pauses { 4 << 10 } else { usize::MAX };
            running.replica.set_unflushed_bytes_max(bytes_max);
            let store = running.store.clone();
            let more = running
                .replica
                .advance(&store, &mut (), now_ms, &mut running.out);
            let out = std::mem::take(&mut running.out);

            match more {
                Ok(more) => {
                    self.dispatch_output(id, out)?;
                    if !more {
                        return Ok(());
                    }
                }
                Err(ApplyError::Unsupported(reason)) => {
                    // The entries before it are applied, and may be flushed.
                    self.enqueue_log_batches(id, out.log_batches)?;
                    self.note_applied(id)?;
                    return self.unsupported(id, &reason);
                }
                Err(reason) => return self.failed(id, &reason.to_string()),
            }
        }

        fail(format!("member {id} never becomes idle"))
    }

    /// Dispatches the output of a turn.
    fn dispatch_output(&mut self, id: u64, out: kvorum_core::replica::ReplicaOutput) -> Checked {
        if let Some(metadata) = out.install {
            self.oracle.installed(id, metadata.index.0);
            let us = within(&mut self.rng, (100, 20_000));
            self.schedule(id, us, MemberEvent::Install);
        }

        if let (Some(read), Some((running, _))) = (out.log_read, self.running(id, self.now_us())) {
            running.log_read = Some(read);
            let us = within(&mut self.rng, (100, 20_000));
            self.schedule(id, us, MemberEvent::LogRead);
        }

        self.enqueue_log_batches(id, out.log_batches)?;
        self.note_applied(id)?;
        if let Some(leadership) = out.leadership {
            self.trace_line(id, || format!("{leadership:?}"));
            if leadership.is_leader {
                self.oracle.leads(id, leadership.term.0)?;
            }
        }

        for OutgoingMessage {
            to,
            channel,
            message,
        } in out.messages
        {
            self.send(id, to.0, channel, message)?;
        }

        for SnapshotRequest { to, raft } in out.snapshots {
            self.begin_transfer(id, to.0, raft);
        }

        self.publish(id, out.events)?;
        for (request, response) in out.responses {
            self.send_response(id, request, response);
        }

        if let (Some(at), Some((running, _))) = (out.compacted, self.running(id, self.now_us())) {
            running.scheduled_compaction = Some(at);
        }

        if let Some(divergence) = out.divergence {
            self.divergence(id, &format!("{divergence:?}"))?;
        }
        if let Some(peer) = out.forked_from {
            return self.fence(id, &format!("{peer:?} has another history"));
        }
        self.note_log_recovered(id, out.loss_outcome.is_some())?;
        if out.removed && self.members.get(&id).is_some_and(|m| m.is_copied) {
            return fail(format!(
                "no harm: the copy of member {id} has had the original removed"
            ));
        }
        if out.removed {
            self.stats.removed += 1;
            self.schedule(id, 1_000_000, MemberEvent::Leave);
        }

        Ok(())
    }

    /// Persists the member list, and that a loss is settled. The member counts as intact again once it has caught up.
    fn note_log_recovered(&mut self, id: u64, is_settled: bool) -> Checked {
        let Some(member) = self.members.get_mut(&id) else {
            return Ok(());
        };
        let Some(running) = member.running.as_mut() else {
            return Ok(());
        };

        let listed = running.replica.state_machine().members();
        if !running.replica.has_log_loss() && listed.iter().next().is_some() {
            member.known_members = listed
                .iter()
                .map(|listed| kvorum_core::MemberId(listed.id))
                .collect();
        }

        member.has_damaged_log &= !running.replica.has_caught_up();
        member.has_lost_files &= !running.replica.has_caught_up();
        match is_settled.then(|| running.log.clear_loss()) {
            Some(Err(error)) => self.failed(id, &error.to_string()),
            _ => Ok(()),
        }
    }

    fn divergence(&mut self, id: u64, description: &str) -> Checked {
        if self.members.get(&id).is_some_and(|m| m.bits_flipped) {
            return self.retire_corrupt(id, description);
        }
        fail(format!("member {id} detected {description}"))
    }

    fn note_applied(&mut self, id: u64) -> Checked {
        if self.oracle.ignored.contains(&id) {
            return Ok(());
        }

        let now_us = self.now_us();
        let Some((running, _)) = self.running(id, now_us) else {
            return Ok(());
        };

        let store = running.store.0.borrow();
        let applied = store.applied().0.0;
        let digest = store.digest();
        drop(store);
        if applied <= running.checked_applied {
            return Ok(());
        }

        running.checked_applied = applied;

        let state = running.replica.state_machine();
        let level = state.feature_level().level;
        let has_version = state.cluster_version().is_some();
        self.check_level(id, applied, level, has_version)?;

        self.trace.mix(&[id, applied, digest]);
        self.oracle.applied(id, applied, now_us)?;
        self.oracle.digest(id, applied, digest)
    }

    fn send_response(&mut self, id: u64, request: RequestId, response: ReplicaResponse) {
        let now_us = self.now_us();
        let Some((running, _)) = self.running(id, now_us) else {
            return;
        };
        let Some(call) = running.waiters.remove(&request.0) else {
            return;
        };

        let outcome = self.outcome(id, call, response);
        let latency = self.net.latency_us();
        self.queue.after(latency, Event::Reply(call, outcome));
    }

    /// Publishes a batch, unless the I/O thread is simulated as busy. A delayed batch is dropped if another one
    /// follows; the hub then detects the gap and reads it from history.
    fn publish(&mut self, id: u64, batch: EventBatch) -> Checked {
        if batch.last == 0 {
            return Ok(());
        }

        let busy = self.rng.one_in(30);
        let now_us = self.now_us();
        let Some((running, _)) = self.running(id, now_us) else {
            return Ok(());
        };

        running.unpublished = Some(batch);
        if busy { Ok(()) } else { self.publish_now(id) }
    }

    /// Publishes the pending events to watchers.
    pub(crate) fn publish_now(&mut self, id: u64) -> Checked {
        let now_us = self.now_us();
        let Some((running, _)) = self.running(id, now_us) else {
            return Ok(());
        };
        let Some(batch) = running.unpublished.take() else {
            return Ok(());
        };
        if running.hub.watchers() == 0 {
            return Ok(());
        }

        let store = running.store.0.borrow();
        let published = running.hub.publish(&batch, &*store);
        drop(store);
        match published {
            Ok(()) => Ok(()),
            Err(e) => self.failed(id, &e.to_string()),
        }
    }

    fn enqueue_log_batches(&mut self, id: u64, batches: Vec<LogBatch>) -> Checked {
        for batch in &batches {
            self.oracle.appended(id, &batch.entries)?;
            for entry in &batch.entries {
                self.trace.mix(&[entry.index, entry.term]);
            }
        }

        let now_us = self.now_us();
        if let Some((running, _)) = self.running(id, now_us) {
            running
                .log_queue
                .extend(batches.into_iter().map(LogItem::Append));
        }

        self.begin_write(id);
        Ok(())
    }

    pub(crate) fn begin_write(&mut self, id: u64) {
        let now_us = self.now_us();
        let Some((running, _)) = self.running(id, now_us) else {
            return;
        };
        if !running.writing.is_empty() || running.log_queue.is_empty() {
            return;
        }

        // A reset is never batched with appends.
        let is_append = |item: &LogItem| matches!(item, LogItem::Append(_));
        let batches = running
            .log_queue
            .iter()
            .take_while(|item| is_append(item))
            .count();
        running.writing = running.log_queue.drain(..batches.max(1)).collect();

        let member = &self.members[&id];
        let mut us = within(&mut self.rng, member.sync_us) + member.slow_us;
        if self.rng.below(1_000_000) < self.config.sync_late_ppm && !self.healing {
            us += self.rng.below(60_000);
        }

        self.schedule(id, us, MemberEvent::Written);
    }

    /// Completes the pending log write.
    fn written(&mut self, id: u64) -> Checked {
        if self.members.get(&id).is_some_and(|m| m.stalled) {
            self.schedule(id, RETRY_US, MemberEvent::Written);
            return Ok(());
        }

        let now_us = self.now_us();
        let Some((running, _)) = self.running(id, now_us) else {
            return Ok(());
        };

        let batches = running.writing.clone();
        match write(running) {
            Ok(()) => {
                for item in &batches {
                    if let LogItem::Append(batch) = item {
                        let commit = batch.hard_state.map_or(0, |hs| hs.commit);
                        if let Some(member) = self.members.get_mut(&id) {
                            member.wrote_commit = member.wrote_commit.max(commit);
                        }
                        let entries = batch.entries.iter();
                        self.oracle
                            .known(id, entries.map(|e| (e.index, e.term, &e.data)))?;
                    }
                }

                self.begin_write(id);
                self.turn(id)
            }
            Err(e) if e.is_out_of_space() => {
                self.schedule(id, RETRY_US, MemberEvent::Written);
                Ok(())
            }
            Err(e) => self.failed(id, &e.to_string()),
        }
    }

    fn read_log(&mut self, id: u64) -> Checked {
        let bytes_max = self.rng.pick(&[1, 2_000, 1 << 20]);
        if let Some((running, _)) = self.running(id, self.now_us())
            && let Some(read) = running.log_read.take()
        {
            // As in a member, entries that cannot be read lead to a snapshot.
            let entries = running.log.reader(read).read(bytes_max).unwrap_or_default();
            let count = entries.len() as u64;
            running.replica.on_log_read(read, entries);
            self.stats.entries_read += count;
        }

        self.turn(id)
    }

    /// Runs one pass of the store thread: a flush, log maintenance and one compaction slice.
    fn run_store_thread(&mut self, id: u64) -> Checked {
        self.schedule(id, self.config.flush_every_us, MemberEvent::Store);
        if self
            .members
            .get(&id)
            .is_some_and(|m| m.stalled || m.full || m.has_no_space)
        {
            return Ok(());
        }

        let slice = self.config.compact_slice;
        let now_us = self.now_us();
        let Some((running, _)) = self.running(id, now_us) else {
            return Ok(());
        };
        if running.replica.node().is_installing() {
            return Ok(());
        }

        match store_turn(running, slice) {
            Ok(()) => self.turn(id),
            Err(e) => self.failed(id, &e.to_string()),
        }
    }

    /// Handles a storage failure: the process exits and is restarted later.
    pub(crate) fn failed(&mut self, id: u64, reason: &str) -> Checked {
        self.trace_line(id, || format!("exits: {reason}"));
        let Some(member) = self.members.get(&id) else {
            return Ok(());
        };

        let expected = reason.contains("os error 5")
            || reason.contains("after an earlier I/O error")
            || reason.contains("previous")
            || reason.contains("no storage space");
        if member.bits_flipped {
            return self.retire_corrupt(id, reason);
        }
        if !expected {
            return fail(format!("member {id} exited unexpectedly: {reason}"));
        }

        self.stop(id, false);
        let after = 50_000 + self.rng.below(1_450_000);
        self.queue.after(after, Event::Start(id));
        Ok(())
    }

    /// Completes a member's pending calls with an unknown outcome.
    pub(crate) fn abort_pending_calls(&mut self, running: &Running) {
        for call in running.waiters.values() {
            let latency = self.net.latency_us();
            self.queue
                .after(latency, Event::Reply(*call, Outcome::Unknown));
        }
    }
}

/// Performs the write that the log thread has dequeued.
pub(crate) fn write(running: &mut Running) -> Result<(), StorageError> {
    if let Some(LogItem::Reset(index, term, hard_state)) = running.writing.first() {
        running.log.reset(index.0, term.0, *hard_state)?;
        running.synced_hard_state = *hard_state;
        let first_index = *index;
        running.writing.clear();
        return running.state.clear_base(first_index);
    }

    let batches: Vec<LogBatch> = running
        .writing
        .iter()
        .filter_map(|item| match item {
            LogItem::Append(batch) => Some(batch.clone()),
            LogItem::Reset(..) => None,
        })
        .collect();
    running.log.append(&batches)?;
    let hard_state = batches.iter().rev().find_map(|batch| batch.hard_state);
    running.synced_hard_state = hard_state.unwrap_or(running.synced_hard_state);
    running.writing.clear();
    if let Some(last) = batches.last() {
        running.replica.on_persisted(last.number);
    }

    Ok(())
}

fn store_turn(running: &mut Running, slice: usize) -> Result<(), StorageError> {
    flush(running)?;
    if running.log.needs_preallocation() {
        running.log.recycler().run(true)?;
    }
    if running.log.unmarked_frames() >= 8 {
        running.log.write_sync_marker()?;
    }
    compact(running, slice)
}

fn flush(running: &mut Running) -> Result<(), StorageError> {
    let plan = running.store.0.borrow_mut().begin_flush(running.flushed);
    let Some(plan) = plan else {
        return Ok(());
    };

    let records = records_of(running, &plan);
    let stats = running.state.flush(records.into_iter(), &plan.metadata)?;
    running.log.follow_format(stats.format);
    while running.store.0.borrow_mut().finish_flush(plan.to) {}
    running.flushed = plan.metadata.applied;

    let needed = running.replica.log_retention().all;
    running.log.release(running.flushed.0.min(needed));
    running
        .log
        .release_beyond(running.flushed.0, running.retained_bytes);
    running
        .replica
        .on_log_released(kvorum_core::Index(running.log.released()));
    running.replica.on_flushed(running.flushed);
    if running.compacting.is_none() {
        running.compacting = running
            .scheduled_compaction
            .take()
            .map(CompactionCursor::new);
    }

    Ok(())
}

fn records_of(running: &Running, plan: &FlushPlan) -> Vec<Record> {
    let store = running.store.0.borrow();
    let mut records: Vec<Record> = Vec::new();
    let mut after = plan.after;
    loop {
        let page = store.unflushed_records(after, plan.to, 64);
        let Some(last) = page.last() else {
            return records;
        };
        after = last.revision;
        records.extend(page);
    }
}

fn compact(running: &mut Running, slice: usize) -> Result<(), StorageError> {
    let Some(cursor) = running.compacting.as_mut() else {
        return Ok(());
    };

    let mut removed: Vec<Revision> = Vec::new();
    let more = running
        .store
        .0
        .borrow_mut()
        .compact_slice(cursor, slice, &mut removed);

    let freed = if removed.is_empty() {
        Vec::new()
    } else {
        running.state.remove(&removed)?
    };
    let mut store = running.store.0.borrow_mut();
    store.record_removed_bytes(freed.into_iter());
    if !more && let Some(done) = running.compacting.take() {
        store.finish_compaction(done.at);
    }

    Ok(())
}

/// Starts a flush that a power failure interrupts, leaving partial writes on the disk.
pub(crate) fn interrupted_flush(running: &mut Running) {
    // The failure is intended.
    let _failed = flush(running);
}
