//! In-memory cluster for replica tests.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{
    self, Command, MemberChange, PeerMessage, command::Op, peer_message::Body,
};

use crate::auth::AuthInfo;
use crate::backend::{
    BackendError, MetadataWrite, Record, RecordReader, RecoveredState, StateSummary,
};
use crate::feature_level::{SupportedLevels, Unsupported};
use crate::membership::ClusterMembership;
use crate::mvcc::MvccStore;
use crate::raft_node::MessageError;
use crate::raft_node::{RaftNodeOptions, RaftStart, encode_conf_state};
use crate::replica::{
    ApplyError, LeaderElection, MembershipOptions, OutgoingMessage, PeerBuild, Replica,
    ReplicaOptions, ReplicaOutput, ReplicaRequest, ReplicaResponse, StoreAccess, UpgradeOptions,
};
use crate::state_machine::{StateMachine, StateMachineOptions};
use crate::types::{Index, LeaseId, MemberId, RequestId, Revision, Term};

pub(super) const TICK_MS: u64 = 100;
/// A founding member with this ID is an arbiter.
pub(super) const ARBITER: u64 = 0xa0;
pub(super) const UPGRADE_WAIT_MS: u64 = 20_000;

/// State store without records, as everything stays in memory.
struct NoRecords;

impl RecordReader for NoRecords {
    fn get(&self, _: Revision) -> Result<Option<Record>, BackendError> {
        Ok(None)
    }

    fn scan(&self, _: Revision, _: Revision, _: usize) -> Result<Vec<Record>, BackendError> {
        Ok(Vec::new())
    }
}

struct StoreCell(RefCell<MvccStore>);

impl StoreAccess for StoreCell {
    fn with<R>(&self, f: impl FnOnce(&mut MvccStore) -> R) -> R {
        f(&mut self.0.borrow_mut())
    }
}

struct Member {
    replica: Replica,
    store: StoreCell,
    out: ReplicaOutput,
    responses: BTreeMap<RequestId, ReplicaResponse>,
    elections: Vec<LeaderElection>,
    is_disk_stalled: bool,
    unsynced: Vec<u64>,
    /// True if the member knows that it was removed. It may have to keep running until the others know as well.
    knows_removal: bool,
    /// Reason for which the member has stopped applying entries.
    unsupported: Option<Unsupported>,
    removed: bool,
}

/// Members, and the messages between them.
pub(super) struct Cluster {
    members: BTreeMap<u64, Member>,
    isolated: BTreeSet<u64>,
    /// Links that lose every message, as sender and receiver.
    pub(super) cut_links: BTreeSet<(u64, u64)>,
    /// Members that get no ticks.
    frozen: BTreeSet<u64>,
    now_ms: u64,
    next_id: u64,
    /// Delivers forwarded requests twice.
    pub(super) duplicate_forwards: bool,
    /// Drops leadership transfer messages.
    pub(super) drop_transfers: bool,
    /// Drops the responses to heartbeats, so that no round confirms a leader.
    pub(super) drop_heartbeat_responses: bool,
    /// Number of messages in which a leader has responded to forwarded requests.
    pub(super) forwarded_responses: usize,
}

/// Member list of a new cluster.
fn initial_members(ids: &[u64]) -> RecoveredState {
    let mut members = ClusterMembership::initial(ids.iter().map(|id| pb::Member {
        id: *id,
        name: format!("m{id}"),
        peer_urls: vec![format!("https://h{id}:2380")],
        ..Default::default()
    }));
    if ids.contains(&ARBITER) {
        members.restore(&format!("arbiter/{ARBITER:016x}"), &bytes::Bytes::new());
    }

    let meta = members
        .to_metadata_writes()
        .into_iter()
        .filter_map(|row| match row {
            MetadataWrite::MetaPut(key, value) => Some((key, value)),
            _ => None,
        });
    RecoveredState {
        meta: meta.collect(),
        ..RecoveredState::default()
    }
}

