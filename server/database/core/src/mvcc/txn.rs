//! Single writes and write transactions. Everything is checked before the first change, so that a transaction is
//! applied atomically. (etcd: server/etcdserver/txn/txn.go)

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::mvccpb::KeyValue;
use pb::request_op::Request as Op;
use pb::response_op::Response;
use prost::Message;

use super::compare;
use super::interval::Interval;
use super::op_counts::OpCounts;
use super::range::{self, ReadError};
use super::read_txn::{ReadTxn, check_range_revision};
use super::response::ResponseReader;
use super::store::{Event, MvccStore, OpenRevision};
use crate::backend::BackendError;
use crate::command_result::CommandResult;
use crate::error::Error;
use crate::lease::{LeaseKeys, Lessor};
use crate::mutants::{self, Mutant};
use crate::types::LeaseId;

/// Write transaction on the store and the attached leases.
pub struct WriteTxn<'a> {
    store: &'a mut MvccStore,
    lessor: &'a mut Lessor,
    revision_writes: OpenRevision,
    response: ResponseReader,
    /// Ranges read during the checks. etcd counts them as a separate transaction.
    check_ops: OpCounts,
    run_ops: OpCounts,
}

fn header(revision: i64) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader {
        revision,
        ..Default::default()
    })
}

fn decode(kv: Bytes) -> Option<KeyValue> {
    KeyValue::decode(kv).ok()
}

impl<'a> WriteTxn<'a> {
    /// Starts a write transaction. Its response has up to `response_bytes_max` of stored values, or none at all.
    pub fn new(
        store: &'a mut MvccStore,
        lessor: &'a mut Lessor,
        response_bytes_max: Option<usize>,
    ) -> Self {
        let write = store.begin();
        Self {
            store,
            lessor,
            revision_writes: write,
            response: ResponseReader::new(response_bytes_max),
            check_ops: OpCounts::default(),
            run_ops: OpCounts::default(),
        }
    }

    /// Commits the changes and returns them as events for watchers.
    pub fn commit(self) -> Vec<Event> {
        self.store.commit(&self.revision_writes);
        self.revision_writes.events
    }

    /// Adds the reads that did not fit into the response to the transaction's result.
    pub fn result(&mut self, result: CommandResult) -> CommandResult {
        self.response.finish(result)
    }

    /// Returns the operation counts so far.
    #[must_use]
    pub fn ops(&self) -> OpCounts {
        self.check_ops.grouped().plus(self.run_ops.grouped())
    }

    /// Returns the revision that reads inside this transaction see.
    fn visible_revision(&self) -> i64 {
        self.store.current() + i64::from(!self.revision_writes.events.is_empty())
    }

    /// Applies a put outside a transaction.
    ///
    /// # Errors
    /// Returns an error if the lease does not exist, or if value or lease are to be kept and the key does not exist.
    pub fn put(&mut self, r: &pb::PutRequest) -> Result<pb::PutResponse, ReadError> {
        self.check_lease(r)?;
        if let Err(missing) = self.check_key_exists(r) {
            self.run_ops.ranges += 1;
            return Err(missing.into());
        }
        Ok(self.run_put(r)?)
    }

    fn check_lease(&self, r: &pb::PutRequest) -> Result<(), Error> {
        let exists = r.lease == 0 || self.lessor.contains(LeaseId(r.lease));
        if exists {
            Ok(())
        } else {
            Err(Error::LeaseNotFound)
        }
    }

    fn check_key_exists(&self, r: &pb::PutRequest) -> Result<(), Error> {
        let missing = (r.ignore_value || r.ignore_lease) && self.store.latest(&r.key).is_none();
        if missing {
            Err(Error::KeyNotFound)
        } else {
            Ok(())
        }
    }

