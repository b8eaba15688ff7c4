//! Tests of feature levels and of data from a later version.

use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{
    Command, ConsoleOp, ForwardedRequest, ForwardedRequests, ProposalId, RaftEntry, RaftMessage,
    RecordPut, TestCommand, command::Op, console_op, forwarded_request::Request,
    peer_message::Body,
};
use prost::Message as _;
use prost::encoding::bytes::encode as add_field;
use raft::eraftpb::MessageType;

use super::super::peer_messages::message;
use super::cluster::{Cluster, UPGRADE_WAIT_MS};
use crate::auth::AuthInfo;
use crate::ca::UNRECORDED_KEYS_RECORD;
use crate::error::Error;
use crate::feature_level::{FeatureLevel, Unsupported};
use crate::replica::{ReplicaRequest, ReplicaResponse};
use crate::types::MemberId;

const WAIT_TICKS: usize = UPGRADE_WAIT_MS as usize / 100;

fn level(cluster: &Cluster, member: u64) -> u32 {
    cluster.state_machine(member).feature_level().level.0
}

fn raise(cluster: &mut Cluster, member: u64) -> Option<ReplicaResponse> {
    let request = |id| ReplicaRequest::RaiseFeatureLevel(id, AuthInfo::internal());
    let id = cluster.submit(member, request);
    cluster.response(member, id)
}

#[test]
fn new_cluster_starts_at_highest_common_level() {
    let mut cluster = Cluster::at_level(&[1, 2, 3], 3);
    cluster.install_build(2, 2);
    cluster.elect();
    assert_eq!([1, 2, 3].map(|id| level(&cluster, id)), [2; 3]);
}

#[test]
fn next_leader_leaves_level_1_without_waiting() {
    let mut cluster = Cluster::at_level(&[1, 2, 3], 1);
    let leader = cluster.elect();
    assert_eq!([1, 2, 3].map(|id| level(&cluster, id)), [1; 3]);

    (1..=3).for_each(|id| cluster.install_build(id, 4));
    cluster.transfer(leader, MemberId(cluster.other_than(leader)));
    cluster.ticks(2);

    assert_eq!([1, 2, 3].map(|id| level(&cluster, id)), [2; 3]);
    cluster.assert_equal();
}

#[test]
fn level_rises_after_waiting_period() {
    let mut cluster = Cluster::at_level(&[1, 2, 3], 2);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    for id in (1..=3).filter(|id| *id != follower) {
        cluster.install_build(id, 3);
    }

    cluster.ticks(2 * WAIT_TICKS);
    assert_eq!(level(&cluster, leader), 2, "one member is not upgraded");

    // A rollback restarts the period.
    for level_max in [3, 2, 3] {
        cluster.install_build(follower, level_max);
        cluster.ticks(WAIT_TICKS * 3 / 4);
        assert_eq!(level(&cluster, leader), 2);
    }

    // The absence of a member suspends it.
    cluster.disconnect(follower);
    cluster.ticks(WAIT_TICKS);
    assert_eq!(level(&cluster, leader), 2);

    cluster.heal();
    (1..=3).for_each(|id| cluster.install_build(id, 3));
    cluster.ticks(10);

    // The next leader continues it.
    cluster.transfer(leader, MemberId(follower));
    cluster.ticks(WAIT_TICKS / 2);
    assert_eq!([1, 2, 3].map(|id| level(&cluster, id)), [3; 3]);
    cluster.assert_equal();
}

#[test]
fn level_5_waits_for_the_clients_without_a_record() {
    let mut cluster = Cluster::at_level(&[1, 2, 3], 4);
    let leader = cluster.elect();
    let list = |cluster: &mut Cluster, expected_version, value: &'static str| {
        let put = RecordPut {
            name: UNRECORDED_KEYS_RECORD.to_owned(),
            expected_version,
            value: value.into(),
        };
        let change = ConsoleOp {
            op: Some(console_op::Op::Record(put)),
            ..ConsoleOp::default()
        };
        cluster.propose_as(&AuthInfo::internal(), leader, Op::Console(change.into()));
        cluster.ticks(2 * WAIT_TICKS);
    };

    (1..=3).for_each(|id| cluster.install_build(id, 5));
    list(&mut cluster, 0, "a client");
    assert_eq!(level(&cluster, leader), 4);

    list(&mut cluster, 1, "");
    assert_eq!([1, 2, 3].map(|id| level(&cluster, id)), [5; 3]);
    cluster.assert_equal();
}

#[test]
fn requested_raise_stops_at_common_level() {
    let mut cluster = Cluster::at_level(&[1, 2, 3], 1);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    (1..=3).for_each(|id| cluster.install_build(id, 3));

    cluster.disconnect(follower);
    let response = raise(&mut cluster, leader);
    assert!(
        matches!(response, Some(ReplicaResponse::Rejected(Error::Unhealthy))),
        "{response:?}"
    );

    cluster.heal();
    cluster.install_build(follower, 2);
    let response = raise(&mut cluster, leader);
    assert!(
        matches!(response, Some(ReplicaResponse::Applied(Ok(_)))),
        "{response:?}"
    );
    assert_eq!(level(&cluster, leader), 2);
}

