//! The pool as all threads share it, and the guards that hold its memory.
//!
//! A request of up to [`REPLY_FREE_BYTES`] needs no reservation, and never takes the pool's lock. Listeners count it as a buffer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use kvorum_core::Error;
use kvorum_core::buffers::{BufferAccount, BufferBudget};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::ledger::{ClaimId, ClientId, ConnectionId, Ledger};
use super::progress::{ConnectionProgress, Demand, Transfer};
use super::usage::{MemoryUsage, Priority};

/// Size up to which a request is not charged. Most stay below it.
pub const REPLY_FREE_BYTES: usize = 64 * 1024;

/// The buffers of streams may take half of what stored and standing memory leave, and those of calls a quarter.
const STREAM_BUFFER_PARTS: usize = 2;
const CALL_BUFFER_PARTS: usize = 4;

/// Memory that all clients of a member share.
pub struct MemoryPool {
    capacity_bytes: usize,
    timeout: Duration,
    state: Mutex<State>,
    last_id: AtomicU64,
    /// These two change without the lock. The ledger learns their sizes, and sets their limits, at each update.
    stream_buffers: Arc<BufferBudget>,
    call_buffers: Arc<BufferBudget>,
    /// Number of times that a call has lacked memory because of the buffers of others.
    buffer_waits: AtomicU64,
    /// Size of the cache, as last passed to `resize_cache`.
    cache_bytes: AtomicUsize,
    resize_cache: Box<dyn Fn(usize) + Send + Sync>,
}

struct State {
    ledger: Ledger,
    /// Memory for each kind of buffers outside the pool.
    buffer_reserve_bytes: usize,
    waiters: BTreeMap<ClaimId, oneshot::Sender<Result<(), Error>>>,
}

impl std::fmt::Debug for MemoryPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MemoryPool").finish_non_exhaustive()
    }
}

impl MemoryPool {
    /// Creates a pool. Requests can use `request_bytes_min` even if it is full, and wait until the line has not advanced
    /// for `timeout`. `resize_cache` is called with the size in bytes that the cache may have from then on.
    pub fn new(
        capacity_bytes: usize,
        request_bytes_min: usize,
        timeout: Duration,
        resize_cache: impl Fn(usize) + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            capacity_bytes,
            timeout,
            state: Mutex::new(State {
                ledger: Ledger::new(capacity_bytes, request_bytes_min),
                buffer_reserve_bytes: 0,
                waiters: BTreeMap::new(),
            }),
            last_id: AtomicU64::new(0),
            stream_buffers: BufferBudget::new(capacity_bytes / STREAM_BUFFER_PARTS),
            call_buffers: BufferBudget::new(capacity_bytes / CALL_BUFFER_PARTS),
            buffer_waits: AtomicU64::new(0),
            cache_bytes: AtomicUsize::new(0),
            resize_cache: Box::new(resize_cache),
        })
    }

    /// Gives each kind of buffers `bytes` outside the pool, so that it has some even if it is full.
    pub(super) fn set_buffer_reserve(&self, bytes: usize) {
        self.update(|state| state.buffer_reserve_bytes = bytes);
    }

    /// Opens the account of a client.
    #[must_use]
    pub fn client(self: &Arc<Self>) -> Arc<MemoryClient> {
        Arc::new(MemoryClient {
            pool: Arc::clone(self),
            id: ClientId(self.next_id()),
            stream_buffers: self.stream_buffers.account(),
            call_buffers: self.call_buffers.account(),
            response_buffers: self.call_buffers.account(),
            read_ahead_buffers: self.call_buffers.account(),
            connection: None,
        })
    }

    /// Returns the size of the pool, in bytes.
    #[must_use]
    pub const fn capacity_bytes(&self) -> usize {
        self.capacity_bytes
    }

    /// Returns the long-lived memory.
    #[must_use]
    pub fn usage(&self) -> MemoryUsage {
        self.state.lock().ledger.usage()
    }

    /// Returns the memory that only the cache uses, in bytes.
    #[must_use]
    pub fn unused_bytes(&self) -> usize {
        self.state.lock().ledger.unused_bytes()
    }

    /// Returns the number of requests that wait for memory.
    #[must_use]
    pub fn waiting_requests(&self) -> usize {
        self.state.lock().ledger.waiting()
    }

    /// Returns the most that requests and buffers have held since the last call, in bytes.
    pub(super) fn take_peak_request_bytes(&self) -> usize {
        let buffer_bytes =
            self.stream_buffers.take_peak_bytes() + self.call_buffers.take_peak_bytes();
        self.state.lock().ledger.take_peak_request_bytes() + buffer_bytes
    }

    pub(super) fn has_room_for(&self, bytes: usize) -> bool {
        self.state.lock().ledger.has_room_for(bytes)
    }

    /// Records the size of the key index and the leases, and lets the cache grow toward `cache_bytes_max`.
    pub(super) fn refresh(&self, stored_bytes: usize, cache_bytes_max: usize) {
        self.update(|state| state.ledger.set_stored(stored_bytes));

        let cache_bytes = cache_bytes_max.min(cache_allowance(self.unused_bytes()));
        self.cache_bytes.store(cache_bytes, Ordering::Relaxed);
        (self.resize_cache)(cache_bytes);
    }

    fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Changes the ledger, notifies the requests whose wait is over, and shrinks the cache if its memory is needed.
    fn update<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let mut state = self.state.lock();
        let reserve_bytes = state.buffer_reserve_bytes;
        let stream_bytes = self
            .stream_buffers
            .used_bytes()
            .saturating_sub(reserve_bytes);
        let call_bytes = self.call_buffers.used_bytes().saturating_sub(reserve_bytes);
        state.ledger.set_buffers(stream_bytes + call_bytes);

        let result = change(&mut state);
        for (claim, outcome) in state.ledger.schedule() {
            let waiter = state.waiters.remove(&claim);
            // A request that is being canceled releases the memory itself.
            let _ = waiter.expect("each request in line waits").send(outcome);
        }

        let limit =
            |bytes, parts| state.buffer_reserve_bytes + state.ledger.buffer_bytes_max(bytes, parts);
        self.stream_buffers
            .set_limit(limit(stream_bytes, STREAM_BUFFER_PARTS));
        self.call_buffers
            .set_limit(limit(call_bytes, CALL_BUFFER_PARTS));
        let cache_bytes = cache_allowance(state.ledger.unused_bytes());
        drop(state);

        if self.cache_bytes.fetch_min(cache_bytes, Ordering::Relaxed) > cache_bytes {
            (self.resize_cache)(cache_bytes);
        }
        result
    }
}

