//! Transport between members.
//!
//! Its connections share a thread with the replica, so that a heartbeat is answered without a thread switch. What a member
//! sends beside the message streams, such as a snapshot, has a thread of its own and holds up neither. So has everything
//! that strangers can send: TLS handshakes and the requests of joining machines.
//!
//! Members call each other over gRPC (`transport.proto`), with one connection for each call. A member keeps two message
//! streams to every other one: *control* for votes, heartbeats and other small messages, *append* for log entries, so that
//! nothing small waits behind anything large. Messages go one way on a stream, so that two members share four of them.
//!
//! A message is sent once. If its connection breaks, it may be lost, as are those that wait for the connection. Raft then
//! hears that the peer is unreachable and repeats what matters. The transport repeats nothing, so that nothing arrives
//! twice. Waiting messages are bounded in bytes, and those above the limit are dropped in the same way.
//!
//! Both ends of a stream send something at regular intervals, and a silence of two election timeouts closes its
//! connection. The certificates of a connection say who is at its ends.

mod addresses;
mod codec;
mod connection;
mod handshake;
mod inbound;
mod metrics;
mod outbound;
mod rpc;
mod runtime_thread;
mod send_queue;
mod snapshot;
#[cfg(test)]
mod tests;
mod tls;
mod transport_state;

/// Client and server of the service in `transport.proto`.
#[allow(
    unreachable_pub,
    clippy::all,
    clippy::pedantic,
    reason = "it is generated"
)]
mod generated {
    tonic::include_proto!("kvorumpb");
}

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc as sync_mpsc};
use std::time::{Duration, Instant};

use kvorum_core::MemberId;
use kvorum_core::replica::{PeerBuild, PeerChannel};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{PeerMessage, PeerRequest, RaftMessage, peer_response::Told};
use prometheus::Registry;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio_rustls::StartHandshake;

use crate::clocks::wall::WallClock;

pub(crate) use addresses::{is_placeholder, placeholder_url};
pub use connection::send_join_request;
pub use handshake::{PeerIdentity, own_build};
pub use kvorum_pki::tls::{CertificateFileError, CertificateFiles};
pub(crate) use rpc::JoinAsk;
pub use rpc::{AskError, PeerAsk};
use runtime_thread::RuntimeThread;
use send_queue::SendQueue;
pub use snapshot::{SnapshotChunks, SnapshotIntake, SnapshotStaging, Staged};
pub use tls::PeerTls;
pub(crate) use tls::{PeerTlsConfig, TrustedPeers};
use transport_state::TransportState;
pub use transport_state::{LocalMember, LogProgress, PeerStatus};

/// A bound address for peers.
#[derive(Debug)]
pub struct PeerListener {
    /// Bound and listening.
    pub socket: TcpListener,
    /// TLS, or plain.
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
    pub allow_plain: bool,
    /// URLs for members that do not know this one yet.
    pub advertise_urls: Vec<String>,
    /// `advertise_urls` also apply if the member list has others, which are then replaced.
    pub announces_urls: bool,
    /// Determines how soon a dead connection is noticed, and all other time limits.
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
    /// A snapshot was received completely and is durable. `raft` is the Raft message that announced it.
    SnapshotArrived {
        from: MemberId,
        raft: Box<RaftMessage>,
        staged: Staged,
    },
    /// A snapshot that was being received is given up.
    SnapshotAborted { from: MemberId },
    /// The transfer of a snapshot to a peer has ended. `ok` if it was received completely.
    SnapshotSent { to: MemberId, ok: bool },
    /// A peer says that this member was removed.
    Removed { by: MemberId },
}

