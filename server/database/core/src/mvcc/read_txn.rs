//! Read-only transactions. All ranges are read at one revision, without locking the store for the whole time.

use kvorum_proto::etcdserverpb as pb;
use pb::request_op::Request as Op;

use super::compare;
use super::op_counts::OpCounts;
use super::range::{RangeScan, ReadError};
use super::store::MvccStore;
use crate::error::Error;
use crate::types::Revision;

/// Range scans of a read-only transaction after its compares were evaluated.
#[derive(Debug)]
pub struct ReadTxn<'r> {
    /// True if the compares succeeded.
    pub succeeded: bool,
    /// Revision of all reads.
    pub revision: i64,
    /// Operation counts for metrics.
    pub ops: OpCounts,
    ranges: Vec<&'r pb::RangeRequest>,
}

impl<'r> ReadTxn<'r> {
    /// Evaluates the compares and checks the ranges.
    ///
    /// # Errors
    /// Returns an error if the revision of a range is compacted or in the future, if the compares cover too many keys,
    /// or if the state store cannot be read.
    pub fn new(store: &MvccStore, request: &'r pb::TxnRequest) -> Result<Self, ReadError> {
        super::write_cost::check_read_only(store, request)?;

        let mut branches = Vec::new();
        let compared = compare::evaluate_compares(store, request, &mut branches)?;
        let succeeded = *branches
            .first()
            .expect("`evaluate_compares` appends a flag for the outermost transaction");
        let ops = compare::selected_ops(request, succeeded).iter();
        let ranges: Vec<_> = ops
            .filter_map(|op| match &op.request {
                Some(Op::RequestRange(range)) => Some(range),
                _ => None,
            })
            .collect();
        for range in &ranges {
            check_range_revision(store, range)?;
        }

        let ops = OpCounts {
            ranges: compared + ranges.len() as u64,
            ..OpCounts::default()
        };

        Ok(Self {
            succeeded,
            ops: ops.grouped(),
            revision: store.current(),
            ranges,
        })
    }

    /// Returns the range scans, to be run one after the other.
    pub fn range_scans(&self) -> impl Iterator<Item = (&'r pb::RangeRequest, RangeScan<'r>)> {
        let ranges = self.ranges.iter();
        let end = Revision::first_of(self.revision + 1);
        ranges.map(move |range| (*range, RangeScan::before(range, end)))
    }
}

/// Checks the revision of a range inside a transaction against the state before the transaction. Unlike for a plain
/// range, a negative revision counts as compacted. (etcd: checkRange)
pub(super) fn check_range_revision(store: &MvccStore, r: &pb::RangeRequest) -> Result<(), Error> {
    if r.revision > store.current() {
        return Err(Error::FutureRevision);
    }
    if r.revision != 0 && r.revision < store.compacted() {
        return Err(Error::Compacted);
    }
    Ok(())
}
