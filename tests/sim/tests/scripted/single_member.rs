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
use kvorum_core::state_machine::{restored_compact_revision, restored_digest};
use kvorum_core::{Index, Term};
use kvorum_proto::kvorumpb::command::Op;
use kvorum_storage::{MemDisk, RaftLog, RaftLogOptions, StateStore};

use super::{command, flush, founded, machine, open, replica_options, rows};

/// The store, and the store thread: it flushes after the store was held so many times more.
struct Flushed {
    store: RefCell<MvccStore>,
    state: Arc<StateStore>,
    flushed: Cell<Index>,
    holds: Cell<Option<u32>>,
}

impl StoreAccess for Flushed {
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

/// The member, running.
pub(crate) struct SingleMember {
    disks: (MemDisk, MemDisk),
    replica: Replica,
    store: Flushed,
    log: RaftLog,
    out: ReplicaOutput,
    now_ms: u64,
    asked: u64,
    answered: u64,
}

impl SingleMember {
    /// The first and only member of a new cluster.
    pub(crate) fn found() -> Result<Self, String> {
        let disks = (MemDisk::new(), MemDisk::new());
        let (state, _) = open(&disks.1);
        let mark = FlushMetadata {
            applied: Index(1),
            term: Term(1),
            writes: rows(founded(&[1])),
        };
        state
            .flush_base(std::iter::empty(), &mark)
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
                let numbers = decode_meta(kv).expect("a pair");
                restore.add(revision, tombstone, &numbers, kv.len());
            })
            .map_err(|e| e.to_string())?;

        let compact = restored_compact_revision(&restored);
        let applied = (restored.applied, restored.term);
        let mut store = restore.finish(state.clone(), 1 << 20, compact, applied);
        store.set_digest(restored_digest(&restored));

        let mut machine = machine();
        machine.restore(&store, &restored);
        let conf_state = restored.meta.iter().find(|(k, _)| k == META_CONF_STATE);
        let start = RaftStart {
            conf_state: conf_state.map(|(_, v)| v.clone()).unwrap_or_default(),
            hard_state: recovered.hard_state,
            entries: recovered.entries,
            applied: restored.applied,
            applied_term: restored.term,
        };

        let mut alone = Self {
            disks,
            replica: Replica::new(replica_options(1, boot), start, machine)
                .map_err(|error| error.to_string())?,
            store: Flushed {
                store: RefCell::new(store),
                state,
                flushed: Cell::new(restored.applied),
                holds: Cell::new(None),
            },
            log,
            out: ReplicaOutput::default(),
            now_ms: 0,
            asked: 0,
            answered: 0,
        };
        alone.lead()?;
        Ok(alone)
    }

    fn lead(&mut self) -> Result<(), String> {
        for _ in 0..60 {
            self.now_ms += 100;
            self.replica.tick(self.now_ms);
            self.work()?;
            if self.replica.is_ready_leader() {
                return Ok(());
            }
        }
        Err("it does not lead".into())
    }

    /// Turns until nothing is left to do; the log is written at once.
    fn work(&mut self) -> Result<(), String> {
        loop {
            let more = self
                .replica
                .advance(&self.store, &mut (), self.now_ms, &mut self.out)
                .map_err(|e| e.to_string())?;
            let done = |(_, answer): &(_, ReplicaResponse)| {
                matches!(answer, ReplicaResponse::Applied(Ok(_)))
            };
            let answers = std::mem::take(&mut self.out.responses);
            self.answered += answers.iter().filter(|a| done(a)).count() as u64;

            let groups = std::mem::take(&mut self.out.log_batches);
            if let Some(last) = groups.last() {
                self.log.append(&groups).map_err(|e| e.to_string())?;
                self.replica.on_persisted(last.number);
            } else if !more {
                return Ok(());
            }
        }
    }

    /// Proposes all of them at once. The store is flushed once, after it was held `holds` times more.
    pub(crate) fn propose(&mut self, ops: Vec<Op>, holds: u32) -> Result<(), String> {
        self.store.holds.set(Some(holds));
        for op in ops {
            self.asked += 1;
            let ask = ReplicaRequest::Propose(command(1 << 40 | self.asked, op));
            self.replica.handle_request(ask, self.now_ms, &mut self.out);
        }
        self.work()
    }

    /// True if the flush came before everything was applied.
    pub(crate) fn flushed_on_the_way(&self) -> bool {
        self.store.holds.get().is_none()
    }

    /// Requests that were answered.
    pub(crate) fn answered(&self) -> u64 {
        self.answered
    }

    /// The power goes, and it starts again.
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
