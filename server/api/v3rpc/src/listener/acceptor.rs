//! Accepts connections and distributes them round-robin to the I/O threads.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use kvorum_net::stream_socket::{Acceptor, limit_unsent_bytes};
use kvorum_net::{ConnectionSlot, UnauthenticatedConnections, address_prefix};
use rustix::net::sockopt::set_socket_linger;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::listener::rejection_log::RejectionLog;
use crate::options::ListenerConfig;
use crate::shutdown::ShutdownSignal;

/// Pause after a failed `accept`, for example when the process has no file descriptors left.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of connections to the metrics listeners. They are counted separately, so that probes still succeed
/// when clients have used up all other connections.
const PROBES_MAX: usize = 64;
/// Memory that an unfinished TLS handshake can hold, in bytes.
pub(crate) const HANDSHAKE_BYTES: usize = 80 * 1024;
/// Range of the limit on unauthenticated connections. It does not grow further, because a flood delays real clients by a
/// millisecond for each.
const UNAUTHENTICATED_MIN: usize = 512;
const UNAUTHENTICATED_MAX: usize = 4096;

/// Accepted connection on its way to an I/O thread.
pub(crate) struct AcceptedConnection {
    pub(crate) socket: TcpStream,
    pub(crate) config: Arc<ListenerConfig>,
    /// Released when the connection ends.
    pub(crate) permit: (OwnedSemaphorePermit, AddressPermit),
    pub(crate) slot: ConnectionSlot,
}

/// Permit for one connection from an address. Its reference count is the number of connections.
type AddressPermit = Arc<()>;

/// Distributes connections to the I/O threads, round-robin.
#[derive(Clone)]
pub(crate) struct ConnectionDispatcher {
    threads: Vec<mpsc::UnboundedSender<AcceptedConnection>>,
    last_thread: usize,
    /// Permits for connections, shared by all client listeners. They keep clients from using up the file descriptors
    /// that the Raft log needs.
    permits: Arc<Semaphore>,
    unauthenticated: Arc<UnauthenticatedConnections>,
    per_address_max: usize,
    addresses: Arc<Mutex<HashMap<IpAddr, AddressPermit>>>,
}

impl ConnectionDispatcher {
    pub(crate) fn new(
        threads: Vec<mpsc::UnboundedSender<AcceptedConnection>>,
        connections_max: usize,
    ) -> Self {
        let permits = connections_max.min(Semaphore::MAX_PERMITS);
        Self {
            threads,
            last_thread: 0,
            permits: Arc::new(Semaphore::new(permits)),
            unauthenticated: limit_unauthenticated(permits.min(UNAUTHENTICATED_MIN)),
            per_address_max: permits - permits / 4,
            addresses: Arc::default(),
        }
    }

    /// Allows as many handshakes as fit into a quarter of the memory pool. Call it before the first connection.
    pub(crate) fn sized_for(self, pool_bytes: usize) -> Self {
        let fitting = (pool_bytes / 4 / HANDSHAKE_BYTES).max(UNAUTHENTICATED_MIN);
        Self {
            unauthenticated: limit_unauthenticated(fitting.min(self.permits.available_permits())),
            ..self
        }
    }

    /// Removes the per-address limit, because users behind a proxy share one address.
    pub(crate) fn without_address_limit(self) -> Self {
        Self {
            per_address_max: usize::MAX,
            ..self
        }
    }

    /// Returns a dispatcher to the same threads, with connection permits of its own for probes. Those never
    /// authenticate, so eviction takes the place of the per-address limit.
    pub(crate) fn for_probes(&self) -> Self {
        Self::new(self.threads.clone(), PROBES_MAX).without_address_limit()
    }

    /// Counts a connection from `address`. Returns `None` if the address has reached its limit.
    fn admit(&self, address: IpAddr) -> Option<AddressPermit> {
        // The map is consistent even after a panic.
        let locked = self.addresses.lock();
        let mut addresses = locked.unwrap_or_else(PoisonError::into_inner);
        if addresses.len() == addresses.capacity() {
            // Evict addresses without connections before the map grows.
            addresses.retain(|_, permit| Arc::strong_count(permit) > 1);
            // Amortize the cleanup: the next one is due when the map has doubled.
            let remaining = addresses.len();
            addresses.reserve(remaining);
        }
        let permit = addresses.entry(address_prefix(address)).or_default();
        (Arc::strong_count(permit) <= self.per_address_max).then(|| Arc::clone(permit))
    }

    /// Passes a new connection to an I/O thread, once there is room. Further ones wait in the listener's backlog.
    async fn hand_over(
        &mut self,
        (socket, from): (TcpStream, SocketAddr),
        config: &Arc<ListenerConfig>,
        log: &RejectionLog,
    ) -> io::Result<()> {
        let Some(address_permit) = self.admit(from.ip()) else {
            // Resets the connection, so that the client fails immediately.
            set_socket_linger(&socket, Some(Duration::ZERO))?;
            log.log(from.ip(), "per-address connection limit reached");
            return Ok(());
        };

        let total = Arc::clone(&self.permits);
        let admitted = self.unauthenticated.admit(from.ip(), total).await;
        let (slot, permit) = admitted.ok_or(io::ErrorKind::ConnectionAborted)?;
        limit_unsent_bytes(&socket);
        self.dispatch(AcceptedConnection {
            socket,
            config: Arc::clone(config),
            permit: (permit, address_permit),
            slot,
        });
        Ok(())
    }

