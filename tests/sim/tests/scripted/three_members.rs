//! Three members whose disks always respond in time. A paused member processes nothing, and messages to it wait.

use std::cell::RefCell;
use std::collections::BTreeMap;

use kvorum_core::auth::AuthInfo;
use kvorum_core::backend::RecoveredState;
use kvorum_core::mvcc::MvccStore;
use kvorum_core::raft_log::{LogLoss, LogPosition};
use kvorum_core::raft_node::{RaftStart, encode_conf_state};
use kvorum_core::replica::{
    OutgoingMessage, Replica, ReplicaOutput, ReplicaRequest, ReplicaResponse, StoreAccess,
};
use kvorum_core::{Index, LeaseId, MemberId, RequestId, Term};
use kvorum_proto::kvorumpb::PeerMessage;
use kvorum_proto::kvorumpb::command::Op;
use kvorum_storage::MemDisk;

use super::{bootstrap_meta, command, machine, open, replica_options};

const TICK_MS: u64 = 100;

struct Cell(RefCell<MvccStore>);

impl StoreAccess for Cell {
    fn with<R>(&self, f: impl FnOnce(&mut MvccStore) -> R) -> R {
        f(&mut self.0.borrow_mut())
    }
}

struct Member {
    replica: Replica,
    store: Cell,
    out: ReplicaOutput,
    paused: bool,
    held: Vec<(MemberId, PeerMessage)>,
    /// Responses, each with the revision applied at that time.
    responses: BTreeMap<RequestId, (ReplicaResponse, i64)>,
}

pub(crate) struct ThreeMembers {
    members: BTreeMap<u64, Member>,
    now_ms: u64,
    requests: u64,
}

fn member(id: u64, ids: &[u64], arbiter: Option<u64>, loss: Option<LogLoss>) -> Member {
    let start = RaftStart {
        conf_state: encode_conf_state(ids),
        applied: Index(1),
        applied_term: Term(1),
        loss,
        ..RaftStart::default()
    };

    let mut meta = bootstrap_meta(ids);
    meta.extend(arbiter.map(|id| (format!("arbiter/{id:016x}"), bytes::Bytes::new())));
    let mut machine = machine();
    machine.restore_tables(&RecoveredState {
        meta,
        ..RecoveredState::default()
    });

    let (state, _) = open(&MemDisk::new());
    Member {
        replica: Replica::new(replica_options(id, id), start, machine).expect("a valid start"),
        store: Cell(RefCell::new(MvccStore::new(state, 1 << 20))),
        out: ReplicaOutput::default(),
        paused: false,
        held: Vec::new(),
        responses: BTreeMap::new(),
    }
}

impl Member {
    /// Advances the replica until it is idle, and returns its outgoing messages.
    fn turn(&mut self, now_ms: u64) -> Vec<OutgoingMessage> {
        let mut messages = Vec::new();
        loop {
            let more = self
                .replica
                .advance(&self.store, &mut (), now_ms, &mut self.out)
                .expect("applying cannot fail");
            messages.append(&mut self.out.messages);

            let at = self.store.with(|store| store.current());
            for (id, response) in self.out.responses.drain(..) {
                self.responses.insert(id, (response, at));
            }

            let batches = std::mem::take(&mut self.out.log_batches);
            if let Some(last) = batches.last() {
                self.replica.on_persisted(last.number);
            } else if !more {
                return messages;
            }
        }
    }

    fn receive(&mut self, from: MemberId, message: PeerMessage, now_ms: u64) {
        self.replica
            .receive(from, message, now_ms, &mut self.out)
            .expect("a correct message");
    }
}

impl ThreeMembers {
    pub(crate) fn new() -> Self {
        Self::with_arbiter(None)
    }

    pub(crate) fn with_arbiter(arbiter: Option<u64>) -> Self {
        let ids = [1, 2, 3];
        Self {
            members: ids
                .iter()
                .map(|id| (*id, member(*id, &ids, arbiter, None)))
                .collect(),
            now_ms: 0,
            requests: 0,
        }
    }

    /// Members 1 and 2 are the voters. Member 1 has lost synced entries, and still knows member 3, which requests no
    /// votes because it is a learner or was removed.
    pub(crate) fn with_damaged_voter() -> Self {
        let loss = LogLoss {
            up_to: LogPosition::end_of(1),
            synced_index: 2,
        };
        let mut damaged = member(1, &[1, 2], None, Some(loss));
        damaged.replica.set_known_members((1..=3).map(MemberId));

        Self {
            members: [(1, damaged), (2, member(2, &[1, 2], None, None))].into(),
            now_ms: 0,
            requests: 0,
        }
    }

