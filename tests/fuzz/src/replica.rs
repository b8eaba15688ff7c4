//! One replica in a cluster of three, whose peers send arbitrary messages. None may trigger an assertion in the replica
//! or in Raft.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::backend::{BackendError, Record, RecordReader};
use kvorum_core::feature_level::SupportedLevels;
use kvorum_core::mvcc::MvccStore;
use kvorum_core::raft_node::{RaftNodeOptions, RaftStart, encode_conf_state};
use kvorum_core::replica::{
    MembershipOptions, PeerBuild, Replica, ReplicaOptions, ReplicaOutput, ReplicaRequest,
    StoreAccess, UpgradeOptions,
};
use kvorum_core::{Index, MemberId, RequestId, Revision, StateMachine, StateMachineOptions, Term};
use kvorum_proto::etcdserverpb::PutRequest;
use kvorum_proto::kvorumpb::{
    Command, EntryBatch, ForwardedRequest, ForwardedRequests, PeerMessage, ProposalId, RaftEntry,
    RaftMessage, command::Op, forwarded_request, peer_message::Body,
};
use prost::Message as _;

use crate::input::{Input, put_piece};

/// Steps of an input. Any other byte introduces a Raft message with small numbers, which are the plausible ones.
const TICKS: u8 = 0;
const PERSIST: u8 = 1;
const FLUSH: u8 = 2;
const READ: u8 = 3;
const ENCODED: u8 = 4;
const RAFT: u8 = 5;

/// Types of Raft messages.
const APPEND: u8 = 3;
const APPEND_RESPONSE: u8 = 4;
const VOTE_RESPONSE: u8 = 6;
const HEARTBEAT: u8 = 8;
const HEARTBEAT_RESPONSE: u8 = 9;
const PRE_VOTE_RESPONSE: u8 = 18;

struct NoRecords;

impl RecordReader for NoRecords {
    fn get(&self, _: Revision) -> Result<Option<Record>, BackendError> {
        Ok(None)
    }

    fn scan(&self, _: Revision, _: Revision, _: usize) -> Result<Vec<Record>, BackendError> {
        Ok(Vec::new())
    }
}

struct Store(RefCell<MvccStore>);

impl StoreAccess for Store {
    fn with<R>(&self, f: impl FnOnce(&mut MvccStore) -> R) -> R {
        f(&mut self.0.borrow_mut())
    }
}

fn new_replica() -> Replica {
    let options = ReplicaOptions {
        node: RaftNodeOptions {
            id: 1,
            election_ticks: 10,
            heartbeat_ticks: 1,
            seed: 1,
        },
        session: 1,
        election_timeout_ms: 1000,
        silence_min_ms: 400,
        request_timeout_ms: 7000,
        digest_interval_ms: 500,
        tail_bytes: 0,
        membership: MembershipOptions::default(),
        upgrade: UpgradeOptions::default(),
    };

    let start = RaftStart {
        conf_state: encode_conf_state(&[1, 2, 3]),
        applied: Index(1),
        applied_term: Term(1),
        ..RaftStart::default()
    };

    let machine = StateMachine::new(StateMachineOptions {
        quota_bytes: i64::MAX,
        lease_ttl_min_s: 1,
    });

    let mut replica = Replica::new(options, start, machine).expect("a valid start");
    let build = PeerBuild {
        version: "3.6.0".into(),
        levels: SupportedLevels::RELEASE,
    };
    replica.on_connected(MemberId(2), build, 0);
    replica
}

fn put() -> Command {
    Command {
        op: Some(Op::Put(PutRequest::new("k", ""))),
        proposal_id: Some(ProposalId {
            session: 2,
            sequence: 1,
            floor: 1,
        }),
        ..Command::default()
    }
}

fn raft_message(input: &mut Input<'_>) -> RaftMessage {
    let [kind, from, term, log_term, index, commit, reject, count] =
        [19, 5, 6, 6, 12, 12, 2, 4].map(|limit| input.u8() % limit);
    let data = Bytes::from(
        EntryBatch {
            unix_ms: None,
            commands: vec![put()],
        }
        .encode_to_vec(),
    );

    let entry = |offset| RaftEntry {
        kind: 0,
        term: u64::from(input.u8() % 6),
        index: u64::from(index + offset),
        data: data.clone(),
    };

    RaftMessage {
        kind: kind.into(),
        to: 1,
        from: from.into(),
        term: term.into(),
        log_term: log_term.into(),
        index: index.into(),
        commit: commit.into(),
        commit_term: log_term.into(),
        reject: reject == 1,
        reject_hint: commit.into(),
        entries: (1..=count).map(entry).collect(),
        ..RaftMessage::default()
    }
}

