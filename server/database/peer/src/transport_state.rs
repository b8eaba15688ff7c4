//! State shared by all connections of a member: its identity, its peers and their queues.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use kvorum_core::MemberId;
use kvorum_core::replica::{PeerBuild, PeerChannel};
use kvorum_host::rw_lock::RwLock;
use kvorum_proto::kvorumpb::{HandshakeRequest, PeerResources};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use crate::addresses::PeerAddresses;
use crate::handshake::{PROTOCOL, PROTOCOL_MIN, PeerIdentity, SERVER_VERSION};
use crate::history_feed::HistoryFeed;
use crate::host_names::HostNames;
use crate::inbound_connections::InboundConnections;
use crate::metrics::{PeerMetrics, label};
use crate::send_queue::SendQueue;
use crate::snapshot_storage::{IncomingSnapshot, SnapshotStaging};
use crate::tls::PeerTls;
use crate::{HostRequest, IncomingRequest, PeerEvent, PeerOptions};

/// How long a peer may report another leader before it counts as offline. Pongs that cross an election do so briefly.
const APART_MAX: Duration = Duration::from_secs(3);
/// How long a log write may be pending before its member counts as offline.
const LOG_WAIT_MAX: Duration = Duration::from_secs(10);
/// Maximum number of concurrent outbound snapshots.
const SENDING_MAX: usize = 2;
/// Number of distinct rejections that are remembered, so that each is logged once.
const LOGGED_REJECTIONS_MAX: usize = 64;
/// At most that many are logged per interval, because unauthenticated clients can cause any number of distinct ones.
const LOGGED_REJECTIONS_INTERVAL: Duration = Duration::from_secs(60);

/// Position of this member in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogProgress {
    /// Highest index known to be committed.
    pub committed: u64,
    /// Applied index.
    pub applied: u64,
    /// ID of the leader; 0 if there is none.
    pub leader: u64,
    /// Time for which the oldest unfinished log write has been pending, or snapshots could not be stored.
    pub log_wait: Duration,
    /// True if the disk lacks space for the log or for a snapshot.
    pub is_disk_full: bool,
}

/// Returns the start of a log write that has been pending for `log_wait`, if that counts as a stalled disk.
pub fn stalled_since(log_wait: Duration) -> Option<Instant> {
    let now = Instant::now();
    (log_wait >= LOG_WAIT_MAX).then(|| now.checked_sub(log_wait).unwrap_or(now))
}

/// Identity and callbacks of the local member, available after bootstrap.
pub struct LocalMember {
    pub identity: PeerIdentity,
    /// True if this member accepts no Raft messages, because it has lost its data.
    pub is_awaiting_replacement: bool,
    /// Receives events. Called on threads of the transport: it must not block.
    pub events: Arc<dyn Fn(PeerEvent) + Send + Sync>,
    /// Receives requests. Called on the thread of the replica: it must not block.
    pub requests: Arc<dyn Fn(IncomingRequest) + Send + Sync>,
    /// Storage for received snapshots.
    pub staging: SnapshotStaging,
    /// Returns the current position of this member in the log, which other members learn.
    pub progress: Arc<dyn Fn() -> LogProgress + Send + Sync>,
    /// Returns what this member can still store, which other members learn.
    pub resources: Arc<dyn Fn() -> Option<PeerResources> + Send + Sync>,
}

impl LocalMember {
    /// Creates a member that only sends requests.
    #[must_use]
    pub fn request_only(identity: PeerIdentity) -> Self {
        Self {
            identity,
            is_awaiting_replacement: false,
            events: Arc::new(drop),
            requests: Arc::new(drop),
            staging: Arc::new(|| Err("this member does not accept snapshots".into())),
            progress: Arc::new(LogProgress::default),
            resources: Arc::new(|| None),
        }
    }
}

/// Snapshot transfers between this member and a peer, in either direction, since this member started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotTransfers {
    /// Number of transfers that were completed.
    pub completed: u32,
    /// Number of transfers that failed.
    pub failed: u32,
    /// Number of transfers that have failed since the last one was completed.
    pub consecutive_failures: u32,
    /// Why the last transfer failed; `None` if it was completed, or none has ended.
    pub last_error: Option<String>,
    /// When a transfer last advanced.
    pub advanced: Option<Instant>,
}