impl Demand for MemoryPool {
    fn is_awaited(&self, connection: ConnectionId) -> bool {
        self.state.lock().ledger.is_awaited(connection)
    }

    fn awaits_buffers(&self, connection: ConnectionId) -> bool {
        self.state.lock().ledger.awaits_buffers(connection)
    }

    fn buffer_waits(&self) -> u64 {
        self.buffer_waits.load(Ordering::Relaxed)
    }

    fn record_movement(&self, connection: ConnectionId) {
        self.state.lock().ledger.record_movement(connection);
    }
}

/// The cache leaves half of the unused memory to what cannot wait for an eviction: entries that other members have
/// proposed, and freed pages that the allocator has not returned yet.
const fn cache_allowance(unused_bytes: usize) -> usize {
    unused_bytes / 2
}

/// Account of one client, over all its connections.
#[derive(Debug)]
pub struct MemoryClient {
    pool: Arc<MemoryPool>,
    id: ClientId,
    stream_buffers: Arc<BufferAccount>,
    call_buffers: Arc<BufferAccount>,
    response_buffers: Arc<BufferAccount>,
    read_ahead_buffers: Arc<BufferAccount>,
    /// The connection that uses the account through this value, and the original, which keeps the account open.
    connection: Option<(Arc<ConnectionProgress>, Arc<Self>)>,
}

impl MemoryClient {
    /// Returns the same account, such that its requests count as those of one connection.
    #[must_use]
    pub fn on_connection(self: &Arc<Self>, progress: &Arc<ConnectionProgress>) -> Arc<Self> {
        progress
            .pool
            .get_or_init(|| Arc::<MemoryPool>::clone(&self.pool));
        progress
            .stream_buffers
            .get_or_init(|| Arc::clone(&self.stream_buffers));

        Arc::new(Self {
            pool: Arc::clone(&self.pool),
            id: self.id,
            stream_buffers: Arc::clone(&self.stream_buffers),
            call_buffers: Arc::clone(&self.call_buffers),
            response_buffers: Arc::clone(&self.response_buffers),
            read_ahead_buffers: Arc::clone(&self.read_ahead_buffers),
            connection: Some((Arc::clone(progress), Arc::clone(self))),
        })
    }

