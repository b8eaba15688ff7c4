//! Reads and renewals that need no round of heartbeats: those of a sole voter, and of a follower that completes a majority.

use kvorum_proto::kvorumpb::{
    ForwardedRequest, ForwardedRequests, MemberOp, NewMember, forwarded_request, member_op,
    peer_message::Body,
};

use super::super::peer_messages::message;
use super::change;
use super::cluster::Cluster;
use crate::replica::ReplicaResponse;
use crate::types::{LeaseId, MemberId};

const LEASE: LeaseId = LeaseId(7);

/// Returns a cluster with one lease, and its leader.
fn with_lease(ids: &[u64], ttl_s: i64) -> (Cluster, u64) {
    let mut cluster = Cluster::new(ids);
    let leader = cluster.elect();
    cluster.grant(leader, LEASE.0, ttl_s);
    (cluster, leader)
}

/// Returns whether a member responds to a read, and whether to a renewal.
fn serves(cluster: &mut Cluster, member: u64) -> [bool; 2] {
    let requests = [cluster.read(member), cluster.keep_alive(member, LEASE)];
    requests.map(|id| cluster.response(member, id).is_some())
}

#[test]
fn only_follower_that_completes_majority_needs_no_round() {
    for (ids, is_majority) in [
        (&[1, 2][..], true),
        (&[1, 2, 3], true),
        (&[1, 2, 3, 4], false),
        (&[1, 2, 3, 4, 5], false),
    ] {
        let (mut cluster, leader) = with_lease(ids, 60);
        let follower = cluster.other_than(leader);
        assert_eq!(serves(&mut cluster, follower), [true; 2], "{ids:?}");

        cluster.drop_heartbeat_responses = true;
        assert_eq!(serves(&mut cluster, follower), [is_majority; 2], "{ids:?}");
        assert_eq!(serves(&mut cluster, leader), [false; 2], "{ids:?}");
        assert_eq!(cluster.try_keep_alive(leader, LEASE), None, "{ids:?}");
    }
}

#[test]
fn renewal_from_another_term_needs_a_round() {
    let (mut cluster, leader) = with_lease(&[1, 2, 3], 60);
    let follower = MemberId(cluster.other_than(leader));
    let own_term = cluster.replica(leader).leadership().term.0;
    cluster.drop_heartbeat_responses = true;

    for term in [0, own_term - 1, own_term + 1, own_term] {
        let renewal = ForwardedRequest {
            sequence: 1,
            request: Some(forwarded_request::Request::KeepAlive(LEASE.0)),
            caller: None,
        };
        let forward = Body::Forward(ForwardedRequests {
            session: 1,
            floor: 1,
            term,
            requests: vec![renewal],
        });

        let before = cluster.forwarded_responses;
        cluster.receive(leader, follower, message(forward));
        let has_responded = cluster.forwarded_responses > before;
        assert_eq!(has_responded, term == own_term, "term {term}");
    }
}

#[test]
fn sole_voter_renews_in_one_step_until_there_is_another_voter() {
    let (mut cluster, _) = with_lease(&[1], 3);
    for _ in 0..5 {
        cluster.ticks(10);
        assert_eq!(cluster.try_keep_alive(1, LEASE), Some(3));
    }
    assert_eq!(cluster.try_keep_alive(1, LeaseId(8)), Some(0));

    let voter = NewMember {
        id: 2,
        peer_urls: vec!["https://h2:2380".into()],
        ..NewMember::default()
    };
    let op = Some(member_op::Op::Add(voter));
    cluster.change(1, change(vec![MemberOp { op }]));
    assert_eq!(cluster.voters(1).len(), 2);
    assert_eq!(cluster.try_keep_alive(1, LEASE), None);
}

#[test]
fn sole_voter_with_stalled_disk_does_not_renew_expiring_lease() {
    let (mut cluster, _) = with_lease(&[1], 3);
    cluster.stall_disk(1);
    assert_eq!(cluster.try_keep_alive(1, LEASE), Some(3));

    cluster.ticks(40);
    assert_eq!(cluster.try_keep_alive(1, LEASE), None);

    cluster.resume_disk(1);
    assert_eq!(cluster.try_keep_alive(1, LEASE), Some(0));
}

/// After a restart, the lease would have only the TTL of the checkpoint.
#[test]
fn sole_voter_acknowledges_no_renewal_until_checkpoint_is_cleared() {
    let (mut cluster, _) = with_lease(&[1], 20);
    cluster.ticks(150);
    cluster.stall_disk(1);
    assert_eq!(cluster.try_keep_alive(1, LEASE), None);

    let id = cluster.keep_alive(1, LEASE);
    assert!(cluster.response(1, id).is_none());
    assert_eq!(cluster.try_keep_alive(1, LEASE), None);

    cluster.resume_disk(1);
    let response = cluster.response(1, id);
    assert!(
        matches!(response, Some(ReplicaResponse::Renewed(20))),
        "{response:?}"
    );
    assert_eq!(cluster.try_keep_alive(1, LEASE), Some(20));
}

#[test]
fn sole_voter_waits_for_its_election_and_for_the_tick_after_a_pause() {
    assert_eq!(Cluster::new(&[1]).try_keep_alive(1, LEASE), None);

    let (mut cluster, _) = with_lease(&[1], 3);
    cluster.pause(2000);
    assert_eq!(cluster.try_keep_alive(1, LEASE), None);

    cluster.ticks(1);
    assert_eq!(cluster.try_keep_alive(1, LEASE), Some(3));
}
