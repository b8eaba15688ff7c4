//! State shared by all connections of a member: its identity, its peers and their queues.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use kvorum_core::MemberId;
use kvorum_core::replica::{PeerBuild, PeerChannel};
use kvorum_proto::kvorumpb::HandshakeRequest;
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use super::addresses::PeerAddresses;
use super::handshake::{PROTOCOL, PROTOCOL_MIN, PeerIdentity, SERVER_VERSION};
use super::inbound::InboundConnections;
use super::metrics::{PeerMetrics, label};
use super::send_queue::SendQueue;
use super::snapshot::{IncomingSnapshot, SnapshotStaging};
use super::tls::PeerTls;
use super::{JoinAsk, PeerAsk, PeerEvent, PeerOptions, outbound};

/// Maximum size of the messages waiting for the control and append stream of one peer, bytes.
const CONTROL_BYTES_MAX: usize = 4 << 20;
const APPEND_BYTES_MAX: usize = 32 << 20;
/// Maximum number of peers that are known only because they connected.
const LEARNED_MAX: usize = 16;
/// Maximum number of snapshots that are sent at the same time.
const SENDING_MAX: usize = 2;
/// Number of complaints that are remembered, so that each is logged once.
const COMPLAINTS_MAX: usize = 64;
/// Time in which at most that many are logged: strangers can make up any number of different ones.
const COMPLAINTS_INTERVAL: Duration = Duration::from_secs(60);

/// Position of this member in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogProgress {
    /// Highest index known to be committed.
    pub committed: u64,
    /// Applied index.
    pub applied: u64,
}

/// What exists once the member knows its identity.
pub struct LocalMember {
    /// Identity.
    pub identity: PeerIdentity,
    /// Receives events. Called on threads of the transport: it must not block.
    pub events: Arc<dyn Fn(PeerEvent) + Send + Sync>,
    /// Receives requests. Called on the thread of the replica: it must not block.
    pub asks: Arc<dyn Fn(PeerAsk) + Send + Sync>,
    /// Storage for received snapshots.
    pub staging: SnapshotStaging,
    /// Returns the current position of this member in the log, which other members learn.
    pub progress: Arc<dyn Fn() -> LogProgress + Send + Sync>,
}

impl LocalMember {
    /// Creates a member that only sends requests.
    #[must_use]
    pub fn asking(identity: PeerIdentity) -> Self {
        Self {
            identity,
            events: Arc::new(drop),
            asks: Arc::new(drop),
            staging: Arc::new(|| Err("this member takes no snapshots".into())),
            progress: Arc::new(LogProgress::default),
        }
    }
}

/// A peer as the transport sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// Member id.
    pub id: MemberId,
    /// True while the peer answers.
    pub is_connected: bool,
    /// Time of the last change of `is_connected`; the start of the transport if there was none.
    pub since: Instant,
    /// Log entries that the peer had yet to apply when it answered last; `None` if it has not told.
    pub behind: Option<u64>,
    /// Build that the peer ran when it was last connected; `None` if it has not been since this member started.
    pub build: Option<PeerBuild>,
}

/// Queues and URLs of one peer.
pub(crate) struct RemotePeer {
    pub(crate) id: MemberId,
    pub(crate) addresses: Mutex<PeerAddresses>,
    /// Id of the process that answers the control stream; 0 if none does, or if it does not say.
    pub(crate) boot: AtomicU64,
    pub(crate) control: SendQueue,
    pub(crate) append: SendQueue,
    /// The peer has connected, so that it can be reached now.
    pub(crate) retry: Notify,
    pub(crate) status: Mutex<PeerStatus>,
    /// Known only because it has connected.
    pub(crate) is_learned: bool,
    removed: CancellationToken,
}

impl RemotePeer {
    pub(crate) fn queue(&self, channel: PeerChannel) -> &SendQueue {
        match channel {
            PeerChannel::Control => &self.control,
            PeerChannel::Append => &self.append,
        }
    }
}

/// State shared by all connections.
pub(crate) struct TransportState {
    pub(crate) options: PeerOptions,
    pub(crate) tls: PeerTls,
    pub(crate) metrics: PeerMetrics,
    pub(crate) runtime: Handle,
    pub(crate) inbound: Mutex<InboundConnections>,
    pub(crate) sending: Semaphore,
    /// Number of snapshots sent so far.
    pub(crate) transfers: AtomicU64,
    pub(crate) receiving: Mutex<Option<IncomingSnapshot>>,
    pub(crate) local: RwLock<Option<Arc<LocalMember>>>,
    /// Receiver of the requests of joining machines.
    pub(crate) joins: OnceLock<mpsc::Sender<JoinAsk>>,
    pub(crate) peers: RwLock<BTreeMap<MemberId, Arc<RemotePeer>>>,
    pub(crate) removed: RwLock<BTreeSet<MemberId>>,
    /// A reference for each open message stream.
    pub(crate) streams: Arc<()>,
    pub(crate) is_stopping: AtomicBool,
    pub(crate) announces_urls: AtomicBool,
    /// Peer URLs of this member in the member list.
    pub(crate) own_listed_urls: Mutex<Vec<String>>,
    /// Logged complaints, and the time of the first.
    complaints: Mutex<(BTreeSet<String>, Option<Instant>)>,
}

