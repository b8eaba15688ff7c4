//! Limit on the connections of clients that have not proven who they are.
//!
//! Rejecting new connections at a limit would let anyone lock everyone out. All listeners therefore make room instead:
//! they close the oldest unauthenticated connection of the address that has the most.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// A connection is safe from eviction for this long, multiplied by the limit. A burst of real clients thus waits for its
/// turn, while a flood still leaves the listener's backlog at a thousand connections per second.
const GRACE_PER_CONNECTION: Duration = Duration::from_millis(1);

/// Selects the connection to close among unauthenticated ones, given with their source, oldest first.
pub fn select_victim<T>(connections: impl Iterator<Item = (IpAddr, T)> + Clone) -> Option<T> {
    let mut counts = BTreeMap::<IpAddr, usize>::new();
    for (source, _) in connections.clone() {
        *counts.entry(source).or_default() += 1;
    }

    let victim = connections.min_by_key(|(source, _)| Reverse(counts.get(source)));
    victim.map(|(_, connection)| connection)
}

#[derive(Debug)]
struct Entry {
    source: IpAddr,
    since: Instant,
    evicted: Arc<Notify>,
    _permit: OwnedSemaphorePermit,
}

/// Connections in the order of their arrival.
#[derive(Debug, Default)]
struct Entries {
    latest: u64,
    by_number: BTreeMap<u64, Entry>,
}

/// Unauthenticated connections of a group of listeners.
#[derive(Debug)]
pub struct UnauthenticatedConnections {
    permits: Arc<Semaphore>,
    grace: Duration,
    entries: Arc<Mutex<Entries>>,
}

impl UnauthenticatedConnections {
    /// Creates a limit of `max` connections.
    #[must_use]
    pub fn new(max: u16) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(max.into())),
            grace: GRACE_PER_CONNECTION * max.into(),
            entries: Arc::default(),
        }
    }

    /// Admits a connection, with a permit of `total`, the limit that includes authenticated connections. While either
    /// limit is reached, evicts others. Returns `None` if `total` is closed.
    pub async fn admit(
        &self,
        from: IpAddr,
        total: Arc<Semaphore>,
    ) -> Option<(ConnectionSlot, OwnedSemaphorePermit)> {
        let acquire = async {
            let own = Arc::clone(&self.permits).acquire_owned().await.ok()?;
            Some((own, total.acquire_owned().await.ok()?))
        };
        let evict = async {
            loop {
                tokio::time::sleep_until(self.evict()).await;
            }
        };
        // The scheduler's budget must not make a free permit look taken.
        let (own, total) = tokio::select! {
            biased;
            permits = tokio::task::unconstrained(acquire) => permits?,
            never = evict => never,
        };

        let evicted = Arc::new(Notify::new());
        let entry = Entry {
            source: address_prefix(from),
            since: Instant::now(),
            evicted: Arc::clone(&evicted),
            _permit: own,
        };
        let mut entries = self.entries.lock();
        entries.latest += 1;
        let number = entries.latest;
        entries.by_number.insert(number, entry);

        let slot = Slot {
            number,
            evicted,
            entries: Arc::clone(&self.entries),
        };
        Some((ConnectionSlot(Arc::new(slot)), total))
    }

    /// Evicts a connection if its grace period is over. Returns when to try again.
    fn evict(&self) -> Instant {
        let now = Instant::now();
        let entries = self.entries.lock();
        let connections = entries.by_number.values();

        // A victim stays listed until it has closed, so a repeated call selects no second one.
        match select_victim(connections.map(|entry| (entry.source, entry))) {
            Some(victim) if victim.since + self.grace > now => return victim.since + self.grace,
            Some(victim) => victim.evicted.notify_one(),
            None => {}
        }
        now + self.grace
    }
}

/// A connection's place among the unauthenticated ones, released when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct ConnectionSlot(Arc<Slot>);

#[derive(Debug)]
struct Slot {
    number: u64,
    evicted: Arc<Notify>,
    entries: Arc<Mutex<Entries>>,
}

impl ConnectionSlot {
    /// Exempts the connection from the limit and from eviction.
    pub fn authenticate(&self) {
        self.0.release();
    }

    /// Completes when the connection must close.
    pub async fn evicted(&self) {
        self.0.evicted.notified().await;
    }
}

impl Slot {
    fn release(&self) {
        self.entries.lock().by_number.remove(&self.number);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.release();
    }
}

/// Returns the prefix that identifies a client: the full IPv4 address, or the /64 of an IPv6 address, because clients
/// choose the remaining bits themselves.
#[must_use]
pub fn address_prefix(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) if !address.is_loopback() => {
            let network = address.to_bits() & !u128::from(u64::MAX);
            Ipv6Addr::from_bits(network).into()
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn address(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    #[test]
    fn victim_is_the_oldest_of_the_busiest_address() {
        let victim = |sources: &[u8]| select_victim(sources.iter().copied().map(address).zip(0..));
        assert_eq!(victim(&[]), None);
        assert_eq!(victim(&[1, 2, 3]), Some(0));
        assert_eq!(victim(&[1, 2, 3, 3, 2, 3]), Some(2));
    }

    #[tokio::test]
    async fn evicts_only_unauthenticated_connections_after_their_grace_period() {
        let connections = UnauthenticatedConnections::new(50);
        let total = Arc::new(Semaphore::new(2));
        let admit = async || {
            let admitted = connections.admit(address(1), Arc::clone(&total)).await;
            admitted.expect("open")
        };
        let signed_in = admit().await;
        signed_in.0.authenticate();
        let start = Instant::now();
        let idle = admit().await;

        let close_idle = async move {
            idle.0.evicted().await;
            drop(idle);
        };
        let (_admitted, ()) = tokio::join!(admit(), close_idle);
        assert!(start.elapsed() >= connections.grace);
        assert!(signed_in.0.evicted().now_or_never().is_none());
    }
}
