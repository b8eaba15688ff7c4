//! Adds a peer: one of the member list, or one that has connected to this member first.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Instant;

use kvorum_core::MemberId;
use kvorum_core::replica::PeerChannel;
use kvorum_proto::kvorumpb::HandshakeRequest;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::addresses::PeerAddresses;
use crate::metrics::label;
use crate::outbound;
use crate::send_queue::SendQueue;
use crate::transport_state::{PeerStatus, RemotePeer, SnapshotTransfers, TransportState};

/// Capacity in bytes of one peer's control and append queues.
const CONTROL_BYTES_MAX: usize = 4 << 20;
const APPEND_BYTES_MAX: usize = 32 << 20;
/// Maximum number of peers that are known only because they connected.
const LEARNED_MAX: usize = 16;

impl TransportState {
    /// Handles an inbound stream from a member of this cluster. Connects back to an unknown member, so that it gets
    /// responses.
    pub(crate) fn learn(self: &Arc<Self>, hello: &HandshakeRequest) {
        let id = MemberId(hello.from);
        if hello.is_announcement {
            if let Some(peer) = self.peers.read().get(&id) {
                peer.addresses.lock().set_announced(&hello.peer_urls);
            }
            self.set_hint(id, &hello.peer_urls);
        }

        let mut peers = self.peers.write();
        if let Some(known) = peers.get(&id) {
            known.addresses.lock().set_reported(&hello.peer_urls);
            return known.retry.notify_waiters();
        }

        let learned = peers.values().filter(|peer| peer.is_learned).count();
        // It may have been removed since its handshake.
        if learned < LEARNED_MAX && !self.removed.read().contains(&id) {
            let peer = id.to_string();
            let urls = &hello.peer_urls;
            tracing::info!(peer, ?urls, "unknown member connected");
            peers.insert(id, self.connect(id, urls, true));
        }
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
            run_id: AtomicU64::default(),
            control: SendQueue::new(CONTROL_BYTES_MAX, sent_bytes.clone()),
            append: SendQueue::new(APPEND_BYTES_MAX, sent_bytes),
            retry: Notify::new(),
            status: Mutex::new(PeerStatus {
                id,
                is_connected: false,
                since: Instant::now(),
                behind: None,
                snapshots: SnapshotTransfers::default(),
                is_awaiting_replacement: false,
                apart_since: None,
                leader: None,
                stalled_since: None,
                is_disk_full: false,
                resources: None,
                is_untrusted: false,
                has_other_secret: false,
                round_trip: None,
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
}
