//! Peer transport. Start reading at [`Peers`].
//!
//! Peer connections share a thread with the replica, so that a heartbeat response needs no thread switch. Other
//! outbound calls, such as snapshots, run on a separate thread and delay neither. So does everything that
//! unauthenticated clients can trigger: TLS handshakes and join requests.
//!
//! Members call each other over gRPC (`transport.proto`), with one connection per call. A member keeps two message
//! streams to each peer: *control* for votes, heartbeats and other small messages, and *append* for log entries, so
//! that small messages never queue behind large ones. Streams are unidirectional, so each pair of members has four.
//!
//! Delivery is at most once. If a connection breaks, in-flight and queued messages may be lost; Raft is then notified
//! that the peer is unreachable and resends what it needs. Send queues are bounded in bytes, and excess messages are
//! dropped in the same way.
//!
//! Both ends of a stream send periodic pings, and a control stream that is idle for two election timeouts is closed. The
//! certificates identify both ends of a connection.

mod addresses;
mod codec;
mod connection;
mod dial;
mod error;
mod feature_levels;
mod handshake;
mod history_feed;
mod host_names;
mod inbound;
mod inbound_connections;
mod metrics;
mod outbound;
mod releases;
mod repetition;
mod requests;
mod rpc;
mod runtime_thread;
mod send_queue;
mod snapshot;
mod snapshot_storage;
#[cfg(test)]
mod tests;
mod tls;
mod transport_state;
mod wall_clock;

/// Client and server of the service in `transport.proto`.
#[allow(
    unreachable_pub,
    clippy::all,
    clippy::pedantic,
    reason = "generated code"
)]
mod generated {
    tonic::include_proto!("kvorumpb");
}

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc as sync_mpsc};
use std::time::{Duration, Instant};

use kvorum_core::MemberId;
use kvorum_core::feature_level::FeatureLevel;
use kvorum_core::membership::PeerUrl;
use kvorum_core::replica::{PeerBuild, PeerChannel};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{
    FormationRequest, MemberHost, PeerMessage, PeerRequest, PeerRivalRequest, RaftMessage,
    formation_response::Result as FormationResult, peer_response::Response as ResponseBody,
};
use prometheus::Registry;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio_rustls::StartHandshake;

pub use addresses::{is_placeholder, placeholder_url};
pub use connection::send_join_request;
pub use error::TransportError;
pub use feature_levels::supported_levels;
pub use handshake::{PeerIdentity, own_build};
pub use history_feed::HistoryFeed;
pub use kvorum_pki::tls::{CertificateFileError, CertificateFiles};
pub use releases::{EARLIEST_PEER, OUTDATED_ADVICE, is_outdated};
pub use requests::{HostRequest, IncomingFormation, IncomingJoin, IncomingRival, JoinOrigin};
pub use requests::{IncomingRequest, PeerRequestError};
use runtime_thread::RuntimeThread;
use send_queue::SendQueue;
pub use snapshot_storage::{SnapshotChunks, SnapshotSink, SnapshotStaging, Staged};
pub use tls::{FormationOptions, PeerTls};
pub use tls::{PeerTlsConfig, TrustedPeers};
use transport_state::TransportState;
pub use transport_state::stalled_since;
pub use transport_state::{LocalMember, LogProgress, PeerStatus, SnapshotTransfers};
pub use wall_clock::{ClusterTime, WallClock};

/// Listener for peer connections.
#[derive(Debug)]
pub struct PeerListener {
    /// Bound and listening.
    pub socket: TcpListener,
    /// Whether connections use TLS.
    pub tls: bool,
}

/// Options of the transport.
#[derive(Debug, Default)]
pub struct PeerOptions {
    /// Listeners for connections from peers.
    pub listeners: Vec<PeerListener>,
    /// TLS for `https://` URLs, in both directions.
    pub tls: Option<PeerTls>,
    /// Permits connections to `http://` URLs.
    pub allow_plaintext: bool,
    /// URLs for members that do not know this one yet, or fail to reach it at its listed URLs.
    pub advertise_urls: Vec<String>,
    /// Whether `advertise_urls` override and replace this member's URLs in the member list.
    pub announces_urls: bool,
    /// Directory in which the last address of each peer is kept, for times without a name server. Set it only if
    /// certificates identify the peers.
    pub address_cache_dir: Option<PathBuf>,
    /// Feature level above which this member does not let the cluster rise.
    pub feature_level_limit: Option<FeatureLevel>,
    /// Base value for dead connection detection and all other timeouts.
    pub election_timeout: Duration,
    /// Registry for the metrics.
    pub registry: Registry,
    /// Wall clock of the member, which receives the readings of the peers.
    pub clock: WallClock,
}

