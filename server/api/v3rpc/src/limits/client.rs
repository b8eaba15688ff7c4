//! Concurrency and memory limits per client, so that one busy client can starve neither other clients nor the member.
//!
//! A client is a certificate user, or else an address. Each client may run a fixed number of concurrent calls. Further
//! calls wait, as far as the client has memory for them (`small_calls`). Other clients are unaffected. Streams and
//! blocking calls hold a permit only while they are active, and their number is bounded.

use std::collections::HashMap;
use std::mem;
use std::net::IpAddr;
use std::ops::Deref;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use futures_util::FutureExt as _;
use kvorum_core::Error;
use kvorum_member::{MemoryClient, MemoryPool, MemoryReservation};
use kvorum_net::address_prefix;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::access::client_identity::ClientIdentity;
use crate::limits::limit_error::ClientLimitError;
use crate::limits::receive::{
    MESSAGE_COPIES, WAITING_BYTES_MAX, all_waiting_bytes_max, stream_window_bytes,
};

/// Queued probes and scrapes per concurrent one.
const QUEUED_PER_PROBE: usize = 8;
/// Maximum number of concurrent probes from one address.
const PROBES_MAX: usize = 16;

/// Client that a limit applies to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ClientKey {
    /// Name from the client certificate.
    User(Arc<str>),
    /// IPv4 address or IPv6 /64 prefix, the smallest block that providers assign.
    Address(IpAddr),
}

impl ClientKey {
    pub(crate) fn new(identity: &ClientIdentity, address: IpAddr) -> Self {
        match identity.user() {
            Some(user) => Self::User(Arc::clone(user)),
            None => Self::Address(address_prefix(address)),
        }
    }
}

/// Limits of one client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientLimits {
    /// Concurrent calls.
    pub(crate) calls: usize,
    /// Open streams and blocking calls.
    pub(crate) open_streams: usize,
    /// Open calls through the JSON gateway.
    pub(crate) through_gateway: usize,
}

impl ClientLimits {
    /// Limits only the number of concurrent calls.
    pub(crate) const fn calls_only(calls: usize) -> Self {
        Self {
            calls,
            open_streams: usize::MAX,
            through_gateway: usize::MAX,
        }
    }
}

/// Current usage of one client, checked against its [`ClientLimits`].
#[derive(Debug)]
pub(crate) struct ClientLimiter {
    limits: ClientLimits,
    calls: Semaphore,
    queued_probes: Semaphore,
    /// What the client can send of its messages that wait for memory.
    waiting_bytes: Semaphore,
    /// The same, for all clients together.
    all_waiting_bytes: Arc<Semaphore>,
    window_bytes: u32,
    open_streams: AtomicUsize,
    /// Account in the memory pool.
    pub(crate) memory: Arc<MemoryClient>,
    through_gateway: Arc<Semaphore>,
}

impl ClientLimiter {
    fn new(
        limits: ClientLimits,
        pool: &Arc<MemoryPool>,
        all_waiting_bytes: Arc<Semaphore>,
    ) -> Self {
        let semaphore = |max: usize| Semaphore::new(max.clamp(1, Semaphore::MAX_PERMITS));
        Self {
            limits,
            calls: semaphore(limits.calls),
            queued_probes: semaphore(limits.calls.saturating_mul(QUEUED_PER_PROBE)),
            open_streams: AtomicUsize::new(0),
            waiting_bytes: semaphore(WAITING_BYTES_MAX),
            all_waiting_bytes,
            window_bytes: stream_window_bytes(pool.capacity_bytes()),
            memory: pool.client(),
            through_gateway: Arc::new(semaphore(limits.through_gateway)),
        }
    }

    /// Reserves the memory for a partly received message, which takes `wire_bytes` on the connection. Fails if too many of them are waiting already.
    pub(crate) async fn reserve_message(
        self: Arc<Self>,
        memory: Arc<MemoryClient>,
        message_bytes: usize,
        wire_bytes: usize,
    ) -> Result<MemoryReservation, Error> {
        let mut reserving = pin!(memory.reserve_exact(message_bytes * MESSAGE_COPIES));
        if let Some(result) = reserving.as_mut().now_or_never() {
            return result;
        }

        let bytes = u32::try_from(wire_bytes)
            .unwrap_or(u32::MAX)
            .min(self.window_bytes);
        // Each client may have one, so that a flood from others rejects no occasional message.
        let is_first = self.waiting_bytes.available_permits() == WAITING_BYTES_MAX;
        let own = self.waiting_bytes.try_acquire_many(bytes);
        let all = self
            .all_waiting_bytes
            .try_acquire_many(if is_first { 0 } else { bytes });
        let _waiting = own.ok().zip(all.ok()).ok_or(Error::MemoryLimit)?;
        reserving.await
    }

    /// Counts a stream or a blocking call until the guard is dropped.
    pub(crate) fn open_stream(&self) -> Result<OpenStreamGuard<&Self>, ClientLimitError> {
        let before = self.open_streams.fetch_add(1, Ordering::Relaxed);
        let open = OpenStreamGuard(self);
        if before < self.limits.open_streams {
            Ok(open)
        } else {
            Err(ClientLimitError::OpenStreams(self.limits.open_streams))
        }
    }

