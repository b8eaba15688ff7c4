//! Connection between peer transport and replica: passes messages in both directions, and snapshots between state
//! stores.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kvorum_core::MemberId;
use kvorum_core::replica::SnapshotRequest;
use kvorum_proto::etcdserverpb::Member;
use kvorum_proto::kvorumpb::{
    PeerMembersResponse, PeerStatusResponse, peer_request::Ask, peer_response::Told,
};
use kvorum_storage::{RealDisk, SnapshotReader, SnapshotWriter, StoredMember};

use crate::cluster::identity::{known_member, member_of};
use crate::cluster::member_replacement::{self, ReplacementHandle};
use crate::inspect::console_queries;
use crate::peer::{
    LocalMember, LogProgress, PeerAsk, PeerEvent, PeerIdentity, Peers, SnapshotChunks,
    SnapshotIntake,
};
use crate::runtime::state::{MemberState, ReplicaInput, StoreInput};
use crate::version::CLUSTER_VERSION;

/// Starts accepting connections from peers.
pub(crate) fn begin(shared: &Arc<MemberState>, known: &[StoredMember]) {
    let peers = &shared.peers;
    let identity = PeerIdentity {
        cluster_id: shared.identity.cluster_id,
        member_id: shared.identity.member_id,
        boot: shared.boot,
    };

    // The transport is part of the state it reports to: weak references avoid a cycle.
    let weak = || Arc::downgrade(shared);
    let events = weak();
    let asks = weak();
    let staging = weak();
    let progress = weak();
    let replacements = ReplacementHandle::default();
    peers.begin(LocalMember {
        identity,
        events: Arc::new(move |event| {
            if let Some(shared) = events.upgrade() {
                shared.tell_replica(ReplicaInput::Peer(Box::new(event)));
            }
        }),
        asks: Arc::new(move |ask| {
            if let Some(shared) = asks.upgrade() {
                answer(&shared, &replacements, ask);
            }
        }),
        staging: Arc::new(move || {
            let shared = staging.upgrade().ok_or("the member is stopping")?;
            let disk = Arc::new(RealDisk::new(&shared.options.data_dir));
            let writer = SnapshotWriter::new(disk).map_err(|e| e.to_string())?;
            Ok(Box::new(writer))
        }),
        progress: Arc::new(move || {
            let shared = progress.upgrade();
            shared.map_or_else(LogProgress::default, |shared| LogProgress {
                committed: shared.published.committed.load(Ordering::Relaxed),
                applied: shared.published.applied.load(Ordering::Relaxed),
            })
        }),
    });
    let known: Vec<_> = known.iter().map(member_of).collect();
    connect(peers, &known, &BTreeSet::new());
}

/// Connects to these members, unless they could not connect to this one: it has no peers then.
fn connect(peers: &Peers, members: &[Member], removed: &BTreeSet<MemberId>) {
    if peers.has_listener {
        peers.set_members(members, removed);
    }
}

/// Passes the member list to the transport.
pub(crate) fn set_members(shared: &MemberState) {
    let view = shared.view.read().clone();
    // A joining member uses the members in its directory until it has received a state.
    if view.members.is_empty() {
        return;
    }
    connect(&shared.peers, &view.members, &view.removed);
    let members = view.members.iter().map(known_member).collect();
    shared.store_thread.push(StoreInput::SaveMembers(members));
}

/// Sends the last flushed state to a peer. May block on the disk. `number` distinguishes the snapshots that this member
/// sends.
pub(crate) fn send_snapshot(shared: &MemberState, number: u64, wanted: SnapshotRequest) {
    let SnapshotRequest { to, mut raft } = wanted;
    let id = shared.boot << 20 | number;
    let source = match SnapshotReader::new(shared.state.clone(), id) {
        Ok(source) => source,
        Err(error) => {
            tracing::error!(%error, "the state cannot be sent to a peer");
            let failed = PeerEvent::SnapshotSent { to, ok: false };
            return shared.tell_replica(ReplicaInput::Peer(Box::new(failed)));
        }
    };
    let head = source.header();
    raft.snapshot = crate::runtime::snapshot_install::snapshot_metadata(head);
    tracing::info!(
        to = format!("{:x}", to.0),
        index = head.index.0,
        records = head.counts.records,
        "sending a snapshot to a member that is too far behind"
    );
    shared.peers.send_snapshot(to, raft, Box::new(source));
}

/// Answers a request of a peer or a future member.
fn answer(shared: &Arc<MemberState>, replacements: &ReplacementHandle, mut ask: PeerAsk) {
    if let Some(Ask::Console(request)) = ask
        .request
        .ask
        .take_if(|ask| matches!(ask, Ask::Console(_)))
    {
        return console_queries::receive(shared, request, ask);
    }

    // A removed member may only learn that it was removed.
    let is_gone = |id| shared.view.read().removed.contains(&id);
    let told = match &ask.request.ask {
        Some(Ask::Members(_) | Ask::Status(_)) if ask.from.is_some_and(is_gone) => {
            Told::Refused("the member has been permanently removed from the cluster".into())
        }
        Some(Ask::Members(_)) => Told::Members(members(shared)),
        Some(Ask::Status(_)) => Told::Status(status(shared)),
        Some(Ask::Replace(_)) => return member_replacement::answer(shared, replacements, ask),
        Some(Ask::Console(_)) | None => Told::Refused("the request is empty".into()),
    };
    ask.answer(told);
}

fn members(shared: &MemberState) -> PeerMembersResponse {
    let view = shared.view.read().clone();
    PeerMembersResponse {
        cluster_id: shared.identity.cluster_id.0,
        member_id: shared.identity.member_id.0,
        members: view.members.clone(),
        removed: view.removed.iter().map(|id| id.0).collect(),
        cluster_version: view.cluster_version.clone().unwrap_or_default(),
        server_version: CLUSTER_VERSION.into(),
        leader: shared.published.leader.load(Ordering::SeqCst),
    }
}

fn status(shared: &MemberState) -> PeerStatusResponse {
    let p = &shared.published;
    let view = shared.view.read().clone();
    let id = shared.identity.member_id.0;
    PeerStatusResponse {
        cluster_id: shared.identity.cluster_id.0,
        member_id: id,
        term: p.term.load(Ordering::SeqCst),
        leader: p.leader.load(Ordering::SeqCst),
        committed: p.committed.load(Ordering::SeqCst),
        applied: p.applied.load(Ordering::SeqCst),
        server_version: CLUSTER_VERSION.into(),
        is_learner: view.members.iter().any(|m| m.id == id && m.is_learner),
    }
}

impl SnapshotChunks for SnapshotReader {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, String> {
        Self::next_chunk(self).map_err(|e| e.to_string())
    }

    fn resume(&mut self, number: u64) -> bool {
        Self::resume(self, number)
    }
}

impl SnapshotIntake for SnapshotWriter {
    fn due(&self) -> u64 {
        self.next_chunk_number()
    }

    fn take(&mut self, chunk: &[u8]) -> Result<(), String> {
        let written = self.write_chunk(chunk);
        written.map(drop).map_err(|e| e.to_string())
    }

    fn finish(self: Box<Self>) -> Result<crate::peer::Staged, String> {
        let staged = Self::finish(*self).map_err(|e| e.to_string())?;
        Ok(Box::new(staged))
    }
}