    pub(crate) fn progress(&self) -> Option<&Arc<ConnectionProgress>> {
        self.connection.as_ref().map(|(progress, _)| progress)
    }

    /// Records that the member waits for the connection's client to send or to read a message.
    #[must_use]
    pub fn begin_transfer(&self) -> Transfer {
        (self.progress()).map_or(Transfer(None), ConnectionProgress::begin_transfer)
    }

    /// Records that a call lacks memory because of the buffers of others, so that stalled connections give way.
    pub fn record_buffer_wait(&self) {
        if let Some(progress) = self.progress() {
            progress.buffer_waits.fetch_add(1, Ordering::Relaxed);
        }
        self.pool.buffer_waits.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the account for responses of streams that the client has not read.
    #[must_use]
    pub const fn stream_buffers(&self) -> &Arc<BufferAccount> {
        &self.stream_buffers
    }

    /// Returns the account for its small calls. It has a budget of its own, so that stalled streams do not stop them.
    #[must_use]
    pub const fn call_buffers(&self) -> &Arc<BufferAccount> {
        &self.call_buffers
    }

    /// Returns the account for small responses that it has not read. It has a share of its own, so that calls which wait for
    /// room for their responses cannot take that room.
    #[must_use]
    pub const fn response_buffers(&self) -> &Arc<BufferAccount> {
        &self.response_buffers
    }

    /// Returns the account for requests that wait on its streams. It has a share of its own, because a stream without room
    /// is reset, whereas a burst of calls may use up theirs.
    #[must_use]
    pub const fn read_ahead_buffers(&self) -> &Arc<BufferAccount> {
        &self.read_ahead_buffers
    }

    /// Returns an empty reservation for one request, which is not charged while it is small.
    #[must_use]
    pub fn reserve(self: &Arc<Self>) -> MemoryReservation {
        MemoryReservation {
            client: Arc::clone(self),
            number: None,
            bytes: 0,
            reusable_bytes: 0,
            response_copies: 1,
        }
    }

    /// Reserves memory of any size, however small, and waits in line if needed.
    ///
    /// # Errors
    /// Returns the errors of [`MemoryReservation::grow`].
    pub async fn reserve_exact(self: Arc<Self>, bytes: usize) -> Result<MemoryReservation, Error> {
        let mut reservation = self.reserve();
        reservation.claim();
        reservation.grow(bytes).await?;
        Ok(reservation)
    }

    /// Like [`Self::reserve_exact`], but returns `None` instead of waiting.
    #[must_use]
    pub fn try_reserve_exact(self: Arc<Self>, bytes: usize) -> Option<MemoryReservation> {
        let mut reservation = self.reserve();
        reservation.claim();
        reservation.try_grow(bytes).then_some(reservation)
    }

    /// Returns an empty guard for standing memory.
    pub(crate) fn standing(self: &Arc<Self>) -> StandingMemory {
        StandingMemory {
            client: Arc::clone(self),
            bytes: 0,
        }
    }
}

impl Drop for MemoryClient {
    fn drop(&mut self) {
        if self.connection.is_none() {
            self.pool.state.lock().ledger.remove_client(self.id);
        }
    }
}

/// Memory of a connection, a stream or its watchers. Released on drop.
#[derive(Debug)]
pub struct StandingMemory {
    client: Arc<MemoryClient>,
    bytes: usize,
}

impl StandingMemory {
    pub(super) fn pool_usage(&self) -> MemoryUsage {
        self.client.pool.usage()
    }

    /// Returns `false` if the memory is rejected.
    pub(super) fn try_grow(&mut self, bytes: usize, priority: Priority) -> bool {
        let MemoryClient { pool, id, .. } = &*self.client;
        let is_admitted = pool.update(|state| state.ledger.add_standing(*id, bytes, priority));
        if is_admitted {
            self.bytes += bytes;
        }
        is_admitted
    }

    /// Releases what exceeds `total_bytes`.
    pub(crate) fn shrink_to(&mut self, total_bytes: usize) {
        let MemoryClient { pool, id, .. } = &*self.client;
        if self.bytes > total_bytes {
            pool.update(|state| state.ledger.remove_standing(*id, self.bytes - total_bytes));
            self.bytes = total_bytes;
        }
    }
}

impl Drop for StandingMemory {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// Memory of one request, from its message to its response. Released on drop.
#[derive(Debug)]
pub struct MemoryReservation {
    client: Arc<MemoryClient>,
    /// Number of its claim in the ledger, once it is charged.
    number: Option<u64>,
    bytes: usize,
    reusable_bytes: usize,
    response_copies: u8,
}

impl MemoryReservation {
    /// Declares that the response will be converted, and then needs this multiple of its size. A read reserves all of it
    /// from the start, so that it need not wait while it holds the response.
    pub const fn set_response_copies(&mut self, copies: u8) {
        self.response_copies = copies;
    }

