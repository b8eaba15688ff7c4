//! Tests that every later leader honors an acknowledged renewal, and that revocations take bounded memory.

use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::command::Op;

use super::cluster::Cluster;
use crate::auth::AuthInfo;
use crate::lease::SMALL_REVOCATION_BYTES;
use crate::replica::ReplicaResponse;
use crate::types::{LeaseId, MemberId};

const LEASE: LeaseId = LeaseId(7);

#[test]
fn deposed_leader_does_not_renew_expired_lease() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let old = cluster.elect();
    cluster.grant(old, LEASE.0, 3);

    cluster.freeze(old);
    cluster.ticks(80);
    let new = cluster.leader().expect("the others elect a leader");
    assert!(!cluster.state_machine(new).lessor().contains(LEASE));

    cluster.thaw(old);
    let id = cluster.keep_alive(old, LEASE);
    cluster.ticks(5);
    let response = cluster.response(old, id);
    assert!(
        matches!(response, Some(ReplicaResponse::Renewed(0))),
        "{response:?}"
    );
}

#[test]
fn renewal_during_checkpoint_survives_leader_change() {
    // One of the delays puts the renewal between the proposal and the application of the first checkpoint.
    for delay_ticks in (80..135).step_by(5) {
        let mut cluster = Cluster::new(&[1, 2, 3]);
        let leader = cluster.elect();
        cluster.grant(leader, LEASE.0, 20);
        cluster.ticks(delay_ticks);

        (1..=3).for_each(|id| cluster.stall_disk(id));
        cluster.ticks(6);
        let id = cluster.keep_alive(leader, LEASE);
        (1..=3).for_each(|id| cluster.resume_disk(id));

        let response = cluster.response(leader, id);
        assert!(
            matches!(response, Some(ReplicaResponse::Renewed(20))),
            "{response:?}"
        );

        let successor = cluster.other_than(leader);
        cluster.transfer(leader, MemberId(successor));
        cluster.ticks(199);
        let is_alive = cluster.state_machine(successor).lessor().contains(LEASE);
        assert!(is_alive, "renewed after {delay_ticks} ticks");
    }
}

#[test]
fn pause_does_not_cancel_proposed_expiry() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    cluster.grant(leader, LEASE.0, 3);
    cluster.ticks(28);

    (1..=3).for_each(|id| cluster.stall_disk(id));
    cluster.ticks(8);
    cluster.pause(5000);
    cluster.ticks(1);

    let id = cluster.keep_alive(leader, LEASE);
    (1..=3).for_each(|id| cluster.resume_disk(id));

    let response = cluster.response(leader, id);
    assert!(
        matches!(response, Some(ReplicaResponse::Renewed(0))),
        "{response:?}"
    );
}

#[test]
fn leases_that_expire_together_wait_for_each_others_flush() {
    const LEASES: i64 = 4;

    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    for lease in 1..=LEASES {
        cluster.grant(leader, lease, 3);
        let key = format!("{lease}{}", "k".repeat(SMALL_REVOCATION_BYTES / 5));
        let put = pb::PutRequest::new(&*key, "").with_lease(lease);
        cluster.propose_as(&AuthInfo::internal(), leader, Op::Put(put));
    }
    let revision = cluster.revision(leader);
    let term = cluster.replica(leader).leadership().term;

    (1..=3).for_each(|id| cluster.set_waits_for_flush(id, true));
    // The leases expire, and two election timeouts pass. After three, a leader that applies nothing would resign.
    cluster.ticks(57);
    for id in 1..=3 {
        assert_eq!(cluster.revision(id), revision + 1);
        let leadership = cluster.replica(id).node().leadership();
        assert_eq!((leadership.leader, leadership.term), (leader, term));
    }

    (1..=3).for_each(|id| cluster.set_waits_for_flush(id, false));
    assert_eq!(cluster.revision(leader), revision + LEASES);
    cluster.assert_equal();
}
