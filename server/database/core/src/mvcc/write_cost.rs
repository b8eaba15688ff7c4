//! Cost of applying a write, where that is not proportional to the size of the request.
//!
//! Every member must apply a committed entry, and does so again at each replay. A write that is too expensive can
//! therefore only be rejected before it is proposed. The estimate is for the store as it is then.

use std::collections::BTreeMap;

use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::command;
use pb::compare::CompareTarget;
use pb::request_op::Request as Op;

use super::interval::Interval;
use super::range::ReadError;
use super::store::MvccStore;
use crate::backend::deletion_bytes;
use crate::error::Error;
use crate::types::Revision;

/// Memory for a written value until the next flush, in multiples of its size. Its page in the state store may be twice as
/// large.
const COPIES_PER_VALUE: usize = 3;
/// Number of index entries that a request may visit besides its largest range, which takes about 0.1 s.
const VISITS_MAX: usize = 4_000_000;
/// Number of visits that take as long as loading a small value.
const VISITS_PER_VALUE: usize = 500;
/// Size of a value that counts as one more visit. A request can thus load about 250 MB, which allows one compare of the
/// largest value for each of etcd's 128 operations.
const BYTES_PER_VISIT: usize = 64;

/// What applying a write takes beyond its own size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteCost {
    /// Memory for the keys that it deletes, and for the values that it copies because of `ignore_value`, in bytes.
    pub memory_bytes: usize,
    /// Time, as the number of index entries that could be visited meanwhile.
    pub visits: usize,
}

/// Estimates the cost of a write. Both branches of a transaction count.
///
/// # Errors
/// Returns `TooManyKeys` if applying the write would delay the entries after it for too long, and an error if the state
/// store cannot be read.
pub fn estimate(store: &MvccStore, op: &command::Op) -> Result<WriteCost, ReadError> {
    let mut cost = Cost::new(store);
    match op {
        command::Op::Put(put) => cost.add_put(put)?,
        command::Op::DeleteRange(delete) => cost.add_delete(delete)?,
        command::Op::Txn(txn) => cost.add_txn(txn)?,
        _ => {}
    }

    let live_keys = usize::try_from(store.key_count()).unwrap_or(usize::MAX);
    let mean_key_bytes = store.key_bytes / store.index.len().max(1);
    let deleted = cost.deleted.min(live_keys);
    Ok(WriteCost {
        memory_bytes: cost.copied_bytes * COPIES_PER_VALUE
            + deletion_bytes(deleted, deleted * mean_key_bytes),
        visits: cost.visits,
    })
}

/// Returns `true` if it may take long to estimate a transaction or to evaluate its compares, whatever the store holds now.
/// The usual compare-and-swap does not.
#[must_use]
pub fn is_complex(txn: &pb::TxnRequest) -> bool {
    count_lookups(txn) > 1
}

/// Counts the operations that load a value or count a range. A compare of a range, which visits all its keys, counts twice.
fn count_lookups(txn: &pb::TxnRequest) -> usize {
    let compares = txn.compare.iter().map(|compare| {
        if compare.range_end.is_empty() {
            usize::from(compare.target == CompareTarget::Value as i32)
        } else {
            2
        }
    });
    let ops = txn.success.iter().chain(&txn.failure);
    let ops = ops.map(|op| match &op.request {
        Some(Op::RequestPut(put)) => usize::from(put.ignore_value),
        Some(Op::RequestDeleteRange(delete)) => usize::from(!delete.range_end.is_empty()),
        Some(Op::RequestTxn(nested)) => count_lookups(nested),
        Some(Op::RequestRange(_)) | None => 0,
    });
    compares.chain(ops).sum()
}

/// Checks that the compares of a read-only transaction do not hold up writes for too long.
pub(super) fn check_read_only(store: &MvccStore, txn: &pb::TxnRequest) -> Result<(), ReadError> {
    Cost::new(store).add_txn(txn)
}

struct Cost<'a> {
    store: &'a MvccStore,
    deleted: usize,
    copied_bytes: usize,
    visits: usize,
    /// Visits of the most expensive operation. A single one is always served, as in etcd.
    largest_visits: usize,
    has_value_compare: bool,
    /// Sizes of the values that this estimate has loaded.
    value_bytes: BTreeMap<Revision, usize>,
}

impl<'a> Cost<'a> {
    fn new(store: &'a MvccStore) -> Self {
        Self {
            store,
            deleted: 0,
            copied_bytes: 0,
            visits: 0,
            largest_visits: 0,
            has_value_compare: false,
            value_bytes: BTreeMap::new(),
        }
    }