fn member(id: u64, ids: &[u64], level_max: u32) -> Member {
    let options = ReplicaOptions {
        node: RaftNodeOptions {
            id,
            election_ticks: 10,
            heartbeat_ticks: 1,
            seed: 7,
        },
        session: 1000 + id,
        election_timeout_ms: 1000,
        silence_min_ms: 1000,
        request_timeout_ms: 7000,
        digest_interval_ms: 500,
        tail_bytes: 1 << 20,
        membership: MembershipOptions {
            name: format!("m{id}"),
            client_urls: vec![format!("http://h{id}:2379")],
            version: "3.6.0".into(),
            strict: true,
            learners_max: 1,
            auto_promote: false,
        },
        upgrade: UpgradeOptions {
            limit: None,
            supported: SupportedLevels::up_to(level_max),
            wait_ms: UPGRADE_WAIT_MS,
        },
    };

    let start = RaftStart {
        conf_state: encode_conf_state(ids),
        applied: Index(1),
        applied_term: Term(1),
        ..RaftStart::default()
    };

    let mut state_machine = StateMachine::new(StateMachineOptions {
        quota_bytes: i64::MAX,
        lease_ttl_min_s: 1,
    });
    state_machine.restore_tables(&initial_members(ids));

    Member {
        replica: Replica::new(options, start, state_machine).expect("a valid start"),
        store: StoreCell(RefCell::new(MvccStore::new(Arc::new(NoRecords), 0))),
        out: ReplicaOutput::default(),
        responses: BTreeMap::new(),
        elections: Vec::new(),
        is_disk_stalled: false,
        unsynced: Vec::new(),
        knows_removal: false,
        unsupported: None,
        removed: false,
    }
}

fn build(level_max: u32) -> PeerBuild {
    PeerBuild {
        version: "3.6.0".into(),
        levels: SupportedLevels::up_to(level_max),
    }
}

/// A member with connections to all others.
fn connected_member(id: u64, ids: &[u64], level_max: u32) -> Member {
    let mut member = member(id, ids, level_max);
    for peer in ids.iter().filter(|peer| **peer != id) {
        member
            .replica
            .on_connected(MemberId(*peer), build(level_max), 0);
    }
    member
}

impl Cluster {
    pub(super) fn new(ids: &[u64]) -> Self {
        Self::at_level(ids, SupportedLevels::RELEASE.max.0)
    }

    /// Creates a cluster whose members support the feature levels up to `level_max`.
    pub(super) fn at_level(ids: &[u64], level_max: u32) -> Self {
        Self {
            members: ids
                .iter()
                .map(|id| (*id, connected_member(*id, ids, level_max)))
                .collect(),
            isolated: BTreeSet::new(),
            cut_links: BTreeSet::new(),
            frozen: BTreeSet::new(),
            now_ms: 0,
            next_id: 0,
            duplicate_forwards: false,
            drop_transfers: false,
            drop_heartbeat_responses: false,
            forwarded_responses: 0,
        }
    }

    /// Lets a majority replace a leader that has been silent for four ticks.
    pub(super) fn detect_silence(&mut self) {
        for m in self.members.values_mut() {
            m.replica.options.silence_min_ms = 4 * TICK_MS;
        }
    }

    /// Ticks until there is a leader, and returns its ID.
    pub(super) fn elect(&mut self) -> u64 {
        self.ticks(40);
        self.leader().expect("a healthy cluster has a leader")
    }

    pub(super) fn leader(&self) -> Option<u64> {
        let is_leader = |m: &&Member| m.replica.leadership().is_leader;
        let latest = self
            .members
            .values()
            .filter(is_leader)
            .max_by_key(|m| m.replica.leadership().term)?;
        Some(latest.replica.id().0)
    }

    pub(super) fn other_than(&self, id: u64) -> u64 {
        *self
            .members
            .keys()
            .find(|k| **k != id)
            .expect("cluster has another member")
    }

    pub(super) fn ticks(&mut self, count: usize) {
        for _ in 0..count {
            self.now_ms += TICK_MS;
            for (id, m) in &mut self.members {
                if !m.removed && !self.frozen.contains(id) {
                    m.replica.tick(self.now_ms);
                }
            }
            self.run_until_idle();
        }
    }

    /// Lets time pass in which no member runs.
    pub(super) fn pause(&mut self, ms: u64) {
        self.now_ms += ms;
    }

    /// Stops one member, as SIGSTOP does. Messages to it are lost.
    pub(super) fn freeze(&mut self, id: u64) {
        self.frozen.insert(id);
        self.isolated.insert(id);
    }