/// The transport. Until [`Peers::begin`], it accepts only requests, and answers that the member is starting.
pub struct Peers {
    state: Arc<TransportState>,
    /// True if other members can connect.
    pub(crate) has_listener: bool,
    /// Accepts connections, and serves joining machines.
    handshakes: RuntimeThread,
    /// Runs the message streams, everything else that arrives, and the replica.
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
    /// Starts the threads, which serve the listeners from now on.
    ///
    /// # Errors
    /// The system gives no thread, or a socket is unusable.
    pub fn start(mut options: PeerOptions) -> io::Result<Self> {
        let listeners = std::mem::take(&mut options.listeners);
        let has_listener = !listeners.is_empty();
        let handshakes = RuntimeThread::start("handshakes")?;
        let streams = RuntimeThread::start("replica")?;
        let calls = RuntimeThread::start("calls")?;
        let state = Arc::new(TransportState::new(options, streams.handle.clone()));
        for listener in listeners {
            let _context = handshakes.handle.enter();
            let socket = crate::net::stream_socket::Acceptor::new(listener.socket)?;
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

    /// Runs the replica beside the message streams. The channel closes when it has ended.
    pub(crate) fn run_replica(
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

    /// Returns the registry of the transport's metrics. Those of the member are in the same one.
    #[must_use]
    pub fn registry(&self) -> Registry {
        self.state.options.registry.clone()
    }

    pub(crate) fn clock(&self) -> &WallClock {
        &self.state.options.clock
    }

    /// Sends a request to these URLs in turn, and to the leader if they name it, until there is a response or the time
    /// is up. Blocks; must not be called from an event.
    ///
    /// # Errors
    /// Nobody answered, or the member that did refused.
    pub fn ask(
        &self,
        urls: &[String],
        request: PeerRequest,
        patience: Duration,
    ) -> Result<Told, AskError> {
        let asking = self.ask_later(urls, request, patience);
        asking.blocking_recv().unwrap_or(Err(AskError::Stopping))
    }

    /// Like [`Peers::ask`], without blocking.
    pub fn ask_later(
        &self,
        urls: &[String],
        request: PeerRequest,
        patience: Duration,
    ) -> oneshot::Receiver<Result<Told, AskError>> {
        let (answer, answered) = oneshot::channel();
        let state = self.state.clone();
        let urls = urls.to_vec();
        self.calls.handle.spawn(async move {
            let asked = rpc::ask(&state, &urls, &request, patience).await;
            // The caller may not wait any more.
            let _ = answer.send(asked);
        });
        answered
    }

    /// Returns `true` if the certificates of members are of the cluster's own CA and say who they are.
    pub(crate) fn has_own_tls(&self) -> bool {
        let tls = self.state.options.tls.as_ref();
        tls.is_some_and(PeerTls::is_own)
    }

    /// Accepts calls from members from now on. Connections to members begin with the first [`Peers::set_members`].
    pub fn begin(&self, local: LocalMember) {
        *self.state.local.write() = Some(Arc::new(local));
    }

    /// Accepts requests of joining machines from now on.
    pub(crate) fn serve_joins(&self, joins: mpsc::Sender<JoinAsk>) {
        // Set once, as a member has one certificate manager.
        let _set = self.state.joins.set(joins);
    }

    /// Takes over a connection of the client port if it asks for the join protocol, and returns it otherwise.
    pub(crate) fn take_enrollment(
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

    /// Returns `true` if this complaint about a stranger is new, and the log has not had too many.
    pub(crate) fn should_log(&self, complaint: String) -> bool {
        self.state.should_log(complaint)
    }

    /// Sends a message, or drops it and reports the peer as unreachable. Never blocks.
    pub fn send(&self, to: MemberId, channel: PeerChannel, message: PeerMessage) {
        let peer = self.state.peers.read().get(&to).cloned();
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
            // A learned peer that is announced begins anew.
            let is_kept = is_member != peer.is_learned && !removed.contains(id);
            if !is_kept {
                state.disconnect(peer);
            }
            is_kept
        });

        for member in members {
            let id = MemberId(member.id);
            if let Some(known) = peers.get(&id) {
                known.addresses.lock().set_listed(&member.peer_ur_ls);
            } else if id == own.member_id {
                state.own_listed_urls.lock().clone_from(&member.peer_ur_ls);
            } else {
                peers.insert(id, state.connect(id, &member.peer_ur_ls, false));
            }
        }

        drop(peers);
        state.inbound.lock().close_removed(removed);
    }

    /// Dials a peer at these URLs first, until the member list has new ones for it.
    pub(crate) fn set_hint(&self, id: MemberId, urls: &[String]) {
        self.state.set_hint(id, urls);
    }

    /// Returns the connected peers that have announced other URLs than the member list has.
    pub(crate) fn moved_peers(&self) -> Vec<(MemberId, Vec<String>)> {
        let peers = self.state.peers.read();
        let connected = peers
            .values()
            .filter(|peer| peer.status.lock().is_connected);
        connected
            .filter_map(|peer| Some((peer.id, peer.addresses.lock().announced()?)))
            .collect()
    }

    /// Returns `true` if a peer is connected at an address of the member list.
    pub(crate) fn is_at_listed_url(&self, id: MemberId) -> bool {
        let peer = self.state.peers.read().get(&id).cloned();
        peer.is_some_and(|peer| {
            !peer.addresses.lock().has_hint() && peer.status.lock().is_connected
        })
    }

    /// Returns the URLs at which this member is reached; none without a listener.
    pub(crate) fn own_urls(&self) -> &[String] {
        if self.has_listener {
            &self.state.options.advertise_urls
        } else {
            &[]
        }
    }

    /// Returns `true` if this member's own URLs take precedence over the member list.
    pub(crate) fn announces_urls(&self) -> bool {
        self.state.announces_urls.load(Ordering::SeqCst)
    }

    /// Gives this member's own URLs precedence over the member list from now on.
    pub(crate) fn announce_urls(&self) {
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
    /// Peers get what is queued, if they receive it in time: the last message often hands over the leadership.
    fn drop(&mut self) {
        self.state.is_stopping.store(true, Ordering::SeqCst);
        let peers = std::mem::take(&mut *self.state.peers.write());
        for peer in peers.values() {
            peer.control.set_input(None);
            peer.append.set_input(None);
        }

        let begin = Instant::now();
        while Arc::strong_count(&self.state.streams) > 1
            && begin.elapsed() < self.state.drain_limit()
        {
            std::thread::sleep(Duration::from_millis(1));
        }

        peers.values().for_each(|peer| self.state.disconnect(peer));
    }
}
