//! Progress of a connection, and the one rule for slow clients.
//!
//! A slow client is slowed down, not failed. Its connection is ended only if it moves less than 64 KiB in 5 s while the
//! member waits for it, and another connection waits for something that it holds: memory, or a permit.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use kvorum_core::buffers::BufferAccount;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use super::ledger::ConnectionId;

/// Interval at which a connection with a transfer is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A connection is stalled if it has moved fewer bytes, in both directions together, in this many checks. They are counted
/// instead of the time, so that a pause of the member itself stalls no client.
const STALL_CHECKS: u32 = 5;
const STALL_BYTES: u64 = 64 * 1024;
/// Size of a client's stream buffers from which it helps others if its stalled streams give way.
const STREAM_BUFFER_BYTES_MIN: usize = 64 * 1024;

/// Reason for which a connection was ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "client moved less than 64 KiB in 5 s while others waited for it: check its link, or raise memory-limit"
)]
pub struct Stalled;

/// What others wait for in a pool.
pub(super) trait Demand: std::fmt::Debug + Send + Sync {
    /// Returns `true` if a request of another connection waits for memory that this one has reserved.
    fn is_awaited(&self, connection: ConnectionId) -> bool;

    /// Returns `true` if a request of another connection is in line until buffers have drained.
    fn awaits_buffers(&self, connection: ConnectionId) -> bool;

    /// Returns the number of times that any call has lacked buffers.
    fn buffer_waits(&self) -> u64;

    /// Records that a large message of this connection has moved, so that the requests that wait for it keep waiting.
    fn record_movement(&self, connection: ConnectionId);
}

/// The connections that wait for a kind of permit, each with its number of requests.
#[derive(Debug, Default)]
pub(super) struct Waiters(Mutex<BTreeMap<ConnectionId, usize>>);

impl Waiters {
    pub(super) fn add(&self, connection: ConnectionId) {
        *self.0.lock().entry(connection).or_default() += 1;
    }

    pub(super) fn remove(&self, connection: ConnectionId) {
        let mut waiters = self.0.lock();
        let count = waiters.get_mut(&connection).expect("it was added");
        *count -= 1;
        if *count == 0 {
            waiters.remove(&connection);
        }
    }

    fn has_other_than(&self, connection: ConnectionId) -> bool {
        self.0.lock().keys().any(|waiting| *waiting != connection)
    }
}

/// What one connection moves, and whether the member is waiting for it.
#[derive(Debug)]
pub struct ConnectionProgress {
    pub(super) id: ConnectionId,
    /// Set once the connection has an account.
    pub(super) pool: OnceLock<Arc<dyn Demand>>,
    /// Number of times that it has lacked buffers which others hold.
    pub(super) buffer_waits: AtomicU64,
    /// Number of parts of large messages that it has transferred.
    pub(super) parts: AtomicU64,
    /// For each permit that it holds, those who wait for one.
    pub(super) permits: Mutex<Vec<Arc<Waiters>>>,
    /// The account for the streams of its client.
    pub(super) stream_buffers: OnceLock<Arc<BufferAccount>>,
    moved_bytes: AtomicU64,
    messages: Transfers,
    /// Responses of streams. They hold only buffers, so an unread watch stalls no request beside it.
    streams: Transfers,
    /// True while [`Self::supervise`] is being polled, and will notice a new transfer by itself.
    is_polled: AtomicBool,
    supervisor: AtomicWaker,
}

/// The transfers of one kind.
#[derive(Debug, Default)]
struct Transfers {
    open: AtomicUsize,
    /// Number of times that the last one has ended.
    idle_count: AtomicU64,
}

impl Transfers {
    fn is_any_open(&self) -> bool {
        self.open.load(SeqCst) > 0
    }

    fn end(&self) {
        if self.open.fetch_sub(1, SeqCst) == 1 {
            self.idle_count.fetch_add(1, Relaxed);
        }
    }
}

/// A message that waits for its client, to be sent or to be read. Ends on drop.
#[derive(Debug)]
pub struct Transfer(pub(super) Option<Arc<ConnectionProgress>>);

impl Transfer {
    /// Records that a part of the message has moved. Requests that wait for its connection then keep waiting.
    pub fn advance(&self) {
        if let Some(progress) = &self.0 {
            progress.parts.fetch_add(1, Relaxed);
        }
    }

