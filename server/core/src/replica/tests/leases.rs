//! An acknowledged renewal holds under every later leader.

use super::cluster::Cluster;
use crate::replica::ReplicaResponse;
use crate::types::{LeaseId, MemberId};

const LEASE: LeaseId = LeaseId(7);

#[test]
fn a_paused_leader_does_not_renew_a_lease_that_expired_meanwhile() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let old = cluster.elect();
    cluster.grant(old, LEASE.0, 3);

    cluster.freeze(old);
    cluster.ticks(80);
    let new = cluster.leader().expect("the others elect a leader");
    assert!(!cluster.machine(new).lessor().contains(LEASE));

    cluster.thaw(old);
    let id = cluster.keep_alive(old, LEASE);
    cluster.ticks(5);
    let answer = cluster.answer(old, id);
    assert!(
        matches!(answer, Some(ReplicaResponse::Renewed(0))),
        "{answer:?}"
    );
}

#[test]
fn a_renewal_during_a_checkpoint_survives_a_leader_change() {
    // One of the delays puts the renewal between the proposal and the application of the first checkpoint.
    for delay_ticks in (80..135).step_by(5) {
        let mut cluster = Cluster::new(&[1, 2, 3]);
        let leader = cluster.elect();
        cluster.grant(leader, LEASE.0, 20);
        cluster.ticks(delay_ticks);

        (1..=3).for_each(|id| cluster.hang_disk(id));
        cluster.ticks(6);
        let id = cluster.keep_alive(leader, LEASE);
        (1..=3).for_each(|id| cluster.wake_disk(id));

        let answer = cluster.answer(leader, id);
        assert!(
            matches!(answer, Some(ReplicaResponse::Renewed(20))),
            "{answer:?}"
        );

        let successor = cluster.other_than(leader);
        cluster.transfer(leader, MemberId(successor));
        cluster.ticks(199);
        let is_alive = cluster.machine(successor).lessor().contains(LEASE);
        assert!(is_alive, "renewed after {delay_ticks} ticks");
    }
}

#[test]
fn a_pause_does_not_cancel_a_proposed_expiry() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    cluster.grant(leader, LEASE.0, 3);
    cluster.ticks(28);

    (1..=3).for_each(|id| cluster.hang_disk(id));
    cluster.ticks(8);
    cluster.pause(5000);
    cluster.ticks(1);

    let id = cluster.keep_alive(leader, LEASE);
    (1..=3).for_each(|id| cluster.wake_disk(id));

    let answer = cluster.answer(leader, id);
    assert!(
        matches!(answer, Some(ReplicaResponse::Renewed(0))),
        "{answer:?}"
    );
}