    fn dispatch(&mut self, accepted: AcceptedConnection) {
        self.last_thread = (self.last_thread + 1) % self.threads.len().max(1);
        if let Some(thread) = self.threads.get(self.last_thread) {
            // A send fails only if the thread is stopping, which ends all its connections.
            let _ = thread.send(accepted);
        }
    }
}

fn limit_unauthenticated(connections: usize) -> Arc<UnauthenticatedConnections> {
    let max = u16::try_from(connections.min(UNAUTHENTICATED_MAX)).expect("the maximum is small");
    Arc::new(UnauthenticatedConnections::new(max))
}

/// Accepts connections until the listener stops.
pub(crate) async fn accept(
    listener: std::net::TcpListener,
    config: Arc<ListenerConfig>,
    mut dispatcher: ConnectionDispatcher,
    mut stop: ShutdownSignal,
) -> io::Result<()> {
    let listener = Acceptor::new(listener)?;
    let log = RejectionLog::default();
    loop {
        let accepting = async {
            let accepted = listener.accept().await?;
            dispatcher.hand_over(accepted, &config, &log).await
        };
        let dispatched = tokio::select! {
            dispatched = accepting => dispatched,
            () = stop.wait() => return Ok(()),
        };

        if let Err(error) = dispatched {
            tracing::warn!(%error, listener = ?config.scope, "failed to accept connection");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::options::ListenerScope;

    fn plain_config() -> Arc<ListenerConfig> {
        Arc::new(ListenerConfig {
            tls: None,
            allow_plaintext: true,
            scope: ListenerScope::Client,
            is_loopback: true,
        })
    }

    #[tokio::test]
    async fn kernel_queues_little_for_client_that_does_not_read() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let _client = TcpStream::connect(listener.local_addr().expect("bound")).expect("listening");
        let (thread, mut receiver) = mpsc::unbounded_channel();
        let mut dispatcher = ConnectionDispatcher::new(vec![thread], 6);
        let (config, log) = (plain_config(), RejectionLog::default());
        let handed_over = dispatcher.hand_over(listener.accept().expect("a client"), &config, &log);
        handed_over.await.expect("admitted");

        let mut socket = receiver.try_recv().expect("dispatched").socket;
        socket.set_nonblocking(true).expect("open");
        let written: usize = std::iter::from_fn(|| socket.write(&[0; 4096]).ok()).sum();
        // Most of that is in the client's receive buffer.
        assert!((1..512 * 1024).contains(&written), "{written} bytes");
    }

    #[tokio::test]
    async fn dispatches_round_robin() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("bound");
        let config = plain_config();

        let (threads, mut receivers): (Vec<_>, Vec<_>) =
            (0..2).map(|_| mpsc::unbounded_channel()).unzip();
        let mut dispatcher = ConnectionDispatcher::new(threads, 6);
        for _ in 0..4 {
            let socket = TcpStream::connect(address).expect("listening");
            let log = RejectionLog::default();
            let handed_over = dispatcher.hand_over((socket, address), &config, &log);
            handed_over.await.expect("admitted");
        }

        assert_eq!(dispatcher.permits.available_permits(), 2);
        for receiver in &mut receivers {
            let mut received = 0;
            while receiver.try_recv().is_ok() {
                received += 1;
            }
            assert_eq!(received, 2);
        }

        assert_eq!(
            dispatcher.permits.available_permits(),
            6,
            "closed connections release their permits"
        );
    }

    #[test]
    fn limits_connections_per_address() {
        let dispatcher = ConnectionDispatcher::new(Vec::new(), 8);
        let admit = |last| dispatcher.admit(IpAddr::from([10, 0, 0, last]));
        let mut permits: Vec<_> = (0..6).map(|_| admit(1)).collect();
        assert!(permits.iter().all(Option::is_some));
        assert!(admit(1).is_none());
        assert!(admit(2).is_some());

        permits.pop();
        assert!(admit(1).is_some());
        drop(permits);
        for last in 0..=255 {
            drop(admit(last));
        }

        let known = dispatcher.addresses.lock().expect("no panic").len();
        assert!(
            known < 64,
            "{known} addresses without connections are known"
        );
    }

    #[tokio::test]
    async fn shutdown_reaches_early_and_late_waiters() {
        let (sender, stop) = ShutdownSignal::new();
        let mut early = stop.clone();
        let waiting = tokio::spawn(async move { early.wait().await });
        sender.send_replace(true);
        waiting.await.expect("no panic");
        stop.clone().wait().await;
    }
}
