//! How far a user's keys may grow. It has no clock and no lock.

use std::ops::{Add, Sub};

use kvorum_core::alarm;
use kvorum_core::mvcc::MvccStore;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::etcdserverpb::request_op::Request;
use kvorum_proto::kvorumpb::command::Op;

/// A holder of less than the capacity divided by this is never the cause of a shortage.
const NEGLIGIBLE_DIVISOR: u64 = 64;

/// What keys take of the two resources that they can exhaust.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Footprint {
    /// Logical size, which counts against the quota, in bytes.
    pub(crate) data_bytes: u64,
    /// Memory of the key index, in bytes.
    pub(crate) index_bytes: u64,
}

impl Footprint {
    /// Returns the most that a command can add: as if both branches ran, and all keys were new.
    pub(crate) fn of(op: &Op) -> Self {
        let mut sum = Self::default();
        for_each_put(op, &mut |put| {
            sum.data_bytes += alarm::put_cost(put).unsigned_abs();
            sum.index_bytes += MvccStore::index_cost(&put.key) as u64;
        });
        sum
    }
}

impl Add for Footprint {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            data_bytes: self.data_bytes + other.data_bytes,
            index_bytes: self.index_bytes + other.index_bytes,
        }
    }
}

impl Sub for Footprint {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            data_bytes: self.data_bytes.saturating_sub(other.data_bytes),
            index_bytes: self.index_bytes.saturating_sub(other.index_bytes),
        }
    }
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
    /// Use by all keys, with their history.
    pub(crate) total: u64,
    /// Use by the latest versions of all keys.
    pub(crate) live: u64,
    /// Use by the latest versions of the keys that the user may write.
    pub(crate) held: u64,
}

impl Share {
    /// Returns how close the user is to its limit if it adds `bytes`, in percent. From 100 on, that is rejected.
    ///
    /// The user must leave a quarter of its own size unused, so the largest holder is rejected first. The history competes
    /// by the same rule. If it is larger than the holder, a compaction makes room, so its space counts as unused. Otherwise
    /// the holder stops, and the others keep their history.
    pub(crate) fn percent_after(self, bytes: u64) -> u64 {
        let live = self.live.min(self.total);
        let held = self.held.min(live) + bytes;
        if held <= self.capacity / NEGLIGIBLE_DIVISOR {
            return 0;
        }

        let history = self.total - live;
        let used = if history > held { live } else { self.total } + bytes;
        let available = (self.capacity + held).saturating_sub(used);
        (held + held / 4) * 100 / available.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPACITY: u64 = 100_000;

    /// Adds keys of one holder until that is rejected or the store is full.
    fn leak(mut share: Share) -> Share {
        while share.percent_after(10) < 100 && share.total < CAPACITY {
            share.held += 10;
            share.live += 10;
            share.total += 10;
        }
        share
    }

    #[test]
    fn leak_stops_before_a_smaller_history_and_leaves_room_for_others() {
        for others in (0..90_000).step_by(5000) {
            for history in (0..(CAPACITY - others) / 3).step_by(2500) {
                let full = leak(Share {
                    capacity: CAPACITY,
                    total: others + history,
                    live: others,
                    held: 0,
                });
                assert!(full.total + full.held / 5 < CAPACITY, "{full:?}");
                assert!(full.total + full.held / 3 > CAPACITY, "{full:?}");

                let neighbor = leak(Share { held: 0, ..full });
                assert!(neighbor.held >= full.held / 10, "{neighbor:?}");
            }
        }
    }

    #[test]
    fn history_that_fills_the_store_stops_no_smaller_holder() {
        let share = Share {
            capacity: CAPACITY,
            total: CAPACITY,
            live: 40_000,
            held: 30_000,
        };
        assert!(share.percent_after(1000) < 50);
    }
}
