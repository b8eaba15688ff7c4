//! Memory budget shared by many requests. Large requests reserve memory first, wait if none is available, and are
//! rejected after a timeout.
//!
//! A request of unknown size grows its reservation in steps. To avoid a deadlock in which all requests wait for more,
//! the first waiter may overdraw the budget. Only one request can do so at a time, which also lets a request larger
//! than the entire budget succeed. Its ceiling is the memory that the member has left.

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
    timeout: Duration,
    permits: Semaphore,
    overdraft: Arc<Mutex<()>>,
    /// Size of the largest possible reservation, in bytes.
    ceiling_bytes: AtomicUsize,
    waiting: AtomicUsize,
    rejected: AtomicU64,
    waited: AtomicU64,
}

/// Usage of a memory budget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryBudgetUsage {
    /// Size of the budget, in bytes.
    pub total_bytes: usize,
    /// Reserved memory, in bytes.
    pub held_bytes: usize,
    /// Requests waiting for memory.
    pub waiting: usize,
    /// Total number of requests that had to wait.
    pub waited: u64,
    /// Total number of rejected requests.
    pub rejected: u64,
}

impl MemoryBudget {
    /// Creates a budget. Each request may use `free_bytes` without a reservation, and waits for at most `timeout` in
    /// total.
    #[must_use]
    pub fn new(total_bytes: usize, free_bytes: usize, timeout: Duration) -> Arc<Self> {
        let units = (total_bytes / UNIT_BYTES).clamp(1, Semaphore::MAX_PERMITS);
        Arc::new(Self {
            total_bytes: units * UNIT_BYTES,
            free_bytes,
            timeout,
            permits: Semaphore::new(units),
            overdraft: Arc::default(),
            ceiling_bytes: AtomicUsize::new(usize::MAX),
            waiting: AtomicUsize::new(0),
            rejected: AtomicU64::new(0),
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
            overdraft: None,
            waited: Duration::ZERO,
            client_share: None,
        }
    }

    /// Returns the size of the largest possible reservation, in bytes.
    #[must_use]
    pub fn ceiling_bytes(&self) -> usize {
        self.ceiling_bytes.load(Ordering::Relaxed)
    }

    /// Limits how far a reservation can overdraw the budget.
    pub(crate) fn set_ceiling_bytes(&self, bytes: usize) {
        self.ceiling_bytes
            .store(bytes.max(self.total_bytes), Ordering::Relaxed);
    }

    /// Returns the size up to which a request needs no reservation, in bytes.
    #[must_use]
    pub const fn free_bytes(&self) -> usize {
        self.free_bytes
    }

    /// Returns the maximum time that a request waits for memory.
    #[must_use]
    pub const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns `true` if any request is waiting for memory.
    #[must_use]
    pub fn has_waiters(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// Returns the current usage.
    #[must_use]
    pub fn usage(&self) -> MemoryBudgetUsage {
        let free = self.permits.available_permits() * UNIT_BYTES;
        MemoryBudgetUsage {
            total_bytes: self.total_bytes,
            held_bytes: self.total_bytes.saturating_sub(free),
            waiting: self.waiting.load(Ordering::Relaxed),
            waited: self.waited.load(Ordering::Relaxed),
            rejected: self.rejected.load(Ordering::Relaxed),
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
        match self.permits.try_acquire_many(units) {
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
            return Err(waiter.reject());
        }
        budget.waited.fetch_add(1, Ordering::Relaxed);
        Ok(waiter)
    }

    fn reject(&self) -> Error {
        self.0.rejected.fetch_add(1, Ordering::Relaxed);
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
    overdraft: Option<OwnedMutexGuard<()>>,
    waited: Duration,
    /// The same memory, reserved in the client's budget.
    client_share: Option<Box<MemoryReservation>>,
}

impl MemoryReservation {
    /// Also reserves the memory in a per-client budget, which must be smaller than the shared one. A client then waits
    /// for its own requests and leaves memory for other clients. Each budget's timeout applies separately.
    #[must_use]
    pub fn within(mut self, client: &Arc<MemoryBudget>) -> Self {
        self.client_share = Some(Box::new(client.reserve()));
        self
    }

    /// Returns the size of the reservation, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns `true` if it uses memory of the shared budget.
    #[must_use]
    pub fn is_large(&self) -> bool {
        self.units > 0 || self.overdraft.is_some()
    }

    /// Returns `true` if it uses memory of the shared budget and other requests wait.
    #[must_use]
    pub fn blocks_others(&self) -> bool {
        let client_share = self.client_share.as_deref();
        self.is_large() && self.budget.has_waiters()
            || client_share.is_some_and(MemoryReservation::blocks_others)
    }

    /// Grows the reservation if no wait is needed.
    #[must_use]
    pub fn try_grow(&mut self, bytes: usize) -> bool {
        if self.exceeds_ceiling(bytes) {
            return false;
        }

        let client_share = self.client_share.as_deref_mut();
        if client_share.is_some_and(|client| !client.try_grow(bytes)) {
            return false;
        }
        let has_grown = self.try_grow_shared(bytes);
        if !has_grown && let Some(client) = &mut self.client_share {
            client.shrink(bytes);
        }
        has_grown
    }

    fn exceeds_ceiling(&self, more_bytes: usize) -> bool {
        self.bytes.saturating_add(more_bytes) > self.budget.ceiling_bytes()
    }

    /// Returns `true` if the client's share is exhausted. The request must then leave the shared budget to other
    /// clients, and can only proceed by overdrawing it.
    fn exceeds_share(&self) -> bool {
        let client_share = self.client_share.as_deref();
        client_share.is_some_and(|client| client.overdraft.is_some())
    }

    fn try_grow_shared(&mut self, bytes: usize) -> bool {
        let needed = self.budget.units(self.bytes + bytes);
        if self.overdraft.is_none() && needed > self.units {
            if self.exceeds_share() || !self.budget.take(needed - self.units) {
                return false;
            }
            self.units = needed;
        }
        self.bytes += bytes;
        true
    }

    /// Grows the reservation, waiting in line if needed.
    ///
    /// # Errors
    /// Returns `MemoryLimit` if no memory becomes available in time, and `ResponseTooLarge` if waiting cannot help.
    pub async fn grow(&mut self, bytes: usize) -> Result<(), Error> {
        if self.exceeds_ceiling(bytes) {
            self.budget.rejected.fetch_add(1, Ordering::Relaxed);
            return Err(Error::ResponseTooLarge);
        }
        if self.try_grow(bytes) {
            return Ok(());
        }

        if self.overdraft.is_some() {
            // The holder of the shared overdraft must not wait for another request of the same client, which may itself
            // be waiting for the overdraft.
            if let Some(client) = &mut self.client_share {
                client.bytes += bytes;
            }
            self.bytes += bytes;
            return Ok(());
        }

        // Boxed to keep this rarely taken path out of every caller's future.
        if let Some(client) = &mut self.client_share {
            Box::pin(client.grow(bytes)).await?;
        }

        let grown = if self.try_grow_shared(bytes) {
            Ok(())
        } else {
            Box::pin(self.wait_and_grow(bytes)).await
        };
        if grown.is_err()
            && let Some(client) = &mut self.client_share
        {
            client.shrink(bytes);
        }

        grown
    }

    async fn wait_and_grow(&mut self, bytes: usize) -> Result<(), Error> {
        let budget = self.budget.clone();
        let waiter = Waiter::new(&budget)?;
        let needed = self.budget.units(self.bytes + bytes);
        let missing = u32::try_from(needed - self.units).unwrap_or(u32::MAX);
        let start = Instant::now();
        let deadline = start + budget.timeout.saturating_sub(self.waited);
        let may_acquire = !self.exceeds_share();

        let acquired = async {
            tokio::select! {
                biased;
                permit = budget.permits.acquire_many(missing), if may_acquire => {
                    // Cannot fail, as the semaphore is never closed.
                    permit.map(tokio::sync::SemaphorePermit::forget).ok();
                    None
                }
                guard = budget.overdraft.clone().lock_owned() => Some(guard),
            }
        };
        let acquired = timeout_at(deadline, acquired).await;
        self.waited += start.elapsed();
        match acquired {
            Ok(None) => self.units = needed,
            Ok(guard) => self.overdraft = guard,
            Err(_) => return Err(waiter.reject()),
        }

        self.bytes += bytes;
        Ok(())
    }

    /// Releases part of the reservation.
    pub fn shrink(&mut self, bytes: usize) {
        if let Some(client) = &mut self.client_share {
            client.shrink(bytes);
        }

        self.bytes = self.bytes.saturating_sub(bytes);
        let needed = self.budget.units(self.bytes);
        if needed > self.units {
            return;
        }

        self.overdraft = None;
        self.budget.permits.add_permits(self.units - needed);
        self.units = needed;
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.budget.permits.add_permits(self.units);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[tokio::test]
    async fn small_reservations_are_free() {
        let budget = MemoryBudget::new(MIB, REPLY_FREE_BYTES, Duration::ZERO);
        let mut reservations: Vec<MemoryReservation> = (0..100).map(|_| budget.reserve()).collect();
        assert!(
            reservations
                .iter_mut()
                .all(|reservation| reservation.try_grow(REPLY_FREE_BYTES))
        );
        assert_eq!(budget.usage().held_bytes, 0);
    }

    #[tokio::test]
    async fn released_memory_is_reusable() {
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
    async fn only_one_request_may_overdraw() {
        let budget = MemoryBudget::new(MIB, REPLY_FREE_BYTES, Duration::from_millis(50));
        let mut first = budget.reserve();
        first.grow(10 * MIB).await.expect("alone");
        let mut second = budget.reserve();
        second.grow(MIB).await.expect("the budget itself is free");

        let mut third = budget.reserve();
        assert_eq!(third.grow(MIB).await, Err(Error::MemoryLimit));
        assert_eq!(budget.usage().rejected, 1);

        first.shrink(9 * MIB + MIB / 2);
        drop(second);
        third.grow(MIB).await.expect("memory was released");
    }

    #[tokio::test]
    async fn client_share_leaves_memory_for_others() {
        let budget = MemoryBudget::new(4 * MIB, 0, Duration::from_millis(50));
        let clients = [(); 2].map(|()| MemoryBudget::new(3 * MIB, 0, Duration::from_millis(50)));
        let [mut held, mut overdraft, mut waiting] =
            [(); 3].map(|()| budget.reserve().within(&clients[0]));
        assert!(held.try_grow(3 * MIB) && !overdraft.try_grow(MIB));

        overdraft
            .grow(MIB / 2)
            .await
            .expect("one may exceed its share");
        assert_eq!(waiting.grow(MIB).await, Err(Error::MemoryLimit));
        assert!(budget.reserve().within(&clients[1]).try_grow(MIB));

        drop((held, overdraft));
        assert!(waiting.try_grow(3 * MIB));
        waiting.shrink(3 * MIB);
        assert_eq!(budget.usage().held_bytes + clients[0].usage().held_bytes, 0);
    }

    /// Regression test for a deadlock: every request holds a part of the budget and needs more.
    #[tokio::test]
    async fn concurrent_growth_does_not_deadlock() {
        let budget = MemoryBudget::new(MIB, REPLY_FREE_BYTES, Duration::from_secs(60));
        let client = || MemoryBudget::new(MIB / 4 * 3, REPLY_FREE_BYTES, Duration::from_secs(60));
        let clients = [client(), client()];
        let mut tasks = tokio::task::JoinSet::new();
        for number in 0..64 {
            let mut reservation = budget.reserve().within(&clients[number % 2]);
            tasks.spawn(async move {
                for _ in 0..50 {
                    reservation.grow(MIB / 16).await.expect("no deadlock");
                    tokio::task::yield_now().await;
                }
            });
        }

        while let Some(result) = tasks.join_next().await {
            result.expect("no panic");
        }
        let usage = budget.usage();
        assert_eq!((usage.held_bytes, usage.waiting), (0, 0));
        assert!(usage.waited > 0);
    }
}
