//! Admission: everything that can reject or delay a valid write before it is proposed.
//!
//! No member can reject a committed entry, so the proposing member decides for all. Nothing here affects how an entry applies.
//!
//! Before these steps, the listener has limited the client's concurrent calls, and reserved memory for the message. After them,
//! the write waits only for the log and the state store. `assets/manual/limits.md` lists all limits as a client sees them.

mod cost;
mod leases;
mod space;

use kvorum_core::Error;
use kvorum_core::auth::{AuthInfo, RequiredPermission, required_permissions};
use kvorum_proto::kvorumpb::command::Op;
use tokio::sync::OwnedSemaphorePermit;

use super::shares::WithinShare;
use crate::handle::MemberHandle;
use crate::state::memory::lease_keys::PendingKeys;
use crate::state::memory::pool::MemoryReservation;

/// What an admitted write holds until it has been applied.
pub(super) struct Admitted<'a> {
    _share: WithinShare<'a>,
    _lease_keys: Vec<PendingKeys<'a>>,
    /// Memory that was added to the write's reservation, in bytes.
    pub(super) memory_bytes: usize,
    /// `None` unless the write is expensive.
    pub(super) turn: Option<OwnedSemaphorePermit>,
}

impl MemberHandle {
    /// Admits a put, a delete, a transaction or a lease grant. A step that does not concern the write passes at once.
    pub(super) async fn admit<'a>(
        &'a self,
        caller: &'a AuthInfo,
        op: &Op,
        reservation: &mut MemoryReservation,
    ) -> Result<Admitted<'a>, Error> {
        // What the write leaves in the store. The limits of one client come before those that stop everyone.
        let share = self.check_share(caller, op).await?;
        self.check_lease_count(caller, op)?;
        let lease_keys = self.check_lease_size(op)?;
        self.wait_for_disk(op).await?;
        self.make_space(caller, op, share.held).await?;

        // What it takes to apply the write. The turn comes last, or its holder could wait for the memory of those behind it.
        let cost = self.estimate_cost(caller, op, reservation).await?;
        self.reserve_memory(cost, reservation).await?;
        let turn = self.wait_until_first(caller, cost, reservation).await;

        Ok(Admitted {
            _share: share,
            _lease_keys: lease_keys,
            memory_bytes: cost.memory_bytes,
            turn,
        })
    }

    /// Checks the permissions of a command before it is proposed. Those for leases are checked when it is applied.
    ///
    /// A step calls this before it does anything that an unauthorized client must not cause, or could learn from.
    pub(super) async fn authorize_early(&self, caller: &AuthInfo, op: &Op) -> Result<(), Error> {
        self.reject_anonymous(caller).await?;
        let mut required = required_permissions::command(op);
        required.retain(|permission| !matches!(permission, RequiredPermission::LeaseWrite(_)));

        if self.authorize(caller, &required) == Err(Error::PermissionDenied) {
            // The permission may have just been granted through another member.
            Box::pin(self.read_barrier()).await?;
        }
        self.authorize(caller, &required)
    }
}
