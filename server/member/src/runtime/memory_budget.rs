//! Memory budget shared by many requests. Large requests reserve memory first, wait if none is available, and are
//! rejected after a timeout.
//!
//! A request of unknown size grows its reservation step by step. To avoid a deadlock between requests that all wait
//! for more, the first waiter may exceed the budget. Only one request can do so at a time; one that is larger than the
//! whole budget is therefore still served.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use kvorum_core::Error;
use tokio::sync::{Mutex, OwnedMutexGuard, Semaphore};
use tokio::time::{Instant, timeout_at};

/// Size up to which a response needs no reservation. Most stay below it.
pub const REPLY_FREE_BYTES: usize = 64 * 1024;
/// Size up to which a partly received request needs no reservation.
pub(crate) const RECEIVE_FREE_BYTES: usize = 4 * 1024;
/// Smallest unit of a reservation.
const UNIT_BYTES: usize = 1024;
/// Maximum number of waiting requests, as each of them uses some memory.
const WAITERS_MAX: usize = 4096;

/// Memory budget for large requests or responses.
#[derive(Debug)]
pub struct MemoryBudget {
    total_bytes: usize,
    /// Size up to which a request needs no reservation.
    free_bytes: usize,
    patience: Duration,
    room: Semaphore,
    beyond: Arc<Mutex<()>>,
    waiting: AtomicUsize,
    refused: AtomicU64,
    waited: AtomicU64,
}

/// Usage of a memory budget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryBudgetUsage {
    /// Size of the budget, bytes.
    pub total_bytes: usize,
    /// Reserved memory, bytes.
    pub held_bytes: usize,
    /// Requests waiting for memory.
    pub waiting: usize,
    /// Requests that had to wait, since the start.
    pub waited: u64,
    /// Requests rejected because the wait was too long, since the start.
    pub refused: u64,
}

impl MemoryBudget {
    /// Creates a budget. Each request may use `free_bytes` without a reservation, and waits for at most `patience` in
    /// total.
    #[must_use]
    pub fn new(total_bytes: usize, free_bytes: usize, patience: Duration) -> Arc<Self> {
        let units = (total_bytes / UNIT_BYTES).clamp(1, Semaphore::MAX_PERMITS);
        Arc::new(Self {
            total_bytes: units * UNIT_BYTES,
            free_bytes,
            patience,
            room: Semaphore::new(units),
            beyond: Arc::default(),
            waiting: AtomicUsize::new(0),
            refused: AtomicU64::new(0),
            waited: AtomicU64::new(0),
        })
    }

    /// Creates an empty reservation.
    #[must_use]
    pub fn reserve(self: &Arc<Self>) -> MemoryReservation {
        MemoryReservation {
            budget: self.clone(),
            bytes: 0,
            units: 0,
            beyond: None,
            waited: Duration::ZERO,
            of_client: None,
        }
    }

    /// Returns the size up to which a request needs no reservation, bytes.
    #[must_use]
    pub const fn free_bytes(&self) -> usize {
        self.free_bytes
    }

    /// Returns the time for which a request waits at most.
    #[must_use]
    pub const fn patience(&self) -> Duration {
        self.patience
    }

    /// Returns `true` if requests wait for memory.
    #[must_use]
    pub fn has_waiters(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// Returns the current usage.
    #[must_use]
    pub fn usage(&self) -> MemoryBudgetUsage {
        let free = self.room.available_permits() * UNIT_BYTES;
        MemoryBudgetUsage {
            total_bytes: self.total_bytes,
            held_bytes: self.total_bytes.saturating_sub(free),
            waiting: self.waiting.load(Ordering::Relaxed),
            waited: self.waited.load(Ordering::Relaxed),
            refused: self.refused.load(Ordering::Relaxed),
        }
    }

    fn units(&self, bytes: usize) -> usize {
        if bytes <= self.free_bytes {
            0
        } else {
            bytes.div_ceil(UNIT_BYTES)
        }
    }

    fn take(&self, units: usize) -> bool {
        let units = u32::try_from(units).unwrap_or(u32::MAX);
        match self.room.try_acquire_many(units) {
            Ok(permit) => {
                permit.forget();
                true
            }
            Err(_) => false,
        }
    }
}

/// Counts a waiting request while it exists.
struct Waiter<'a>(&'a MemoryBudget);

impl<'a> Waiter<'a> {
    fn new(budget: &'a MemoryBudget) -> Result<Self, Error> {
        let before = budget.waiting.fetch_add(1, Ordering::Relaxed);
        let waiter = Self(budget);
        if before >= WAITERS_MAX {
            return Err(waiter.refuse());
        }
        budget.waited.fetch_add(1, Ordering::Relaxed);
        Ok(waiter)
    }

