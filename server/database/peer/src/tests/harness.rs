//! Test members, and a proxy that can cut, freeze and corrupt their connections.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use kvorum_core::replica::PeerChannel;
use kvorum_core::{ClusterId, MemberId};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::peer_message::Body;
use kvorum_proto::kvorumpb::{
    PeerMembersResponse, PeerMessage, RaftMessage, peer_response::Response as ResponseBody,
};

use super::super::{
    IncomingRequest, LocalMember, LogProgress, PeerEvent, PeerIdentity, PeerListener, PeerOptions,
    PeerTls, Peers, SnapshotStaging, Staged,
};

/// Timeout for any expected event.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

thread_local! {
    /// Cluster ID of this thread's test. A finished test's port may be reused immediately while its members still dial
    /// it.
    static CLUSTER: u64 = {
        static NEXT: AtomicU64 = AtomicU64::new(100);
        u64::from(std::process::id()) << 32 | NEXT.fetch_add(1, Ordering::Relaxed)
    };
}

pub(crate) fn message(number: u64, len: usize) -> PeerMessage {
    PeerMessage {
        body: Some(Body::Raft(RaftMessage {
            index: number,
            context: vec![7; len].into(),
            ..RaftMessage::default()
        })),
    }
}

pub(crate) fn number_of(message: &PeerMessage) -> u64 {
    match &message.body {
        Some(Body::Raft(raft)) => raft.index,
        other => panic!("unexpected message: {other:?}"),
    }
}

/// Identity of a test member.
pub(crate) struct TestMemberConfig {
    pub(crate) id: u64,
    pub(crate) cluster: u64,
    pub(crate) run_id: u64,
    pub(crate) tls: Option<PeerTls>,
    pub(crate) staging: SnapshotStaging,
    pub(crate) election_timeout: Duration,
    /// Whether its handshakes have its address. A peer would use that to bypass a faulty proxy or a wrong URL.
    pub(crate) reports_url: bool,
}

impl TestMemberConfig {
    pub(crate) fn new(id: u64) -> Self {
        Self {
            id,
            cluster: CLUSTER.with(|cluster| *cluster),
            run_id: id * 100,
            tls: None,
            staging: LocalMember::request_only(PeerIdentity::default()).staging,
            election_timeout: Duration::from_millis(100),
            reports_url: true,
        }
    }

    /// Makes the member reachable only at the URLs in a member list.
    pub(crate) fn without_reported_url(mut self) -> Self {
        self.reports_url = false;
        self
    }

    pub(crate) fn start(self) -> TestMember {
        let socket = TcpListener::bind("127.0.0.1:0").expect("a free port");
        self.start_at(socket)
    }

    pub(crate) fn start_at(self, socket: TcpListener) -> TestMember {
        let (member, address) = self.open(socket);
        let (sender, receiver) = channel();
        let sender = Mutex::new(sender);
        let events = Arc::new(move |event| {
            // The test may have dropped the receiver.
            let _ = sender.lock().expect("not poisoned").send(event);
        });

        let response = PeerMembersResponse {
            cluster_id: self.cluster,
            member_id: self.id,
            ..PeerMembersResponse::default()
        };
        let requests = Arc::new(move |request: IncomingRequest| {
            request.respond(ResponseBody::Members(response.clone()))
        });
        let identity = PeerIdentity {
            cluster_id: ClusterId(self.cluster),
            member_id: MemberId(self.id),
            run_id: self.run_id,
        };
        member.set_local_member(LocalMember {
            is_awaiting_replacement: false,
            identity,
            events,
            requests,
            staging: self.staging,
            resources: Arc::new(|| None),
            progress: Arc::new(|| LogProgress {
                log_wait: Duration::ZERO,
                is_disk_full: false,
                leader: 0,
                committed: 10,
                applied: 7,
            }),
        });

        TestMember {
            id: self.id,
            peers: member,
            address,
            events: receiver,
            tls: self.tls.is_some(),
        }
    }

    /// Starts a transport that listens but has no identity yet.
    pub(crate) fn open(&self, socket: TcpListener) -> (Peers, SocketAddr) {
        let address = socket.local_addr().expect("bound");
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let url = self.reports_url.then(|| format!("{scheme}://{address}"));
        let options = PeerOptions {
            listeners: vec![PeerListener {
                socket,
                tls: self.tls.is_some(),
            }],
            tls: self.tls.clone(),
            allow_plaintext: self.tls.is_none(),
            advertise_urls: url.into_iter().collect(),
            election_timeout: self.election_timeout,
            feature_level_limit: None,
            ..PeerOptions::default()
        };
        let peers = Peers::start(options).expect("starts");
        (peers, address)
    }
}

