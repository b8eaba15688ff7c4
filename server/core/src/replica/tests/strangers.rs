//! Messages of a peer that can connect but is no member, or does not keep to the protocol.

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
    let put = pb::PutRequest {
        key: "a".into(),
        ..Default::default()
    };
    let command = Command {
        request_id: 77,
        op: Some(Op::Put(put)),
        stamp: Some(ProposalId {
            session: 1,
            sequence,
            floor: 1,
        }),
        ..Command::default()
    };

    Body::Forward(ForwardedRequests {
        session: 1,
        floor: 1,
        asks: vec![ForwardedRequest {
            sequence,
            ask: Some(forwarded_request::Ask::Propose(
                command.encode_to_vec().into(),
            )),
            ..ForwardedRequest::default()
        }],
    })
}

#[test]
fn requests_of_non_members_are_ignored() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();

    // Long enough connected that a member can be removed.
    cluster.ticks(60);
    let before = cluster.revision(leader);
    cluster.receive(leader, MemberId(99), message(forwarded_put(1)));
    cluster.ticks(5);
    assert_eq!(cluster.revision(leader), before, "nobody knows 99");

    let other = MemberId(cluster.other_than(leader));
    cluster.receive(leader, other, message(forwarded_put(2)));
    cluster.ticks(5);
    assert_eq!(cluster.revision(leader), before + 1, "a member may");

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
    assert_eq!(cluster.revision(leader), before, "it was removed");
}

/// A follower would pass these on to the leader, and raft panics if they have a term then.
#[test]
fn requests_for_the_leader_with_a_term_are_rejected() {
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
fn a_snapshot_is_installed_only_if_it_is_newer_and_supported() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    cluster.put(leader, "k", "1");
    cluster.put(leader, "k", "2");

    let level = cluster.machine(follower).feature_level().level.0;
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
