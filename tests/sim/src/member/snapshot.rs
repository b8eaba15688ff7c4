//! Snapshots: their transfer between members and their installation.

use std::sync::Arc;

use kvorum_core::MemberId;
use kvorum_core::raft_node::{MessageError, SnapshotMetadata};
use kvorum_core::state_machine::interrupted_compaction;
use kvorum_proto::kvorumpb::RaftMessage;
use kvorum_storage::data_dir::build_index;
use kvorum_storage::{
    SnapshotChunkError, SnapshotReader, SnapshotWriter, StagedDatabase, StorageError,
};

use crate::check::{Checked, fail};
use crate::config::SimConfig;
use crate::member::{LogItem, Running, StartError, index_limits, state_machine};
use crate::simulation::{Event, Simulation};

/// A snapshot transfer in progress.
#[derive(Debug)]
pub(crate) struct Transfer {
    pub(crate) from: u64,
    pub(crate) to: u64,
    incarnations: (u64, u64),
    raft: RaftMessage,
    source: SnapshotReader,
    sink: SnapshotWriter,
}

/// Result of a received chunk.
enum Progress {
    More,
    Done(Box<StagedDatabase>),
    Failed,
}

impl Simulation {
    /// Starts sending a snapshot.
    pub(crate) fn begin_transfer(&mut self, from: u64, to: u64, raft: RaftMessage) {
        self.stats.snapshots += 1;
        self.trace_line(from, || format!("sends a snapshot to {to}"));
        let id = self.next_transfer;
        self.next_transfer += 1;
        if let Some(transfer) = self.connect_transfer(id, from, to, raft) {
            self.transfers.insert(id, transfer);
            let latency = self.net.latency_us();
            self.queue.after(latency, Event::Snapshot(id));
        } else {
            self.finish_transfer(from, to, false);
        }
    }

    fn connect_transfer(
        &mut self,
        id: u64,
        from: u64,
        to: u64,
        raft: RaftMessage,
    ) -> Option<Transfer> {
        if !self.net.passes(from, to) || !self.net.passes(to, from) {
            return None;
        }

        let sender = self.members.get(&from)?;
        let source = SnapshotReader::new(sender.running.as_ref()?.state.clone(), id).ok()?;
        let receiver = self.members.get(&to)?;
        receiver.running.as_ref()?;

        let sink = SnapshotWriter::new(Arc::new(receiver.disks.state.clone())).ok()?;
        Some(Transfer {
            from,
            to,
            incarnations: (sender.incarnation, receiver.incarnation),
            raft,
            source,
            sink,
        })
    }

    fn finish_transfer(&mut self, from: u64, to: u64, complete: bool) {
        let now_us = self.now_us();
        if let Some((running, _)) = self.running(from, now_us) {
            running.replica.report_snapshot(MemberId(to), complete);
            self.turn_soon(from);
        }
    }

    /// Transfers the next chunk of a snapshot.
    pub(crate) fn continue_transfer(&mut self, id: u64) -> Checked {
        let Some(mut transfer) = self.transfers.remove(&id) else {
            return Ok(());
        };

        let from = transfer.from;
        let to = transfer.to;
        let incarnation = |id: u64| {
            self.members
                .get(&id)
                .filter(|m| m.running.is_some())
                .map(|m| m.incarnation)
        };
        if (incarnation(from), incarnation(to))
            != (Some(transfer.incarnations.0), Some(transfer.incarnations.1))
        {
            if incarnation(from) == Some(transfer.incarnations.0) {
                self.finish_transfer(from, to, false);
            }
            return Ok(());
        }

        let is_blocked = |id: u64| self.members.get(&id).is_some_and(|m| m.paused || m.stalled);
        if is_blocked(from) || is_blocked(to) {
            self.transfers.insert(id, transfer);
            self.queue.after(20_000, Event::Snapshot(id));
            return Ok(());
        }
        if !self.net.passes(from, to) {
            self.finish_transfer(from, to, false);
            return Ok(());
        }

        let corrupt = self.rng.one_in(20) && !self.healing;
        match send_chunk(&mut transfer, corrupt) {
            Ok(Progress::More) => {
                self.transfers.insert(id, transfer);
                let latency = self.net.latency_us();
                self.queue.after(latency, Event::Snapshot(id));
                Ok(())
            }
            Ok(Progress::Failed) => {
                self.finish_transfer(from, to, false);
                Ok(())
            }
            Ok(Progress::Done(staged)) => {
                self.on_transfer_complete(from, to, transfer.raft, *staged)
            }
            Err(error) => self.on_transfer_error(from, to, &error),
        }
    }

    /// Handles a disk error during a transfer. The member that owns the disk exits.
    fn on_transfer_error(&mut self, from: u64, to: u64, error: &TransferError) -> Checked {
        self.finish_transfer(from, to, false);
        match error {
            TransferError::Source(e) => self.failed(from, &e.to_string()),
            TransferError::Sink(e) if e.is_out_of_space() => Ok(()),
            TransferError::Sink(e) => self.failed(to, &e.to_string()),
        }
    }