    fn add_txn(&mut self, txn: &pb::TxnRequest) -> Result<(), ReadError> {
        for compare in &txn.compare {
            self.add_compare(compare)?;
        }

        for op in txn.success.iter().chain(&txn.failure) {
            match &op.request {
                Some(Op::RequestPut(put)) => self.add_put(put)?,
                Some(Op::RequestDeleteRange(delete)) => self.add_delete(delete)?,
                Some(Op::RequestTxn(nested)) => self.add_txn(nested)?,
                Some(Op::RequestRange(_)) | None => {}
            }
        }
        Ok(())
    }

    fn add_compare(&mut self, compare: &pb::Compare) -> Result<(), ReadError> {
        let (entries, live) = self.count(&compare.key, &compare.range_end);
        if compare.target != CompareTarget::Value as i32 {
            return Ok(self.visit(entries)?);
        }
        self.visit(entries + live * VISITS_PER_VALUE)?;

        // The index does not know the size of a value. The first compare is not measured, so that the usual
        // compare-and-swap loads its value only once.
        let is_first = !std::mem::replace(&mut self.has_value_compare, true);
        let interval = Interval::new(&compare.key, &compare.range_end);
        let Some(bounds) = interval.bounds().filter(|_| !is_first) else {
            return Ok(());
        };

        for (_, latest) in self.store.live_entries(bounds) {
            self.add_value(latest.revision)?;
        }
        Ok(())
    }

    /// Counts the time that the size of a value adds to loading it, and returns that size in bytes.
    fn add_value(&mut self, revision: Revision) -> Result<usize, ReadError> {
        let bytes = match self.value_bytes.get(&revision) {
            Some(bytes) => *bytes,
            None => self.store.load_latest(revision)?.len(),
        };
        self.value_bytes.insert(revision, bytes);
        self.visit(bytes / BYTES_PER_VISIT)?;
        Ok(bytes)
    }

    fn add_put(&mut self, put: &pb::PutRequest) -> Result<(), ReadError> {
        if put.ignore_value
            && let Some(latest) = self.store.latest(&put.key)
        {
            self.visit(VISITS_PER_VALUE)?;
            self.copied_bytes += self.add_value(latest.revision)?;
        }
        Ok(())
    }

    fn add_delete(&mut self, delete: &pb::DeleteRangeRequest) -> Result<(), Error> {
        let (entries, live) = self.count(&delete.key, &delete.range_end);
        self.deleted += live;
        self.visit(entries)
    }

    /// Returns the number of index entries and of live keys in a range. A single key is assumed to exist.
    fn count(&self, key: &[u8], range_end: &[u8]) -> (usize, usize) {
        if range_end.is_empty() {
            return (1, 1);
        }
        let Some(bounds) = Interval::new(key, range_end).bounds() else {
            return (0, 0);
        };

        let end = Revision::first_of(self.store.current() + 1);
        let count = self
            .store
            .counts
            .count(&self.store.index, bounds, end, usize::MAX);
        (count.entries, count.live)
    }

    fn visit(&mut self, visits: usize) -> Result<(), Error> {
        self.visits += visits;
        self.largest_visits = self.largest_visits.max(visits);
        if self.visits - self.largest_visits > VISITS_MAX {
            return Err(Error::TooManyKeys);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::mvcc::tests::EmptyReader;

    #[test]
    fn repeated_compares_are_limited_by_the_size_of_their_values() {
        let mut store = MvccStore::new(Arc::new(EmptyReader), usize::MAX);
        let mut write = store.begin();
        store.put(&mut write, b"large", &vec![0; 1_500_000], 0);
        store.put(&mut write, b"small", &[0; 100], 0);
        store.commit(&write);

        let is_rejected = |key: &'static str, range_end: &'static str, compares: usize| {
            let compare = pb::Compare {
                target: CompareTarget::Value.into(),
                key: key.into(),
                range_end: range_end.into(),
                ..Default::default()
            };
            let txn = command::Op::Txn(pb::TxnRequest {
                compare: vec![compare; compares],
                ..Default::default()
            });
            let cost = estimate(&store, &txn);
            matches!(cost, Err(ReadError::Rejected(Error::TooManyKeys)))
        };

        assert!(!is_rejected("large", "", 128));
        assert!(!is_rejected("small", "", 4096));
        assert!(is_rejected("large", "", 256));
        assert!(is_rejected("a", "m", 256));
    }
}
