//! Memory for the keys of leases: while they are attached, and when their lease is revoked.
//!
//! A lease gets its keys one by one, but a revocation deletes them in one revision, and no member can reject an expiry. The
//! memory for that must therefore be free before the keys are accepted. Revocations are applied one after the other, so
//! the largest decides.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::backend::deletion_bytes;
use crate::types::LeaseId;

/// Memory for revocations that fits into the smallest member's reserve for unflushed records, in bytes.
pub const SMALL_REVOCATION_BYTES: usize = 4 << 20;
/// Memory of a key in the set of its lease besides the key itself, in bytes: a slot, and the allocator's rounding.
const ATTACHED_KEY_BYTES: usize = 36;

/// Number and total length of some keys.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct KeyCount {
    pub(super) keys: usize,
    pub(super) key_bytes: usize,
}

impl KeyCount {
    pub(super) const fn revocation_bytes(self) -> usize {
        deletion_bytes(self.keys, self.key_bytes)
    }

    const fn attached_bytes(self) -> usize {
        self.keys * ATTACHED_KEY_BYTES + self.key_bytes
    }
}

/// Memory for the keys of all leases. It is cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct LeaseKeyMemory {
    attached_bytes: usize,
    /// Memory for each revocation that is not small, in bytes.
    large: Arc<BTreeMap<LeaseId, usize>>,
}

impl LeaseKeyMemory {
    /// Returns the memory of the leases' copies of their keys, in bytes.
    #[must_use]
    pub const fn attached_bytes(&self) -> usize {
        self.attached_bytes
    }

    /// Returns the memory that the revocation of a lease takes, in bytes; `None` if that is small.
    #[must_use]
    pub fn large_revocation_bytes(&self, id: LeaseId) -> Option<usize> {
        self.large.get(&id).copied()
    }

    /// Returns the memory of the largest revocation, or else [`SMALL_REVOCATION_BYTES`].
    #[must_use]
    pub fn largest_revocation_bytes(&self) -> usize {
        let largest = self.large.values().copied().max();
        largest.unwrap_or(SMALL_REVOCATION_BYTES)
    }

    /// Records a change of the keys of a lease.
    pub(super) fn update(&mut self, id: LeaseId, before: KeyCount, after: KeyCount) {
        self.attached_bytes += after.attached_bytes();
        self.attached_bytes -= before.attached_bytes();

        if after.revocation_bytes() > SMALL_REVOCATION_BYTES {
            Arc::make_mut(&mut self.large).insert(id, after.revocation_bytes());
        } else if before.revocation_bytes() > SMALL_REVOCATION_BYTES {
            Arc::make_mut(&mut self.large).remove(&id);
        }
    }
}