    /// Returns a permit for one call, unless all are in use.
    pub(crate) fn try_acquire_call(&self) -> Option<SemaphorePermit<'_>> {
        self.calls.try_acquire().ok()
    }

    /// Returns a permit for a task that may outlive its call.
    pub(crate) async fn acquire_detached(self: &Arc<Self>) -> DetachedPermit {
        self.acquire_step().await.forget();
        DetachedPermit(Arc::clone(self))
    }

    /// Returns a permit for a probe or a scrape, which need no credentials. Returns `None` if too many of them wait.
    pub(crate) async fn acquire_probe(self: &Arc<Self>) -> Option<DetachedPermit> {
        let _queued = self.queued_probes.try_acquire().ok()?;
        Some(self.acquire_detached().await)
    }

    /// Returns a permit for one call, or for one step of a stream or blocking call. Waits in order of arrival.
    pub(crate) async fn acquire_step(&self) -> SemaphorePermit<'_> {
        match self.calls.acquire().await {
            Ok(permit) => permit,
            // Fails only if the semaphore is closed, which never happens.
            Err(_) => std::future::pending().await,
        }
    }

    /// Permits for calls through the JSON gateway.
    pub(crate) const fn through_gateway(&self) -> &Arc<Semaphore> {
        &self.through_gateway
    }
}

/// Permit for one call, independent of the borrow of its limiter. Released on drop.
#[derive(Debug)]
pub(crate) struct DetachedPermit(Arc<ClientLimiter>);

impl Drop for DetachedPermit {
    fn drop(&mut self) {
        self.0.calls.add_permits(1);
    }
}

/// Counts an open stream or blocking call until dropped.
#[derive(Debug)]
pub(crate) struct OpenStreamGuard<S: Deref<Target = ClientLimiter>>(S);

impl OpenStreamGuard<&ClientLimiter> {
    /// Converts the guard for a task that may outlive its call.
    pub(crate) fn into_owned(
        self,
        limiter: &Arc<ClientLimiter>,
    ) -> OpenStreamGuard<Arc<ClientLimiter>> {
        // The new guard takes over the count.
        mem::forget(self);
        OpenStreamGuard(Arc::clone(limiter))
    }
}

impl OpenStreamGuard<Arc<ClientLimiter>> {
    pub(crate) fn limiter(&self) -> &Arc<ClientLimiter> {
        &self.0
    }
}