    /// Declares how many of the reserved bytes the request no longer needs when its response is read.
    pub const fn set_reusable_bytes(&mut self, bytes: usize) {
        self.reusable_bytes = bytes;
    }

    /// Returns the part of the reservation that the response cannot use, in bytes.
    pub(super) const fn retained_bytes(&self) -> usize {
        self.bytes.saturating_sub(self.reusable_bytes)
    }

    /// Returns the memory for each byte of the response.
    #[must_use]
    pub fn response_copies(&self) -> usize {
        self.response_copies.into()
    }

    /// Returns the size of the reservation, in bytes.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of its client's account.
    pub(crate) fn account(&self) -> u64 {
        self.client.id.0
    }

    /// Returns `true` if it exceeds [`REPLY_FREE_BYTES`].
    #[must_use]
    pub const fn is_large(&self) -> bool {
        self.bytes > REPLY_FREE_BYTES
    }

    /// Returns the size of the largest reservation that is possible now, in bytes.
    pub(crate) fn ceiling_bytes(&self) -> usize {
        self.client.pool.state.lock().ledger.ceiling_bytes()
    }

    /// Returns the size of the largest reservation that is possible once the buffers have drained, in bytes.
    pub(crate) fn bytes_max(&self) -> usize {
        self.client.pool.state.lock().ledger.request_bytes_max()
    }

    fn claim(&mut self) -> ClaimId {
        ClaimId {
            number: *self
                .number
                .get_or_insert_with(|| self.client.pool.next_id()),
            client: self.client.id,
            connection: (self.client.progress()).map_or(ConnectionId::default(), |own| own.id),
        }
    }

    /// Grows the reservation if no wait is needed.
    #[must_use]
    pub fn try_grow(&mut self, bytes: usize) -> bool {
        let total_bytes = self.bytes.saturating_add(bytes);
        let is_free = bytes == 0 || self.number.is_none() && total_bytes <= REPLY_FREE_BYTES;
        if !is_free {
            let claim = self.claim();
            let pool = &self.client.pool;
            if !pool.update(|state| state.ledger.try_hold(claim, total_bytes)) {
                return false;
            }
        }

        self.bytes = total_bytes;
        true
    }

    /// Grows the reservation, and waits in line if needed.
    ///
    /// # Errors
    /// Returns `ResponseTooLarge` if the size would not be granted even without other requests and buffers. Returns
    /// `MemoryLimit` if new long-lived memory has taken its room, if neither the line nor a message that it waits for
    /// advances, or if an earlier request needs the memory that this one already holds.
    pub async fn grow(&mut self, bytes: usize) -> Result<(), Error> {
        if self.try_grow(bytes) {
            return Ok(());
        }
        // Boxed to keep this rarely taken path out of every caller's future.
        Box::pin(self.wait_for(self.bytes.saturating_add(bytes))).await
    }

    async fn wait_for(&mut self, total_bytes: usize) -> Result<(), Error> {
        /// Leaves the line however the wait ends, and returns a grant that came too late.
        struct Waiting<'a>(&'a mut MemoryReservation);

        impl Drop for Waiting<'_> {
            fn drop(&mut self) {
                self.0.release_excess();
            }
        }

        let claim = self.claim();
        let (sender, mut outcome) = oneshot::channel();
        self.client.pool.update(|state| {
            state.ledger.enqueue(claim, total_bytes)?;
            state.waiters.insert(claim, sender);
            Ok::<(), Error>(())
        })?;

        let waiting = Waiting(self);
        let client = &waiting.0.client;
        let steps = || {
            let own_parts = (client.progress()).map(|own| own.parts.load(Ordering::Relaxed));
            let ledger = &client.pool.state.lock().ledger;
            // The line's progress does not help a request that waits for buffers.
            let fits_beside_buffers = total_bytes <= ledger.ceiling_bytes();
            (fits_beside_buffers.then(|| ledger.steps()), own_parts)
        };
        loop {
            let steps_before = steps();
            match timeout(client.pool.timeout, &mut outcome).await {
                Ok(Ok(outcome)) => break outcome?,
                Err(_) if steps() != steps_before => {}
                _ => return Err(Error::MemoryLimit),
            }
        }

