//! Network between the members: a TCP proxy in front of each member's peer port, with a separate link for every pair
//! and direction.
//!
//! Members advertise the address of their proxy. The proxy finds the connecting process in the kernel's tables, so it
//! can identify the link whichever side has opened the connection, without support by the servers. A blocked link
//! reads no bytes: sent data waits in the kernel, as with an unplugged cable, and arrives when the link is restored.

mod peer_lookup;

use std::{
    collections::HashMap,
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener as StdListener},
    os::fd::AsFd,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

use kvorum_test_support::Rng;
use socket2::SockRef;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpSocket, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::{mpsc, oneshot, watch},
    task::spawn_blocking,
    time::{Instant, sleep, sleep_until},
};

/// A member's index in its cluster.
pub type MemberIndex = usize;

/// Faults of a link in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkFaults {
    /// Added latency.
    pub delay: Duration,
    /// Maximum additional random latency. The order of the bytes is kept.
    pub jitter: Duration,
    /// True if the link transfers nothing.
    pub blocked: bool,
    /// Maximum bytes per second; 0 for no limit.
    pub bytes_per_second: u32,
}

#[derive(Clone, Debug, Default)]
struct Links {
    faults: HashMap<(MemberIndex, MemberIndex), LinkFaults>,
    /// Incremented to reset all connections between two members.
    resets: HashMap<(MemberIndex, MemberIndex), u64>,
}

impl Links {
    fn direction(&self, direction: (MemberIndex, MemberIndex)) -> LinkFaults {
        self.faults.get(&direction).copied().unwrap_or_default()
    }

    fn resets(&self, (from, to): (MemberIndex, MemberIndex)) -> u64 {
        let pair = (from.min(to), from.max(to));
        self.resets.get(&pair).copied().unwrap_or(0)
    }
}

#[derive(Debug)]
struct Shared {
    links: watch::Sender<Links>,
    /// The process of each member.
    pids: Mutex<HashMap<MemberIndex, u32>>,
}

impl Shared {
    fn pids(&self) -> MutexGuard<'_, HashMap<MemberIndex, u32>> {
        self.pids.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The proxies of one cluster. They stop when this is dropped.
#[derive(Debug)]
pub struct ProxyNetwork {
    shared: Arc<Shared>,
    runtime: tokio::runtime::Handle,
    _running: oneshot::Sender<()>,
}

impl Default for ProxyNetwork {
    /// Returns a network without members.
    fn default() -> Self {
        let (runtime_out, runtime_in) = std::sync::mpsc::channel();
        let (running, ended) = oneshot::channel::<()>();

        // Use a separate thread, so that the test's load does not delay peer traffic.
        thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("the runtime starts");
            let _ = runtime_out.send(runtime.handle().clone());
            // Run until the sender is dropped.
            let _ = runtime.block_on(ended);
        });

        let links = watch::Sender::new(Links::default());
        Self {
            shared: Arc::new(Shared {
                links,
                pids: Mutex::default(),
            }),
            runtime: runtime_in.recv().expect("the thread sends its handle"),
            _running: running,
        }
    }
}

impl ProxyNetwork {
    /// Starts a proxy in front of the member's peer port `backend`, and returns the port to advertise.
    pub fn front(&self, index: MemberIndex, backend: u16) -> u16 {
        self.listen(None, index, backend)
    }

    /// Like [`front`](Self::front), for connections that all belong to `from`, such as those of a client.
    pub fn front_for(&self, from: MemberIndex, index: MemberIndex, backend: u16) -> u16 {
        self.listen(Some(from), index, backend)
    }

    fn listen(&self, from: Option<MemberIndex>, to: MemberIndex, backend: u16) -> u16 {
        let listener = StdListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        listener.set_nonblocking(true).expect("a valid socket");
        use_small_segments(&listener).expect("a TCP socket");
        let port = listener.local_addr().expect("bound").port();
        let shared = Arc::clone(&self.shared);
        self.runtime
            .spawn(accept(listener, (from, to), backend, shared));
        port
    }

    /// Registers the member's current process, or the tracer that wraps it.
    pub fn set_pid(&self, index: MemberIndex, pid: u32) {
        self.shared.pids().insert(index, pid);
    }

    /// Sets the faults of the link from `from` to `to`.
    pub fn set(&self, from: MemberIndex, to: MemberIndex, link: LinkFaults) {
        self.shared.links.send_modify(|links| {
            links.faults.insert((from, to), link);
        });
    }

    /// Blocks the link from `from` to `to`, but not the other direction.
    pub fn cut_one_way(&self, from: MemberIndex, to: MemberIndex) {
        let blocked = LinkFaults {
            blocked: true,
            ..LinkFaults::default()
        };
        self.set(from, to, blocked);
    }

