//! Connects the peer transport to the replica: passes messages in both directions, and snapshots between state stores.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_core::MemberId;
use kvorum_core::etcd_version::CLUSTER_VERSION;
use kvorum_core::replica::SnapshotRequest;
use kvorum_peer::{IncomingRequest, LocalMember, LogProgress, PeerEvent, PeerIdentity, Peers};
use kvorum_proto::etcdserverpb::Member;
use kvorum_proto::kvorumpb::peer_message::Body;
use kvorum_proto::kvorumpb::peer_request::Request as RequestBody;
use kvorum_proto::kvorumpb::peer_response::Response as ResponseBody;
use kvorum_proto::kvorumpb::{
    PeerMembersResponse, PeerMessage, PeerRedirect, PeerResources, PeerStatusResponse,
};
use kvorum_storage::{SnapshotReader, StoredMember};
use kvorum_telemetry::member_names;

use crate::console::queries;
use crate::identity::{known_member, member_of};
use crate::runtime::snapshot_source::SnapshotSource;
use crate::runtime::snapshot_staging;
use crate::state::MemberState;
use crate::state::inputs::{ReplicaInput, StoreInput};

/// Returns what this member can still store.
fn own_resources(shared: &MemberState) -> PeerResources {
    let memory = shared.memory.pool.usage();
    PeerResources {
        put_bytes: shared.disk.put_bytes(),
        memory_capacity_bytes: memory.capacity_bytes as u64,
        memory_stored_bytes: memory.stored_bytes as u64,
        memory_standing_bytes: memory.standing_bytes as u64,
        index_limit_bytes: shared.options.index_bytes_max as u64,
    }
}

/// Starts accepting connections from peers.
pub(crate) fn start(shared: &Arc<MemberState>, known: &[StoredMember]) {
    let peers = &shared.peers;
    let identity = PeerIdentity {
        cluster_id: shared.identity.cluster_id,
        member_id: shared.identity.member_id,
        run_id: shared.run_id,
    };

    // The transport is part of the state it reports to: weak references avoid a cycle.
    let weak = || Arc::downgrade(shared);
    let events = weak();
    let requests = weak();
    let staging = weak();
    let progress = weak();
    let resources = weak();
    peers.set_local_member(LocalMember {
        is_awaiting_replacement: false,
        identity,
        events: Arc::new(move |event| {
            if let Some(shared) = events.upgrade() {
                shared.send_to_replica(ReplicaInput::Peer(Box::new(event)));
            }
        }),
        requests: Arc::new(move |request| {
            if let Some(shared) = requests.upgrade() {
                handle_request(&shared, request);
            }
        }),
        staging: Arc::new(move || {
            let shared = staging.upgrade().ok_or("the member is stopping")?;
            snapshot_staging::start(&shared)
        }),
        progress: Arc::new(move || {
            let shared = progress.upgrade();
            shared.map_or_else(LogProgress::default, |shared| LogProgress {
                committed: shared.published.committed.load(Ordering::Relaxed),
                applied: shared.published.applied.load(Ordering::Relaxed),
                leader: shared.published.leader.load(Ordering::Relaxed),
                log_wait: shared.storage_wait(),
                is_disk_full: shared.lacks_disk_space(),
            })
        }),
        resources: Arc::new(move || Some(own_resources(&*resources.upgrade()?))),
    });
    let known: Vec<_> = known.iter().map(member_of).collect();
    connect(peers, &known, &BTreeSet::new());
}

/// Records the names of these members for the log, and connects to them. Without a peer listener it does not connect,
/// because they could not connect back.
fn connect(peers: &Peers, members: &[Member], removed: &BTreeSet<MemberId>) {
    member_names::record(members);

    if peers.has_listener() {
        peers.set_members(members, removed);
    }
}

/// Passes the member list to the transport, and saves it in the data directory.
pub(crate) fn set_members(shared: &MemberState) {
    let view = shared.replicated.view();
    // A joining member uses the members in its directory until it has received a state.
    if view.members.is_empty() {
        return;
    }
    connect(&shared.peers, &view.members, &view.removed);
    let members = view.members.iter().map(known_member).collect();
    shared.store_thread.push(StoreInput::SaveMembers(members));
}

