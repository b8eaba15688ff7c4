//! Network between the members: a TCP proxy in front of each member's peer port, with a separate link for every pair
//! and direction.
//!
//! Members advertise the address of their proxy. The proxy finds the connecting process in the kernel's tables, so it
//! can identify the link whichever side has opened the connection, without support by the servers. A blocked link
//! reads no bytes: sent data waits in the kernel, as with an unplugged cable, and arrives when the link is restored.

use std::{
    collections::HashMap,
    net::{Ipv4Addr, SocketAddr, TcpListener as StdListener},
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep, sleep_until},
};

use super::peer_lookup;
use crate::support::seed::Seed;

/// A member's number in its cluster.
pub(crate) type MemberIndex = usize;

/// Faults of a link in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LinkFaults {
    /// Added latency.
    pub(crate) delay: Duration,
    /// Maximum additional random latency. The order of the bytes is kept.
    pub(crate) jitter: Duration,
    /// True if the link transfers nothing.
    pub(crate) hole: bool,
    /// Maximum bytes per second; 0 for no limit.
    pub(crate) bytes_per_second: u32,
}

#[derive(Clone, Debug, Default)]
struct Links {
    ways: HashMap<(MemberIndex, MemberIndex), LinkFaults>,
    /// Counts up to break every connection between two members.
    resets: HashMap<(MemberIndex, MemberIndex), u64>,
}