/// Event of the peer transport. `from`, `peer`, `to` and `by` are the other member.
#[allow(clippy::large_enum_variant, reason = "nearly all of them are messages")]
#[derive(Debug)]
pub enum PeerEvent {
    /// A message, delivered once.
    Message {
        from: MemberId,
        message: PeerMessage,
    },
    /// A message to this peer was dropped, or a connection to it broke.
    Unreachable(MemberId),
    /// The control stream to a peer is open.
    Connected { peer: MemberId, build: PeerBuild },
    /// The control stream to this peer broke.
    Disconnected(MemberId),
    /// After `Disconnected`: the peer's host is up, but the process that was connected is not listening.
    Refused(MemberId),
    /// A snapshot was received completely and is durable. `raft` is the Raft message that announced it.
    SnapshotArrived {
        from: MemberId,
        raft: Box<RaftMessage>,
        staged: Staged,
    },
    /// An incoming snapshot was aborted.
    SnapshotAborted { from: MemberId },
    /// The transfer of a snapshot to a peer has ended. `ok` if it was received completely.
    SnapshotSent { to: MemberId, ok: bool },
    /// A peer reported that this member was removed.
    Removed { by: MemberId },
    /// A peer keeps rejecting this process, because another one with the same member ID is connected.
    Duplicate,
}

/// Peer transport. Until [`Peers::set_local_member`] is called, it accepts only requests and responds that the member
/// is starting.
pub struct Peers {
    state: Arc<TransportState>,
    /// True if other members can connect.
    has_listener: bool,
    /// Accepts connections, and serves joining hosts.
    handshakes: RuntimeThread,
    /// Runs the message streams, all other inbound calls, and the replica.
    streams: RuntimeThread,
    /// Runs the requests and snapshots that this member sends.
    calls: RuntimeThread,
}

impl std::fmt::Debug for Peers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Peers").finish_non_exhaustive()
    }
}

impl Peers {
    /// Starts the transport threads and begins serving the listeners.
    pub fn start(mut options: PeerOptions) -> io::Result<Self> {
        let listeners = std::mem::take(&mut options.listeners);
        let has_listener = !listeners.is_empty();
        let handshakes = RuntimeThread::start("handshakes")?;
        let streams = RuntimeThread::start("replica")?;
        let calls = RuntimeThread::start("calls")?;
        let state = Arc::new(TransportState::new(options, streams.handle.clone()));
        for listener in listeners {
            let _context = handshakes.handle.enter();
            let socket = kvorum_net::stream_socket::Acceptor::new(listener.socket)?;
            tokio::spawn(inbound::accept(state.clone(), socket, listener.tls));
        }

        Ok(Self {
            state,
            has_listener,
            handshakes,
            streams,
            calls,
        })
    }

    /// Runs the replica on the message stream thread. The returned channel closes when the replica stops.
    pub fn run_replica(
        &self,
        running: impl Future<Output = ()> + Send + 'static,
    ) -> sync_mpsc::Receiver<Infallible> {
        let (is_running, ended) = sync_mpsc::channel();
        self.streams.handle.spawn(async move {
            running.await;
            drop(is_running);
        });
        ended
    }

    /// Returns `true` if other members can connect.
    pub const fn has_listener(&self) -> bool {
        self.has_listener
    }

    /// Returns the metrics registry, which the transport shares with the member.
    #[must_use]
    pub fn registry(&self) -> Registry {
        self.state.options.registry.clone()
    }

    /// Returns the metrics points that travel with the pings.
    pub fn history_feed(&self) -> &HistoryFeed {
        &self.state.history
    }

    /// Returns the bytes received from and sent to all peers.
    pub fn transferred_bytes(&self) -> [u64; 2] {
        self.state.metrics.transferred_bytes()
    }

    /// Returns the wall clock, which includes the readings of the peers.
    pub fn clock(&self) -> &WallClock {
        &self.state.options.clock
    }

    /// Sends a request to each URL in turn, following redirects to the leader, until there is a response or the timeout
    /// expires.
    pub fn request(
        &self,
        urls: &[String],
        request: PeerRequest,
        timeout: Duration,
    ) -> oneshot::Receiver<Result<ResponseBody, PeerRequestError>> {
        let (sender, receiver) = oneshot::channel();
        let state = self.state.clone();
        let urls = urls.to_vec();
        self.calls.handle.spawn(async move {
            let result = rpc::send_request(&state, &urls, &request, timeout).await;
            // The caller may have stopped waiting.
            let _ = sender.send(result);
        });
        receiver
    }

