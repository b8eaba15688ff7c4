//! The memory for leases, and for the deletion of their keys.

use std::collections::BTreeMap;

use kvorum_core::auth::AuthInfo;
use kvorum_core::backend::deletion_bytes;
use kvorum_core::{Error, LeaseId};
use kvorum_proto::kvorumpb::command::Op;

use crate::handle::MemberHandle;
use crate::state::memory::capacity_check::LeaseHolder;
use crate::state::memory::lease_keys::PendingKeys;
use crate::state::shares::rule::for_each_put;

impl MemberHandle {
    /// Rejects a lease that does not fit into the memory of all members.
    pub(super) fn check_lease_count(&self, caller: &AuthInfo, op: &Op) -> Result<(), Error> {
        let Op::LeaseGrant(grant) = op else {
            return Ok(());
        };

        let stored @ (_, total) = self.shared.irreclaimable_stored();
        let user = caller.to_wire().unwrap_or_default().user;
        let holder = LeaseHolder {
            user: &user,
            leases: if self.shared.options.has_shares {
                self.shared.shares.lease_count(&user, total)
            } else {
                total
            },
            has_share: self.shareholder(caller).is_some(),
        };

        let memory = &self.shared.memory;
        memory.admit_lease(self.local_checks(), stored, grant.ttl, holder)
    }

    /// Rejects further keys for a lease if some member could not delete all of them at once.
    pub(super) fn check_lease_size(&self, op: &Op) -> Result<Vec<PendingKeys<'_>>, Error> {
        let mut added: BTreeMap<i64, usize> = BTreeMap::new();
        for_each_put(op, &mut |put| {
            if put.lease != 0 {
                *added.entry(put.lease).or_default() += deletion_bytes(1, put.key.len());
            }
        });

        let memory = &self.shared.memory;
        let check = |(lease, bytes)| {
            let pending = memory.lease_keys.begin_write(LeaseId(lease), bytes);
            let fits = pending.growth_bytes == 0
                || memory
                    .admits_revocation(self.shared.irreclaimable_stored(), pending.growth_bytes)
                || !self.attaches_key(op, lease);
            fits.then_some(pending).ok_or(Error::LeaseTooLarge)
        };
        added.into_iter().map(check).collect()
    }

    /// Returns `true` if a write gives a lease a key that it does not have yet.
    fn attaches_key(&self, op: &Op, lease: i64) -> bool {
        let mut is_new = false;
        for_each_put(op, &mut |put| {
            let latest = self.shared.store.read().latest(&put.key);
            is_new |= put.lease == lease && latest.is_none_or(|latest| latest.lease != lease);
        });
        is_new
    }
}