impl TransportState {
    pub(crate) fn new(options: PeerOptions, runtime: Handle) -> Self {
        Self {
            tls: options.tls.clone().unwrap_or_default(),
            metrics: PeerMetrics::new(&options.registry),
            announces_urls: AtomicBool::new(options.announces_urls),
            options,
            runtime,
            inbound: Mutex::default(),
            sending: Semaphore::new(SENDING_MAX),
            transfers: AtomicU64::default(),
            receiving: Mutex::default(),
            own_listed_urls: Mutex::default(),
            local: RwLock::default(),
            joins: OnceLock::new(),
            peers: RwLock::default(),
            removed: RwLock::default(),
            streams: Arc::default(),
            is_stopping: AtomicBool::default(),
            complaints: Mutex::default(),
        }
    }

    /// Returns the silence after which the connection of a message stream is closed.
    pub(crate) fn silence_limit(&self) -> Duration {
        (self.options.election_timeout * 2).max(Duration::from_millis(500))
    }

    /// Returns how long a stopping member waits for its queued messages to be sent.
    pub(crate) fn drain_limit(&self) -> Duration {
        (self.options.election_timeout / 5).max(Duration::from_millis(200))
    }

    /// Returns the time limit from the connection to the accepted call.
    pub(crate) fn handshake_limit(&self) -> Duration {
        let limit = self.options.election_timeout * 5;
        limit.clamp(Duration::from_secs(1), Duration::from_secs(5))
    }

    /// Returns the time without progress after which a snapshot is given up.
    pub(crate) fn snapshot_limit(&self) -> Duration {
        self.handshake_limit() * 6
    }

    pub(crate) fn local(&self) -> Option<Arc<LocalMember>> {
        self.local.read().clone()
    }

    pub(crate) fn identity(&self) -> Option<PeerIdentity> {
        self.local.read().as_ref().map(|local| local.identity)
    }

    /// Reports an event, if the member has begun.
    pub(crate) fn notify(&self, event: PeerEvent) {
        if let Some(local) = self.local() {
            (local.events)(event);
        }
    }

    /// Returns the position of this member in the log; zero before it begins.
    pub(crate) fn progress(&self) -> LogProgress {
        let local = self.local();
        local.map_or_else(LogProgress::default, |local| (local.progress)())
    }

    /// Returns the handshake for a call to a member; `None` for whoever responds.
    pub(crate) fn hello(&self, to: Option<MemberId>) -> HandshakeRequest {
        let identity = self.identity().unwrap_or_default();
        HandshakeRequest {
            protocol: PROTOCOL,
            protocol_min: PROTOCOL_MIN,
            cluster_id: identity.cluster_id.0,
            from: identity.member_id.0,
            to: to.unwrap_or_default().0,
            boot: identity.boot,
            server_version: SERVER_VERSION.into(),
            peer_urls: self.options.advertise_urls.clone(),
            is_announcement: self.announces_urls.load(Ordering::SeqCst),
        }
    }

    /// Handles a connection from a member of this cluster: one that is not known yet must get responses.
    pub(crate) fn learn(self: &Arc<Self>, hello: &HandshakeRequest) {
        let id = MemberId(hello.from);
        if hello.is_announcement {
            self.set_hint(id, &hello.peer_urls);
            if let Some(peer) = self.peers.read().get(&id) {
                peer.addresses.lock().is_announced = true;
            }
        }

        let mut peers = self.peers.write();
        if let Some(known) = peers.get(&id) {
            return known.retry.notify_waiters();
        }

        let learned = peers.values().filter(|peer| peer.is_learned).count();
        // It may have been removed since its handshake.
        if learned < LEARNED_MAX && !self.removed.read().contains(&id) {
            let peer = format!("{:x}", id.0);
            let urls = &hello.peer_urls;
            tracing::info!(
                peer,
                ?urls,
                "a member that is news to this one has connected"
            );
            peers.insert(id, self.connect(id, urls, true));
        }
    }