    fn on_transfer_complete(
        &mut self,
        from: u64,
        to: u64,
        mut raft: RaftMessage,
        staged: StagedDatabase,
    ) -> Checked {
        let now_us = self.now_us();
        let metadata = staged.header().map(|head| SnapshotMetadata {
            index: head.index,
            term: head.term,
            conf_state: head.conf_state.clone(),
        });
        raft.snapshot = metadata.and_then(|metadata| metadata.to_message().ok());
        self.finish_transfer(from, to, true);
        let Some((running, _)) = self.running(to, now_us) else {
            return Ok(());
        };

        let summary = staged.summary();
        let store = running.store.clone();
        match running.replica.on_snapshot_received(
            MemberId(from),
            raft,
            summary,
            &store,
            &mut running.out,
        ) {
            Ok(()) => running.staged = Some(Box::new(staged)),
            Err(MessageError::Unsupported(reason)) => return self.unsupported(to, &reason),
            Err(MessageError::InstallingSnapshot) => self.stats.rejected_messages += 1,
            Err(error) => {
                return fail(format!(
                    "member {to} rejects the snapshot of {from}: {error}"
                ));
            }
        }

        self.turn_soon(to);
        Ok(())
    }

    /// Installs the staged snapshot, as the store thread does.
    pub(crate) fn install(&mut self, id: u64) -> Checked {
        let Some(member) = self.members.get_mut(&id) else {
            return Ok(());
        };
        let Some(running) = member.running.as_mut() else {
            return Ok(());
        };
        let Some(staged) = running.staged.take() else {
            return fail(format!("member {id} has no staged snapshot to install"));
        };

        match install_snapshot(running, *staged, &self.config) {
            Ok(index) => {
                self.stats.installs += 1;
                self.trace_line(id, || format!("installs a snapshot at entry {index}"));
                self.begin_write(id);
                self.turn(id)
            }
            Err(StartError::Unsupported(reason)) => self.unsupported(id, &reason),
            Err(StartError::NewCluster) => unreachable!("only a start creates a cluster"),
            Err(StartError::Disk(reason) | StartError::Corrupt(reason)) => self.failed(id, &reason),
        }
    }
}

enum TransferError {
    Source(StorageError),
    Sink(StorageError),
}

/// Transfers one chunk. A corrupted chunk is rejected and requested again.
fn send_chunk(transfer: &mut Transfer, corrupt: bool) -> Result<Progress, TransferError> {
    let chunk = transfer
        .source
        .next_chunk()
        .map_err(TransferError::Source)?;
    let Some(chunk) = chunk else {
        return Ok(Progress::Failed);
    };

    let mut bytes = chunk.to_vec();
    if corrupt && let Some(last) = bytes.last_mut() {
        *last ^= 1;
    }

    match transfer.sink.write_chunk(&bytes) {
        Ok(false) => Ok(Progress::More),
        Ok(true) => {
            let disk = Arc::new(kvorum_storage::MemDisk::new());
            let next = SnapshotWriter::new(disk).map_err(TransferError::Sink)?;
            let sink = std::mem::replace(&mut transfer.sink, next);
            match sink.finish() {
                Ok(staged) => Ok(Progress::Done(Box::new(staged))),
                Err(error) => on_chunk_error(error),
            }
        }
        Err(SnapshotChunkError::Chunk { .. }) if corrupt => {
            let next_chunk = transfer.sink.next_chunk_number();
            Ok(if transfer.source.resume(next_chunk) {
                Progress::More
            } else {
                Progress::Failed
            })
        }
        Err(error) => on_chunk_error(error),
    }
}

fn on_chunk_error(error: SnapshotChunkError) -> Result<Progress, TransferError> {
    match error {
        SnapshotChunkError::Storage(e) => Err(TransferError::Sink(e)),
        _ => Ok(Progress::Failed),
    }
}

fn install_snapshot(
    running: &mut Running,
    staged: StagedDatabase,
    config: &SimConfig,
) -> Result<u64, StartError> {
    let restored = running.state.install(staged)?;
    let store = build_index(&running.state, &restored, index_limits(config))?;
    let state_machine = state_machine(&store, &restored);
    let index = restored.applied;
    let term = restored.term;
    running.compacting = None;
    running.scheduled_compaction = interrupted_compaction(&restored);
    *running.store.0.borrow_mut() = store;
    running.flushed = index;
    running.checked_applied = index.0;

    let mut hard_state = running.replica.node().hard_state();
    hard_state.commit = hard_state.commit.min(index.0);
    running
        .log_queue
        .push(LogItem::Reset(index, term, hard_state));
    running
        .replica
        .on_installed(state_machine, index, &mut running.out);

    let revision = running.store.0.borrow().current();
    running.out.events.first = revision + 1;
    running.out.events.last = revision;
    Ok(index.0)
}