/// Member that records its transport events.
pub(crate) struct TestMember {
    pub(crate) id: u64,
    pub(crate) peers: Peers,
    pub(crate) address: SocketAddr,
    events: Receiver<PeerEvent>,
    tls: bool,
}

impl TestMember {
    pub(crate) fn url(&self) -> String {
        let scheme = if self.tls { "https" } else { "http" };
        format!("{scheme}://{}", self.address)
    }

    /// Sets the member list. A member's URLs are separated by commas.
    pub(crate) fn set_members(&self, peers: &[(u64, String)]) {
        self.set_members_and_removed(peers, &[]);
    }

    pub(crate) fn set_members_and_removed(&self, peers: &[(u64, String)], removed: &[u64]) {
        let members: Vec<_> = peers
            .iter()
            .map(|(id, url)| pb::Member {
                id: *id,
                peer_urls: url.split(',').map(str::to_owned).collect(),
                ..pb::Member::default()
            })
            .collect();
        let removed: BTreeSet<_> = removed.iter().map(|id| MemberId(*id)).collect();
        self.peers.set_members(&members, &removed);
    }

    pub(crate) fn send(&self, to: u64, channel: PeerChannel, number: u64, len: usize) {
        self.peers.send(MemberId(to), channel, message(number, len));
    }

    /// Waits for the next event that `select` accepts, skipping all others.
    pub(crate) fn wait<T>(&self, what: &str, mut select: impl FnMut(PeerEvent) -> Option<T>) -> T {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            match self.events.recv_timeout(remaining) {
                Ok(event) => {
                    if let Some(found) = select(event) {
                        return found;
                    }
                }
                Err(error) => panic!("{what}: {error}"),
            }
        }
    }

    pub(crate) fn wait_connected(&self, to: u64) {
        self.wait("a connection", |event| {
            matches!(event, PeerEvent::Connected { peer, .. } if peer.0 == to).then_some(())
        });
    }

    pub(crate) fn wait_unreachable(&self, to: u64) {
        self.wait("a lost connection", |event| {
            matches!(event, PeerEvent::Unreachable(peer) if peer.0 == to).then_some(())
        });
    }

    /// Waits for the next message and returns its number.
    pub(crate) fn wait_number(&self) -> u64 {
        self.wait("a message", |event| match event {
            PeerEvent::Message { message, .. } => Some(number_of(&message)),
            _ => None,
        })
    }

    /// Sends numbered messages until one is delivered, and returns its number.
    pub(crate) fn send_until_received(
        &self,
        to: &Self,
        channel: PeerChannel,
        next: &mut u64,
    ) -> u64 {
        let deadline = Instant::now() + TIMEOUT;
        // Messages from the other stream or from an earlier call may still arrive.
        let first = *next + 1;
        while Instant::now() < deadline {
            *next += 1;
            self.send(to.id, channel, *next, 10);
            match to.events.recv_timeout(Duration::from_millis(20)) {
                Ok(PeerEvent::Message { message, .. })
                    if (first..=*next).contains(&number_of(&message)) =>
                {
                    return number_of(&message);
                }
                Ok(_) | Err(RecvTimeoutError::Timeout) => {}
                Err(error) => panic!("{error}"),
            }
        }

        panic!("no message was delivered");
    }

    /// Drains the pending events.
    pub(crate) fn take_events(&self) -> Vec<PeerEvent> {
        self.events.try_iter().collect()
    }

    /// Returns the sum of a counter.
    pub(crate) fn metric(&self, name: &str) -> f64 {
        let families = self.peers.registry().gather();
        let family = families.iter().find(|family| family.name() == name);
        let metrics = family.into_iter().flat_map(|family| family.get_metric());
        metrics.map(|metric| metric.get_counter().get_value()).sum()
    }

    pub(crate) fn is_connected(&self, to: u64) -> bool {
        self.peers
            .statuses()
            .iter()
            .any(|peer| peer.is_connected && peer.id.0 == to)
    }
}