    /// Records that a peer is at these URLs.
    pub(crate) fn set_hint(&self, id: MemberId, urls: &[String]) {
        let peer = self.peers.read().get(&id).cloned();
        if let Some(peer) = peer.filter(|peer| peer.addresses.lock().set_hint(urls)) {
            tracing::info!(
                peer = format!("{:x}", id.0),
                ?urls,
                "peer has a new address"
            );
            peer.retry.notify_waiters();
        }
    }

    /// Records that member `found` has answered at the URL of `expected`, as after DHCP has swapped their addresses.
    pub(crate) fn found_at(&self, found: MemberId, expected: MemberId, url: String) {
        // This member has the other one's address, so that one may have the former address of this one.
        let (id, urls) = if self.identity().is_some_and(|own| own.member_id == found) {
            (expected, self.own_listed_urls.lock().clone())
        } else {
            (found, vec![url])
        };

        let peer = self.peers.read().get(&id).cloned();
        let is_lost = |peer: Arc<RemotePeer>| {
            let is_connected = peer.status.lock().is_connected;
            !is_connected && urls != self.options.advertise_urls
        };
        if peer.is_some_and(is_lost) {
            self.set_hint(id, &urls);
        }
    }

    /// Returns `true` if another process than the sender answers as this member. The connected one stays, so that a copy
    /// of a data directory cannot take its place. After a restart, the connection breaks within the silence limit.
    pub(crate) fn is_duplicate(&self, hello: &HandshakeRequest) -> bool {
        let peers = self.peers.read();
        let peer = peers.get(&MemberId(hello.from));
        peer.is_some_and(|peer| ![0, hello.boot].contains(&peer.boot.load(Ordering::SeqCst)))
    }

    /// Opens the streams to a peer, and keeps them open.
    pub(crate) fn connect(
        self: &Arc<Self>,
        id: MemberId,
        urls: &[String],
        is_learned: bool,
    ) -> Arc<RemotePeer> {
        let sent_bytes = self.metrics.sent_bytes.with_label_values(&label(id));
        let mut addresses = PeerAddresses::default();
        addresses.set_listed(urls);
        let peer = Arc::new(RemotePeer {
            id,
            addresses: Mutex::new(addresses),
            boot: AtomicU64::default(),
            control: SendQueue::new(CONTROL_BYTES_MAX, sent_bytes.clone()),
            append: SendQueue::new(APPEND_BYTES_MAX, sent_bytes),
            retry: Notify::new(),
            status: Mutex::new(PeerStatus {
                id,
                is_connected: false,
                since: Instant::now(),
                behind: None,
                build: None,
            }),
            is_learned,
            removed: CancellationToken::new(),
        });
        for channel in [PeerChannel::Control, PeerChannel::Append] {
            let running = outbound::run(self.clone(), peer.clone(), channel);
            let running = peer.removed.clone().run_until_cancelled_owned(running);
            self.runtime.spawn(running);
        }

        peer
    }

    pub(crate) fn disconnect(&self, peer: &RemotePeer) {
        peer.removed.cancel();
        peer.control.set_input(None);
        peer.append.set_input(None);
        self.set_connected(peer, false);
    }

    /// Records that the control stream to a peer was opened or closed.
    pub(crate) fn set_connected(&self, peer: &RemotePeer, is_connected: bool) {
        if !is_connected {
            self.options.clock.set_peer(peer.id, None);
            peer.boot.store(0, Ordering::SeqCst);
        }

        let mut status = peer.status.lock();
        if status.is_connected != is_connected {
            (status.is_connected, status.since) = (is_connected, Instant::now());
            let own = self.identity().unwrap_or_default().member_id;
            let labels = [label(own), label(peer.id)].concat();
            let active = self.metrics.active.with_label_values(&labels);
            active.set(f64::from(u8::from(is_connected)));
            let lost = self.metrics.disconnected.with_label_values(&labels);
            lost.inc_by(u64::from(!is_connected));
        }
    }

    /// Returns `true` the first time that something is complained about, unless there were too many others just before.
    pub(crate) fn should_log(&self, complaint: String) -> bool {
        let (logged, since) = &mut *self.complaints.lock();
        if logged.len() >= COMPLAINTS_MAX {
            if since
                .take_if(|at| at.elapsed() >= COMPLAINTS_INTERVAL)
                .is_none()
            {
                return false;
            }
            logged.clear();
        }

        since.get_or_insert_with(Instant::now);
        let is_new = logged.insert(complaint);
        if logged.len() == COMPLAINTS_MAX {
            tracing::warn!(
                "many connections to the peer port were rejected: for up to a minute, no more are logged"
            );
        }

        is_new
    }
}