impl SnapshotTransfers {
    /// Records the end of a transfer, with its error if it failed.
    pub(crate) fn record_end(&mut self, error: Option<String>) {
        if error.is_some() {
            self.failed = self.failed.saturating_add(1);
            self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        } else {
            self.completed = self.completed.saturating_add(1);
            self.consecutive_failures = 0;
        }
        self.last_error = error;
    }
}

/// Connection status of a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// Member ID.
    pub id: MemberId,
    /// Whether the control stream is connected.
    pub is_connected: bool,
    /// Time of the last change of `is_connected`; the start of the transport if there was none.
    pub since: Instant,
    /// Number of committed entries that the peer had not applied at its last ping; `None` if unknown.
    pub behind: Option<u64>,
    /// Shortest of the last few round trips, which ignores isolated delays; `None` until they are measured.
    pub round_trip: Option<Duration>,
    /// The peer's build at its last connection; `None` if it has not connected since this member started.
    pub build: Option<PeerBuild>,
    /// True if the peer has lost its data, and waits until the cluster replaces it.
    pub is_awaiting_replacement: bool,
    /// Leader that the peer followed at its last pong; `None` if it had none.
    pub leader: Option<MemberId>,
    /// Time since which the peer has not followed this member's leader.
    pub(crate) apart_since: Option<Instant>,
    /// True if the last attempt to connect failed because one side rejected the other's certificate.
    pub is_untrusted: bool,
    /// True if the peer is not connected, and its declared host had another bootstrap secret when it was last queried.
    pub has_other_secret: bool,
    /// Start of the peer's pending log write, if its disk has stalled.
    pub stalled_since: Option<Instant>,
    /// True if the peer has reported that its disk is full.
    pub is_disk_full: bool,
    /// What the peer could still store at its last pong; `None` if it has not reported that.
    pub resources: Option<PeerResources>,
    /// Snapshots that were sent to the peer, or received from it.
    pub snapshots: SnapshotTransfers,
}

impl PeerStatus {
    /// Returns the time since which the peer has not followed this member's leader, or `None` if it does. A connection alone
    /// proves nothing: the peer may be cut off from the leader, or have a history of its own.
    pub fn cut_off_since(&self) -> Option<Instant> {
        self.apart_since
            .filter(|since| since.elapsed() >= APART_MAX)
    }

    /// Records how long the peer's oldest log write has been pending.
    pub(crate) fn record_log_wait(&mut self, log_wait: Duration, is_disk_full: bool) {
        self.is_disk_full = is_disk_full;
        self.stalled_since =
            stalled_since(log_wait).map(|since| self.stalled_since.unwrap_or(since));
    }

    /// Compares the leader that the peer reports with this member's.
    pub(crate) fn record_leader(&mut self, reported: u64, own: u64) {
        self.leader = (reported != 0).then_some(MemberId(reported));
        let is_apart = own != 0 && reported != own;
        self.apart_since = is_apart.then(|| self.apart_since.unwrap_or_else(Instant::now));
    }
}

/// Queues and URLs of one peer.
pub(crate) struct RemotePeer {
    pub(crate) id: MemberId,
    pub(crate) addresses: Mutex<PeerAddresses>,
    /// Run ID of the process on the control stream; 0 if disconnected or unknown.
    pub(crate) run_id: AtomicU64,
    pub(crate) control: SendQueue,
    pub(crate) append: SendQueue,
    /// Notified when the peer connects to this member, to trigger an immediate reconnect.
    pub(crate) retry: Notify,
    pub(crate) status: Mutex<PeerStatus>,
    /// Whether the peer is known only from an inbound connection, not from the member list.
    pub(crate) is_learned: bool,
    pub(crate) removed: CancellationToken,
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
    pub(crate) host_names: Arc<HostNames>,
    pub(crate) metrics: PeerMetrics,
    pub(crate) history: HistoryFeed,
    pub(crate) runtime: Handle,
    pub(crate) inbound: Mutex<InboundConnections>,
    pub(crate) sending: Semaphore,
    /// Number of snapshots sent so far.
    pub(crate) transfers: AtomicU64,
    pub(crate) receiving: Mutex<Option<IncomingSnapshot>>,
    pub(crate) local: RwLock<Option<Arc<LocalMember>>>,
    /// Receiver of the requests of joining hosts.
    pub(crate) joins: OnceLock<mpsc::Sender<HostRequest>>,
    pub(crate) peers: RwLock<BTreeMap<MemberId, Arc<RemotePeer>>>,
    pub(crate) removed: RwLock<BTreeSet<MemberId>>,
    /// A reference for each open message stream.
    pub(crate) streams: Arc<()>,
    pub(crate) is_stopping: AtomicBool,
    pub(crate) announces_urls: AtomicBool,
    /// Peer URLs of this member in the member list.
    pub(crate) own_listed_urls: Mutex<Vec<String>>,
    /// Logged rejections, and the time of the first.
    logged_rejections: Mutex<(BTreeSet<String>, Option<Instant>)>,
}

