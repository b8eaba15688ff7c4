//! Core under test, with the parts of a member that it needs: a log, a state store, a clock.

mod disk;
pub mod response;

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_core::backend::Record;
use kvorum_core::lease::RenewResult;
use kvorum_core::mvcc::hash::KvHasher;
use kvorum_core::mvcc::range::{read_range, to_range_response};
use kvorum_core::mvcc::{
    CompactionCursor, IndexBuilder, MvccStore, RangeScan, ReadError, encoding, txn, validate,
};
use kvorum_core::state_machine::restored_compact_revision;
use kvorum_core::{
    ApplyContext, ApplyResult, Error, Index, LeaseId, Revision, StateMachine, StateMachineOptions,
    Term,
};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{Command, LeaseExpire, command::Op};

use disk::MemoryStateStore;
use response::Response;

use crate::generate::Operation;
use crate::model::Limits;

/// Configuration of the core for a run.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub limits: Limits,
    /// Cache size for flushed values. A small one forces reads from the state store.
    pub recent_bytes: usize,
    /// Number of keys processed per compaction step.
    pub slice: usize,
}

pub struct CoreUnderTest {
    setup: Setup,
    pub store: MvccStore,
    machine: StateMachine,
    disk: Arc<MemoryStateStore>,
    /// Commands that no flush covers yet, with the index, term and time of each.
    log: Vec<(Index, ApplyContext, Command)>,
    index: Index,
    pub term: u64,
    pub now_ms: u64,
    flushed: Index,
    compactions: Vec<CompactionCursor>,
    removed: Vec<Revision>,
}

impl CoreUnderTest {
    pub fn new(setup: Setup) -> Self {
        let disk = Arc::new(MemoryStateStore::default());
        let mut core = Self {
            setup,
            store: MvccStore::new(disk.clone(), setup.recent_bytes),
            machine: Self::machine(setup),
            disk,
            log: Vec::new(),
            index: Index(0),
            term: 1,
            now_ms: 0,
            flushed: Index(0),
            compactions: Vec::new(),
            removed: Vec::new(),
        };
        core.machine.lessor_mut().promote(0, 0);
        core
    }

    fn machine(setup: Setup) -> StateMachine {
        StateMachine::new(StateMachineOptions {
            quota_bytes: i64::MAX,
            lease_ttl_min_s: setup.limits.min_lease_ttl_s,
        })
    }

    /// Executes one operation. Also returns the apply result, whose events go to watchers.
    pub fn run(&mut self, operation: &Operation) -> (Result<Response, Error>, Option<ApplyResult>) {
        let op = match operation {
            Operation::Put(request) => validate::put(request).map(|()| Op::Put(request.clone())),
            Operation::DeleteRange(request) => {
                validate::delete_range(request).map(|()| Op::DeleteRange(request.clone()))
            }
            Operation::Txn(request) => {
                let checked = validate::txn(request, self.setup.limits.max_txn_ops);
                if checked.is_ok() && txn::is_read_only(request) {
                    let read = txn::read_txn(&self.store, request).map_err(rejection);
                    return (read.map(|(reply, _)| Response::Txn(reply)), None);
                }
                checked.map(|()| Op::Txn(request.clone()))
            }
            Operation::Compact(request) => Ok(Op::Compaction(*request)),
            Operation::LeaseGrant(request) => Ok(Op::LeaseGrant(*request)),
            Operation::LeaseRevoke(request) => Ok(Op::LeaseRevoke(*request)),
            Operation::Alarm(request) => Ok(Op::Alarm(*request)),
            _ => return (self.read(operation), None),
        };
        match op {
            Err(error) => (Err(error), None),
            Ok(op) => {
                let mut applied = self.apply(op);
                let result = std::mem::replace(&mut applied.result, Err(Error::Stopped));
                (result.map(Response::from), Some(applied))
            }
        }
    }

