//! The part of a write's response that has stored values: ranges in a transaction, and previous pairs.
//!
//! **Invariant: applying an entry takes a bounded amount of memory for responses.** Whether a write succeeds must be the
//! same on all members, but only the member with the waiting client needs these values. It reads small ones while it
//! applies the write. The others are [deferred](DeferredRead): the store keeps old versions, so they can be read
//! afterwards, under the memory budget and without delaying other writes.

use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::mvccpb::KeyValue;
use pb::response_op::Response;

use super::range::{self, RangeScan, ReadError, decode_pairs};
use super::store::{Event, MvccStore};
use crate::backend::BackendError;
use crate::command_result::{CommandResult, DeferredRead, PartialResult};
use crate::types::Revision;

/// Memory of a decoded key-value pair besides its content, in bytes.
pub const ROW_BYTES: usize = 192;

/// Place for stored values in a response.
#[derive(Debug)]
pub enum Slot<'a> {
    /// Response to a range.
    Range(&'a mut pb::RangeResponse),
    /// Previous pair of a put.
    Put(&'a mut Option<KeyValue>),
    /// Previous pairs of a delete.
    Delete(&'a mut Vec<KeyValue>),
}

impl Slot<'_> {
    /// Fills in the pairs. The count and the header of a range are set separately.
    pub fn set_pairs(self, mut pairs: Vec<KeyValue>) {
        match self {
            Self::Range(response) => response.kvs = pairs,
            Self::Put(pair) => *pair = pairs.pop(),
            Self::Delete(all) => *all = pairs,
        }
    }
}

/// Returns one slot for each range, put and delete of a result, in execution order.
pub fn slots(result: &mut CommandResult) -> Vec<Slot<'_>> {
    fn add<'a>(txn: &'a mut pb::TxnResponse, slots: &mut Vec<Slot<'a>>) {
        for response in txn
            .responses
            .iter_mut()
            .filter_map(|op| op.response.as_mut())
        {
            match response {
                Response::ResponseRange(range) => slots.push(Slot::Range(range)),
                Response::ResponsePut(put) => slots.push(Slot::Put(&mut put.prev_kv)),
                Response::ResponseDeleteRange(delete) => {
                    slots.push(Slot::Delete(&mut delete.prev_kvs))
                }
                Response::ResponseTxn(nested) => add(nested, slots),
            }
        }
    }

    let mut slots = Vec::new();
    match result {
        CommandResult::Put(put) => slots.push(Slot::Put(&mut put.prev_kv)),
        CommandResult::DeleteRange(delete) => slots.push(Slot::Delete(&mut delete.prev_kvs)),
        CommandResult::Txn(txn) => add(txn, &mut slots),
        _ => {}
    }
    slots
}

/// Reads the values for one response. Call one method for each range, put and delete, in execution order.
#[derive(Debug)]
pub(super) struct ResponseReader {
    /// Memory that is left for values, in bytes; `None` if no client waits here. 0 from the first deferred read on.
    bytes_left: Option<usize>,
    slots: usize,
    deferred: Vec<Option<DeferredRead>>,
}

impl ResponseReader {
    pub(super) fn new(bytes_max: Option<usize>) -> Self {
        Self {
            bytes_left: bytes_max,
            slots: 0,
            deferred: Vec::new(),
        }
    }

    /// Reads a range as it is just before the change `end`.
    pub(super) fn range(
        &mut self,
        store: &MvccStore,
        request: &pb::RangeRequest,
        end: Revision,
    ) -> Result<pb::RangeResponse, ReadError> {
        self.slots += 1;
        if self.bytes_left.is_none() {
            return Ok(pb::RangeResponse::default());
        }

        let mut scan = RangeScan::before(request, end);
        // Each page has a price, so that ranges without rows cannot hold up the log either.
        while self.spend(ROW_BYTES) {
            if scan.page(store)? {
                self.spend(range::PAGE_KEYS * ROW_BYTES);
            } else if scan.load_while(store, |kv| self.spend(kv.len() + ROW_BYTES))? {
                return Ok(range::to_range_response(scan.finish(store.records())?));
            }
        }

        self.defer(DeferredRead::Range(request.clone(), end));
        Ok(pb::RangeResponse::default())
    }

    /// Reads the pairs that `changes` have replaced, if the client has requested them.
    pub(super) fn previous(
        &mut self,
        store: &MvccStore,
        changes: &[Event],
        is_requested: bool,
    ) -> Result<Vec<KeyValue>, BackendError> {
        self.slots += 1;
        if self.bytes_left.is_none() || !is_requested {
            return Ok(Vec::new());
        }

        let revisions = changes.iter().filter_map(|change| change.prev);
        let mut pairs = Vec::new();
        for revision in revisions.clone() {
            let pair = self.spend(ROW_BYTES).then(|| store.load_latest(revision));
            match pair.transpose()? {
                Some(pair) if self.spend(pair.len()) => pairs.push(pair),
                _ => {
                    self.defer(DeferredRead::Previous(revisions.collect()));
                    return Ok(Vec::new());
                }
            }
        }

        Ok(decode_pairs(pairs))
    }

    /// Subtracts from the memory that is left. Returns `false` if that was not enough.
    fn spend(&mut self, bytes: usize) -> bool {
        let left = self.bytes_left.and_then(|left| left.checked_sub(bytes));
        self.bytes_left = Some(left.unwrap_or(0));
        left.is_some()
    }

    fn defer(&mut self, read: DeferredRead) {
        self.deferred.resize(self.slots - 1, None);
        self.deferred.push(Some(read));
    }

    /// Returns the result, marked as partial if reads were deferred.
    pub(super) fn finish(&mut self, result: CommandResult) -> CommandResult {
        if self.deferred.is_empty() {
            return result;
        }

        let mut reads = std::mem::take(&mut self.deferred);
        reads.resize(self.slots, None);
        CommandResult::Partial(Box::new(PartialResult { result, reads }))
    }
}

#[cfg(test)]
mod tests;
