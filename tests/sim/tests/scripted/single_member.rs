//! Single member with a log and a state store. The script chooses the times of flushes and power failures.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use kvorum_core::backend::FlushMetadata;
use kvorum_core::mvcc::encoding::decode_meta;
use kvorum_core::mvcc::{IndexBuilder, MvccStore};
use kvorum_core::raft_node::RaftStart;
use kvorum_core::replica::{
    META_CONF_STATE, Replica, ReplicaOutput, ReplicaRequest, ReplicaResponse, StoreAccess,
};
use kvorum_core::state_machine::{restore_digests, restored_compact_revision};
use kvorum_core::{Index, Term};
use kvorum_proto::kvorumpb::command::Op;
use kvorum_storage::{MemDisk, RaftLog, RaftLogOptions, StateStore};

use super::{bootstrap_meta, command, flush, machine, open, replica_options, rows};

/// A store that is flushed after it has been locked `holds` more times, simulating the store thread.
struct FlushingStore {
    store: RefCell<MvccStore>,
    state: Arc<StateStore>,
    flushed: Cell<Index>,
    holds: Cell<Option<u32>>,
}

impl StoreAccess for FlushingStore {
    fn with<R>(&self, f: impl FnOnce(&mut MvccStore) -> R) -> R {
        let mut store = self.store.borrow_mut();
        let result = f(&mut store);
        match self.holds.get() {
            Some(0) => {
                let done = flush(&mut store, &self.state, self.flushed.get());
                self.flushed.set(done);
                self.holds.set(None);
            }
            Some(left) => self.holds.set(Some(left - 1)),
            None => {}
        }

        result
    }
}

pub(crate) struct SingleMember {
    disks: (MemDisk, MemDisk),
    replica: Replica,
    store: FlushingStore,
    log: RaftLog,
    out: ReplicaOutput,
    now_ms: u64,
    requests: u64,
    completed: u64,
}

impl SingleMember {
    /// Bootstraps a single-member cluster.
    pub(crate) fn bootstrap() -> Result<Self, String> {
        let disks = (MemDisk::new(), MemDisk::new());
        let (state, _) = open(&disks.1);
        let metadata = FlushMetadata {
            applied: Index(1),
            term: Term(1),
            writes: rows(bootstrap_meta(&[1])),
        };
        state
            .flush_base(std::iter::empty(), &metadata)
            .map_err(|e| e.to_string())?;
        drop(state);
        Self::start(disks, 1)
    }

    fn start(disks: (MemDisk, MemDisk), boot: u64) -> Result<Self, String> {
        let (state, restored) = open(&disks.1);
        let base = state.base().map_err(|e| e.to_string())?;
        let options = RaftLogOptions {
            segment_bytes: 1 << 20,
            seed: boot,
            applied: Some(restored.applied.0),
            base: base.map(|(index, term)| (index.0, term.0)),
        };
        let (log, recovered) =
            RaftLog::open(Arc::new(disks.0.clone()), options).map_err(|e| e.to_string())?;
        let mut restore = IndexBuilder::default();
        state
            .scan_all(|revision, tombstone, kv| {
                let meta = decode_meta(kv).expect("a pair");
                restore.add(revision, tombstone, &meta, kv.len());
            })
            .map_err(|e| e.to_string())?;

        let compact = restored_compact_revision(&restored);
        let applied = (restored.applied, restored.term);
        let mut store = restore.finish(state.clone(), 1 << 20, compact, applied);
        restore_digests(&mut store, &restored);

        let mut machine = machine();
        machine.restore(&store, &restored);
        let conf_state = restored.meta.iter().find(|(k, _)| k == META_CONF_STATE);
        let start = RaftStart {
            conf_state: conf_state.map(|(_, v)| v.clone()).unwrap_or_default(),
            hard_state: recovered.hard_state,
            entries: recovered.entries,
            applied: restored.applied,
            applied_term: restored.term,
            loss: recovered.loss,
        };

        let mut member = Self {
            disks,
            replica: Replica::new(replica_options(1, boot), start, machine)
                .map_err(|error| error.to_string())?,
            store: FlushingStore {
                store: RefCell::new(store),
                state,
                flushed: Cell::new(restored.applied),
                holds: Cell::new(None),
            },
            log,
            out: ReplicaOutput::default(),
            now_ms: 0,
            requests: 0,
            completed: 0,
        };
        member.become_leader()?;
        Ok(member)
    }

    fn become_leader(&mut self) -> Result<(), String> {
        for _ in 0..60 {
            self.now_ms += 100;
            self.replica.tick(self.now_ms);
            self.run_until_idle()?;
            if self.replica.is_ready_leader() {
                return Ok(());
            }
        }
        Err("the member did not become leader".into())
    }

    /// Advances the replica until it is idle. Log writes complete immediately.
    fn run_until_idle(&mut self) -> Result<(), String> {
        loop {
            let more = self
                .replica
                .advance(&self.store, &mut (), self.now_ms, &mut self.out)
                .map_err(|e| e.to_string())?;
            let done = |(_, response): &(_, ReplicaResponse)| {
                matches!(response, ReplicaResponse::Applied(Ok(_)))
            };
            let responses = std::mem::take(&mut self.out.responses);
            self.completed += responses.iter().filter(|a| done(a)).count() as u64;

            let batches = std::mem::take(&mut self.out.log_batches);
            if let Some(last) = batches.last() {
                self.log.append(&batches).map_err(|e| e.to_string())?;
                self.replica.on_persisted(last.number);
            } else if !more {
                return Ok(());
            }
        }
    }

    /// Proposes all operations in one batch. The store is flushed once, after it has been locked `holds` more times.
    pub(crate) fn propose(&mut self, ops: Vec<Op>, holds: u32) -> Result<(), String> {
        self.store.holds.set(Some(holds));
        for op in ops {
            self.requests += 1;
            let request = ReplicaRequest::Propose(command(1 << 40 | self.requests, op));
            self.replica
                .handle_request(request, self.now_ms, &mut self.out);
        }
        self.run_until_idle()
    }

    /// Returns `true` if the flush happened before everything was applied.
    pub(crate) fn flushed_during_apply(&self) -> bool {
        self.store.holds.get().is_none()
    }

    /// Returns the number of successful requests.
    pub(crate) fn completed(&self) -> u64 {
        self.completed
    }

    /// Simulates a power failure and restarts the member.
    pub(crate) fn lose_power(self, seed: u64) -> Result<Self, String> {
        let disks = (self.disks.0.crash(seed), self.disks.1.crash(seed + 1));
        drop(self);
        Self::start(disks, 2)
    }

    /// Returns the revision and the number of keys.
    pub(crate) fn state(&self) -> (i64, u64) {
        let store = self.store.store.borrow();
        (store.current(), store.key_count())
    }
}