    /// Executes an operation that needs no log entry.
    fn read(&mut self, operation: &Operation) -> Result<Response, Error> {
        Ok(match operation {
            Operation::Range(request) => Response::Range(self.range(request)?),
            Operation::HashKv(request) => Response::HashKv(self.hash(request.revision)?),
            Operation::LeaseKeepAlive(request) => self.keep_alive(request.id),
            Operation::LeaseTimeToLive(request) => {
                Response::LeaseTimeToLive(self.time_to_live(request))
            }
            Operation::LeaseLeases => {
                let ids = self.machine.lessor().ids();
                let leases = ids
                    .into_iter()
                    .map(|id| pb::LeaseStatus { id: id.0 })
                    .collect();
                Response::LeaseLeases(pb::LeaseLeasesResponse {
                    header: self.header(),
                    leases,
                })
            }
            Operation::Flush => {
                self.flush();
                Response::Nothing
            }
            _ => Response::Nothing,
        })
    }

    pub fn range(&self, request: &pb::RangeRequest) -> Result<pb::RangeResponse, Error> {
        validate::range(request)?;
        let scan = RangeScan::new(&self.store, request)?;
        read_range(&self.store, scan)
            .map(to_range_response)
            .map_err(rejection)
    }

    fn keep_alive(&mut self, id: i64) -> Response {
        let ttl = match self.machine.lessor_mut().renew(LeaseId(id), self.now_ms) {
            RenewResult::Renewed {
                ttl_s,
                clear_checkpoint,
            } => {
                assert!(!clear_checkpoint, "nothing was checkpointed");
                ttl_s
            }
            RenewResult::Unknown => 0,
            RenewResult::Expiring => return Response::Blocked,
            RenewResult::NotPrimary => panic!("the only member is always the leader"),
        };
        Response::LeaseKeepAlive(pb::LeaseKeepAliveResponse {
            header: self.header(),
            id,
            ttl,
        })
    }

    fn time_to_live(&self, request: &pb::LeaseTimeToLiveRequest) -> pb::LeaseTimeToLiveResponse {
        let lessor = self.machine.lessor();
        let ttl = lessor.time_to_live(LeaseId(request.id), request.keys, self.now_ms);
        pb::LeaseTimeToLiveResponse {
            header: self.header(),
            id: request.id,
            ttl: ttl.as_ref().map_or(-1, |ttl| ttl.remaining_s),
            granted_ttl: ttl.as_ref().map_or(0, |ttl| ttl.granted_s),
            keys: ttl.map_or(Vec::new(), |ttl| {
                ttl.keys
                    .into_iter()
                    .map(Vec::from)
                    .map(Into::into)
                    .collect()
            }),
        }
    }