    /// Ends the wait for one part of a message, which the member now works on. The connection does not count as idle, so
    /// a client that sends tiny parts still stalls.
    pub fn suspend(mut self) {
        self.advance();
        if let Some(progress) = self.0.take() {
            progress.messages.open.fetch_sub(1, SeqCst);
        }
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        if let Some(progress) = &self.0 {
            progress.messages.end();
        }
    }
}

/// Responses of a stream that wait for their client, while later ones fill its buffers. Ends on drop.
#[derive(Debug)]
pub struct StreamTransfer(Arc<ConnectionProgress>);

impl Drop for StreamTransfer {
    fn drop(&mut self) {
        self.0.streams.end();
    }
}

/// State of one kind of transfers when it last made progress.
struct Mark {
    moved_bytes: u64,
    idle_count: u64,
    checks_since: u32,
}

impl Mark {
    fn new(transfers: &Transfers, moved_bytes: u64) -> Self {
        Self {
            moved_bytes,
            idle_count: transfers.idle_count.load(Relaxed),
            checks_since: 0,
        }
    }

    /// Makes one check. Returns `true` if these transfers are stalled.
    fn check(&mut self, transfers: &Transfers, moved_bytes: u64) -> bool {
        let now = Self::new(transfers, moved_bytes);
        let was_idle = !transfers.is_any_open() || now.idle_count != self.idle_count;
        if was_idle || moved_bytes - self.moved_bytes >= STALL_BYTES {
            *self = now;
        } else {
            self.checks_since += 1;
        }
        self.checks_since >= STALL_CHECKS
    }
}

/// Checks of a connection that has transfers.
struct Checks {
    timer: Pin<Box<Sleep>>,
    messages: Mark,
    streams: Mark,
    /// Buffer waits of other connections at the previous check.
    other_waits: u64,
    /// Parts that it had transferred at the previous check.
    parts: u64,
}

impl ConnectionProgress {
    /// Starts a connection.
    #[must_use]
    pub fn new() -> Arc<Self> {
        static LAST_ID: AtomicU64 = AtomicU64::new(0);

        Arc::new(Self {
            id: ConnectionId(LAST_ID.fetch_add(1, Relaxed) + 1),
            pool: OnceLock::new(),
            buffer_waits: AtomicU64::new(0),
            parts: AtomicU64::new(0),
            permits: Mutex::default(),
            moved_bytes: AtomicU64::new(0),
            stream_buffers: OnceLock::new(),
            messages: Transfers::default(),
            streams: Transfers::default(),
            is_polled: AtomicBool::new(false),
            supervisor: AtomicWaker::new(),
        })
    }

    /// Returns the connection's socket, such that its bytes count as progress.
    pub fn track<S>(self: &Arc<Self>, socket: S) -> TrackedSocket<S> {
        TrackedSocket {
            socket,
            progress: Arc::clone(self),
        }
    }

    pub(super) fn begin_transfer(self: &Arc<Self>) -> Transfer {
        self.begin(&self.messages);
        Transfer(Some(Arc::clone(self)))
    }

    /// Records that the member waits for the client to read the responses of a stream.
    #[must_use]
    pub fn begin_stream_transfer(self: &Arc<Self>) -> StreamTransfer {
        self.begin(&self.streams);
        StreamTransfer(Arc::clone(self))
    }

    fn begin(&self, transfers: &Transfers) {
        if transfers.open.fetch_add(1, SeqCst) == 0 && !self.is_polled.load(SeqCst) {
            self.supervisor.wake();
        }
    }

    /// Returns `true` while the member waits for its client to send or to read a message.
    pub(super) fn has_transfers(&self) -> bool {
        self.messages.is_any_open()
    }

    /// Returns `true` if a request of another connection is in line for a reservation or a permit that this one holds.
    fn is_awaited(&self, pool: &dyn Demand) -> bool {
        let is_wanted = |waiters: &Arc<Waiters>| waiters.has_other_than(self.id);
        pool.is_awaited(self.id) || self.permits.lock().iter().any(is_wanted)
    }

    fn holds_stream_buffers(&self) -> bool {
        let account = self.stream_buffers.get();
        account.is_some_and(|account| account.held_bytes() >= STREAM_BUFFER_BYTES_MIN)
    }

