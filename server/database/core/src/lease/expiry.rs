//! Lease deadlines in expiration order.

use std::collections::BTreeSet;

use crate::types::LeaseId;

/// Sorted set of deadlines, at most one per lease.
#[derive(Debug, Default)]
pub(super) struct ExpiryQueue {
    deadlines: BTreeSet<(u64, LeaseId)>,
}

impl ExpiryQueue {
    pub(super) fn set(&mut self, id: LeaseId, old_ms: Option<u64>, new_ms: Option<u64>) {
        if let Some(old) = old_ms {
            let was_queued = self.deadlines.remove(&(old, id));
            debug_assert!(was_queued, "no earlier deadline outlasts a renewal");
        }
        if let Some(new) = new_ms {
            self.deadlines.insert((new, id));
        }
    }

    /// Returns the leases whose deadline has passed, oldest deadline first.
    pub(super) fn due(&self, now_ms: u64) -> impl Iterator<Item = LeaseId> + '_ {
        self.deadlines
            .iter()
            .take_while(move |(at, _)| *at <= now_ms)
            .map(|(_, id)| *id)
    }

    pub(super) fn ordered(&self) -> impl Iterator<Item = LeaseId> + '_ {
        self.deadlines.iter().map(|(_, id)| *id)
    }
}
