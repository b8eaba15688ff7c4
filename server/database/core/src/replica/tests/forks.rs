//! A first member that runs on an image from before its cluster grew.

use kvorum_proto::kvorumpb::{RaftMessage, peer_message::Body};
use raft::eraftpb::MessageType;

use super::super::peer_messages::message;
use super::cluster::{Cluster, TICK_MS};
use crate::types::{LeaseId, MemberId};

const PEER: MemberId = MemberId(2);
/// Number of ticks for which the member waits for its peers.
const WAIT_TICKS: u64 = 10;

/// Checks every timing of the clients' requests, and of a `contact` by a peer while the member waits.
fn assert_serves_nothing(contact: impl Fn(&mut Cluster)) {
    for contact_tick in 0..WAIT_TICKS {
        for request_tick in 0..2 * WAIT_TICKS {
            let mut cluster = Cluster::new(&[1]);
            cluster.delay_sole_election(1, WAIT_TICKS * TICK_MS);

            let mut requests = Vec::new();
            for tick in 0..3 * WAIT_TICKS {
                if tick == request_tick {
                    requests = vec![cluster.put(1, "k", "v"), cluster.read(1)];
                }
                if tick == contact_tick {
                    contact(&mut cluster);
                }
                cluster.ticks(1);
            }

            let case = format!("contact at {contact_tick}, requests at {request_tick}");
            for id in requests {
                let response = cluster.response(1, id);
                assert!(response.is_none(), "{case}: {response:?}");
            }

            assert!(cluster.output(1).events.events.is_empty(), "{case}");
            assert_eq!(cluster.output(1).forked_from, Some(PEER), "{case}");
            assert!(!cluster.replica(1).is_ready_leader(), "{case}");
            assert!(!cluster.replica(1).has_caught_up(), "{case}");
            assert_eq!(cluster.try_keep_alive(1, LeaseId(7)), None, "{case}");
        }
    }
}

#[test]
fn serves_nothing_after_message_of_unknown_voter() {
    let request = RaftMessage {
        kind: MessageType::MsgRequestPreVote as i32,
        from: PEER.0,
        to: 1,
        term: 5,
        ..RaftMessage::default()
    };
    assert_serves_nothing(|cluster| cluster.receive(1, PEER, message(Body::Raft(request.clone()))));
}

#[test]
fn serves_nothing_after_removal_notice() {
    assert_serves_nothing(|cluster| cluster.notify_removal(1, PEER));
}
