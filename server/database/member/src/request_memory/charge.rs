//! Attributes the allocations of a thread to the request that it is working for, and holds as much of the pool.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use kvorum_core::Error;
use tokio::sync::Mutex;

use crate::state::memory::pool::{MemoryClient, MemoryPool, MemoryReservation};
use crate::state::memory::progress::{ConnectionProgress, Transfer};

/// A charge grows in multiples of this, so that few allocations take the pool's lock.
const STEP_BYTES: usize = 16 * 1024;

/// Pays for the requests of one user.
#[derive(Clone, Debug)]
pub struct RequestAccount {
    client: Arc<MemoryClient>,
    /// The only client of a small pool of its own, for when the member's pool has no room.
    reserve: Arc<MemoryClient>,
}

impl RequestAccount {
    /// Creates an account whose requests can together use up to `reserve_bytes` without the pool.
    #[must_use]
    pub fn new(client: Arc<MemoryClient>, reserve_bytes: usize) -> Self {
        let reserve = MemoryPool::new(reserve_bytes, 0, Duration::ZERO, drop).client();
        Self { client, reserve }
    }

    /// Charges another client of the pool, and keeps the reserve.
    #[must_use]
    pub fn with_client(self, client: Arc<MemoryClient>) -> Self {
        Self { client, ..self }
    }

    /// Counts its requests as those of one connection.
    #[must_use]
    pub fn on_connection(self, progress: &Arc<ConnectionProgress>) -> Self {
        let client = self.client.on_connection(progress);
        self.with_client(client)
    }

    /// Records that the member waits for the client to send or to read a body.
    #[must_use]
    pub fn begin_transfer(&self) -> Transfer {
        self.client.begin_transfer()
    }

    /// Returns `true` while it has a clone or a request.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.reserve) > 1
    }
}

/// Memory of one request, from its body to the last byte of its response. Released when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct RequestMemory(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    client: Arc<MemoryClient>,
    measured_bytes: AtomicUsize,
    /// The size of `held`, which stays locked during a wait.
    held_bytes: AtomicUsize,
    /// The largest size that it has failed to get, or 0.
    denied_bytes: AtomicUsize,
    held: Mutex<Held>,
}

#[derive(Debug)]
struct Held {
    pool: MemoryReservation,
    reserve: MemoryReservation,
}

impl Held {
    const fn bytes(&self) -> usize {
        self.pool.bytes() + self.reserve.bytes()
    }

    fn try_grow_to(&mut self, total_bytes: usize) -> bool {
        let missing_bytes = total_bytes.saturating_sub(self.bytes());
        self.pool.try_grow(missing_bytes) || self.reserve.try_grow(missing_bytes)
    }
}

impl RequestMemory {
    /// Starts a request.
    #[must_use]
    pub fn new(account: &RequestAccount) -> Self {
        // Nothing else limits the number of requests, so small ones are charged too.
        let empty = |client: &Arc<MemoryClient>| {
            let reservation = Arc::clone(client).try_reserve_exact(0);
            reservation.expect("an empty reservation always fits")
        };

        Self(Arc::new(Shared {
            client: Arc::clone(&account.client),
            measured_bytes: AtomicUsize::new(0),
            held_bytes: AtomicUsize::new(0),
            denied_bytes: AtomicUsize::new(0),
            held: Mutex::new(Held {
                pool: empty(&account.client),
                reserve: empty(&account.reserve),
            }),
        }))
    }

    /// Runs a request that changes nothing. If it outgrows what the pool has free, it is dropped, and starts again once it
    /// has twice as much. Were it to wait with what it has allocated, many such requests would exceed the limit together.
    ///
    /// # Errors
    /// Returns `ResponseTooLarge` if it can never fit, and `MemoryLimit` if a wait fails.
    pub async fn repeat<F: Future>(
        account: &RequestAccount,
        attempt: impl Fn() -> F,
    ) -> Result<(F::Output, Self), Error> {
        let mut start_bytes = 0;
        loop {
            let memory = Self::new(account);
            memory.hold(start_bytes).await?;
            if let Some(output) = memory.run_while_charged(&attempt).await {
                return Ok((output, memory));
            }

            let denied_bytes = memory.0.denied_bytes.load(Relaxed);
            let doubled_bytes = denied_bytes.saturating_mul(2).min(memory.ceiling_bytes());
            start_bytes = doubled_bytes.max(denied_bytes);
        }
    }

    /// Returns `None` after any denial, even one that the request has turned into a partial result.
    async fn run_while_charged<F: Future>(&self, attempt: impl FnOnce() -> F) -> Option<F::Output> {
        let mut running = pin!(self.scope(self.measure(attempt)));

        poll_fn(|task| {
            let poll = running.as_mut().poll(task);
            match self.0.denied_bytes.load(Relaxed) {
                0 => poll.map(Some),
                _ => Poll::Ready(None),
            }
        })
        .await
    }