    /// Blocking variant of [`Peers::request`]. Must not be called from an event callback.
    pub fn request_blocking(
        &self,
        urls: &[String],
        request: PeerRequest,
        timeout: Duration,
    ) -> Result<ResponseBody, PeerRequestError> {
        let receiver = self.request(urls, request, timeout);
        receiver
            .blocking_recv()
            .unwrap_or(Err(PeerRequestError::Stopping))
    }

    /// Returns `true` if peer certificates are issued by the cluster CA and therefore identify their member.
    pub fn has_own_tls(&self) -> bool {
        let tls = self.state.options.tls.as_ref();
        tls.is_some_and(PeerTls::is_own)
    }

    /// Starts accepting calls from members. Outbound connections start with the first [`Peers::set_members`].
    pub fn set_local_member(&self, local: LocalMember) {
        *self.state.local.write() = Some(Arc::new(local));
    }

    /// Starts accepting join requests.
    pub fn serve_joins(&self, joins: mpsc::Sender<HostRequest>) {
        // Set once, as a member has one certificate manager.
        let _set = self.state.joins.set(joins);
    }

    /// Returns the declared hosts and their secret.
    pub fn formation(&self) -> Option<Arc<FormationOptions>> {
        self.state.tls.formation()
    }

    /// Returns the addresses of a URL's host: those that it resolves to now, and the one at which a peer was last reached there.
    pub async fn addresses_of(&self, url: &PeerUrl) -> Vec<IpAddr> {
        let resolved = host_names::look_up(url, self.state.lookup_timeout()).await;
        let last = self.state.host_names.last_address(url);

        let addresses = resolved
            .into_iter()
            .flatten()
            .chain(last.map(|last| last.address));
        addresses
            .map(|address| address.ip().to_canonical())
            .collect()
    }

    /// Returns an error message for each host name of a peer that does not resolve.
    #[must_use]
    pub fn unresolved_names(&self) -> Vec<String> {
        let urls: Vec<_> = self
            .state
            .peers
            .read()
            .values()
            .flat_map(|peer| peer.addresses.lock().candidates())
            .collect();
        self.state.host_names.failures_among(&urls)
    }

    /// Sends a request to the declared host at `url`, from the current runtime. Only the handshake has a timeout.
    pub async fn request_formation(
        &self,
        url: &str,
        request: FormationRequest,
    ) -> Result<FormationResult, TransportError> {
        let response = connection::send_formation_request(&self.state, url, request).await?;
        response.result.ok_or(TransportError::EmptyResponse)
    }

    /// Sends a request to a member with the same CA, whichever cluster it belongs to, from the current runtime. Only the
    /// TLS handshake has a timeout.
    pub async fn query_rival(
        &self,
        url: &str,
        request: PeerRivalRequest,
    ) -> Result<MemberHost, TransportError> {
        rpc::query_rival(&self.state, url, request).await
    }

    /// Records whether the declared host of the peer `id` has another bootstrap secret. A connection clears that.
    pub fn record_other_secret(&self, id: MemberId, has_other_secret: bool) {
        if let Some(peer) = self.state.peer(id) {
            let mut status = peer.status.lock();
            status.has_other_secret = has_other_secret && !status.is_connected;
        }
    }

    /// Takes over a client port connection if it negotiates the join protocol; otherwise returns it.
    pub fn take_enrollment(
        &self,
        hello: StartHandshake<TcpStream>,
        remote: SocketAddr,
    ) -> Option<StartHandshake<TcpStream>> {
        if !tls::is_join(&hello) {
            return Some(hello);
        }

        let _context = self.handshakes.handle.enter();
        inbound::serve(
            &self.state,
            inbound::NewConnection::Enrollment(Box::new(hello)),
            remote,
        );
        None
    }

    /// Deduplicates and rate-limits log lines about unauthenticated clients. Returns `true` if this one should be
    /// logged.
    pub fn should_log(&self, key: String) -> bool {
        self.state.should_log(key)
    }

    /// Sends a message, or drops it and reports the peer as unreachable. Never blocks.
    pub fn send(&self, to: MemberId, channel: PeerChannel, message: PeerMessage) {
        let peer = self.state.peer(to);
        let queue = peer.as_ref().map(|peer| peer.queue(channel));
        if !queue.is_some_and(|queue| queue.push(message)) {
            let failures = &self.state.metrics.sent_failures;
            failures.with_label_values(&metrics::label(to)).inc();
            if queue.is_none_or(SendQueue::is_first_loss) {
                self.state.notify(PeerEvent::Unreachable(to));
            }
        }
    }

