//! Two data members and an arbiter.

use kvorum_proto::kvorumpb::{ElectionCause, MemberChange, MemberOp, NewMember, member_op::Op};

use super::cluster::{ARBITER, Cluster};
use crate::backend::MetadataWrite;
use crate::error::Error;
use crate::membership::{ClusterMembership, Role};
use crate::replica::{ReplicaRequest, ReplicaResponse};
use crate::types::MemberId;

/// Returns a cluster, its leader and the other data member.
fn start() -> (Cluster, u64, u64) {
    let mut cluster = Cluster::new(&[1, 2, ARBITER]);
    let leader = cluster.elect();
    assert_eq!(
        cluster.elections(leader).len(),
        1,
        "the arbiter has not led"
    );
    (cluster, leader, 3 - leader)
}

fn put(cluster: &mut Cluster, member: u64) {
    let id = cluster.put(member, "k", "v");
    let response = cluster.response(member, id);
    assert!(
        matches!(response, Some(ReplicaResponse::Applied(Ok(_)))),
        "{response:?}"
    );
}

fn change(cluster: &mut Cluster, member: u64, op: Op) -> Result<(), Error> {
    let ops = vec![MemberOp { op: Some(op) }];
    let id = cluster.change(
        member,
        MemberChange {
            ops,
            ..MemberChange::default()
        },
    );
    match cluster.response(member, id) {
        Some(ReplicaResponse::Applied(result)) => result.map(drop),
        Some(ReplicaResponse::Rejected(error)) => Err(error),
        other => panic!("{other:?}"),
    }
}

/// Returns a cluster whose leader has died while only the arbiter had its last write, and the lagging data member.
fn lose_leader_while_lagging() -> (Cluster, u64) {
    let (mut cluster, leader, other) = start();
    cluster.isolate(other);
    put(&mut cluster, leader);

    cluster.heal();
    cluster.freeze(leader);
    assert!(cluster.revision(other) < cluster.revision(leader));
    (cluster, other)
}

#[test]
fn data_member_wins_if_up_to_date() {
    let (mut cluster, leader, other) = start();
    cluster.freeze(leader);
    cluster.ticks(20);
    assert_eq!(cluster.leader(), Some(other));
    assert!(
        cluster
            .elections(other)
            .iter()
            .all(|e| e.leader.0 != ARBITER)
    );
}

#[test]
fn arbiter_campaigns_late_and_transfers_to_lagging_member() {
    let (mut cluster, other) = lose_leader_while_lagging();
    cluster.ticks(24);
    assert_ne!(cluster.leader(), Some(ARBITER));
    assert_eq!(cluster.revision(other), 1);

    cluster.ticks(8);
    assert_eq!(cluster.leader(), Some(other));
    assert_eq!(cluster.revision(other), 2);
    let report = &cluster.elections(other).last().expect("an election").report;
    assert_eq!(
        (report.cause(), report.previous),
        (ElectionCause::Arbiter, ARBITER)
    );
}

#[test]
fn writes_continue_while_transfers_fail() {
    let (mut cluster, other) = lose_leader_while_lagging();
    cluster.drop_transfers = true;
    cluster.ticks(45);
    assert_eq!(cluster.leader(), Some(ARBITER));
    put(&mut cluster, other);

    cluster.drop_transfers = false;
    cluster.ticks(30);
    assert_eq!(cluster.leader(), Some(other));
}

#[test]
fn arbiter_is_no_transfer_target() {
    let (mut cluster, leader, other) = start();
    let id = cluster.transfer(leader, MemberId(ARBITER));
    let response = cluster.response(leader, id);
    assert!(matches!(
        response,
        Some(ReplicaResponse::Rejected(Error::TransfereeIsArbiter))
    ));

    // A stopping leader does not choose it even if it has more entries; the cluster recovers by election.
    cluster.isolate(other);
    put(&mut cluster, leader);
    cluster.submit(leader, ReplicaRequest::ResignLeadership);
    assert_eq!(cluster.leader(), Some(leader));

    cluster.heal();
    cluster.freeze(leader);
    cluster.ticks(35);
    assert_eq!(cluster.leader(), Some(other));
    assert_eq!(cluster.revision(other), 2);
}

#[test]
fn stalled_arbiter_delays_nothing() {
    let (mut cluster, leader, other) = start();
    cluster.stall_disk(ARBITER);
    for _ in 0..100 {
        put(&mut cluster, other);
        let id = cluster.read(other);
        assert!(matches!(
            cluster.response(other, id),
            Some(ReplicaResponse::ReadReady)
        ));
        cluster.ticks(1);
    }
    assert_eq!(cluster.elections(leader).len(), 1);
}

#[test]
fn earlier_arbiter_stall_does_not_delay_failover() {
    let (mut cluster, leader, other) = start();
    cluster.stall_disk(ARBITER);
    put(&mut cluster, leader);
    cluster.ticks(30);
    cluster.resume_disk(ARBITER);

    cluster.isolate(leader);
    cluster.ticks(21);
    assert!(cluster.replica(other).leadership().is_leader);
}

#[test]
fn arbiter_publishes_no_client_urls() {
    let (cluster, leader, _) = start();
    let members = cluster.state_machine(leader).members();
    assert!(members.incarnation(MemberId(ARBITER)).is_some());
    assert!(
        members
            .iter()
            .all(|m| m.client_urls.is_empty() == (m.id == ARBITER))
    );
}

#[test]
fn last_data_voter_cannot_be_removed() {
    let mut cluster = Cluster::new(&[1, ARBITER]);
    cluster.ticks(60);
    assert_eq!(
        change(&mut cluster, 1, Op::Remove(1)),
        Err(Error::OnlyArbitersLeft)
    );
}

#[test]
fn role_is_stored_until_removal() {
    let add = Op::AddLearner(NewMember {
        id: 9,
        peer_urls: vec!["https://h9:2380".into()],
        promote: true,
        arbiter: true,
    });

    let mut cluster = Cluster::new(&[1]);
    cluster.elect();
    assert_eq!(change(&mut cluster, 1, add), Ok(()));
    let mut restored = ClusterMembership::default();
    for write in cluster.state_machine(1).members().to_metadata_writes() {
        if let MetadataWrite::MetaPut(key, value) = write {
            assert!(restored.restore(&key, &value));
        }
    }
    assert_eq!(restored.role(MemberId(9)), Some(Role::Arbiter));

    assert_eq!(change(&mut cluster, 1, Op::Remove(9)), Ok(()));
    assert!(cluster.state_machine(1).members().arbiters().is_empty());
}
