//! How far a user's keys may grow. It has no clock and no lock.

use kvorum_core::alarm;
use kvorum_core::mvcc::{MvccStore, Usage};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::etcdserverpb::request_op::Request;
use kvorum_proto::kvorumpb::command::Op;

/// A holder of less than the capacity divided by this is never the cause of a shortage.
const NEGLIGIBLE_DIVISOR: u64 = 64;

/// Returns the most that a command can add: as if both branches ran, and all keys were new.
pub(crate) fn added_max(op: &Op) -> Usage {
    let mut sum = Usage::default();
    for_each_put(op, &mut |put| {
        sum.data_bytes += alarm::put_cost(put).unsigned_abs();
        sum.index_bytes += MvccStore::index_cost(&put.key) as u64;
    });
    sum
}

/// Visits the puts of a command, in both branches of all its transactions.
pub(crate) fn for_each_put<'a>(op: &'a Op, visit: &mut impl FnMut(&'a pb::PutRequest)) {
    match op {
        Op::Put(put) => visit(put),
        Op::Txn(txn) => for_each_txn_put(txn, visit),
        _ => {}
    }
}

fn for_each_txn_put<'a>(txn: &'a pb::TxnRequest, visit: &mut impl FnMut(&'a pb::PutRequest)) {
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestPut(put)) => visit(put),
            Some(Request::RequestTxn(nested)) => for_each_txn_put(nested, visit),
            _ => {}
        }
    }
}

/// One user's part of one resource. All values are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Share {
    pub(crate) capacity: u64,
    /// Use by all keys. It includes their history only if that cannot give way.
    pub(crate) used: u64,
    /// Use by the latest versions of the keys that the user may write.
    pub(crate) held: u64,
}

impl Share {
    /// Returns how close the user is to its limit if it adds `bytes`, in percent. From 100 on, that is rejected.
    ///
    /// The user must leave a quarter of its own size unused, so the largest holder is rejected first.
    pub(crate) fn percent_after(self, bytes: u64) -> u64 {
        let others = self.used.saturating_sub(self.held);
        let held = self.used - others + bytes;
        if held <= self.capacity / NEGLIGIBLE_DIVISOR {
            return 0;
        }

        let available = self.capacity.saturating_sub(others);
        (held + held / 4) * 100 / available.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPACITY: u64 = 100_000;

    /// Adds keys of a new holder until that is rejected or the store is full.
    fn leak(used: u64) -> Share {
        let mut share = Share {
            capacity: CAPACITY,
            used,
            held: 0,
        };
        while share.percent_after(10) < 100 && share.used < CAPACITY {
            share.held += 10;
            share.used += 10;
        }
        share
    }

    #[test]
    fn leak_leaves_room_for_others() {
        for others in (0..90_000).step_by(5000) {
            let full = leak(others);
            assert!(full.used + full.held / 5 < CAPACITY, "{full:?}");
            assert!(full.used + full.held / 3 > CAPACITY, "{full:?}");

            let neighbor = leak(full.used);
            assert!(neighbor.held >= full.held / 10, "{neighbor:?}");
        }
    }
}