    fn header(&self) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader {
            revision: self.store.current(),
            ..Default::default()
        })
    }

    /// Hashes all records in memory and in the state store.
    fn hash(&self, revision: i64) -> Result<pb::HashKvResponse, Error> {
        let current = self.store.current();
        let compacted = self.store.compacted();
        if revision > 0 && revision < compacted {
            return Err(Error::Compacted);
        }
        if revision > current {
            return Err(Error::FutureRevision);
        }

        let at = if revision == 0 { current } else { revision };
        let recent = self.store.unflushed_records(
            Revision::default(),
            Revision::last_of(current),
            usize::MAX,
        );
        let all: BTreeMap<Revision, Record> = self
            .disk
            .all_records()
            .into_iter()
            .chain(recent)
            .map(|record| (record.revision, record))
            .collect();
        let is_visible = |record: &Record, at| {
            self.store.revision_at(encoding::key_of(&record.kv), at) == Some(record.revision)
        };
        let no_live_keys = !all.values().any(|record| is_visible(record, at));

        let mut hasher = KvHasher::new(compacted, at);
        for record in all.values() {
            hasher.add(
                record,
                is_visible(record, if no_live_keys { compacted } else { at }),
            );
        }

        Ok(pb::HashKvResponse {
            header: self.header(),
            hash: hasher.finish(),
            compact_revision: compacted,
            hash_revision: at,
        })
    }

    fn apply(&mut self, op: Op) -> ApplyResult {
        self.index = Index(self.index.0 + 1);
        let command = Command {
            request_id: self.index.0,
            op: Some(op),
            proposal_id: None,
            access_epoch: 0,
            requester: None,
            caller: None,
        };

        let context = ApplyContext {
            index: self.index.0,
            term: self.term,
            now_ms: self.now_ms,
            unix_ms: None,
            response_bytes_max: Some(usize::MAX),
        };
        self.log.push((self.index, context, command.clone()));

        let applied = self.apply_logged(self.index, context, &command);
        if let Some(at) = applied.compacted {
            self.compactions.push(cursor(at));
        }

        applied
    }

    fn apply_logged(
        &mut self,
        index: Index,
        context: ApplyContext,
        command: &Command,
    ) -> ApplyResult {
        let applied = self.machine.apply(&mut self.store, context, command);
        self.store.set_applied(index, Term(context.term));
        applied.expect("the in-memory store cannot fail")
    }

    /// Advances the clock. Returns the expired leases in the core's order.
    pub fn advance_clock(&mut self, by_ms: i64) -> Vec<i64> {
        self.now_ms += by_ms.unsigned_abs();
        let expired = self
            .machine
            .lessor_mut()
            .take_expired(self.now_ms, usize::MAX);
        expired.into_iter().map(|id| id.0).collect()
    }

    /// Revokes an expired lease, as the leader does.
    pub fn expire(&mut self, id: i64) -> (Result<Response, Error>, ApplyResult) {
        let mut applied = self.apply(Op::LeaseExpire(LeaseExpire {
            id,
            term: self.term,
        }));
        if applied.result.is_err() {
            self.machine.lessor_mut().retry_expiry(&[LeaseId(id)]);
        }
        let result = std::mem::replace(&mut applied.result, Err(Error::Stopped));
        (result.map(Response::from), applied)
    }

    /// Runs one step of the oldest pending compaction.
    pub fn compact_some(&mut self) {
        let Some(cursor) = self.compactions.first_mut() else {
            return;
        };
        if !self
            .store
            .compact_slice(cursor, self.setup.slice, &mut self.removed)
        {
            self.compactions.remove(0);
        }
    }

    fn flush(&mut self) {
        let removed = std::mem::take(&mut self.removed);
        let compactions_done = self.compactions.is_empty();
        let compacted = self.store.compacted();
        if let Some(plan) = self.store.begin_flush(self.flushed) {
            let mut records: Vec<Record> = Vec::new();
            let mut after = plan.after;
            loop {
                let page = self.store.unflushed_records(after, plan.to, 7);
                let Some(last) = page.last() else { break };
                after = last.revision;
                records.extend(page);
            }

            self.flushed = plan.metadata.applied;
            self.log
                .retain(|(index, ..)| *index > plan.metadata.applied);
            self.disk.flush(records, plan.metadata);
            while self.store.finish_flush(plan.to) {}
        }

        let freed = self.disk.remove(&removed);
        self.store.record_removed_bytes(freed.into_iter());
        if compactions_done && compacted >= 0 {
            self.store.finish_compaction(compacted);
        }
    }

    /// Discards all memory and reloads the state store and the log.
    pub fn restart(&mut self) {
        let restored = self.disk.restored();
        self.machine = Self::machine(self.setup);
        let mut restore = IndexBuilder::default();
        for record in self.disk.all_records() {
            let meta = encoding::decode_meta(&record.kv).expect("the core wrote it");
            restore.add(record.revision, record.tombstone, &meta, record.kv.len());
        }

        let compacted = restored_compact_revision(&restored);
        self.store = restore.finish(
            self.disk.clone(),
            self.setup.recent_bytes,
            compacted,
            (restored.applied, restored.term),
        );
        self.machine.restore(&self.store, &restored);
        self.removed.clear();
        self.compactions = compacted.map(cursor).into_iter().collect();
        self.flushed = restored.applied;
        for (index, context, command) in self.log.clone() {
            let applied = self.apply_logged(index, context, &command);
            self.compactions.extend(applied.compacted.map(cursor));
        }

        self.term += 1;
        self.machine.lessor_mut().promote(self.now_ms, 0);
    }
}

/// Unwraps the rejection in a read error.
fn rejection(error: ReadError) -> Error {
    match error {
        ReadError::Rejected(error) => error,
        ReadError::Backend(error) => panic!("the in-memory store cannot fail: {error}"),
    }
}

fn cursor(at: i64) -> CompactionCursor {
    let mut cursor = CompactionCursor::default();
    cursor.at = at;
    cursor
}