    fn run_put(&mut self, r: &pb::PutRequest) -> Result<pb::PutResponse, BackendError> {
        let reads = r.ignore_value || r.ignore_lease;
        self.run_ops.ranges += u64::from(reads || r.prev_kv);

        // The index lookup dominates the cost of a put, so skip this extra one unless the request needs it.
        let before = reads.then(|| self.store.latest(&r.key)).flatten();
        let kept = match before {
            Some(latest) if r.ignore_value => decode(self.store.load_latest(latest.revision)?),
            _ => None,
        };
        let value = kept.as_ref().map_or(&r.value, |kv| &kv.value);

        let lease = if r.ignore_lease {
            before.map_or(0, |latest| latest.lease)
        } else {
            r.lease
        };
        let replaced = self
            .store
            .put(&mut self.revision_writes, &r.key, value, lease);
        self.run_ops.puts += 1;
        self.run_ops.put_bytes += (r.key.len() + value.len()) as u64;

        let old_lease = replaced.map_or(0, |latest| latest.lease);
        if old_lease != lease {
            self.lessor.detach(LeaseId(old_lease), &r.key);
            self.lessor.attach(LeaseId(lease), &r.key);
        }

        Ok(pb::PutResponse {
            header: header(self.visible_revision()),
            prev_kv: self.previous_pairs(1, r.prev_kv)?.pop(),
        })
    }

    /// Returns the pairs that the last `count` changes have replaced, as far as the response has them.
    fn previous_pairs(
        &mut self,
        count: usize,
        is_requested: bool,
    ) -> Result<Vec<KeyValue>, BackendError> {
        let events = &self.revision_writes.events;
        let changes = &events[events.len() - count..];
        self.response.previous(self.store, changes, is_requested)
    }

    /// Applies a delete.
    ///
    /// # Errors
    /// Returns an error if `prev_kv` is set and a previous pair cannot be read from the state store.
    pub fn delete_range(
        &mut self,
        r: &pb::DeleteRangeRequest,
    ) -> Result<pb::DeleteRangeResponse, BackendError> {
        self.run_ops.deletes += 1;
        self.run_ops.ranges += u64::from(r.prev_kv);
        let mut keys: Vec<Vec<u8>> = Vec::new();
        if let Some(bounds) = Interval::new(&r.key, &r.range_end).bounds() {
            keys.extend(self.store.live_entries(bounds).map(|(key, _)| key.to_vec()));
        }

        let count = keys.len();
        self.remove_all(keys.into_iter());
        let prev_kvs = self.previous_pairs(count, r.prev_kv)?;

        let deleted = i64::try_from(count).expect("sizes are below 2^63");
        Ok(pb::DeleteRangeResponse {
            header: header(self.visible_revision()),
            deleted,
            prev_kvs,
        })
    }

    /// Deletes the keys of a revoked lease.
    pub fn delete_keys(&mut self, keys: LeaseKeys) {
        self.run_ops.deletes += keys.len() as u64;
        self.remove_all(keys.into_iter());
    }

    /// There may be so many keys that a growing list must not be copied, and that each key is freed as soon as possible.
    fn remove_all(&mut self, keys: impl ExactSizeIterator<Item = impl AsRef<[u8]>>) {
        self.revision_writes.events.reserve(keys.len());
        self.store.recent.reserve(keys.len());

        for key in keys {
            let key = key.as_ref();
            if let Some(before) = self.store.delete(&mut self.revision_writes, key) {
                self.lessor.detach(LeaseId(before.lease), key);
            }
        }
    }

    /// Applies a transaction.
    ///
    /// # Errors
    /// Returns an error if an operation of the chosen branches is invalid. Nothing is changed then.
    pub fn txn(&mut self, r: &pb::TxnRequest) -> Result<pb::TxnResponse, ReadError> {
        let mut branches = Vec::new();
        // Three passes: choose the branches against the initial state, validate them, then write. There is no rollback,
        // so only the first two passes may reject the request.
        self.check_ops.ranges += compare::evaluate_compares(self.store, r, &mut branches)?;
        self.check_txn(r, &mut branches.iter().copied())?;
        let mut response = self.run_txn(r, &mut branches.iter().copied())?;
        response.header = header(self.visible_revision());
        Ok(response)
    }