impl TransportState {
    pub(crate) fn new(options: PeerOptions, runtime: Handle) -> Self {
        Self {
            tls: options.tls.clone().unwrap_or_default(),
            host_names: Arc::new(HostNames::load(options.address_cache_dir.clone())),
            metrics: PeerMetrics::new(&options.registry),
            announces_urls: AtomicBool::new(options.announces_urls),
            options,
            runtime,
            history: HistoryFeed::default(),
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
            logged_rejections: Mutex::default(),
        }
    }

    /// Returns how long a message stream may be idle before its connection is closed.
    pub(crate) fn idle_timeout(&self) -> Duration {
        (self.options.election_timeout * 2).max(Duration::from_millis(500))
    }

    /// Returns the idle timeout of a message stream, which also determines how often it is pinged.
    ///
    /// The control stream and the kernel detect a lost peer, so the append stream needs only half of the pings.
    pub(crate) fn stream_timeout(&self, channel: PeerChannel) -> Duration {
        match channel {
            PeerChannel::Control => self.idle_timeout(),
            PeerChannel::Append => self.idle_timeout() * 2,
        }
    }

    /// Returns how long a stopping member waits for its queued messages to be sent.
    pub(crate) fn drain_timeout(&self) -> Duration {
        (self.options.election_timeout / 5).max(Duration::from_millis(200))
    }

    /// Returns the timeout from connecting until the call is accepted.
    pub(crate) fn handshake_timeout(&self) -> Duration {
        let limit = self.options.election_timeout * 5;
        limit.clamp(Duration::from_secs(1), Duration::from_secs(5))
    }

    /// Returns the timeout of a name lookup. It ends before the handshake timeout, so that the error names the cause.
    pub(crate) fn lookup_timeout(&self) -> Duration {
        self.handshake_timeout() * 9 / 10
    }

    /// Returns how long a snapshot transfer may stall before it is aborted.
    pub(crate) fn snapshot_timeout(&self) -> Duration {
        self.handshake_timeout() * 6
    }

    pub(crate) fn local(&self) -> Option<Arc<LocalMember>> {
        self.local.read().clone()
    }

    pub(crate) fn identity(&self) -> Option<PeerIdentity> {
        self.local.read().as_ref().map(|local| local.identity)
    }

    pub(crate) fn peer(&self, id: MemberId) -> Option<Arc<RemotePeer>> {
        self.peers.read().get(&id).cloned()
    }

    /// Reports an event to the local member, if there is one.
    pub(crate) fn notify(&self, event: PeerEvent) {
        if let Some(local) = self.local() {
            (local.events)(event);
        }
    }

    /// Updates the record of the snapshot transfers with a peer, unless it is no longer a member.
    pub(crate) fn record_snapshot(
        &self,
        id: MemberId,
        update: impl FnOnce(&mut SnapshotTransfers),
    ) {
        if let Some(peer) = self.peer(id) {
            update(&mut peer.status.lock().snapshots);
        }
    }

    /// Returns this member's log position, or zeros before the local member is set.
    pub(crate) fn progress(&self) -> LogProgress {
        let local = self.local();
        local.map_or_else(LogProgress::default, |local| (local.progress)())
    }

