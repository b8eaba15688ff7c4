//! The memory and the time that it takes to apply a write. A client runs one expensive request at a time.

use kvorum_core::Error;
use kvorum_core::auth::AuthInfo;
use kvorum_core::mvcc::write_cost::{self, WriteCost};
use kvorum_proto::kvorumpb::command::Op;
use tokio::sync::OwnedSemaphorePermit;

use crate::auth::request_credentials::Admission;
use crate::handle::MemberHandle;
use crate::state::memory::pool::{MemoryReservation, REPLY_FREE_BYTES};
use crate::state::turns::FULL_TURN;

/// Work up to which a request is not expensive, as the number of bytes that take as long to write.
const CHEAP_WORK: usize = 16 * 1024;
/// Number of bytes that take as long to write as a visit of an index entry.
const BYTES_PER_VISIT: usize = 4;
/// Estimated memory of a write that fits beside a large pool, in addition to a fifth of its size. The estimate is half again as
/// much as a member without watchers takes, and the reserve is a seventh of the pool plus the unflushed records.
const FIXED_RESERVE_BYTES: usize = 128 << 20;

/// What it takes to apply a write.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    /// Memory beyond the size of the request, in bytes.
    pub(super) memory_bytes: usize,
    /// Time, in the unit of [`CHEAP_WORK`].
    work: usize,
}

impl MemberHandle {
    /// Estimates the cost of a write, and rejects one that is too large or would take too long.
    pub(super) async fn estimate_cost(
        &self,
        caller: &AuthInfo,
        op: &Op,
        reservation: &MemoryReservation,
    ) -> Result<Cost, Error> {
        let request_bytes = op.encoded_len();
        if request_bytes > self.shared.options.max_request_bytes {
            return Err(Error::RequestTooLarge);
        }

        let estimate = || self.read_result(write_cost::estimate(&self.shared.store.read(), op));
        let estimated = match op {
            Op::Put(put) if !put.ignore_value => Ok(WriteCost::default()),
            // The estimate is expensive itself.
            Op::Txn(txn) if write_cost::is_complex(txn) => {
                Box::pin(self.authorize_early(caller, op)).await?;
                let turns = &self.shared.turns;
                let _turn = Box::pin(turns.take(caller, reservation.account(), FULL_TURN)).await;
                estimate()
            }
            _ => estimate(),
        };

        let cost = estimated.map(|cost| Cost {
            memory_bytes: cost.memory_bytes,
            work: request_bytes + cost.memory_bytes + cost.visits * BYTES_PER_VISIT,
        });
        if !cost.is_ok_and(|cost| cost.work <= CHEAP_WORK) {
            // An unauthorized client must neither learn the size of a range nor make others wait.
            Box::pin(self.authorize_early(caller, op)).await?;
        }
        cost
    }

    /// Reserves the memory for applying a write. The other members need it too, so this limits the load on them.
    pub(super) async fn reserve_memory(
        &self,
        cost: Cost,
        reservation: &mut MemoryReservation,
    ) -> Result<(), Error> {
        // The other members do not shrink their caches for it, and those take up to half of their unused memory. If their
        // pools are full of responses instead, it must fit into their reserves.
        let reserve_bytes = self.shared.options.pool_bytes / 5 + FIXED_RESERVE_BYTES;
        let bytes = cost.memory_bytes;
        if bytes > REPLY_FREE_BYTES
            && bytes > reserve_bytes.min(reservation.bytes_max() / 2)
            && self.members().len() > 1
        {
            return Err(Error::TooManyKeys);
        }

        reservation.grow(bytes).await.map_err(|error| match error {
            Error::ResponseTooLarge => Error::TooManyKeys,
            other => other,
        })
    }

    /// Waits for the caller's earlier expensive requests, if this one is expensive too.
    pub(super) async fn wait_until_first(
        &self,
        caller: &AuthInfo,
        cost: Cost,
        reservation: &MemoryReservation,
    ) -> Option<OwnedSemaphorePermit> {
        if cost.work <= CHEAP_WORK {
            return None;
        }

        let turns = &self.shared.turns;
        Some(Box::pin(turns.take(caller, reservation.account(), cost.work)).await)
    }

    /// Runs a request to the replica in the caller's turn.
    ///
    /// A client that gives up does not take its request back. The request therefore runs in a task of its own, which keeps the
    /// turn until the replica has responded.
    pub(in crate::kv) async fn in_turn<T, F>(
        &self,
        caller: &AuthInfo,
        turn: OwnedSemaphorePermit,
        request: impl FnOnce(Self, AuthInfo) -> F,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let request = request(self.clone(), caller.clone());
        let task = tokio::spawn(Admission::current().scope(async move {
            let _turn = turn;
            request.await
        }));
        task.await.map_err(|_| Error::Stopped)?
    }
}