    /// Member 3 is dead, and a power failure has torn the last write of the two others.
    pub(crate) fn with_torn_writes() -> Self {
        let torn = |id| (id, member(id, &[1, 2, 3], None, Some(LogLoss::TORN_WRITE)));
        let mut cluster = Self::new();
        cluster.members.extend([torn(1), torn(2)]);
        cluster.member(3).paused = true;
        cluster
    }

    fn member(&mut self, id: u64) -> &mut Member {
        self.members.get_mut(&id).expect("a valid member ID")
    }

    /// Returns the leader with the highest term among the members that are not paused.
    pub(crate) fn leader(&self) -> Option<u64> {
        let running = self.members.iter().filter(|(_, m)| !m.paused);
        let leads = running.filter(|(_, m)| m.replica.leadership().is_leader);
        leads
            .max_by_key(|(_, m)| m.replica.leadership().term)
            .map(|(id, _)| *id)
    }

    pub(crate) fn ticks(&mut self, count: usize) {
        for _ in 0..count {
            self.now_ms += TICK_MS;
            let now_ms = self.now_ms;
            for m in self.members.values_mut().filter(|m| !m.paused) {
                m.replica.tick(now_ms);
            }
            self.settle();
        }
    }

    /// Delivers messages until none are in flight.
    pub(crate) fn settle(&mut self) {
        loop {
            let mut messages = Vec::new();
            for (id, m) in self.members.iter_mut().filter(|(_, m)| !m.paused) {
                let from = MemberId(*id);
                let turned = m.turn(self.now_ms);
                messages.extend(turned.into_iter().map(|s| (from, s)));
            }

            if messages.is_empty() {
                return;
            }
            messages
                .into_iter()
                .for_each(|(from, s)| self.deliver(from, s));
        }
    }

    fn deliver(&mut self, from: MemberId, send: OutgoingMessage) {
        let now_ms = self.now_ms;
        let to = self.member(send.to.0);
        if to.paused {
            to.held.push((from, send.message));
        } else {
            to.receive(from, send.message, now_ms);
        }
    }

    fn submit(&mut self, id: u64, build: impl FnOnce(RequestId) -> ReplicaRequest) -> RequestId {
        self.requests += 1;
        let request = RequestId(self.requests);
        let now_ms = self.now_ms;
        let m = self.member(id);
        m.replica.handle_request(build(request), now_ms, &mut m.out);
        request
    }

    pub(crate) fn propose(&mut self, id: u64, op: Op) -> RequestId {
        let request = self.submit(id, |request| {
            ReplicaRequest::Propose(command(request.0, op))
        });
        self.settle();
        request
    }

    /// Submits a read index request without advancing the replica.
    pub(crate) fn read(&mut self, id: u64) -> RequestId {
        self.submit(id, ReplicaRequest::ReadIndex)
    }

    /// Submits a lease renewal without advancing the replica.
    pub(crate) fn keep_alive(&mut self, id: u64, lease: LeaseId) -> RequestId {
        self.submit(id, |request| {
            ReplicaRequest::KeepAlive(request, lease, AuthInfo::internal())
        })
    }

    /// Advances a member, then pauses it before it receives any response.
    pub(crate) fn turn_and_pause(&mut self, id: u64) {
        let now_ms = self.now_ms;
        let m = self.member(id);
        let messages = m.turn(now_ms);
        m.paused = true;
        for send in messages {
            self.deliver(MemberId(id), send);
        }
        self.settle();
    }

    /// Resumes a paused member. The messages sent to it during the pause are lost.
    pub(crate) fn resume_without_messages(&mut self, id: u64) {
        let m = self.member(id);
        m.paused = false;
        m.held.clear();
    }

    /// Resumes a paused member. It processes a tick, then a new read, and only then the messages sent during the pause.
    pub(crate) fn resume_reading(&mut self, id: u64) -> RequestId {
        let now_ms = self.now_ms;
        let m = self.member(id);
        m.paused = false;
        m.replica.tick(now_ms);

        let request = self.read(id);
        let m = self.member(id);
        let mut messages = m.turn(now_ms);
        for (from, message) in std::mem::take(&mut m.held) {
            m.receive(from, message, now_ms);
            messages.extend(m.turn(now_ms));
        }

        for send in messages {
            self.deliver(MemberId(id), send);
        }
        self.settle();
        request
    }

    /// Takes the response to a request, with the revision that the member had applied at that time.
    pub(crate) fn response(
        &mut self,
        id: u64,
        request: RequestId,
    ) -> Option<(ReplicaResponse, i64)> {
        self.member(id).responses.remove(&request)
    }

    pub(crate) fn revision(&mut self, id: u64) -> i64 {
        self.member(id).store.with(|store| store.current())
    }
}