impl Links {
    fn way(&self, way: (MemberIndex, MemberIndex)) -> LinkFaults {
        self.ways.get(&way).copied().unwrap_or_default()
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

/// The proxies of one cluster; they end with this value.
#[derive(Debug)]
pub(crate) struct ProxyNetwork {
    shared: Arc<Shared>,
    runtime: tokio::runtime::Handle,
    _running: oneshot::Sender<()>,
}

impl ProxyNetwork {
    /// A network without members.
    pub(crate) fn new() -> Self {
        let (runtime_out, runtime_in) = std::sync::mpsc::channel();
        let (running, ended) = oneshot::channel::<()>();

        // A thread of its own: the load must not delay what passes here.
        thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("a runtime can be made");
            let _ = runtime_out.send(runtime.handle().clone());
            // An error is the end of the sender, which is what is waited for.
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

    /// Listens for the peers of the member at `place`, whose own peer port is `behind`; returns the port to advertise.
    pub(crate) fn front(&self, place: MemberIndex, behind: u16) -> u16 {
        let listener = StdListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback has ports");
        listener.set_nonblocking(true).expect("a socket's setting");
        let port = listener.local_addr().expect("bound").port();
        let shared = Arc::clone(&self.shared);
        self.runtime.spawn(accept(listener, place, behind, shared));
        port
    }

    /// Says which process is the member at `place` now, or traces it.
    pub(crate) fn set_pid(&self, place: MemberIndex, pid: u32) {
        let mut pids = self.shared.pids.lock();
        let pids = pids.as_mut().unwrap_or_else(|error| error.get_mut());
        pids.insert(place, pid);
    }

    /// Sets one direction of one pair.
    pub(crate) fn set(&self, from: MemberIndex, to: MemberIndex, link: LinkFaults) {
        self.shared.links.send_modify(|links| {
            links.ways.insert((from, to), link);
        });
    }

    /// Blocks the link from `from` to `to`, but not the other direction.
    pub(crate) fn cut_one_way(&self, from: MemberIndex, to: MemberIndex) {
        let hole = LinkFaults {
            hole: true,
            ..LinkFaults::default()
        };
        self.set(from, to, hole);
    }

    /// Blocks the links between two members in both directions.
    pub(crate) fn cut(&self, one: MemberIndex, other: MemberIndex) {
        self.cut_one_way(one, other);
        self.cut_one_way(other, one);
    }

    /// Blocks all links between `place` and `others`.
    pub(crate) fn isolate(
        &self,
        place: MemberIndex,
        others: impl IntoIterator<Item = MemberIndex>,
    ) {
        for other in others.into_iter().filter(|other| *other != place) {
            self.cut(place, other);
        }
    }

    /// Breaks the connections between the two; new ones are let through.
    pub(crate) fn reset(&self, one: MemberIndex, other: MemberIndex) {
        self.shared.links.send_modify(|links| {
            *links
                .resets
                .entry((one.min(other), one.max(other)))
                .or_default() += 1;
        });
    }

    /// All links are as new.
    pub(crate) fn heal(&self) {
        self.shared.links.send_modify(|links| links.ways.clear());
    }
}

async fn accept(listener: StdListener, to: MemberIndex, behind: u16, shared: Arc<Shared>) {
    let listener = TcpListener::from_std(listener).expect("this is inside a runtime");
    let front = listener.local_addr().expect("bound").port();
    while let Ok((dialled, address)) = listener.accept().await {
        let shared = Arc::clone(&shared);
        tokio::spawn(async move {
            let Some(from) = dialler(&shared, address, front) else {
                return; // Its process is gone already.
            };
            let Ok(onward) = TcpStream::connect((Ipv4Addr::LOCALHOST, behind)).await else {
                return; // The dialler sees its connection end, as it does with a member that is down.
            };
            pass(dialled, onward, (from, to), &shared).await;
        });
    }
}

/// Which member dialled.
fn dialler(shared: &Shared, address: SocketAddr, front: u16) -> Option<MemberIndex> {
    let pids = shared.pids.lock().unwrap_or_else(PoisonError::into_inner);
    let known: Vec<u32> = pids.values().copied().collect();
    let holder = peer_lookup::holder(&known, address.port(), front)?;
    let place = pids.iter().find(|(_, pid)| **pid == holder)?;
    Some(*place.0)
}

/// Passes bytes in both directions until the connection ends or is to be broken.
async fn pass(
    dialled: TcpStream,
    onward: TcpStream,
    way: (MemberIndex, MemberIndex),
    shared: &Shared,
) {
    for stream in [&dialled, &onward] {
        let _ = stream.set_nodelay(true);
        // Dropped, they are reset.
        let _ = stream.set_zero_linger();
    }

    let mut links = shared.links.subscribe();
    let resets = links.borrow().resets(way);
    let (dialled_in, dialled_out) = dialled.into_split();
    let (onward_in, onward_out) = onward.into_split();
    let there = half(dialled_in, onward_out, way, shared.links.subscribe());
    let back = half(
        onward_in,
        dialled_out,
        (way.1, way.0),
        shared.links.subscribe(),
    );

    let broken = links.wait_for(|links| links.resets(way) != resets);
    tokio::select! {
        _ = async { tokio::join!(there, back) } => {}
        _ = broken => {}
    }
}

/// One direction of one connection.
async fn half(
    mut read: OwnedReadHalf,
    mut write: OwnedWriteHalf,
    way: (MemberIndex, MemberIndex),
    mut links: watch::Receiver<Links>,
) {
    // Up to 4 MiB in flight, the default limit of a TCP send buffer on Linux.
    let (queue, mut due) = mpsc::channel::<(Instant, Vec<u8>)>(256);
    let mut reading_links = links.clone();
    let reading = async move {
        let mut jitter = Seed::new(way.0 as u64 * 64 + way.1 as u64);
        let mut buffer = vec![0; 16 * 1024];
        while open(&mut reading_links, way).await.is_ok() {
            let Ok(len @ 1..) = read.read(&mut buffer).await else {
                break;
            };

            let link = reading_links.borrow_and_update().way(way);
            // A slow link.
            if link.bytes_per_second > 0 {
                let seconds = len as f64 / f64::from(link.bytes_per_second);
                sleep(Duration::from_secs_f64(seconds)).await;
            }

            let late = link.delay + scaled(link.jitter, &mut jitter);
            let piece = (Instant::now() + late, buffer[..len].to_vec());
            if queue.send(piece).await.is_err() {
                break;
            }
        }
    };

    let writing = async move {
        while let Some((at, bytes)) = due.recv().await {
            sleep_until(at).await;
            if open(&mut links, way).await.is_err() || write.write_all(&bytes).await.is_err() {
                break;
            }
        }
        let _ = write.shutdown().await;
    };
    tokio::join!(reading, writing);
}

/// Waits until the way is no hole, and tells how it is.
async fn open(
    links: &mut watch::Receiver<Links>,
    way: (MemberIndex, MemberIndex),
) -> Result<LinkFaults, watch::error::RecvError> {
    let links = links.wait_for(|links| !links.way(way).hole).await?;
    Ok(links.way(way))
}

/// Between nothing and all of it.
fn scaled(most: Duration, random: &mut Seed) -> Duration {
    let micros = u64::try_from(most.as_micros()).unwrap_or(u64::MAX - 1);
    Duration::from_micros(random.below(micros + 1))
}

#[cfg(test)]
mod tests {
    use kvorum_tests::until::PATIENCE;

    use super::*;

    /// A connection through a front that takes this process for member 0, and its end behind the front.
    async fn through(net: &ProxyNetwork) -> (TcpStream, TcpStream) {
        let behind = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .expect("loopback");
        net.set_pid(0, std::process::id());

        let front = net.front(1, behind.local_addr().expect("bound").port());
        let near = TcpStream::connect((Ipv4Addr::LOCALHOST, front))
            .await
            .expect("the front accepts");
        let (far, _) = behind.accept().await.expect("the front dials");
        (near, far)
    }

    /// Time after which missing data counts as blocked.
    const HELD: Duration = Duration::from_millis(300);

    async fn sees(
        from: &mut TcpStream,
        to: &mut TcpStream,
        text: &str,
        patience: Duration,
    ) -> bool {
        from.write_all(text.as_bytes()).await.expect("a live end");
        let mut got = vec![0; text.len()];
        let reading = to.read_exact(&mut got);
        let read = tokio::time::timeout(patience, reading).await;
        read.is_ok_and(|read| read.is_ok()) && got == text.as_bytes()
    }

    #[tokio::test]
    async fn a_hole_holds_one_direction_and_gives_back_what_it_held() {
        let net = ProxyNetwork::new();
        let (mut near, mut far) = through(&net).await;
        assert!(sees(&mut near, &mut far, "there", PATIENCE).await);

        net.cut_one_way(0, 1);
        assert!(!sees(&mut near, &mut far, "held", HELD).await);
        assert!(sees(&mut far, &mut near, "back", PATIENCE).await);

        net.heal();
        let mut held = [0; 4];
        far.read_exact(&mut held).await.expect("it comes now");
        assert_eq!(&held, b"held");
    }

    #[tokio::test]
    async fn a_delay_delays_and_a_reset_breaks() {
        let net = ProxyNetwork::new();
        let (mut near, mut far) = through(&net).await;
        let late = LinkFaults {
            delay: Duration::from_millis(120),
            ..LinkFaults::default()
        };
        net.set(0, 1, late);

        let begun = Instant::now();
        assert!(sees(&mut near, &mut far, "late", PATIENCE).await);
        assert!(begun.elapsed() >= late.delay);

        net.reset(1, 0);
        assert!(near.read_u8().await.is_err());
        assert!(far.read_u8().await.is_err());
    }

    #[tokio::test]
    async fn a_drip_takes_its_time() {
        let net = ProxyNetwork::new();
        let (mut near, mut far) = through(&net).await;
        let drip = LinkFaults {
            bytes_per_second: 40,
            ..LinkFaults::default()
        };
        net.set(0, 1, drip);

        let begun = Instant::now();
        near.write_all(b"eight by").await.expect("a live end");
        let mut got = [0; 8];
        far.read_exact(&mut got).await.expect("all of it");
        assert!(begun.elapsed() >= Duration::from_millis(120));
    }
}