        waiting.0.bytes = total_bytes;
        Ok(())
    }

    /// Releases part of the reservation.
    pub fn shrink(&mut self, bytes: usize) {
        self.shrink_to(self.bytes.saturating_sub(bytes));
    }

    /// Releases what exceeds `total_bytes`.
    pub fn shrink_to(&mut self, total_bytes: usize) {
        if total_bytes < self.bytes {
            self.bytes = total_bytes;
            self.release_excess();
        }
    }

    fn release_excess(&mut self) {
        if self.number.is_some() {
            let claim = self.claim();
            self.client.pool.update(|state| {
                state.waiters.remove(&claim);
                state.ledger.release_to(claim, self.bytes);
            });
        }
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use kvorum_core::buffers::Need;

    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn small_request_takes_no_lock() {
        let pool = MemoryPool::new(MIB, 0, Duration::ZERO, drop);
        let client = pool.client();

        let _locked = pool.state.lock();
        assert!(client.reserve().try_grow(REPLY_FREE_BYTES));
    }

    #[test]
    fn buffers_and_requests_leave_each_other_what_they_hold() {
        let pool = MemoryPool::new(64 * MIB, 0, Duration::ZERO, drop);
        pool.set_buffer_reserve(4 * MIB);
        let (watching, reading) = (pool.client(), pool.client());

        let mut buffer = watching.stream_buffers().charge();
        assert!(!buffer.try_resize(19 * MIB, Need::Ahead));
        assert!(buffer.try_resize(18 * MIB, Need::Ahead));

        let mut reservation = reading.reserve();
        assert!(!reservation.try_grow(44 * MIB));
        assert!(reservation.try_grow(43 * MIB));
        assert_eq!(
            reading.stream_buffers().room_bytes(Need::Ahead),
            7 * MIB / 4
        );
        assert_eq!(pool.take_peak_request_bytes(), 61 * MIB);
    }

    #[test]
    fn cache_gives_way_before_the_memory_is_used() {
        let cache = Arc::new(AtomicUsize::new(0));
        let resized = Arc::clone(&cache);
        let resize = move |bytes| resized.store(bytes, Ordering::Relaxed);
        let pool = MemoryPool::new(64 * MIB, 0, Duration::ZERO, resize);
        pool.refresh(4 * MIB, usize::MAX);
        assert_eq!(cache.load(Ordering::Relaxed), 30 * MIB);

        let mut reservation = pool.client().reserve();
        assert!(reservation.try_grow(50 * MIB));
        assert_eq!(cache.load(Ordering::Relaxed), 5 * MIB);

        drop(reservation);
        pool.refresh(4 * MIB, 20 * MIB);
        assert_eq!(cache.load(Ordering::Relaxed), 20 * MIB);
    }

    #[tokio::test]
    async fn wait_ends_without_a_leak_however_it_ends() {
        let pool = MemoryPool::new(8 * MIB, 0, Duration::from_millis(20), drop);
        let reserve = |mib: usize| pool.client().reserve_exact(mib * MIB);
        let held = reserve(6).await.expect("fits");

        assert_eq!(reserve(8).await.err(), Some(Error::ResponseTooLarge));
        assert_eq!(reserve(3).await.err(), Some(Error::MemoryLimit));

        let (mut canceled, mut served) = (Box::pin(reserve(3)), Box::pin(reserve(3)));
        assert!(canceled.as_mut().now_or_never().is_none());
        assert!(served.as_mut().now_or_never().is_none());
        assert_eq!(pool.waiting_requests(), 2);

        drop((held, canceled));
        drop(served.await.expect("memory was released"));
        assert_eq!(pool.unused_bytes(), 8 * MIB);
    }

    #[tokio::test(start_paused = true)]
    async fn request_keeps_its_place_while_the_line_advances() {
        let pool = MemoryPool::new(8 * MIB, 0, Duration::from_secs(20), drop);
        let listings = (0..20).map(|_| async {
            let _memory = pool.client().reserve_exact(6 * MIB).await?;
            tokio::time::sleep(Duration::from_secs(3)).await;
            Ok::<_, Error>(())
        });

        assert_eq!(futures_util::future::join_all(listings).await, [Ok(()); 20]);
    }
}