#[test]
fn redundant_raise_proposes_nothing() {
    let mut cluster = Cluster::at_level(&[1, 2, 3], 1);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    cluster.install_build(follower, 2);

    let before = cluster.replica(leader).applied();
    let response = raise(&mut cluster, follower);

    assert!(
        matches!(response, Some(ReplicaResponse::Applied(Ok(_)))),
        "{response:?}"
    );
    assert_eq!(cluster.replica(leader).applied(), before);
}

fn propose_gated(cluster: &mut Cluster, member: u64) -> Option<ReplicaResponse> {
    let id = cluster.propose_as(&AuthInfo::internal(), member, Op::Test(TestCommand {}));
    cluster.response(member, id)
}

#[test]
fn gated_command_waits_for_the_cluster_level() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    (1..=3).for_each(|id| cluster.install_build(id, FeatureLevel::TEST.0));

    for member in [leader, follower] {
        let response = propose_gated(&mut cluster, member);
        assert!(
            matches!(response, Some(ReplicaResponse::Rejected(Error::NotCapable))),
            "{response:?}"
        );
    }

    raise(&mut cluster, leader);
    for member in [leader, follower] {
        let response = propose_gated(&mut cluster, member);
        assert!(
            matches!(response, Some(ReplicaResponse::Applied(Ok(_)))),
            "{response:?}"
        );
    }
    cluster.assert_equal();
}

#[test]
fn rolled_back_member_stops_before_gated_command() {
    let mut cluster = Cluster::at_level(&[1, 2, 3], FeatureLevel::TEST.0);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    let applied = cluster.replica(follower).applied();

    cluster.install_build(follower, FeatureLevel::BASE.0);
    propose_gated(&mut cluster, leader);

    let reason = Unsupported::LevelTooHigh {
        level: FeatureLevel::TEST,
        max: FeatureLevel::BASE,
    };
    assert_eq!(cluster.unsupported(follower), Some(&reason));
    assert_eq!(cluster.replica(follower).applied(), applied);
}

/// Returns encoded commands of a later version: an unknown operation, and a put with an unknown field.
fn unknown_commands() -> [Vec<u8>; 2] {
    let proposal_id = Some(ProposalId {
        session: 1,
        sequence: 1,
        floor: 1,
    });
    let head = Command {
        proposal_id,
        ..Command::default()
    }
    .encode_to_vec();

    let mut put = pb::PutRequest::new("k", "").encode_to_vec();

    let mut operation = head.clone();
    let mut field = head;
    add_field(99, &put, &mut operation);
    add_field(99, &b"new".to_vec(), &mut put);
    add_field(2, &put, &mut field);
    [operation, field]
}

#[test]
fn unknown_command_stops_member_before_apply() {
    for unknown in unknown_commands() {
        let mut cluster = Cluster::new(&[1, 2, 3]);
        let leader = cluster.elect();
        let follower = cluster.other_than(leader);
        let applied = cluster.replica(follower).applied();
        let revision = cluster.revision(follower);
        let term = cluster.replica(leader).leadership().term.0;

        let put = pb::PutRequest::new("known", "");
        let known = Command {
            op: Some(Op::Put(put)),
            ..Command::default()
        };
        let mut batch = Vec::new();
        add_field(1, &known.encode_to_vec(), &mut batch);
        add_field(1, &unknown, &mut batch);

        let index = applied.0 + 1;
        let append = RaftMessage {
            kind: MessageType::MsgAppend as i32,
            from: leader,
            to: follower,
            term,
            index: applied.0,
            log_term: term,
            commit: index,
            entries: vec![RaftEntry {
                kind: 0,
                term,
                index,
                data: batch.into(),
            }],
            ..RaftMessage::default()
        };
        cluster.isolate(follower);
        cluster.receive(follower, MemberId(leader), message(Body::Raft(append)));

        assert_eq!(
            cluster.unsupported(follower),
            Some(&Unsupported::UnknownEntry { index })
        );
        assert_eq!(cluster.replica(follower).applied(), applied);
        assert_eq!(cluster.revision(follower), revision);
    }
}

#[test]
fn leader_does_not_propose_unknown_command() {
    for unknown in unknown_commands() {
        let mut cluster = Cluster::new(&[1, 2, 3]);
        let leader = cluster.elect();
        let applied = cluster.replica(leader).applied();

        let request = ForwardedRequest {
            sequence: 1,
            request: Some(Request::Propose(unknown.into())),
            caller: None,
        };
        let forward = Body::Forward(ForwardedRequests {
            session: 1,
            floor: 1,
            term: 0,
            requests: vec![request],
        });
        cluster.receive(
            leader,
            MemberId(cluster.other_than(leader)),
            message(forward),
        );

        assert_eq!(cluster.replica(leader).applied(), applied);
        assert_eq!(cluster.unsupported(leader), None);
    }
}
