//! A few permits for which connections compete, such as those for snapshot downloads.
//!
//! They follow the rule for memory: a request waits for its turn, and a holder that stalls meanwhile gives way.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::ledger::ConnectionId;
use super::progress::{ConnectionProgress, Waiters};

/// Time after which a request stops waiting for messages of its own connection that do not move. The client may be waiting
/// for this request first.
const OWN_WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// The request has waited for earlier ones of its own connection, whose client does not finish them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "earlier requests of this connection are unfinished: read their responses first, or use another connection"
)]
pub struct BlockedByOwnRequests;

/// Permits that are given out in order of arrival.
#[derive(Debug)]
pub struct Permits {
    count: usize,
    free: Arc<Semaphore>,
    waiters: Arc<Waiters>,
}

/// One of [`Permits`]. Released on drop.
#[derive(Debug)]
pub struct Permit {
    _permit: OwnedSemaphorePermit,
    holder: Option<Arc<ConnectionProgress>>,
    waiters: Arc<Waiters>,
}

/// Lists a connection as waiting, until dropped.
struct Waiting<'a>(&'a Waiters, ConnectionId);

impl Permits {
    /// Creates `count` permits.
    #[must_use]
    pub fn new(count: usize) -> Self {
        Self {
            count,
            free: Arc::new(Semaphore::new(count)),
            waiters: Arc::default(),
        }
    }

    /// Waits for a permit, which the request's `connection` then holds.
    ///
    /// # Errors
    /// Returns an error if that connection holds all of them itself, and none of its messages moves.
    pub async fn acquire(
        &self,
        connection: Option<Arc<ConnectionProgress>>,
    ) -> Result<Permit, BlockedByOwnRequests> {
        let id = (connection.as_ref()).map_or(ConnectionId::default(), |own| own.id);
        self.waiters.add(id);
        let _waiting = Waiting(&self.waiters, id);

        let mut acquiring = pin!(Arc::clone(&self.free).acquire_owned());
        let permit = loop {
            let parts_before = self.blocking_parts(connection.as_deref());
            if let Ok(permit) = timeout(OWN_WAIT_TIMEOUT, &mut acquiring).await {
                break permit.expect("the semaphore is never closed");
            }
            if parts_before.is_some() && self.blocking_parts(connection.as_deref()) == parts_before
            {
                return Err(BlockedByOwnRequests);
            }
        };

        if let Some(holder) = &connection {
            holder.permits.lock().push(Arc::clone(&self.waiters));
        }
        Ok(Permit {
            _permit: permit,
            holder: connection,
            waiters: Arc::clone(&self.waiters),
        })
    }

    /// Returns the parts that a connection has transferred, if it holds all permits while the member waits for its client.
    fn blocking_parts(&self, connection: Option<&ConnectionProgress>) -> Option<u64> {
        let own = connection.filter(|own| own.has_transfers())?;
        let held = own.permits.lock();
        let of_these = held.iter().filter(|held| Arc::ptr_eq(held, &self.waiters));
        (of_these.count() == self.count).then(|| own.parts.load(Relaxed))
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.remove(self.1);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Some(holder) = &self.holder else {
            return;
        };

        let mut held = holder.permits.lock();
        let position = (held.iter()).position(|held| Arc::ptr_eq(held, &self.waiters));
        held.swap_remove(position.expect("it was added with this permit"));
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::state::memory::pool::MemoryPool;
    use crate::state::memory::progress::Stalled;

    const LONG: Duration = Duration::from_secs(600);

    /// Holds a permit for `LONG`, and meanwhile waits for the client if it `is_stalled`.
    async fn hold(
        permits: &Permits,
        connection: &Arc<ConnectionProgress>,
        is_stalled: bool,
    ) -> Result<(), Stalled> {
        let pool = MemoryPool::new(1 << 20, 0, Duration::ZERO, drop);
        let memory = pool.client().on_connection(connection);
        let serving = pin!(async {
            let _permit = permits.acquire(Some(Arc::clone(connection))).await;
            let _transfer = is_stalled.then(|| memory.begin_transfer());
            sleep(LONG).await;
        });
        connection.supervise(serving, || false).await
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_holder_gives_way_only_to_another_connection() {
        let (permits, holder) = (Permits::new(1), ConnectionProgress::new());
        assert_eq!(hold(&permits, &holder, true).await, Ok(()));

        let started = Instant::now();
        let other = permits.acquire(Some(ConnectionProgress::new()));
        let (held, acquired) = tokio::join!(biased; hold(&permits, &holder, true), other);
        assert_eq!((held, acquired.map(drop)), (Err(Stalled), Ok(())));
        assert_eq!(started.elapsed(), Duration::from_secs(5));
        assert!(holder.permits.lock().is_empty());

        // The client may be waiting for the second request before it reads the first.
        let own = permits.acquire(Some(Arc::clone(&holder)));
        let (held, acquired) = tokio::join!(biased; hold(&permits, &holder, true), own);
        assert_eq!(
            (held, acquired.map(drop)),
            (Ok(()), Err(BlockedByOwnRequests))
        );
    }

    #[tokio::test(start_paused = true)]
    async fn requests_wait_for_as_long_as_the_member_works() {
        let (permits, holder) = (Permits::new(1), ConnectionProgress::new());

        for waiting in [Arc::clone(&holder), ConnectionProgress::new()] {
            let acquiring = permits.acquire(Some(waiting));
            let (held, acquired) = tokio::join!(biased; hold(&permits, &holder, false), acquiring);
            assert_eq!((held, acquired.map(drop)), (Ok(()), Ok(())));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn canceled_wait_ends_no_connection() {
        let (permits, holder) = (Permits::new(1), ConnectionProgress::new());
        let impatient = async {
            let acquiring = permits.acquire(Some(ConnectionProgress::new()));
            let waited = timeout(Duration::from_secs(1), acquiring).await;
            assert!(waited.is_err());
            pending().await
        };

        let held = tokio::select! {
            biased;
            held = hold(&permits, &holder, true) => held,
            never = impatient => never,
        };
        assert_eq!(held, Ok(()));
    }
}