    /// Runs the future that serves the connection. `holds_buffers` says whether its small calls are charged to its client.
    ///
    /// # Errors
    /// Returns an error if the connection must give way. Close it then, without a GOAWAY or a reset of its streams: only
    /// after that do all clients resume their watches, and take the outcome of their writes for unknown.
    pub async fn supervise<T>(
        &self,
        mut serving: Pin<&mut impl Future<Output = T>>,
        holds_buffers: impl Fn() -> bool,
    ) -> Result<T, Stalled> {
        let mut checks = None;

        poll_fn(|task| {
            self.supervisor.register(task.waker());
            self.is_polled.store(true, Relaxed);
            let polled = serving.as_mut().poll(task);
            self.is_polled.store(false, SeqCst);
            if polled.is_ready() {
                return polled.map(Ok);
            }

            self.poll_stalled(&mut checks, &holds_buffers, task)
                .map(Err)
        })
        .await
    }

    /// Ready once the connection must give way. A connection without transfers has no timer.
    fn poll_stalled(
        &self,
        checks: &mut Option<Checks>,
        holds_buffers: impl Fn() -> bool,
        task: &mut Context<'_>,
    ) -> Poll<Stalled> {
        loop {
            if let Some(checks) = checks {
                ready!(checks.timer.as_mut().poll(task));
            }
            let has_transfers = self.messages.is_any_open() || self.streams.is_any_open();
            let Some(pool) = self.pool.get().filter(|_| has_transfers) else {
                *checks = None;
                return Poll::Pending;
            };

            let moved_bytes = self.moved_bytes.load(Relaxed);
            let parts = self.parts.load(Relaxed);
            let own_waits = self.buffer_waits.load(Relaxed);
            let other_waits = pool.buffer_waits().saturating_sub(own_waits);
            let Some(checks) = checks else {
                *checks = Some(Checks {
                    timer: Box::pin(sleep(CHECK_INTERVAL)),
                    messages: Mark::new(&self.messages, moved_bytes),
                    streams: Mark::new(&self.streams, moved_bytes),
                    other_waits,
                    parts,
                });
                continue;
            };

            checks.timer.as_mut().reset(Instant::now() + CHECK_INTERVAL);
            if std::mem::replace(&mut checks.parts, parts) != parts {
                pool.record_movement(self.id);
            }

            let lacks_buffers =
                std::mem::replace(&mut checks.other_waits, other_waits) < other_waits;
            let has_stalled_messages = checks.messages.check(&self.messages, moved_bytes);
            let has_stalled_streams = checks.streams.check(&self.streams, moved_bytes);
            let has_stalled_calls = has_stalled_messages && holds_buffers();
            let has_stalled_buffers =
                has_stalled_calls || has_stalled_streams && self.holds_stream_buffers();

            if has_stalled_messages && self.is_awaited(&**pool)
                || has_stalled_calls && lacks_buffers
                || has_stalled_buffers && pool.awaits_buffers(self.id)
            {
                return Poll::Ready(Stalled);
            }
        }
    }
}

/// Socket whose bytes count as the progress of its connection.
#[derive(Debug)]
pub struct TrackedSocket<S> {
    socket: S,
    progress: Arc<ConnectionProgress>,
}