    /// Runs a future as part of this request, and charges what it has allocated whenever it pauses.
    pub fn scope<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        poll_in(Some(self.clone()), future)
    }

    /// Runs a function as part of this request.
    pub fn measure<T>(&self, work: impl FnOnce() -> T) -> T {
        run_in(Some(self.clone()), work)
    }

    /// Adds allocated bytes, or subtracts freed ones. Freeing what others have allocated earns no credit.
    fn count(&self, bytes: isize) {
        let add = |measured: usize| measured.saturating_add_signed(bytes);
        self.0.measured_bytes.update(Relaxed, Relaxed, add);
    }

    /// Returns what the request has allocated and not freed, in bytes.
    #[must_use]
    pub fn measured_bytes(&self) -> usize {
        self.0.measured_bytes.load(Relaxed)
    }

    pub(super) fn connection(&self) -> Option<Arc<ConnectionProgress>> {
        self.0.client.progress().cloned()
    }

    pub(super) fn ceiling_bytes(&self) -> usize {
        let bytes = self.0.client.reserve().ceiling_bytes();
        bytes - bytes % STEP_BYTES
    }

    fn holds(&self, total_bytes: usize) -> bool {
        total_bytes <= self.0.held_bytes.load(Relaxed)
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        let total_bytes = self.measured_bytes().next_multiple_of(STEP_BYTES);
        if self.holds(total_bytes) {
            return Ok(());
        }

        if let Ok(mut held) = self.0.held.try_lock()
            && run_in(None, || held.try_grow_to(total_bytes))
        {
            self.0.held_bytes.store(held.bytes(), Relaxed);
            return Ok(());
        }
        self.0.denied_bytes.fetch_max(total_bytes, Relaxed);
        Err(Error::MemoryLimit)
    }

    /// Waits until the request has `bytes` more than it has allocated.
    ///
    /// # Errors
    /// Returns `ResponseTooLarge` if it never can, and `MemoryLimit` if the wait fails.
    pub async fn reserve(&self, bytes: usize) -> Result<(), Error> {
        self.hold(self.measured_bytes().saturating_add(bytes)).await
    }

    /// Like [`Self::reserve`], for a step that allocates at most `bytes`, and usually far less.
    ///
    /// # Errors
    /// Returns the errors of [`Self::reserve`].
    pub async fn reserve_ahead(&self, bytes: usize) -> Result<(), Error> {
        // A long operation would otherwise queue again for each of its small steps.
        let measured_bytes = self.measured_bytes();
        if self.holds(measured_bytes + bytes - bytes / 4) {
            return Ok(());
        }

        let total_bytes = (measured_bytes + bytes).min(self.ceiling_bytes());
        self.hold(total_bytes.max(measured_bytes)).await
    }

    async fn hold(&self, total_bytes: usize) -> Result<(), Error> {
        let total_bytes = total_bytes.next_multiple_of(STEP_BYTES);
        if self.holds(total_bytes) {
            return Ok(());
        }

        // What it has allocated stays charged while it waits for more.
        let _ = self.check();
        let grow = async {
            let mut held = self.0.held.lock().await;
            if !held.try_grow_to(total_bytes) {
                let missing_bytes = total_bytes - held.bytes();
                held.pool.grow(missing_bytes).await?;
            }
            self.0.held_bytes.store(held.bytes(), Relaxed);
            Ok(())
        };
        // Other requests free what this one adds to the pool's line.
        let result = Box::pin(poll_in(None, grow)).await;
        if result.is_err() {
            self.0.denied_bytes.fetch_max(total_bytes, Relaxed);
        }
        result
    }

    /// Holds `spare_bytes` beyond what the request has allocated if that needs no wait, and releases the rest.
    pub fn trim(&self, spare_bytes: usize) {
        let total_bytes = (self.measured_bytes() + spare_bytes).next_multiple_of(STEP_BYTES);
        let Ok(mut held) = self.0.held.try_lock() else {
            return;
        };

        if held.try_grow_to(total_bytes) {
            held.pool.shrink_to(total_bytes);
            let rest_bytes = total_bytes - held.pool.bytes();
            held.reserve.shrink_to(rest_bytes);
        }
        self.0.held_bytes.store(held.bytes(), Relaxed);
    }
}

thread_local! {
    static CURRENT: RefCell<Option<RequestMemory>> = const { RefCell::new(None) };
}

/// Returns the request that this thread is working for, with its count up to date.
pub(super) fn current() -> Option<RequestMemory> {
    CURRENT.with_borrow(|current| {
        record(current.as_ref());
        current.clone()
    })
}

fn record(memory: Option<&RequestMemory>) {
    let bytes = kvorum_allocator::take_thread_bytes();
    if let Some(memory) = memory {
        memory.count(bytes);
    }
}

/// Makes `next` the current request, and returns the previous one.
fn switch(next: Option<RequestMemory>) -> Option<RequestMemory> {
    let previous = CURRENT.replace(next);
    record(previous.as_ref());
    previous
}

/// Runs `work` for a request, or for none.
pub(super) fn run_in<T>(memory: Option<RequestMemory>, work: impl FnOnce() -> T) -> T {
    /// Also ends the scope after a panic, which the thread outlives.
    struct Outer(Option<RequestMemory>);

    impl Drop for Outer {
        fn drop(&mut self) {
            switch(self.0.take());
        }
    }

    let _outer = Outer(switch(memory));
    work()
}

/// Runs a future for a request, or for none.
pub(super) async fn poll_in<F: Future>(memory: Option<RequestMemory>, future: F) -> F::Output {
    let mut future = pin!(future);

    poll_fn(|task| {
        let poll = run_in(memory.clone(), || future.as_mut().poll(task));
        if let Some(memory) = &memory {
            // The future may be amid a change, so it is not interrupted. It waits before its next read or write.
            let _ = memory.check();
        }
        poll
    })
    .await
}