    fn refuse(&self) -> Error {
        self.0.refused.fetch_add(1, Ordering::Relaxed);
        Error::MemoryLimit
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Memory reserved by one request. Released on drop.
#[derive(Debug)]
pub struct MemoryReservation {
    budget: Arc<MemoryBudget>,
    bytes: usize,
    units: usize,
    /// Permission to exceed the budget. While it is held, it covers all memory beyond `units`.
    beyond: Option<OwnedMutexGuard<()>>,
    waited: Duration,
    /// The same memory in the budget of one client.
    of_client: Option<Box<MemoryReservation>>,
}

impl MemoryReservation {
    /// Also reserves everything in the budget of one client, which must be smaller than the shared one: so the client waits
    /// for itself, and leaves some memory to others. The patience of each budget counts by itself.
    #[must_use]
    pub fn within(mut self, client: &Arc<MemoryBudget>) -> Self {
        self.of_client = Some(Box::new(client.reserve()));
        self
    }

    /// Returns the size of the reservation, bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns `true` if it uses memory of the shared budget.
    #[must_use]
    pub fn is_large(&self) -> bool {
        self.units > 0 || self.beyond.is_some()
    }

    /// Returns `true` if it uses memory of the shared budget and other requests wait.
    #[must_use]
    pub fn blocks_others(&self) -> bool {
        let of_client = self.of_client.as_deref();
        self.is_large() && self.budget.has_waiters()
            || of_client.is_some_and(MemoryReservation::blocks_others)
    }

    /// Grows the reservation if no wait is needed.
    #[must_use]
    pub fn try_grow(&mut self, bytes: usize) -> bool {
        let of_client = self.of_client.as_deref_mut();
        if of_client.is_some_and(|client| !client.try_grow(bytes)) {
            return false;
        }
        let has_grown = self.try_grow_shared(bytes);
        if !has_grown && let Some(client) = &mut self.of_client {
            client.shrink(bytes);
        }
        has_grown
    }

    /// Returns `true` if the share of its client is used up. It must leave the rest of the shared budget to others then, and
    /// can only go beyond it.
    fn exceeds_share(&self) -> bool {
        let of_client = self.of_client.as_deref();
        of_client.is_some_and(|client| client.beyond.is_some())
    }

    fn try_grow_shared(&mut self, bytes: usize) -> bool {
        let wanted = self.budget.units(self.bytes + bytes);
        if self.beyond.is_none() && wanted > self.units {
            if self.exceeds_share() || !self.budget.take(wanted - self.units) {
                return false;
            }
            self.units = wanted;
        }
        self.bytes += bytes;
        true
    }

    /// Grows the reservation, waiting in line if needed.
    ///
    /// # Errors
    /// Returns `MemoryLimit` if no memory becomes available in time.
    pub async fn grow(&mut self, bytes: usize) -> Result<(), Error> {
        if self.try_grow(bytes) {
            return Ok(());
        }

        if self.beyond.is_some() {
            // Whoever may exceed the shared budget must not wait for another request of its client: that may wait for the
            // same permission.
            if let Some(client) = &mut self.of_client {
                client.bytes += bytes;
            }
            self.bytes += bytes;
            return Ok(());
        }

        // Boxed, as few calls wait, and all would have room for it.
        if let Some(client) = &mut self.of_client {
            Box::pin(client.grow(bytes)).await?;
        }

        let grown = if self.try_grow_shared(bytes) {
            Ok(())
        } else {
            Box::pin(self.wait_and_grow(bytes)).await
        };
        if grown.is_err()
            && let Some(client) = &mut self.of_client
        {
            client.shrink(bytes);
        }

        grown
    }

    async fn wait_and_grow(&mut self, bytes: usize) -> Result<(), Error> {
        let budget = self.budget.clone();
        let waiter = Waiter::new(&budget)?;
        let wanted = self.budget.units(self.bytes + bytes);
        let missing = u32::try_from(wanted - self.units).unwrap_or(u32::MAX);
        let begun = Instant::now();
        let deadline = begun + budget.patience.saturating_sub(self.waited);
        let may_take = !self.exceeds_share();

        let room = async {
            tokio::select! {
                biased;
                permit = budget.room.acquire_many(missing), if may_take => {
                    // Cannot fail, as the semaphore is never closed.
                    permit.map(tokio::sync::SemaphorePermit::forget).ok();
                    None
                }
                place = budget.beyond.clone().lock_owned() => Some(place),
            }
        };
        let room = timeout_at(deadline, room).await;
        self.waited += begun.elapsed();
        match room {
            Ok(None) => self.units = wanted,
            Ok(place) => self.beyond = place,
            Err(_) => return Err(waiter.refuse()),
        }

        self.bytes += bytes;
        Ok(())
    }

    /// Releases part of the reservation.
    pub fn shrink(&mut self, bytes: usize) {
        if let Some(client) = &mut self.of_client {
            client.shrink(bytes);
        }

        self.bytes = self.bytes.saturating_sub(bytes);
        let needed = self.budget.units(self.bytes);
        if needed > self.units {
            return;
        }

        self.beyond = None;
        self.budget.room.add_permits(self.units - needed);
        self.units = needed;
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.budget.room.add_permits(self.units);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[tokio::test]
    async fn small_holds_take_nothing() {
        let budget = MemoryBudget::new(MIB, REPLY_FREE_BYTES, Duration::ZERO);
        let mut holds: Vec<MemoryReservation> = (0..100).map(|_| budget.reserve()).collect();
        assert!(holds.iter_mut().all(|hold| hold.try_grow(REPLY_FREE_BYTES)));
        assert_eq!(budget.usage().held_bytes, 0);
    }

    #[tokio::test]
    async fn what_is_given_back_is_there_for_others() {
        let budget = MemoryBudget::new(MIB, REPLY_FREE_BYTES, Duration::ZERO);
        let mut first = budget.reserve();
        assert!(first.try_grow(MIB));
        let mut second = budget.reserve();
        assert!(!second.try_grow(MIB / 2));
        first.shrink(MIB / 2);
        assert!(second.try_grow(MIB / 2));
        drop((first, second));
        assert_eq!(budget.usage().held_bytes, 0);
    }

    #[tokio::test]
    async fn one_may_exceed_the_budget_and_the_next_is_refused_in_the_end() {
        let budget = MemoryBudget::new(MIB, REPLY_FREE_BYTES, Duration::from_millis(50));
        let mut first = budget.reserve();
        first.grow(10 * MIB).await.expect("alone");
        let mut second = budget.reserve();
        second.grow(MIB).await.expect("the budget itself is free");

        let mut third = budget.reserve();
        assert_eq!(third.grow(MIB).await, Err(Error::MemoryLimit));
        assert_eq!(budget.usage().refused, 1);

        first.shrink(9 * MIB + MIB / 2);
        drop(second);
        third.grow(MIB).await.expect("room again");
    }

    #[tokio::test]
    async fn a_client_waits_for_itself_and_leaves_memory_to_others() {
        let budget = MemoryBudget::new(4 * MIB, 0, Duration::from_millis(50));
        let clients = [(); 2].map(|()| MemoryBudget::new(3 * MIB, 0, Duration::from_millis(50)));
        let [mut held, mut beyond, mut waits] =
            [(); 3].map(|()| budget.reserve().within(&clients[0]));
        assert!(held.try_grow(3 * MIB) && !beyond.try_grow(MIB));

        beyond
            .grow(MIB / 2)
            .await
            .expect("one may exceed its share");
        assert_eq!(waits.grow(MIB).await, Err(Error::MemoryLimit));
        assert!(budget.reserve().within(&clients[1]).try_grow(MIB));

        drop((held, beyond));
        assert!(waits.try_grow(3 * MIB));
        waits.shrink(3 * MIB);
        assert_eq!(budget.usage().held_bytes + clients[0].usage().held_bytes, 0);
    }

    /// Regression test for a deadlock: every request holds a part of the budget and needs more.
    #[tokio::test]
    async fn growing_together_never_stops_everybody() {
        let budget = MemoryBudget::new(MIB, REPLY_FREE_BYTES, Duration::from_secs(60));
        let client = || MemoryBudget::new(MIB / 4 * 3, REPLY_FREE_BYTES, Duration::from_secs(60));
        let clients = [client(), client()];
        let mut tasks = tokio::task::JoinSet::new();
        for number in 0..64 {
            let mut hold = budget.reserve().within(&clients[number % 2]);
            tasks.spawn(async move {
                for _ in 0..50 {
                    hold.grow(MIB / 16).await.expect("its turn comes");
                    tokio::task::yield_now().await;
                }
            });
        }

        while let Some(ended) = tasks.join_next().await {
            ended.expect("no panic");
        }
        let usage = budget.usage();
        assert_eq!((usage.held_bytes, usage.waiting), (0, 0));
        assert!(usage.waited > 0);
    }
}
