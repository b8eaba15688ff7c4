//! Tests with peers that can connect but are not members or violate the protocol.

use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{
    Command, ForwardedRequest, ForwardedRequests, MemberChange, MemberOp, ProposalId, RaftEntry,
    RaftMessage, command::Op, forwarded_request, member_op, peer_message::Body,
};
use prost::Message as _;
use raft::eraftpb::MessageType;

use super::super::peer_messages::message;
use super::cluster::Cluster;
use crate::backend::StateSummary;
use crate::feature_level::FeatureLevel;
use crate::raft_node::MessageError;
use crate::types::MemberId;

fn forwarded_put(sequence: u64) -> Body {
    let put = pb::PutRequest::new("a", "");
    let command = Command {
        request_id: 77,
        op: Some(Op::Put(put)),
        proposal_id: Some(ProposalId {
            session: 1,
            sequence,
            floor: 1,
        }),
        ..Command::default()
    };

    Body::Forward(ForwardedRequests {
        session: 1,
        floor: 1,
        term: 0,
        requests: vec![ForwardedRequest {
            sequence,
            request: Some(forwarded_request::Request::Propose(
                command.encode_to_vec().into(),
            )),
            ..ForwardedRequest::default()
        }],
    })
}

#[test]
fn ignores_requests_from_non_members() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();

    // Wait until the connections are stable enough to remove a member.
    cluster.ticks(60);
    let before = cluster.revision(leader);
    cluster.receive(leader, MemberId(99), message(forwarded_put(1)));
    cluster.ticks(5);
    assert_eq!(cluster.revision(leader), before, "99 is not a member");

    let other = MemberId(cluster.other_than(leader));
    cluster.receive(leader, other, message(forwarded_put(2)));
    cluster.ticks(5);
    assert_eq!(
        cluster.revision(leader),
        before + 1,
        "a member's request is applied"
    );

    let removal = MemberOp {
        op: Some(member_op::Op::Remove(other.0)),
    };
    cluster.change(
        leader,
        MemberChange {
            ops: vec![removal],
            ..MemberChange::default()
        },
    );
    cluster.ticks(20);
    assert_eq!(cluster.voters(leader).len(), 2);

    let before = cluster.revision(leader);
    cluster.receive(leader, other, message(forwarded_put(3)));
    cluster.ticks(5);
    assert_eq!(
        cluster.revision(leader),
        before,
        "a removed member's request is ignored"
    );
}

/// A follower would forward these to the leader, and Raft panics when it forwards a message that has a term.
#[test]
fn rejects_forwardable_message_with_term() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    let term = cluster.elections(leader)[0].term.0;
    for kind in [MessageType::MsgReadIndex, MessageType::MsgTransferLeader] {
        let context = RaftEntry {
            data: "context".into(),
            ..RaftEntry::default()
        };
        let request = message(Body::Raft(RaftMessage {
            kind: kind as i32,
            to: follower,
            from: leader,
            term,
            entries: vec![context],
            ..RaftMessage::default()
        }));
        let received = cluster.try_receive(follower, MemberId(leader), request);
        assert!(
            matches!(received, Err(MessageError::Malformed(_))),
            "{kind:?}"
        );
    }
}

#[test]
fn rejects_stale_or_unsupported_snapshot() {
    let mut cluster = Cluster::at_level(&[1, 2, 3], FeatureLevel::TEST.0);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    cluster.put(leader, "k", "1");
    cluster.put(leader, "k", "2");

    let level = cluster.state_machine(follower).feature_level().level.0;
    let mut offer = |revision, level| {
        let feature_level = FeatureLevel(level);
        let offered = cluster.offer_snapshot(
            follower,
            StateSummary {
                revision,
                feature_level,
            },
        );
        assert_eq!(
            offered.is_ok(),
            cluster.replica(follower).node().is_installing()
        );
        offered
    };

    for (revision, level) in [(1, level), (2, level), (3, level - 1)] {
        assert!(matches!(
            offer(revision, level),
            Err(MessageError::Malformed(_))
        ));
    }

    assert!(matches!(
        offer(3, level + 1),
        Err(MessageError::Unsupported(_))
    ));
    assert_eq!(offer(3, level), Ok(()));
}