pub(crate) fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let mut replica = new_replica();
    let mut out = ReplicaOutput::default();
    let store = Store(RefCell::new(MvccStore::new(
        Arc::new(NoRecords),
        usize::MAX,
    )));
    let mut now_ms = 0;
    let mut unsynced = None;

    while !input.is_empty() {
        // A rejected message has no effect, which is all that matters here.
        match input.u8() % 8 {
            TICKS => (0..input.u8() % 32).for_each(|_| {
                now_ms += 100;
                replica.tick(now_ms);
            }),
            PERSIST => unsynced
                .take()
                .into_iter()
                .for_each(|number| replica.on_persisted(number)),
            FLUSH => replica.on_flushed(replica.applied()),
            READ => {
                replica.handle_request(ReplicaRequest::ReadIndex(RequestId(1)), now_ms, &mut out)
            }
            ENCODED => {
                let message = PeerMessage::decode(input.piece()).unwrap_or_default();
                drop(replica.receive(MemberId(2), message, now_ms, &mut out));
            }
            _ => {
                let raft = raft_message(&mut input);
                let from = MemberId(raft.from);
                let body = Some(Body::Raft(raft));
                drop(replica.receive(from, PeerMessage { body }, now_ms, &mut out));
            }
        }

        loop {
            // An entry that cannot be applied stops a member with an error.
            let Ok(has_more) = replica.advance(&store, &mut (), now_ms, &mut out) else {
                return;
            };

            let done = std::mem::take(&mut out);
            unsynced = done
                .log_batches
                .last()
                .map(|batch| batch.number)
                .or(unsynced);

            if let Some(read) = done.log_read {
                replica.on_log_read(read, Vec::new());
            } else if !has_more {
                break;
            }
        }
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    // Type, sender, term, log term, index, commit index, rejection, and the terms of the entries.
    let raft = |fields: [u8; 7], terms: &[u8]| {
        [
            &[RAFT][..],
            &fields,
            &[u8::try_from(terms.len()).expect("few")],
            terms,
        ]
        .concat()
    };
    let follower = [
        raft([APPEND, 2, 2, 1, 1, 3, 0], &[2, 2, 2]),
        vec![PERSIST, FLUSH, READ],
        raft([APPEND, 3, 3, 2, 3, 5, 0], &[3, 3]),
        raft([HEARTBEAT, 3, 3, 0, 0, 5, 0], &[]),
        vec![PERSIST, TICKS, 25],
    ];

    let request = ForwardedRequest {
        sequence: 1,
        request: Some(forwarded_request::Request::Propose(
            put().encode_to_vec().into(),
        )),
        caller: None,
    };
    let body = Some(Body::Forward(ForwardedRequests {
        session: 2,
        floor: 1,
        term: 0,
        requests: vec![request],
    }));

    let mut forwarded = vec![ENCODED];
    put_piece(&mut forwarded, &PeerMessage { body }.encode_to_vec());
    let leader = [
        vec![TICKS, 20],
        raft([PRE_VOTE_RESPONSE, 2, 2, 0, 0, 0, 0], &[]),
        raft([VOTE_RESPONSE, 2, 2, 0, 0, 0, 0], &[]),
        vec![PERSIST],
        raft([APPEND_RESPONSE, 2, 2, 0, 2, 0, 0], &[]),
        forwarded,
        vec![PERSIST, READ],
        raft([APPEND_RESPONSE, 2, 2, 0, 4, 0, 0], &[]),
        vec![FLUSH],
        raft([APPEND_RESPONSE, 3, 2, 1, 1, 1, 1], &[]),
        raft([HEARTBEAT_RESPONSE, 3, 2, 0, 0, 0, 0], &[]),
        vec![TICKS, 8],
    ];
    vec![follower.concat(), leader.concat()]
}