/// Polls until a condition holds.
pub(crate) fn eventually(what: &str, mut check: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !check() {
        assert!(Instant::now() < deadline, "{what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Returns the result of the staging area of a test.
pub(crate) fn staged<T: 'static>(staged: Staged) -> T {
    *staged.downcast().expect("the test's staging type")
}

/// Faults that the simulated network applies to bytes from the dialing side.
#[derive(Default)]
struct LinkFaults {
    /// Silently blocks traffic in both directions.
    frozen: AtomicBool,
    /// Drops new connections instead of forwarding them.
    down: AtomicBool,
    /// Position of the byte in which one bit is flipped; 0 for none.
    corrupt_at: AtomicU64,
    /// Bytes from the dialing side, by connection.
    passed: Mutex<Vec<Vec<u8>>>,
    open: Mutex<Vec<TcpStream>>,
}

/// A proxy in front of one member.
#[derive(Clone)]
pub(crate) struct FaultyProxy {
    faults: Arc<LinkFaults>,
    address: SocketAddr,
}

impl FaultyProxy {
    pub(crate) fn new(target: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let network = Self {
            faults: Arc::default(),
            address: listener.local_addr().expect("bound"),
        };
        let faults = network.faults.clone();
        std::thread::spawn(move || {
            for client in listener.incoming() {
                let Ok(client) = client else { return };
                if faults.down.load(Ordering::SeqCst) {
                    continue;
                }
                let Ok(server) = TcpStream::connect(target) else {
                    continue;
                };
                forward(&faults, &client, &server);
            }
        });
        network
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Closes all connections.
    pub(crate) fn cut(&self) {
        for stream in self.faults.open.lock().expect("not poisoned").drain(..) {
            // It may already be closed.
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    pub(crate) fn set_down(&self, down: bool) {
        self.faults.down.store(down, Ordering::SeqCst);
    }

    pub(crate) fn set_frozen(&self, frozen: bool) {
        self.faults.frozen.store(frozen, Ordering::SeqCst);
    }

    pub(crate) fn corrupt_at(&self, position: u64) {
        self.faults.corrupt_at.store(position, Ordering::SeqCst);
    }

    /// Returns the bytes of each connection from the dialing side.
    pub(crate) fn passed(&self) -> Vec<Vec<u8>> {
        self.faults.passed.lock().expect("not poisoned").clone()
    }
}

fn forward(faults: &Arc<LinkFaults>, client: &TcpStream, server: &TcpStream) {
    let clone = |stream: &TcpStream| stream.try_clone().expect("a file descriptor");
    let mut open = faults.open.lock().expect("not poisoned");
    open.extend([clone(client), clone(server)]);
    drop(open);

    let mut passed = faults.passed.lock().expect("not poisoned");
    passed.push(Vec::new());
    let index = passed.len() - 1;
    drop(passed);
    for (from, to, outward) in [
        (clone(client), clone(server), Some(index)),
        (clone(server), clone(client), None),
    ] {
        let faults = faults.clone();
        std::thread::spawn(move || copy_bytes(&faults, from, to, outward));
    }
}

fn copy_bytes(faults: &LinkFaults, mut from: TcpStream, mut to: TcpStream, outward: Option<usize>) {
    let mut position = 0;
    let mut buffer = vec![0; 16 << 10];
    while let Ok(read) = from.read(&mut buffer) {
        if read == 0 {
            break;
        }

        while faults.frozen.load(Ordering::SeqCst) {
            std::thread::sleep(Duration::from_millis(5));
        }

        let corrupt_position = faults.corrupt_at.load(Ordering::SeqCst);
        if outward.is_some()
            && corrupt_position > position
            && corrupt_position <= position + read as u64
        {
            let at = usize::try_from(corrupt_position - position - 1).expect("within the buffer");
            buffer[at] ^= 0x10;
            faults.corrupt_at.store(0, Ordering::SeqCst);
        }

        position += read as u64;
        // Recorded first, so that a test finds the bytes of every message that has arrived.
        if let Some(index) = outward {
            let mut passed = faults.passed.lock().expect("not poisoned");
            passed[index].extend_from_slice(&buffer[..read]);
        }

        if to.write_all(&buffer[..read]).is_err() {
            break;
        }
    }

    // Propagate the close to the other end.
    let _ = to.shutdown(Shutdown::Both);
    let _ = from.shutdown(Shutdown::Both);
}