impl<S> TrackedSocket<S> {
    fn count(&self, bytes: usize) -> usize {
        self.progress.moved_bytes.fetch_add(bytes as u64, Relaxed);
        bytes
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TrackedSocket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(task, buffer))?;
        self.count(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TrackedSocket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(task, bytes);
        written.map_ok(|bytes| self.count(bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(task, parts);
        written.map_ok(|bytes| self.count(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(task)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::pin::pin;

    use kvorum_core::Error;
    use tokio::io::{AsyncWriteExt as _, sink};
    use tokio::time::timeout;

    use super::*;
    use crate::state::memory::pool::{MemoryClient, MemoryPool};

    const MIB: usize = 1 << 20;
    const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
    const STALL_PERIOD: Duration = Duration::from_secs(5);
    const LONG: Duration = Duration::from_secs(600);

    /// A connection with an account in a pool of 8 MiB.
    struct Connection {
        pool: Arc<MemoryPool>,
        user: Arc<MemoryClient>,
        memory: Arc<MemoryClient>,
        progress: Arc<ConnectionProgress>,
    }

    impl Connection {
        fn new() -> Self {
            let pool = MemoryPool::new(8 * MIB, 0, WAIT_TIMEOUT, drop);
            Self::of(&pool, pool.client())
        }

        fn of(pool: &Arc<MemoryPool>, user: Arc<MemoryClient>) -> Self {
            let progress = ConnectionProgress::new();
            Self {
                pool: Arc::clone(pool),
                memory: user.on_connection(&progress),
                user,
                progress,
            }
        }

        fn of_other_user(&self) -> Self {
            Self::of(&self.pool, self.pool.client())
        }

        /// Waits for most of the pool.
        async fn list(&self) -> Result<(), Error> {
            let reserved = Arc::clone(&self.memory).reserve_exact(6 * MIB).await;
            reserved.map(drop)
        }

        /// Holds most of the pool for a response of which the client reads this much in each second, for `LONG`.
        async fn send(&self, bytes_per_second: usize) -> Result<(), Stalled> {
            let serving = async {
                let _held = Arc::clone(&self.memory).reserve_exact(6 * MIB).await;
                let transfer = self.memory.begin_transfer();
                let mut socket = self.progress.track(sink());
                for _ in 0..LONG.as_secs() {
                    sleep(Duration::from_secs(1)).await;
                    let written = socket.write_all(&vec![0; bytes_per_second]).await;
                    written.expect("a sink");
                    if bytes_per_second > 0 {
                        transfer.advance();
                    }
                }
            };
            self.progress.supervise(pin!(serving), || false).await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_connection_stays_while_none_waits() {
        assert_eq!(Connection::new().send(0).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_connection_gives_way_to_another_of_any_user() {
        let stalled = Connection::new();
        let sibling = Connection::of(&stalled.pool, Arc::clone(&stalled.user));

        for waiting in [sibling, stalled.of_other_user()] {
            let started = Instant::now();
            let outcomes = tokio::join!(biased; stalled.send(10_000), waiting.list());
            assert_eq!(outcomes, (Err(Stalled), Ok(())));
            assert_eq!(started.elapsed(), STALL_PERIOD);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_connection_stays_and_another_waits_for_it() {
        let slow = Connection::new();
        let waiting = slow.of_other_user();
        let outcomes = tokio::join!(biased; slow.send(17_000), waiting.list());
        assert_eq!(outcomes, (Ok(()), Ok(())));
    }

    #[tokio::test(start_paused = true)]
    async fn call_waits_for_its_own_connection_as_long_as_that_moves() {
        let own = Connection::new();
        let outcomes = tokio::join!(biased; own.send(100), own.list());
        assert_eq!(outcomes, (Ok(()), Ok(())));

        // The client may be waiting for the second call before it reads the first.
        let outcomes = tokio::join!(biased; own.send(0), own.list());
        assert_eq!(outcomes, (Ok(()), Err(Error::MemoryLimit)));
    }

    #[tokio::test(start_paused = true)]
    async fn connection_that_waits_for_the_member_is_not_stalled() {
        let writing = Connection::new();
        let waiting = writing.of_other_user();
        let _unread_watch = writing.progress.begin_stream_transfer();
        let serving = pin!(async {
            let _held = Arc::clone(&writing.memory).reserve_exact(6 * MIB).await;
            sleep(LONG).await;
        });

        let supervised = writing.progress.supervise(serving, || true);
        assert_eq!(tokio::join!(biased; supervised, waiting.list()).0, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_watcher_gives_way_to_a_request_that_its_buffers_leave_no_room() {
        let stalled = Connection::new();
        let other = stalled.of_other_user();
        let watch = async |buffer_bytes| {
            let mut events = stalled.memory.stream_buffers().charge();
            events.resize(buffer_bytes);
            let _unsent = stalled.progress.begin_stream_transfer();
            let serving = pin!(sleep(LONG));
            let supervised = stalled.progress.supervise(serving, || false).await;

            drop(events);
            stalled.pool.refresh(0, 0);
            supervised
        };

        let outcomes = tokio::join!(biased; watch(MIB), other.list());
        assert_eq!(outcomes, (Ok(()), Ok(())));
        let outcomes = tokio::join!(biased; watch(2 * MIB), other.list());
        assert_eq!(outcomes, (Err(Stalled), Ok(())));
        let outcomes = tokio::join!(biased; watch(2 * MIB), stalled.list());
        assert_eq!(outcomes, (Ok(()), Err(Error::MemoryLimit)));
    }

    #[tokio::test(start_paused = true)]
    async fn buffers_give_way_only_to_other_connections() {
        let stalled = Connection::new();
        let other = stalled.of_other_user();
        let _transfer = stalled.memory.begin_transfer();

        for (waiting, holds_buffers, is_ended) in [
            (&stalled, true, false),
            (&other, false, false),
            (&other, true, true),
        ] {
            let serving = pin!(async {
                sleep(2 * STALL_PERIOD).await;
                waiting.memory.record_buffer_wait();
                pending::<()>().await;
            });
            let supervised = stalled.progress.supervise(serving, || holds_buffers);
            assert_eq!(timeout(LONG, supervised).await.is_ok(), is_ended);
        }
    }
}