impl<S: Deref<Target = ClientLimiter>> Drop for OpenStreamGuard<S> {
    fn drop(&mut self) {
        self.0.open_streams.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Limiters of all clients, shared by all I/O threads.
#[derive(Debug)]
pub(crate) struct ClientLimiters {
    limits: ClientLimits,
    pool: Arc<MemoryPool>,
    all_waiting_bytes: Arc<Semaphore>,
    clients: Mutex<HashMap<ClientKey, Weak<ClientLimiter>>>,
}

impl ClientLimiters {
    pub(crate) fn new(limits: ClientLimits, pool: &Arc<MemoryPool>) -> Self {
        let all_waiting_bytes = all_waiting_bytes_max(pool.capacity_bytes());
        Self {
            limits,
            pool: Arc::clone(pool),
            all_waiting_bytes: Arc::new(Semaphore::new(all_waiting_bytes)),
            clients: Mutex::default(),
        }
    }

    /// Returns the limiter of a client. All its connections share one.
    pub(crate) fn get(&self, client: ClientKey) -> Arc<ClientLimiter> {
        // The map is consistent even after a panic.
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(limiter) = clients.get(&client).and_then(Weak::upgrade) {
            return limiter;
        }

        if clients.len() == clients.capacity() {
            clients.retain(|_, limiter| limiter.strong_count() > 0);
            // Amortize the cleanup: the next one is due when the map has doubled.
            let remaining = clients.len();
            clients.reserve(remaining);
        }

        let all_waiting_bytes = Arc::clone(&self.all_waiting_bytes);
        let limiter = Arc::new(ClientLimiter::new(
            self.limits,
            &self.pool,
            all_waiting_bytes,
        ));
        clients.insert(client, Arc::downgrade(&limiter));
        limiter
    }
}

/// Separate limiters for clients, probes and scrapers, so that none of them takes capacity from another.
#[derive(Debug)]
pub(crate) struct LimiterClasses {
    pub(crate) clients: ClientLimiters,
    /// For the HTTP endpoints other than the JSON gateway and `/metrics`.
    pub(crate) probes: ClientLimiters,
    /// For `/metrics`, which is CPU-intensive.
    pub(crate) scrapers: ClientLimiters,
    /// For the memory of TLS handshakes, which must not wait behind the large requests from their address.
    pub(crate) handshakes: ClientLimiters,
}

impl LimiterClasses {
    pub(crate) fn new(clients: ClientLimits, pool: &Arc<MemoryPool>) -> Self {
        Self {
            clients: ClientLimiters::new(clients, pool),
            probes: ClientLimiters::new(ClientLimits::calls_only(PROBES_MAX), pool),
            scrapers: ClientLimiters::new(ClientLimits::calls_only(1), pool),
            handshakes: ClientLimiters::new(ClientLimits::calls_only(1), pool),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const KIB: usize = 1024;

    fn new_limiters(limits: ClientLimits) -> ClientLimiters {
        let pool = MemoryPool::new(1024 * KIB, 0, Duration::ZERO, drop);
        ClientLimiters::new(limits, &pool)
    }

    fn address(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    fn client(text: &str) -> ClientKey {
        ClientKey::new(&ClientIdentity::Anonymous, address(text))
    }

    #[tokio::test]
    async fn clients_have_independent_call_limits() {
        let limiters = new_limiters(ClientLimits::calls_only(2));
        let flooder = limiters.get(client("10.0.0.1"));
        let same = limiters.get(client("::ffff:10.0.0.1"));
        let first = flooder.acquire_step().await;
        let _second = same.acquire_step().await;
        let mut third = std::pin::pin!(flooder.acquire_step());
        assert!(
            third.as_mut().now_or_never().is_none(),
            "both permits are in use"
        );

        let other = limiters.get(client("10.0.0.2"));
        let entered = other.acquire_step().now_or_never();
        assert!(entered.is_some(), "other clients are unaffected");

        drop(first);
        assert!(third.now_or_never().is_some(), "permit was released");
    }

    #[tokio::test]
    async fn queue_of_probes_is_bounded() {
        let limiter = new_limiters(ClientLimits::calls_only(1)).get(client("10.0.0.1"));
        let running = limiter.acquire_probe().await.expect("free");

        let probe = |_| Box::pin(limiter.acquire_probe());
        let mut queue = Vec::from_iter((0..QUEUED_PER_PROBE).map(probe));
        assert!(queue.iter_mut().all(|call| call.now_or_never().is_none()));
        assert!(limiter.acquire_probe().await.is_none());

        drop(running);
        assert!(queue.remove(0).await.is_some());
    }

    #[tokio::test]
    async fn waiting_messages_of_all_clients_are_bounded() {
        const MIB: usize = 1 << 20;

        let pool = MemoryPool::new(32 * MIB, 0, Duration::from_secs(60), drop);
        let limiters = ClientLimiters::new(ClientLimits::calls_only(1), &pool);
        let _held = pool.client().reserve_exact(24 * MIB).await.expect("fits");

        let reserve = |limiter: &Arc<ClientLimiter>, bytes| {
            Arc::clone(limiter).reserve_message(Arc::clone(&limiter.memory), bytes, bytes)
        };

        // Returns the messages of a new client that are waiting. Each has 64 KiB in its window.
        let flood = |address: &str| {
            let limiter = limiters.get(client(address));
            let send = |_| Box::pin(reserve(&limiter, 3 * MIB));
            let mut messages: Vec<_> = (0..300).map(send).collect();
            messages.retain_mut(|message| message.now_or_never().is_none());
            messages
        };
        let floods = ["10.0.0.1", "10.0.0.2", "10.0.0.3"].map(flood);
        assert_eq!(floods.each_ref().map(Vec::len), [224, 34, 1]);

        let small = reserve(&limiters.get(client("10.0.0.4")), 8192);
        small.await.expect("it need not wait");
    }

    #[test]
    fn limits_open_streams() {
        let limits = ClientLimits {
            open_streams: 2,
            ..ClientLimits::calls_only(1)
        };
        let limiter = new_limiters(limits).get(client("10.0.0.1"));
        let first = limiter
            .open_stream()
            .expect("the first")
            .into_owned(&limiter);
        let second = limiter.open_stream().expect("the second");
        assert_eq!(
            limiter.open_stream().map(drop),
            Err(ClientLimitError::OpenStreams(2))
        );

        drop(first);
        let third = limiter.open_stream().expect("below the limit again");
        assert_eq!(
            limiter.open_stream().map(drop),
            Err(ClientLimitError::OpenStreams(2))
        );

        drop((second, third));
        assert_eq!(limiter.open_streams.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn groups_ipv6_clients_by_prefix() {
        assert_eq!(client("2001:db8::1"), client("2001:db8::ffff:1"));
        assert_ne!(client("2001:db8::1"), client("2001:db8:0:1::1"));
    }

    #[test]
    fn evicts_unused_limiters() {
        let limiters = new_limiters(ClientLimits::calls_only(1));
        let retained = limiters.get(client("10.1.0.0"));
        for number in 0..10_000u32 {
            let ip = std::net::Ipv4Addr::from_bits(number);
            drop(limiters.get(ClientKey::Address(ip.into())));
        }
        assert!(limiters.clients.lock().expect("no panic").len() <= 64);
        assert!(Arc::ptr_eq(&retained, &limiters.get(client("10.1.0.0"))));
    }
}
