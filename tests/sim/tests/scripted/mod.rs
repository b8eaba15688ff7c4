//! Building blocks for scripted scenarios: a single member, a three-member cluster, and a member with a watching
//! client.

pub(crate) mod single_member;
pub(crate) mod three_members;
pub(crate) mod watching_client;

use std::sync::Arc;

use kvorum_core::backend::{MetadataWrite, RecoveredState};
use kvorum_core::mutants::{self, Mutant};
use kvorum_core::mvcc::MvccStore;
use kvorum_core::raft_node::{RaftNodeOptions, encode_conf_state};
use kvorum_core::replica::{META_CONF_STATE, MembershipOptions, ReplicaOptions};
use kvorum_core::{Index, StateMachine, StateMachineOptions};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{Command, command::Op};
use kvorum_storage::{MemDisk, StateStore, StateStoreOptions};
use prost::Message as _;

/// Result of a scenario. The error describes the violation.
pub(crate) type ScenarioResult = Result<(), String>;

/// Asserts that the scenario passes normally and fails with `mutant` enabled.
pub(crate) fn assert_detects(mutant: Mutant, scenario: impl Fn() -> ScenarioResult) {
    mutants::set(None);
    assert_eq!(scenario(), Ok(()), "without the bug");
    mutants::set(Some(mutant));
    let found = scenario();
    mutants::set(None);
    let reason = found.expect_err("the check must detect the bug");
    eprintln!("{}: {reason}", mutant.name());
}

pub(crate) fn put(key: &str, value: &str) -> Op {
    Op::Put(pb::PutRequest::new(key, value))
}

pub(crate) fn command(request_id: u64, op: Op) -> Command {
    Command {
        request_id,
        op: Some(op),
        proposal_id: None,
        access_epoch: 0,
        requester: None,
        caller: None,
    }
}

pub(crate) fn open(disk: &MemDisk) -> (Arc<StateStore>, RecoveredState) {
    let options = StateStoreOptions {
        cache_bytes: 1 << 20,
    };
    let (state, restored) =
        StateStore::open(Arc::new(disk.clone()), options).expect("the disk is intact");
    (Arc::new(state), restored)
}

pub(crate) fn machine() -> StateMachine {
    StateMachine::new(StateMachineOptions {
        quota_bytes: i64::MAX,
        lease_ttl_min_s: 1,
    })
}

/// Returns the metadata rows of a new cluster.
pub(crate) fn bootstrap_meta(voters: &[u64]) -> Vec<(String, bytes::Bytes)> {
    let conf_state = (META_CONF_STATE.to_owned(), encode_conf_state(voters));
    let rows = voters.iter().map(|id| {
        let member = pb::Member {
            id: *id,
            peer_urls: vec![format!("http://sim/{id}")],
            ..Default::default()
        };
        (format!("member/{id:016x}"), member.encode_to_vec().into())
    });
    std::iter::once(conf_state).chain(rows).collect()
}

pub(crate) fn replica_options(id: u64, boot: u64) -> ReplicaOptions {
    ReplicaOptions {
        node: RaftNodeOptions {
            id,
            election_ticks: 10,
            heartbeat_ticks: 1,
            seed: 7,
        },
        session: boot,
        election_timeout_ms: 1_000,
        silence_min_ms: 1_000,
        request_timeout_ms: 7_000,
        digest_interval_ms: 1_000_000,
        tail_bytes: 1 << 20,
        upgrade: kvorum_core::replica::UpgradeOptions::default(),
        membership: MembershipOptions {
            name: format!("m{id}"),
            client_urls: Vec::new(),
            version: "3.6.0".into(),
            strict: true,
            learners_max: 1,
            auto_promote: false,
        },
    }
}

/// Flushes everything that is marked as applied, as the store thread does.
pub(crate) fn flush(store: &mut MvccStore, state: &StateStore, flushed: Index) -> Index {
    let Some(plan) = store.begin_flush(flushed) else {
        return flushed;
    };
    let records = store.unflushed_records(plan.after, plan.to, usize::MAX);
    state
        .flush(records.into_iter(), &plan.metadata)
        .expect("the disk is intact");
    while store.finish_flush(plan.to) {}
    plan.metadata.applied
}

pub(crate) fn rows(meta: Vec<(String, bytes::Bytes)>) -> Vec<MetadataWrite> {
    let row = |(key, value)| MetadataWrite::MetaPut(key, value);
    meta.into_iter().map(row).collect()
}