    fn check_txn(
        &mut self,
        r: &pb::TxnRequest,
        branches: &mut impl Iterator<Item = bool>,
    ) -> Result<(), Error> {
        let succeeded = branches.next().expect("each transaction has a result");
        for op in compare::selected_ops(r, succeeded) {
            match &op.request {
                Some(Op::RequestRange(_)) if mutants::on(Mutant::UncheckedRange) => {}
                Some(Op::RequestRange(r)) => check_range_revision(self.store, r)?,
                // The reverse of the order for a plain put, as in etcd's checkPut.
                Some(Op::RequestPut(r)) => {
                    self.check_ops.ranges += u64::from(r.ignore_value || r.ignore_lease);
                    self.check_key_exists(r)?;
                    self.check_lease(r)?;
                }
                Some(Op::RequestTxn(r)) => self.check_txn(r, branches)?,
                Some(Op::RequestDeleteRange(_)) | None => {}
            }
        }

        Ok(())
    }

    fn run_txn(
        &mut self,
        r: &pb::TxnRequest,
        branches: &mut impl Iterator<Item = bool>,
    ) -> Result<pb::TxnResponse, ReadError> {
        let succeeded = branches.next().expect("each transaction has a result");
        let mut responses = Vec::new();
        for op in compare::selected_ops(r, succeeded) {
            let response = match &op.request {
                Some(Op::RequestRange(_)) if mutants::on(Mutant::UncheckedRange) => None,
                Some(Op::RequestRange(r)) => {
                    self.run_ops.ranges += 1;
                    let end = self.revision_writes.next();
                    Some(Response::ResponseRange(
                        self.response.range(self.store, r, end)?,
                    ))
                }
                Some(Op::RequestPut(r)) => Some(Response::ResponsePut(self.run_put(r)?)),
                Some(Op::RequestDeleteRange(r)) => {
                    Some(Response::ResponseDeleteRange(self.delete_range(r)?))
                }
                Some(Op::RequestTxn(r)) => Some(Response::ResponseTxn(self.run_txn(r, branches)?)),
                None => None,
            };
            responses.push(pb::ResponseOp { response });
        }

        Ok(pb::TxnResponse {
            header: header(0),
            succeeded,
            responses,
        })
    }
}

/// Returns `true` if both branches contain only plain ranges, so that the transaction needs no log entry. Nested
/// transactions always need one. (etcd: isTxnReadonly)
#[must_use]
pub fn is_read_only(r: &pb::TxnRequest) -> bool {
    let is_plain_range = |op: &pb::RequestOp| matches!(op.request, Some(Op::RequestRange(_)));
    r.success.iter().chain(&r.failure).all(is_plain_range)
}

/// Returns `true` if a read-only transaction has ranges and all of them are serializable. A transaction with compares
/// only is linearizable, unlike in etcd, whose isTxnSerializable allows reading stale state.
#[must_use]
pub fn is_serializable(r: &pb::TxnRequest) -> bool {
    let is_serializable_range = |op: &pb::RequestOp| match &op.request {
        Some(Op::RequestRange(r)) => r.serializable,
        _ => false,
    };
    let mut ranges = r.success.iter().chain(&r.failure).peekable();
    ranges.peek().is_some() && ranges.all(is_serializable_range)
}

/// Runs a read-only transaction at one revision. Returns its response and operation counts.
///
/// # Errors
/// Returns an error if the revision of a range is compacted or in the future, or if the state store cannot be read.
pub fn read_txn(
    store: &MvccStore,
    r: &pb::TxnRequest,
) -> Result<(pb::TxnResponse, OpCounts), ReadError> {
    let read_txn = ReadTxn::new(store, r)?;
    let mut responses = Vec::new();
    for (_, scan) in read_txn.range_scans() {
        let result = range::read_range(store, scan)?;
        let response = Some(Response::ResponseRange(range::to_range_response(result)));
        responses.push(pb::ResponseOp { response });
    }

    let response = pb::TxnResponse {
        header: header(read_txn.revision),
        succeeded: read_txn.succeeded,
        responses,
    };
    Ok((response, read_txn.ops))
}