    /// Resumes a stopped member. It reads its clock before any message.
    pub(super) fn thaw(&mut self, id: u64) {
        self.frozen.remove(&id);
        let m = self.members.get_mut(&id).expect("member exists");
        m.replica.tick(self.now_ms);
        self.run_until_idle();
        self.isolated.remove(&id);
    }

    /// Delivers messages until there are none left.
    pub(super) fn run_until_idle(&mut self) {
        loop {
            let mut messages = Vec::new();
            for (id, m) in &mut self.members {
                let from = MemberId(*id);
                messages.extend(m.advance(self.now_ms).into_iter().map(|s| (from, s)));
            }

            if messages.is_empty() {
                return;
            }
            for (from, outgoing) in messages {
                self.deliver(from, outgoing);
            }
        }
    }

    fn deliver(&mut self, from: MemberId, outgoing: OutgoingMessage) {
        if self.isolated.contains(&from.0)
            || self.isolated.contains(&outgoing.to.0)
            || self.cut_links.contains(&(from.0, outgoing.to.0))
        {
            return;
        }

        let transfer = raft::eraftpb::MessageType::MsgTimeoutNow as i32;
        if self.drop_transfers
            && matches!(&outgoing.message.body, Some(Body::Raft(m)) if m.kind == transfer)
        {
            return;
        }

        let response = raft::eraftpb::MessageType::MsgHeartbeatResponse as i32;
        if self.drop_heartbeat_responses
            && matches!(&outgoing.message.body, Some(Body::Raft(m)) if m.kind == response)
        {
            return;
        }

        if matches!(outgoing.message.body, Some(Body::Responses(_))) {
            self.forwarded_responses += 1;
        }

        let twice =
            self.duplicate_forwards && matches!(outgoing.message.body, Some(Body::Forward(_)));
        let Some(m) = self.members.get_mut(&outgoing.to.0).filter(|m| !m.removed) else {
            return;
        };

        for _ in 0..=usize::from(twice) {
            match m
                .replica
                .receive(from, outgoing.message.clone(), self.now_ms, &mut m.out)
            {
                Ok(()) | Err(MessageError::SenderDataLost) => {}
                Err(MessageError::OwnDataLost { .. }) => m.removed = true,
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Injects a message.
    pub(super) fn receive(&mut self, to: u64, from: MemberId, message: PeerMessage) {
        self.try_receive(to, from, message).expect("well formed");
    }

    /// Like `receive`, for a message that may be rejected.
    pub(super) fn try_receive(
        &mut self,
        to: u64,
        from: MemberId,
        message: PeerMessage,
    ) -> Result<(), MessageError> {
        let m = self.members.get_mut(&to).expect("member exists");
        m.replica.receive(from, message, self.now_ms, &mut m.out)?;
        self.run_until_idle();
        Ok(())
    }

    /// Offers a member a snapshot that claims an index far ahead of its log.
    pub(super) fn offer_snapshot(
        &mut self,
        to: u64,
        summary: StateSummary,
    ) -> Result<(), MessageError> {
        let voters = self.members.keys().copied().collect();
        let m = self.members.get_mut(&to).expect("member exists");
        let from = m.replica.leadership().leader;
        let term = m.replica.leadership().term.0;
        let conf_state = Some(kvorumpb::ConfState {
            voters,
            ..Default::default()
        });

        let raft = kvorumpb::RaftMessage {
            kind: raft::eraftpb::MessageType::MsgSnapshot as i32,
            from,
            to,
            term,
            snapshot: Some(kvorumpb::SnapshotMetadata {
                index: 1000,
                term,
                conf_state,
            }),
            ..Default::default()
        };
        m.replica
            .on_snapshot_received(MemberId(from), raft, summary, &m.store, &mut m.out)
    }

    pub(super) fn delay_sole_election(&mut self, id: u64, until_ms: u64) {
        let m = self.members.get_mut(&id).expect("member exists");
        m.replica.delay_sole_election(until_ms);
    }

    /// Returns the parts of a member's output that this cluster does not consume.
    pub(super) fn output(&self, id: u64) -> &ReplicaOutput {
        &self.members[&id].out
    }

    /// Notifies a member that it was removed, on behalf of a peer.
    pub(super) fn notify_removal(&mut self, id: u64, by: MemberId) {
        let m = self.members.get_mut(&id).expect("member exists");
        m.replica.on_removal_notice(by, &mut m.out);
        self.run_until_idle();
    }

    pub(super) fn submit(
        &mut self,
        member: u64,
        request: impl FnOnce(RequestId) -> ReplicaRequest,
    ) -> RequestId {
        self.next_id += 1;
        let id = RequestId(self.next_id);
        let m = self.members.get_mut(&member).expect("member exists");
        m.replica
            .handle_request(request(id), self.now_ms, &mut m.out);
        self.run_until_idle();
        id
    }

    /// Tries a renewal in one step, without advancing any member. Returns the TTL.
    pub(super) fn try_keep_alive(&mut self, member: u64, lease: LeaseId) -> Option<i64> {
        let request = ReplicaRequest::KeepAlive(RequestId(0), lease, AuthInfo::internal());
        let m = self.members.get_mut(&member).expect("member exists");
        match m.replica.try_request(request, self.now_ms)? {
            ReplicaResponse::Renewed(ttl_s) => Some(ttl_s),
            other => panic!("{other:?}"),
        }
    }

    fn propose(&mut self, member: u64, op: Op) -> RequestId {
        self.propose_as(&AuthInfo::internal(), member, op)
    }

    pub(super) fn propose_as(&mut self, caller: &AuthInfo, member: u64, op: Op) -> RequestId {
        self.submit(member, |id| {
            ReplicaRequest::Propose(Command {
                request_id: id.0,
                op: Some(op),
                proposal_id: None,
                access_epoch: 0,
                requester: None,
                caller: caller.to_wire(),
            })
        })
    }

    pub(super) fn put(&mut self, member: u64, key: &str, value: &str) -> RequestId {
        let put = pb::PutRequest::new(key, value);
        self.propose(member, Op::Put(put))
    }

    pub(super) fn grant(&mut self, member: u64, id: i64, ttl: i64) -> RequestId {
        self.propose(member, Op::LeaseGrant(pb::LeaseGrantRequest { ttl, id }))
    }

    pub(super) fn keep_alive(&mut self, member: u64, lease: LeaseId) -> RequestId {
        self.submit(member, |id| {
            ReplicaRequest::KeepAlive(id, lease, AuthInfo::internal())
        })
    }

    pub(super) fn read(&mut self, member: u64) -> RequestId {
        self.submit(member, ReplicaRequest::ReadIndex)
    }

    pub(super) fn transfer(&mut self, member: u64, to: MemberId) -> RequestId {
        let by = "ada".to_owned();
        self.submit(member, |id| ReplicaRequest::TransferLeader { id, to, by })
    }

    pub(super) fn change(&mut self, member: u64, change: MemberChange) -> RequestId {
        self.submit(member, |id| {
            ReplicaRequest::ChangeMembership(MemberChange {
                request_id: id.0,
                ..change
            })
        })
    }

    pub(super) fn response(&mut self, member: u64, id: RequestId) -> Option<ReplicaResponse> {
        self.members.get_mut(&member)?.responses.remove(&id)
    }

    pub(super) fn isolate(&mut self, id: u64) {
        self.isolated.insert(id);
    }

    /// Restarts a founding member with an empty data directory.
    pub(super) fn wipe(&mut self, id: u64) {
        let ids: Vec<u64> = self.members.keys().copied().collect();
        let mut empty = connected_member(id, &ids, SupportedLevels::RELEASE.max.0);
        empty.replica.options.session += 1000;
        self.members.insert(id, empty);
    }

    /// Gives a member another build, and connects the others to it.
    pub(super) fn install_build(&mut self, id: u64, level_max: u32) {
        for (other, m) in &mut self.members {
            if *other == id {
                m.replica.options.upgrade.supported = build(level_max).levels
            } else {
                m.replica
                    .on_connected(MemberId(id), build(level_max), self.now_ms)
            }
        }
    }

    /// Isolates a member, and reports that all connections to and from it are closed.
    pub(super) fn disconnect(&mut self, id: u64) {
        self.isolate(id);
        let ids: Vec<u64> = self.members.keys().copied().collect();
        for (member, m) in &mut self.members {
            let lost = ids.iter().filter(|peer| (**peer == id) != (*member == id));
            lost.for_each(|peer| m.replica.on_disconnected(MemberId(*peer)));
        }
    }

    /// Reports to some members, at the same time, that the host of `id` has refused a connection.
    pub(super) fn refuse(&mut self, id: u64, members: &[u64]) {
        for member in members {
            let m = self.members.get_mut(member).expect("member exists");
            m.replica.on_refused(MemberId(id), self.now_ms);
        }
        self.run_until_idle();
    }

    pub(super) fn unsupported(&self, id: u64) -> Option<&Unsupported> {
        self.members[&id].unsupported.as_ref()
    }

    pub(super) fn replica(&self, id: u64) -> &Replica {
        &self.members[&id].replica
    }

    pub(super) fn heal(&mut self) {
        self.isolated.clear();
    }

    /// Makes a member apply no more than one further write, as if no flush could free its records; or ends that.
    pub(super) fn set_waits_for_flush(&mut self, id: u64, waits: bool) {
        let m = self.members.get_mut(&id).expect("member exists");
        let bytes = m.store.with(|store| store.unflushed_bytes());
        let bytes_max = if waits { bytes } else { usize::MAX };
        m.replica.set_unflushed_bytes_max(bytes_max);
        self.run_until_idle();
    }

    pub(super) fn stall_disk(&mut self, id: u64) {
        if let Some(m) = self.members.get_mut(&id) {
            m.is_disk_stalled = true;
        }
    }

    pub(super) fn resume_disk(&mut self, id: u64) {
        if let Some(m) = self.members.get_mut(&id) {
            m.is_disk_stalled = false;
            for number in std::mem::take(&mut m.unsynced) {
                m.replica.on_persisted(number);
            }
        }
        self.run_until_idle();
    }

    pub(super) fn state_machine(&self, id: u64) -> &StateMachine {
        self.members[&id].replica.state_machine()
    }

    /// Returns the leaders that a member knows to have been elected, oldest first.
    pub(super) fn elections(&self, id: u64) -> &[LeaderElection] {
        &self.members[&id].elections
    }

    pub(super) fn revision(&self, id: u64) -> i64 {
        self.members[&id].store.with(|s| s.current())
    }

    pub(super) fn voters(&self, id: u64) -> Vec<MemberId> {
        self.members[&id].replica.node().voters()
    }

    pub(super) fn was_removed(&self, id: u64) -> bool {
        self.members[&id].removed
    }

    /// Checks that all members have applied the same entries with equal results.
    pub(super) fn assert_equal(&self) {
        let state = |m: &Member| m.store.with(|s| (s.applied(), s.current(), s.digest()));
        let states: Vec<_> = self.members.values().map(state).collect();
        assert!(states.windows(2).all(|w| w[0] == w[1]), "{states:?}");
    }
}

impl Member {
    /// Advances a member until no work is left, and returns its messages.
    fn advance(&mut self, now_ms: u64) -> Vec<OutgoingMessage> {
        let mut messages = Vec::new();
        if self.removed {
            return messages;
        }

        loop {
            let more = match self
                .replica
                .advance(&self.store, &mut (), now_ms, &mut self.out)
            {
                Ok(more) => more,
                Err(ApplyError::Unsupported(reason)) => {
                    self.unsupported = Some(reason);
                    self.removed = true;
                    return messages;
                }
                Err(error) => panic!("{error}"),
            };
            messages.append(&mut self.out.messages);
            self.responses.extend(self.out.responses.drain(..));
            self.elections.append(&mut self.out.elections);
            self.knows_removal |= self.out.removed;
            self.removed |= self.knows_removal && self.replica.node().can_stop_after_removal();
            assert!(self.out.divergence.is_none(), "{:?}", self.out.divergence);

            let batches = std::mem::take(&mut self.out.log_batches);
            let wrote = !batches.is_empty();
            for batch in batches {
                if self.is_disk_stalled {
                    self.unsynced.push(batch.number);
                } else {
                    self.replica.on_persisted(batch.number);
                }
            }

            if !more && !wrote {
                return messages;
            }
        }
    }
}