/// Sets the sender and the receiver of a Raft message. They are 0 on the wire: the handshake has established both, and
/// they would be half of a heartbeat.
pub(crate) fn set_route(message: &mut PeerMessage, from: MemberId, to: MemberId) {
    if let Some(Body::Raft(raft)) = &mut message.body {
        raft.from = from.0;
        raft.to = to.0;
    }
}

/// Returns `true` for an append that is not empty. The entry in which a read carries its context has no index.
pub(crate) fn has_log_entries(message: &PeerMessage) -> bool {
    matches!(&message.body, Some(Body::Raft(raft)) if raft.entries.iter().any(|entry| entry.index > 0))
}

/// Sends the last flushed state to a peer. May block on the disk. `number` distinguishes the snapshots that this member
/// sends.
pub(crate) fn send_snapshot(shared: &Arc<MemberState>, number: u64, request: SnapshotRequest) {
    let SnapshotRequest { to, mut raft } = request;
    let id = shared.run_id << 20 | number;
    let source = match SnapshotReader::new(shared.store.file().clone(), id) {
        Ok(source) => source,
        Err(error) => {
            tracing::error!(%error, "failed to create a snapshot for a peer");
            let failed = PeerEvent::SnapshotSent { to, ok: false };
            return shared.send_to_replica(ReplicaInput::Peer(Box::new(failed)));
        }
    };
    let head = source.header();
    raft.snapshot = crate::runtime::snapshot_install::snapshot_metadata(head);
    tracing::info!(
        peer = %to,
        index = head.index.0,
        records = head.counts.records,
        "sending a snapshot to a member that is too far behind"
    );
    let source = SnapshotSource::new(shared, source);
    shared.peers.send_snapshot(to, raft, Box::new(source));
}

/// Handles a request from a peer or a joining member.
fn handle_request(shared: &Arc<MemberState>, mut incoming: IncomingRequest) {
    if let Some(RequestBody::Console(request)) = incoming
        .request
        .request
        .take_if(|request| matches!(request, RequestBody::Console(_)))
    {
        return queries::receive(shared, request, incoming);
    }

    // A removed member may only learn that it was removed.
    let is_removed = |id| shared.replicated.view().removed.contains(&id);
    let response = match &incoming.request.request {
        Some(RequestBody::Members(_) | RequestBody::Status(_))
            if incoming.from.is_some_and(is_removed) =>
        {
            ResponseBody::Rejected(
                "the member has been permanently removed from the cluster".into(),
            )
        }
        Some(RequestBody::Members(_)) => ResponseBody::Members(members(shared)),
        Some(RequestBody::Status(_)) => ResponseBody::Status(status(shared)),
        Some(RequestBody::Replace(request)) => {
            if let Some((_, unserved)) = shared
                .replacement_requests
                .push((request.clone(), incoming))
            {
                // A redirect without a leader makes the peer try another member, and then this one again.
                unserved.respond(ResponseBody::Redirect(PeerRedirect::default()));
            }
            return;
        }
        Some(RequestBody::Rival(_)) => {
            ResponseBody::Rejected("this request requires a certificate of the cluster CA".into())
        }
        Some(RequestBody::Console(_)) | None => {
            ResponseBody::Rejected("the request is empty".into())
        }
    };
    incoming.respond(response);
}

fn members(shared: &MemberState) -> PeerMembersResponse {
    let view = shared.replicated.view();
    PeerMembersResponse {
        cluster_id: shared.identity.cluster_id.0,
        member_id: shared.identity.member_id.0,
        members: view.members.clone(),
        arbiters: view.arbiters.iter().map(|id| id.0).collect(),
        removed: view.removed.iter().map(|id| id.0).collect(),
        cluster_version: view.cluster_version.clone().unwrap_or_default(),
        server_version: CLUSTER_VERSION.into(),
        leader: shared.published.leader.load(Ordering::SeqCst),
    }
}

fn status(shared: &MemberState) -> PeerStatusResponse {
    let published = &shared.published;
    let view = shared.replicated.view();
    let id = shared.identity.member_id.0;
    PeerStatusResponse {
        cluster_id: shared.identity.cluster_id.0,
        member_id: id,
        term: published.term.load(Ordering::SeqCst),
        leader: published.leader.load(Ordering::SeqCst),
        committed: published.committed.load(Ordering::SeqCst),
        applied: published.applied.load(Ordering::SeqCst),
        server_version: CLUSTER_VERSION.into(),
        is_learner: view.members.iter().any(|m| m.id == id && m.is_learner),
    }
}
