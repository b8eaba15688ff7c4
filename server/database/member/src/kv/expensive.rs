//! Requests that take the replica or the store long. They are authorized first, and a client runs one at a time.

use kvorum_core::Error;
use kvorum_core::auth::{AuthInfo, RequiredPermission, required_permissions};
use kvorum_core::mvcc::write_cost::{self, WriteCost};
use kvorum_proto::kvorumpb::command::Op;

use crate::auth::request_credentials::Admission;
use crate::handle::MemberHandle;
use crate::state::memory::pool::MemoryReservation;
use crate::state::turns::FULL_TURN;

/// Work up to which a request is not expensive, as the number of bytes that take as long to write.
pub(super) const CHEAP_WORK: usize = 16 * 1024;
/// Number of bytes that take as long to write as a visit of an index entry.
const BYTES_PER_VISIT: usize = 4;

/// Returns the work of a write of this size, in the unit of [`CHEAP_WORK`].
pub(super) const fn work(request_bytes: usize, cost: WriteCost) -> usize {
    request_bytes + cost.memory_bytes + cost.visits * BYTES_PER_VISIT
}

impl MemberHandle {
    /// Checks the permissions of a command before it is proposed. Those for leases are checked when it is applied.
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

    /// Estimates the cost of a write. For a complex transaction, that is expensive itself.
    pub(super) async fn estimate_cost(
        &self,
        caller: &AuthInfo,
        op: &Op,
        reservation: &MemoryReservation,
    ) -> Result<WriteCost, Error> {
        let _turn = match op {
            Op::Txn(txn) if write_cost::is_complex(txn) => {
                self.authorize_early(caller, op).await?;
                let turns = &self.shared.turns;
                Some(Box::pin(turns.take(caller, reservation.account(), FULL_TURN)).await)
            }
            _ => None,
        };

        let cost = write_cost::estimate(&self.shared.store.read(), op);
        self.read_result(cost)
    }

    /// Runs a request to the replica in the caller's turn.
    ///
    /// A client that gives up does not take its request back. The request therefore runs in a task of its own, which keeps the
    /// turn until the replica has responded.
    pub(super) async fn in_turn<T, F>(
        &self,
        caller: &AuthInfo,
        reservation: &MemoryReservation,
        work: usize,
        request: impl FnOnce(Self, AuthInfo) -> F,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let turn = self
            .shared
            .turns
            .take(caller, reservation.account(), work)
            .await;

        let request = request(self.clone(), caller.clone());
        let task = tokio::spawn(Admission::current().scope(async move {
            let _turn = turn;
            request.await
        }));
        task.await.map_err(|_| Error::Stopped)?
    }
}
