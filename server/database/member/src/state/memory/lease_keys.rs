//! Memory for the keys of leases, as the replica last published it, with the keys that are on their way to a lease.

use std::collections::HashMap;

use kvorum_core::LeaseId;
use kvorum_core::lease::{LeaseKeyMemory, SMALL_REVOCATION_BYTES};
use parking_lot::Mutex;

/// Shared by the replica thread and the I/O threads.
#[derive(Debug, Default)]
pub(crate) struct LeaseKeys(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    applied: LeaseKeyMemory,
    /// What the admitted writes add to the revocation of each lease, in bytes.
    pending: HashMap<LeaseId, usize>,
}

impl LeaseKeys {
    pub(crate) fn publish(&self, applied: &LeaseKeyMemory) {
        self.0.lock().applied.clone_from(applied);
    }

    /// Returns the memory of the leases' copies of their keys, in bytes.
    pub(crate) fn attached_bytes(&self) -> usize {
        self.0.lock().applied.attached_bytes()
    }

    /// Returns the part of the pool that is kept free for the largest revocation, in bytes.
    pub(crate) fn reserved_bytes(&self) -> usize {
        self.0.lock().applied.largest_revocation_bytes() - SMALL_REVOCATION_BYTES
    }

    /// Returns the memory that the revocation of a lease takes, in bytes; `None` if that is small.
    pub(crate) fn large_revocation_bytes(&self, lease: LeaseId) -> Option<usize> {
        self.0.lock().applied.large_revocation_bytes(lease)
    }

    /// Adds `bytes` to the revocation of a lease, until the guard is dropped.
    pub(crate) fn begin_write(&self, lease: LeaseId, bytes: usize) -> PendingKeys<'_> {
        let State { applied, pending } = &mut *self.0.lock();
        let pending_bytes = pending.entry(lease).or_default();
        *pending_bytes += bytes;

        let total_bytes = applied.large_revocation_bytes(lease).unwrap_or(0) + *pending_bytes;
        let growth_bytes = if total_bytes > SMALL_REVOCATION_BYTES {
            total_bytes.saturating_sub(applied.largest_revocation_bytes())
        } else {
            0
        };
        PendingKeys {
            leases: self,
            lease,
            bytes,
            growth_bytes,
        }
    }
}

/// Keys that a write in progress attaches to one lease.
#[derive(Debug)]
pub(crate) struct PendingKeys<'a> {
    leases: &'a LeaseKeys,
    lease: LeaseId,
    bytes: usize,
    /// By how much the pending writes of this lease raise [`LeaseKeys::reserved_bytes`].
    pub(crate) growth_bytes: usize,
}

impl Drop for PendingKeys<'_> {
    fn drop(&mut self) {
        let pending = &mut self.leases.0.lock().pending;
        let bytes = pending.get_mut(&self.lease).expect("the write is pending");
        *bytes -= self.bytes;
        if *bytes == 0 {
            pending.remove(&self.lease);
        }
    }
}