    /// Returns the handshake for a call to a member, or to any member if `to` is `None`.
    pub(crate) fn hello(&self, to: Option<MemberId>) -> HandshakeRequest {
        // On the wire, 0 stands for a host without a cluster, and for any member as the receiver.
        let identity = self.identity().unwrap_or_default();
        let is_announcement = self.announces_urls.load(Ordering::SeqCst);

        // `initial-advertise-peer-urls` may have remained as it was at the first start. A peer that has missed an update of
        // the member list then needs the listed URLs.
        let mut peer_urls = self.options.advertise_urls.clone();
        if !is_announcement {
            let mut listed = self.own_listed_urls.lock().clone();
            listed.retain(|url| !peer_urls.contains(url));
            peer_urls.append(&mut listed);
        }

        HandshakeRequest {
            protocol: PROTOCOL,
            protocol_min: PROTOCOL_MIN,
            cluster_id: identity.cluster_id.0,
            from: identity.member_id.0,
            to: to.map_or(0, |to| to.0),
            run_id: identity.run_id,
            server_version: SERVER_VERSION.into(),
            peer_urls,
            is_announcement,
        }
    }

    /// Records that a peer is at these URLs.
    pub(crate) fn set_hint(&self, id: MemberId, urls: &[String]) {
        if let Some(peer) = self
            .peer(id)
            .filter(|peer| peer.addresses.lock().set_hint(urls))
        {
            tracing::info!(
                peer = %id,
                ?urls,
                "peer has a new address"
            );
            peer.retry.notify_waiters();
        }
    }

    /// Records that member `found` responded at the URL of `expected`, for example after DHCP swapped their addresses.
    pub(crate) fn found_at(&self, found: MemberId, expected: MemberId, url: String) {
        let lost_peer = |id: MemberId, urls: &[String]| {
            self.peer(id).filter(|peer| {
                !peer.status.lock().is_connected && urls != self.options.advertise_urls
            })
        };

        if self.identity().is_some_and(|own| own.member_id == found) {
            // This member now has the peer's address, so the peer may have this member's previous address.
            let urls = self.own_listed_urls.lock().clone();
            if let Some(peer) = lost_peer(expected, &urls)
                && peer.addresses.lock().set_guess(&urls)
            {
                peer.retry.notify_waiters();
            }
        } else {
            let urls = [url];
            if lost_peer(found, &urls).is_some() {
                self.set_hint(found, &urls);
            }
        }
    }

    /// Returns `true` if a different process is already connected with the sender's member ID. The connected process
    /// wins, so that a copy of a data directory cannot take its place. After a restart, the old connection times out.
    pub(crate) fn is_duplicate(&self, hello: &HandshakeRequest) -> bool {
        let peers = self.peers.read();
        let peer = peers.get(&MemberId(hello.from));
        peer.is_some_and(|peer| ![0, hello.run_id].contains(&peer.run_id.load(Ordering::SeqCst)))
    }

    /// Returns how long peers must reject this process as a duplicate before that is certain. They drop the connection
    /// of this member's previous process within one idle timeout.
    pub(crate) fn duplicate_timeout(&self) -> Duration {
        2 * self.idle_timeout()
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
            peer.run_id.store(0, Ordering::SeqCst);
        }

        let mut status = peer.status.lock();
        if status.is_connected != is_connected {
            status.is_connected = is_connected;
            status.since = Instant::now();
            status.apart_since = None;
            status.has_other_secret = false;
            let own = self
                .identity()
                .expect("peers are added only after the local member")
                .member_id;
            let labels = [label(own), label(peer.id)].concat();
            let active = self.metrics.active.with_label_values(&labels);
            active.set(f64::from(u8::from(is_connected)));
            let lost = self.metrics.disconnected.with_label_values(&labels);
            lost.inc_by(u64::from(!is_connected));
        }
    }

    /// Returns `true` the first time that a key is seen, unless too many were logged recently.
    pub(crate) fn should_log(&self, key: String) -> bool {
        let (logged, since) = &mut *self.logged_rejections.lock();
        if logged.len() >= LOGGED_REJECTIONS_MAX {
            if since
                .take_if(|at| at.elapsed() >= LOGGED_REJECTIONS_INTERVAL)
                .is_none()
            {
                return false;
            }
            logged.clear();
        }

        since.get_or_insert_with(Instant::now);
        let is_new = logged.insert(key);
        if logged.len() == LOGGED_REJECTIONS_MAX {
            tracing::warn!(
                "too many rejected peer connections; suppressing these messages for up to a minute"
            );
        }

        is_new
    }
}