    /// Blocks the links between two members in both directions.
    pub fn cut(&self, one: MemberIndex, other: MemberIndex) {
        self.cut_one_way(one, other);
        self.cut_one_way(other, one);
    }

    /// Blocks all links between `index` and `others`.
    pub fn isolate(&self, index: MemberIndex, others: impl IntoIterator<Item = MemberIndex>) {
        for other in others.into_iter().filter(|other| *other != index) {
            self.cut(index, other);
        }
    }

    /// Resets the existing connections between two members. New ones are allowed.
    pub fn reset(&self, one: MemberIndex, other: MemberIndex) {
        self.shared.links.send_modify(|links| {
            *links
                .resets
                .entry((one.min(other), one.max(other)))
                .or_default() += 1;
        });
    }

    /// Removes all faults.
    pub fn heal(&self) {
        self.shared.links.send_modify(|links| links.faults.clear());
    }
}

/// Connects with the segment size of Ethernet, for a client that stops reading for a while.
///
/// A segment on loopback has up to 64 KiB. If the reader reopens its window by less than that, the kernel sends nothing until
/// its next window probe, which is up to two minutes away after a long stall.
pub async fn connect_with_small_segments(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    use_small_segments(&socket)?;
    socket.connect(address).await
}

fn use_small_segments(socket: &impl AsFd) -> io::Result<()> {
    SockRef::from(socket).set_tcp_mss(1460)
}

async fn accept(
    listener: StdListener,
    (from, to): (Option<MemberIndex>, MemberIndex),
    backend: u16,
    shared: Arc<Shared>,
) {
    let listener = TcpListener::from_std(listener).expect("called inside a runtime");
    let front = listener.local_addr().expect("bound").port();
    while let Ok((inbound, address)) = listener.accept().await {
        let shared = Arc::clone(&shared);
        tokio::spawn(async move {
            let from = match from {
                None => source_member(&shared, address, front).await,
                known => known,
            };
            let Some(from) = from else {
                return; // The process has already exited.
            };
            let Ok(outbound) =
                connect_with_small_segments((Ipv4Addr::LOCALHOST, backend).into()).await
            else {
                return; // The peer sees the connection close, as if the member were down.
            };
            forward(inbound, outbound, (from, to), &shared).await;
        });
    }
}

/// Identifies the member that opened a connection.
async fn source_member(shared: &Shared, address: SocketAddr, front: u16) -> Option<MemberIndex> {
    let pids = shared.pids().clone();
    let known: Vec<u32> = pids.values().copied().collect();

    // The lookup reads all descriptors of the members. On the proxy's thread, a reconnecting member would therefore
    // delay all other links.
    let lookup = spawn_blocking(move || peer_lookup::holder(&known, address.port(), front));
    let holder = lookup.await.expect("the lookup does not panic")?;

    let index = pids.iter().find(|(_, pid)| **pid == holder)?;
    Some(*index.0)
}

/// Forwards both directions until the connection closes or is reset.
async fn forward(
    inbound: TcpStream,
    outbound: TcpStream,
    direction: (MemberIndex, MemberIndex),
    shared: &Shared,
) {
    for stream in [&inbound, &outbound] {
        let _ = stream.set_nodelay(true);
        // With zero linger, dropping the socket sends a TCP reset.
        let _ = stream.set_zero_linger();
    }

    let mut links = shared.links.subscribe();
    let resets = links.borrow().resets(direction);
    let (inbound_read, inbound_write) = inbound.into_split();
    let (outbound_read, outbound_write) = outbound.into_split();
    let upstream = forward_one_way(
        inbound_read,
        outbound_write,
        direction,
        shared.links.subscribe(),
    );
    let downstream = forward_one_way(
        outbound_read,
        inbound_write,
        (direction.1, direction.0),
        shared.links.subscribe(),
    );

    let reset = links.wait_for(|links| links.resets(direction) != resets);
    tokio::select! {
        // A link that is reset and then healed must not deliver what it held.
        biased;
        _ = reset => {}
        _ = async { tokio::join!(upstream, downstream) } => {}
    }
}