    /// Sets the members with their peer URLs, and the removed members.
    pub fn set_members(&self, members: &[pb::Member], removed: &BTreeSet<MemberId>) {
        let state = &self.state;
        let Some(own) = state.identity() else { return };
        state.removed.write().clone_from(removed);
        let mut peers = state.peers.write();
        peers.retain(|id, peer| {
            let is_member = members.iter().any(|member| member.id == id.0);
            // A learned peer that now appears in the member list is reconnected as a regular peer.
            let is_kept = is_member != peer.is_learned && !removed.contains(id);
            if !is_kept {
                state.disconnect(peer);
            }
            is_kept
        });

        for member in members {
            let id = MemberId(member.id);
            if let Some(known) = peers.get(&id) {
                known.addresses.lock().set_listed(&member.peer_urls);
            } else if id == own.member_id {
                state.own_listed_urls.lock().clone_from(&member.peer_urls);
            } else {
                peers.insert(id, state.connect(id, &member.peer_urls, false));
            }
        }

        drop(peers);
        state.inbound.lock().close_removed(removed);
    }

    /// Dials a peer at these URLs first, until the member list has new ones for it.
    pub fn set_hint(&self, id: MemberId, urls: &[String]) {
        self.state.set_hint(id, urls);
    }

    /// Returns the connected peers whose announced URLs differ from the member list.
    pub fn moved_peers(&self) -> Vec<(MemberId, Vec<String>)> {
        let peers = self.state.peers.read();
        let connected = peers
            .values()
            .filter(|peer| peer.status.lock().is_connected);
        connected
            .filter_map(|peer| Some((peer.id, peer.addresses.lock().announced()?)))
            .collect()
    }

    /// Returns `true` if a peer is connected at an address of the member list.
    pub fn is_at_listed_url(&self, id: MemberId) -> bool {
        self.state.peer(id).is_some_and(|peer| {
            !peer.addresses.lock().has_hint() && peer.status.lock().is_connected
        })
    }

    /// Returns `true` if any other member is connected to this one's peer port.
    pub fn has_inbound_stream(&self) -> bool {
        self.state.inbound.lock().has_stream()
    }

    /// Returns how long peers must reject this process as a duplicate before that is certain.
    pub fn duplicate_timeout(&self) -> Duration {
        self.state.duplicate_timeout()
    }

    /// Returns the URLs at which this member is reached; none without a listener.
    pub fn own_urls(&self) -> &[String] {
        if self.has_listener {
            &self.state.options.advertise_urls
        } else {
            &[]
        }
    }

    /// Returns `true` if this member's own URLs take precedence over the member list.
    pub fn announces_urls(&self) -> bool {
        self.state.announces_urls.load(Ordering::SeqCst)
    }

    /// Gives this member's own URLs precedence over the member list from now on.
    pub fn announce_urls(&self) {
        self.state.announces_urls.store(true, Ordering::SeqCst);
    }

    /// Sends a snapshot. [`PeerEvent::SnapshotSent`] has the result.
    pub fn send_snapshot(&self, to: MemberId, raft: RaftMessage, chunks: Box<dyn SnapshotChunks>) {
        let sending = snapshot::send(self.state.clone(), to, raft, chunks);
        self.calls.handle.spawn(sending);
    }

    /// Returns the status of every other member that this one knows.
    #[must_use]
    pub fn statuses(&self) -> Vec<PeerStatus> {
        let peers = self.state.peers.read();
        peers
            .values()
            .map(|peer| peer.status.lock().clone())
            .collect()
    }
}

impl Drop for Peers {
    /// Briefly waits for the send queues to drain, because the last message is often a leadership transfer.
    fn drop(&mut self) {
        self.state.is_stopping.store(true, Ordering::SeqCst);

        // The peers stay known. Otherwise one that connects now would be dialed again, and the new stream would replace
        // the one that is draining.
        let peers = self.state.peers.read().clone();
        for peer in peers.values() {
            peer.control.set_input(None);
            peer.append.set_input(None);
        }

        let start = Instant::now();
        while Arc::strong_count(&self.state.streams) > 1
            && start.elapsed() < self.state.drain_timeout()
        {
            std::thread::sleep(Duration::from_millis(1));
        }

        peers.values().for_each(|peer| self.state.disconnect(peer));
    }
}