/// Forwards one direction of a connection and applies the link's faults.
async fn forward_one_way(
    mut read: OwnedReadHalf,
    mut write: OwnedWriteHalf,
    direction: (MemberIndex, MemberIndex),
    mut links: watch::Receiver<Links>,
) {
    // Up to 4 MiB in flight, the default limit of a TCP send buffer on Linux.
    let (queue, mut due) = mpsc::channel::<(Instant, Vec<u8>)>(256);
    let mut reading_links = links.clone();
    let reading = async move {
        let mut jitter = Rng::with_seed(direction.0 as u64 * 64 + direction.1 as u64);
        let mut buffer = vec![0; 16 * 1024];
        while wait_unblocked(&mut reading_links, direction).await.is_ok() {
            let Ok(len @ 1..) = read.read(&mut buffer).await else {
                break;
            };

            let link = reading_links.borrow_and_update().direction(direction);
            // Throttle.
            if link.bytes_per_second > 0 {
                let seconds = len as f64 / f64::from(link.bytes_per_second);
                sleep(Duration::from_secs_f64(seconds)).await;
            }

            let delay = link.delay + random_duration(link.jitter, &mut jitter);
            let chunk = (Instant::now() + delay, buffer[..len].to_vec());
            if queue.send(chunk).await.is_err() {
                break;
            }
        }
    };

    let writing = async move {
        while let Some((at, bytes)) = due.recv().await {
            sleep_until(at).await;
            if wait_unblocked(&mut links, direction).await.is_err()
                || write.write_all(&bytes).await.is_err()
            {
                break;
            }
        }
        let _ = write.shutdown().await;
    };
    tokio::join!(reading, writing);
}

/// Waits until the link is not blocked, and returns its faults.
async fn wait_unblocked(
    links: &mut watch::Receiver<Links>,
    direction: (MemberIndex, MemberIndex),
) -> Result<LinkFaults, watch::error::RecvError> {
    let links = links
        .wait_for(|links| !links.direction(direction).blocked)
        .await?;
    Ok(links.direction(direction))
}

/// Returns a random duration up to `max`.
fn random_duration(max: Duration, random: &mut Rng) -> Duration {
    let micros = u64::try_from(max.as_micros()).unwrap_or(u64::MAX - 1);
    Duration::from_micros(random.u64(..micros + 1))
}

#[cfg(test)]
mod tests {
    use crate::until::WAIT_TIMEOUT;

    use super::*;

    /// Connects as member 0 through the proxy of member 1, and returns both ends.
    async fn connect_through(net: &ProxyNetwork) -> (TcpStream, TcpStream) {
        let backend = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .expect("loopback");
        net.set_pid(0, std::process::id());

        let front = net.front(1, backend.local_addr().expect("bound").port());
        let near = TcpStream::connect((Ipv4Addr::LOCALHOST, front))
            .await
            .expect("the proxy accepts");
        let (far, _) = backend.accept().await.expect("the proxy connects");
        (near, far)
    }

    /// Time after which missing data counts as blocked.
    const BLOCKED_AFTER: Duration = Duration::from_millis(300);

    async fn delivers(
        from: &mut TcpStream,
        to: &mut TcpStream,
        text: &str,
        limit: Duration,
    ) -> bool {
        from.write_all(text.as_bytes())
            .await
            .expect("the connection is open");
        let mut received = vec![0; text.len()];
        let reading = to.read_exact(&mut received);
        let read = tokio::time::timeout(limit, reading).await;
        read.is_ok_and(|read| read.is_ok()) && received == text.as_bytes()
    }

    #[tokio::test]
    async fn cut_blocks_one_direction_until_healed() {
        let net = ProxyNetwork::default();
        let (mut near, mut far) = connect_through(&net).await;
        assert!(delivers(&mut near, &mut far, "there", WAIT_TIMEOUT).await);

        net.cut_one_way(0, 1);
        assert!(!delivers(&mut near, &mut far, "held", BLOCKED_AFTER).await);
        assert!(delivers(&mut far, &mut near, "back", WAIT_TIMEOUT).await);

        net.heal();
        let mut held = [0; 4];
        far.read_exact(&mut held)
            .await
            .expect("the data arrives after healing");
        assert_eq!(&held, b"held");
    }

    #[tokio::test]
    async fn applies_delay_and_reset() {
        let net = ProxyNetwork::default();
        let (mut near, mut far) = connect_through(&net).await;
        let delayed = LinkFaults {
            delay: Duration::from_millis(120),
            ..LinkFaults::default()
        };
        net.set(0, 1, delayed);

        let started = Instant::now();
        assert!(delivers(&mut near, &mut far, "late", WAIT_TIMEOUT).await);
        assert!(started.elapsed() >= delayed.delay);

        net.reset(1, 0);
        assert!(near.read_u8().await.is_err());
        assert!(far.read_u8().await.is_err());
    }

    #[tokio::test]
    async fn limits_bandwidth() {
        let net = ProxyNetwork::default();
        let (mut near, mut far) = connect_through(&net).await;
        let throttled = LinkFaults {
            bytes_per_second: 40,
            ..LinkFaults::default()
        };
        net.set(0, 1, throttled);

        let started = Instant::now();
        near.write_all(b"eight by")
            .await
            .expect("the connection is open");
        let mut received = [0; 8];
        far.read_exact(&mut received)
            .await
            .expect("all bytes arrive");
        assert!(started.elapsed() >= Duration::from_millis(120));
    }
}
