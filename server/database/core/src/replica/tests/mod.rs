//! Tests with clusters of replicas. Disks and network have no delay, unless a test sets one.

mod arbiter;
mod auth;
mod cluster;
mod confirmation;
mod failover;
mod forks;
mod lease_owners;
mod leases;
mod untrusted_peers;
mod upgrade;

use kvorum_proto::etcdserverpb::PutRequest;
use kvorum_proto::kvorumpb::{
    Command, ElectionCause, MemberChange, MemberOp, NewMember, command::Op, member_op,
    peer_message::Body,
};

use super::forwarding::PendingRequest;
use super::peer_messages::message;
use super::{ReplicaRequest, ReplicaResponse};
use crate::command_result::CommandResult;
use crate::error::Error;
use crate::types::{LeaseId, MemberId, Term};
use cluster::Cluster;

#[test]
fn members_converge() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    for (n, member) in [leader, 1, 2, 3].into_iter().enumerate() {
        let id = cluster.put(member, "k", &format!("v{n}"));
        assert!(matches!(
            cluster.response(member, id),
            Some(ReplicaResponse::Applied(Ok(CommandResult::Put(_))))
        ));
    }

    cluster.run_until_idle();
    cluster.assert_equal();
}

#[test]
fn follower_read_sees_acknowledged_writes() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    let id = cluster.put(leader, "k", "v");
    assert!(cluster.response(leader, id).is_some());

    let id = cluster.read(follower);
    assert!(matches!(
        cluster.response(follower, id),
        Some(ReplicaResponse::ReadReady)
    ));
}

#[test]
fn isolated_leader_serves_no_reads() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    cluster.isolate(leader);
    let id = cluster.read(leader);
    cluster.ticks(30);
    assert!(!matches!(
        cluster.response(leader, id),
        Some(ReplicaResponse::ReadReady)
    ));
    assert_ne!(cluster.leader(), Some(leader));
}

#[test]
fn leaderless_member_rejects_only_retryable_requests() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    let revision = cluster.revision(leader);
    cluster.isolate(follower);

    let forwarded = cluster.put(follower, "forwarded", "v");
    cluster.ticks(45);

    let requests = [
        (cluster.put(follower, "kept", "v"), Error::NotExecuted),
        (cluster.read(follower), Error::NoLeader),
        (cluster.keep_alive(follower, LeaseId(7)), Error::NoLeader),
    ];
    cluster.ticks(4);

    for (id, expected) in requests {
        let response = cluster.response(follower, id);
        assert!(
            matches!(response, Some(ReplicaResponse::Rejected(e)) if e == expected),
            "{response:?}"
        );
    }

    assert!(cluster.response(follower, forwarded).is_none());

    cluster.heal();
    cluster.ticks(10);
    assert!(matches!(
        cluster.response(follower, forwarded),
        Some(ReplicaResponse::Applied(Ok(_)))
    ));
    assert_eq!(cluster.revision(leader), revision + 1);
}

#[test]
fn catch_up_requires_leader() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.isolate(3);
    cluster.ticks(100);
    assert_eq!(
        [1, 2, 3].map(|id| cluster.replica(id).has_caught_up()),
        [true, true, false]
    );

    cluster.heal();
    cluster.ticks(10);
    cluster.isolate(3);
    cluster.ticks(30);
    assert!(cluster.replica(3).has_caught_up());
}

#[test]
fn wiped_member_cannot_elect_stale_member() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let good = cluster.elect();
    let stale = cluster.other_than(good);
    let wiped = 6 - good - stale;
    cluster.isolate(stale);
    cluster.put(good, "acknowledged", "v");

    let revision = cluster.revision(good);

    cluster.heal();
    cluster.freeze(good);
    cluster.wipe(wiped);
    cluster.ticks(60);
    assert!(cluster.was_removed(wiped), "the wiped member stops");
    assert_eq!(cluster.replica(stale).leadership().leader, 0);

    cluster.thaw(good);
    cluster.ticks(60);
    assert_eq!(cluster.revision(stale), revision);
}

#[test]
fn wiped_majority_cannot_overwrite_survivor() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.elect();
    cluster.put(1, "acknowledged", "v");
    let revision = cluster.revision(1);

    cluster.isolate(1);
    [2, 3].into_iter().for_each(|id| cluster.wipe(id));
    cluster.ticks(60);
    for _ in 0..20 {
        cluster.put(2, "other history", "v");
    }

    cluster.heal();
    cluster.ticks(60);

    assert_eq!(
        [1, 2, 3].map(|id| cluster.was_removed(id)),
        [false, true, true]
    );
    assert_eq!(cluster.revision(1), revision);
}

#[test]
fn disconnected_follower_does_not_forward() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    cluster.disconnect(follower);

    let id = cluster.put(follower, "k", "v");
    cluster.ticks(22);
    let response = cluster.response(follower, id);
    assert!(
        matches!(
            response,
            Some(ReplicaResponse::Rejected(Error::NotExecuted))
        ),
        "{response:?}"
    );
}

#[test]
fn forwarded_write_survives_leader_loss() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    cluster.isolate(leader);

    let id = cluster.put(follower, "k", "v");
    cluster.ticks(40);
    assert!(matches!(
        cluster.response(follower, id),
        Some(ReplicaResponse::Applied(Ok(_)))
    ));

    cluster.heal();
    cluster.ticks(10);
    cluster.assert_equal();
}

#[test]
fn duplicate_forward_is_applied_once() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    cluster.duplicate_forwards = true;

    let before = cluster.revision(leader);
    let id = cluster.put(follower, "k", "v");
    assert!(cluster.response(follower, id).is_some());

    cluster.ticks(3);
    assert_eq!(cluster.revision(leader), before + 1);
    cluster.assert_equal();
}

/// If the first copy of a retried write reaches a member in a snapshot, its client is still waiting when the second one is skipped.
#[test]
fn write_whose_result_was_missed_times_out() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);

    // The follower's next proposal is applied before it has a client, which leaves the same state as such a snapshot.
    let requests = &cluster.replica(follower).pending_requests;
    let sequence = requests.proposal_id(0).floor;
    let command = Command {
        op: Some(Op::Put(PutRequest::new("k", "v"))),
        ..Command::default()
    };
    for forward in requests.messages(vec![(sequence, PendingRequest::Command(command))], Term(0)) {
        cluster.receive(leader, MemberId(follower), message(Body::Forward(forward)));
    }
    cluster.ticks(3);
    let revision = cluster.revision(leader);

    let id = cluster.put(follower, "k", "v");
    let response = cluster.response(follower, id);
    assert_eq!(cluster.revision(leader), revision);
    assert!(
        matches!(
            response,
            Some(ReplicaResponse::Applied(Err(Error::Timeout)))
        ),
        "{response:?}"
    );
}

#[test]
fn only_receiving_member_responds() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    cluster.ticks(60);
    for member in 1..=3 {
        let put = cluster.put(member, "k", "v");
        let added = cluster.change(member, change(vec![new_learner()]));
        for (other, id) in (1..=3).flat_map(|other| [(other, put), (other, added)]) {
            let response = cluster.response(other, id);
            assert_eq!(
                response.is_some(),
                other == member,
                "leader {leader}: {response:?}"
            );
        }
    }
}

#[test]
fn commits_without_leader_disk() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    cluster.stall_disk(leader);
    let follower = cluster.other_than(leader);
    let id = cluster.put(follower, "k", "v");

    assert!(
        matches!(
            cluster.response(follower, id),
            Some(ReplicaResponse::Applied(Ok(_)))
        ),
        "two followers are a majority"
    );
}

#[test]
fn stalled_leader_does_not_report_granted_lease_missing() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    cluster.stall_disk(leader);
    let follower = cluster.other_than(leader);
    let granted = cluster.grant(follower, 7, 60);
    let granted = cluster.response(follower, granted);
    assert!(matches!(granted, Some(ReplicaResponse::Applied(Ok(_)))));

    for entry_member in [leader, follower] {
        let id = cluster.keep_alive(entry_member, LeaseId(7));
        cluster.ticks(60);
        let response = cluster.response(entry_member, id);
        assert!(
            !matches!(response, Some(ReplicaResponse::Renewed(0))),
            "{response:?}"
        );
    }
}

#[test]
fn stalled_leader_transfers_leadership() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    cluster.stall_disk(leader);
    let _waiting = cluster.put(leader, "k", "v");
    cluster.ticks(30);

    let next = cluster.leader().expect("a new leader is elected");
    assert_ne!(next, leader);
    let id = cluster.put(next, "k", "w");
    assert!(cluster.response(next, id).is_some());

    cluster.resume_disk(leader);
    cluster.ticks(5);
    cluster.assert_equal();
}

#[test]
fn simultaneous_stalls_cause_no_election() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let before = cluster.replica(leader).leadership();

    for ticks in [40, 15, 100] {
        (1..=3).for_each(|id| cluster.stall_disk(id));
        let put = cluster.put(leader, "k", "v");
        cluster.ticks(ticks);

        // The leader's disk recovers last.
        (1..=3)
            .filter(|id| *id != leader)
            .for_each(|id| cluster.resume_disk(id));
        cluster.ticks(2);
        cluster.resume_disk(leader);
        assert_eq!(cluster.replica(leader).leadership(), before);
        assert!(ticks == 100 || cluster.response(leader, put).is_some());
    }

    assert_eq!(cluster.replica(leader).election_timeout_ms(), 5000);
}

#[test]
fn repeated_leader_stalls_cause_one_election() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let first = cluster.elect();
    let term = cluster.replica(first).leadership().term;

    for ticks in [15, 40, 12, 40, 40] {
        let leader = cluster.leader().expect("has a leader");
        cluster.stall_disk(leader);
        let _waiting = cluster.put(leader, "k", "v");
        cluster.ticks(ticks);
        cluster.resume_disk(leader);
        cluster.ticks(20);
    }

    assert_eq!(cluster.replica(first).leadership().term.0, term.0 + 1);
    cluster.assert_equal();
}

#[test]
fn renews_lease_through_follower() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    let id = cluster.grant(follower, 7, 60);
    assert!(matches!(
        cluster.response(follower, id),
        Some(ReplicaResponse::Applied(Ok(_)))
    ));

    let id = cluster.keep_alive(follower, LeaseId(7));
    assert!(matches!(
        cluster.response(follower, id),
        Some(ReplicaResponse::Renewed(60))
    ));

    let id = cluster.keep_alive(follower, LeaseId(8));
    assert!(matches!(
        cluster.response(follower, id),
        Some(ReplicaResponse::Renewed(0))
    ));
}

#[test]
fn lease_survives_cluster_pause() {
    for ids in [&[1][..], &[1, 2, 3]] {
        let mut cluster = Cluster::new(ids);
        let leader = cluster.elect();
        cluster.grant(leader, 7, 10);
        cluster.pause(60_000);
        cluster.ticks(1);

        let id = cluster.keep_alive(leader, LeaseId(7));
        assert!(matches!(
            cluster.response(leader, id),
            Some(ReplicaResponse::Renewed(10))
        ));

        // Without a pause, the lease expires.
        cluster.ticks(120);
        let id = cluster.keep_alive(leader, LeaseId(7));
        assert!(matches!(
            cluster.response(leader, id),
            Some(ReplicaResponse::Renewed(0))
        ));
    }
}

#[test]
fn cluster_pause_keeps_requests_and_leader() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    (1..=3).for_each(|id| cluster.stall_disk(id));

    let write = cluster.put(follower, "k", "v");
    cluster.pause(60_000);
    cluster.ticks(1);
    (1..=3).for_each(|id| cluster.resume_disk(id));
    assert!(matches!(
        cluster.response(follower, write),
        Some(ReplicaResponse::Applied(Ok(CommandResult::Put(_))))
    ));
    assert_eq!(cluster.leader(), Some(leader));
}

#[test]
fn transfers_leadership_on_request() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    let id = cluster.transfer(leader, MemberId(follower));
    cluster.ticks(3);
    assert!(matches!(
        cluster.response(leader, id),
        Some(ReplicaResponse::LeaderTransferred)
    ));
    assert_eq!(cluster.leader(), Some(follower));

    let id = cluster.transfer(leader, MemberId(follower));
    assert!(matches!(
        cluster.response(leader, id),
        Some(ReplicaResponse::Rejected(Error::NotLeader))
    ));
}

#[test]
fn stopping_leader_skips_member_that_has_just_stopped() {
    let ids = [1, 2, 3, 4, 5];
    for position in 0..4 {
        let mut cluster = Cluster::new(&ids);
        let leader = cluster.elect();
        let followers: Vec<u64> = ids.into_iter().filter(|id| *id != leader).collect();
        let stopped = followers[position];

        // Raft still counts it as active, and it has all entries.
        cluster.disconnect(stopped);
        cluster.submit(leader, ReplicaRequest::ResignLeadership);
        assert!(
            cluster.leader().is_some_and(|new| new != leader),
            "no transfer after member {stopped} stopped"
        );
    }
}

fn new_learner() -> MemberOp {
    let learner = NewMember {
        id: 9,
        peer_urls: vec!["https://h9:2380".into()],
        promote: false,
        arbiter: false,
    };
    MemberOp {
        op: Some(member_op::Op::AddLearner(learner)),
    }
}

fn change(ops: Vec<MemberOp>) -> MemberChange {
    MemberChange {
        is_automatic: false,
        admission: None,
        requester: None,
        request_id: 0,
        ops,
        caller: None,
    }
}

#[test]
fn adds_member_during_leadership_transfer() {
    for entry_member in 1..=3 {
        let mut cluster = Cluster::new(&[1, 2, 3]);
        let leader = cluster.elect();
        let successor = cluster.other_than(leader);
        cluster.ticks(60);

        // The successor cannot vote for itself yet, so the change waits at the old leader.
        cluster.stall_disk(successor);
        cluster.transfer(leader, MemberId(successor));
        let id = cluster.change(entry_member, change(vec![new_learner()]));
        cluster.resume_disk(successor);
        cluster.ticks(60);
        assert_eq!(cluster.leader(), Some(successor));

        let response = cluster.response(entry_member, id);
        assert!(
            matches!(response, Some(ReplicaResponse::Applied(Ok(_)))),
            "via {entry_member}, old leader {leader}: {response:?}"
        );
    }
}

#[test]
fn replaces_member_atomically() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    cluster.ticks(60);

    let removal = MemberOp {
        op: Some(member_op::Op::Remove(follower)),
    };
    let id = cluster.change(leader, change(vec![removal, new_learner()]));
    cluster.ticks(5);
    assert!(matches!(
        cluster.response(leader, id),
        Some(ReplicaResponse::Applied(Ok(_)))
    ));

    let voters = cluster.voters(leader);
    assert_eq!(voters.len(), 2, "{voters:?}");
    assert!(!voters.contains(&MemberId(follower)));
    assert!(cluster.was_removed(follower));
}

#[test]
fn third_voter_leaves_only_when_both_others_have_every_write() {
    for case in 0..8 {
        let [is_replaced, is_behind, returns_soon] = [1, 2, 4].map(|bit| case & bit != 0);
        let mut cluster = Cluster::new(&[1, 2, 3]);
        let leader = cluster.elect();
        let leaving = cluster.other_than(leader);
        let lagging = 6 - leader - leaving;
        cluster.ticks(60);
        cluster.isolate(lagging);
        if is_behind {
            cluster.put(leader, "before", "1");
        }

        // With the stall, the removal and the next write would commit together.
        let mut ops = vec![MemberOp {
            op: Some(member_op::Op::Remove(leaving)),
        }];
        ops.extend(is_replaced.then(new_learner));
        cluster.stall_disk(leaving);
        let [removal, _retry] = [(); 2].map(|()| cluster.change(leader, change(ops.clone())));
        let write = cluster.put(leader, "after", "1");
        cluster.resume_disk(leaving);
        cluster.ticks(if returns_soon { 3 } else { 25 });

        let members = cluster.state_machine(leader).members();
        let has_left = members.is_removed(MemberId(leaving));
        let has_two_copies = cluster.revision(lagging) == cluster.revision(leader);
        assert!(!has_left || has_two_copies, "case {case}");

        if is_behind && !returns_soon {
            // The removal gives up, and writes resume with three voters.
            let response = cluster.response(leader, removal);
            assert!(
                matches!(response, Some(ReplicaResponse::Rejected(Error::Unhealthy))),
                "{response:?}"
            );
        } else {
            cluster.heal();
            cluster.ticks(60);
            assert_eq!(cluster.voters(lagging).len(), 2, "case {case}");
        }
        if is_behind || returns_soon {
            let response = cluster.response(leader, write);
            assert!(
                matches!(response, Some(ReplicaResponse::Applied(Ok(_)))),
                "case {case}: {response:?}"
            );
        }
    }
}

#[test]
fn removal_notice_completes_own_removal_request() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    cluster.ticks(60);
    cluster.isolate(follower);

    let removal = |id| MemberOp {
        op: Some(member_op::Op::Remove(id)),
    };
    let [own, other] =
        [follower, leader].map(|id| cluster.change(follower, change(vec![removal(id)])));
    cluster.notify_removal(follower, MemberId(leader));

    let response = cluster.response(follower, own);
    let Some(ReplicaResponse::Applied(Ok(CommandResult::Members(remaining)))) = response else {
        panic!("{response:?}");
    };

    assert!(remaining.len() == 2 && remaining.iter().all(|m| m.id != follower));
    assert!(cluster.response(follower, other).is_none());
}

#[test]
fn leader_transfers_leadership_before_removal() {
    for entry_member in 1..=3 {
        let mut cluster = Cluster::new(&[1, 2, 3]);
        let leader = cluster.elect();
        cluster.ticks(60);
        let removal = MemberOp {
            op: Some(member_op::Op::Remove(leader)),
        };
        let id = cluster.change(entry_member, change(vec![removal]));
        cluster.ticks(1);

        let response = cluster.response(entry_member, id);
        assert!(
            matches!(response, Some(ReplicaResponse::Applied(Ok(_)))),
            "{response:?}"
        );

        let successor = cluster.leader().expect("no election timeout is needed");
        assert_ne!(successor, leader);
        assert_eq!(cluster.voters(successor).len(), 2);
    }
}

#[test]
fn removed_leader_replicates_its_removal() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let lagging = cluster.other_than(leader);
    cluster.ticks(60);
    cluster.put(leader, "a", "1");
    cluster.isolate(lagging);

    let removal = MemberOp {
        op: Some(member_op::Op::Remove(leader)),
    };
    cluster.drop_transfers = true;
    cluster.change(leader, change(vec![removal]));
    cluster.ticks(13);

    // One of the two remaining members has the removal, but it is not a majority without the other.
    assert!(!cluster.was_removed(leader));
    cluster.heal();
    cluster.ticks(5);
    assert!(cluster.was_removed(leader));

    cluster.ticks(60);
    let next = cluster.leader().expect("a new leader is elected");
    assert_ne!(next, leader);
    assert_eq!(cluster.voters(lagging).len(), 2);
}

#[test]
fn all_members_learn_election_cause() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let first = cluster.elect();
    let second = cluster.other_than(first);
    cluster.transfer(first, MemberId(second));
    cluster.ticks(3);
    cluster.stall_disk(second);

    let _waiting = cluster.put(second, "k", "v");
    cluster.ticks(30);
    let third = cluster.leader().expect("a new leader is elected");
    cluster.resume_disk(second);
    cluster.ticks(5);
    cluster.isolate(third);
    // The stall has lengthened one member's election timeout to 50 ticks.
    cluster.ticks(140);
    cluster.heal();
    cluster.ticks(5);

    let last = cluster.leader().expect("a new leader is elected");
    let expected = [
        (first, ElectionCause::Started, 0),
        (second, ElectionCause::Requested, first),
        (third, ElectionCause::SlowDisk, second),
        (last, ElectionCause::Unresponsive, third),
    ];

    for member in [1, 2, 3] {
        let observed: Vec<_> = cluster
            .elections(member)
            .iter()
            .map(|election| {
                (
                    election.leader.0,
                    election.report.cause(),
                    election.report.previous,
                )
            })
            .collect();
        assert_eq!(observed, expected, "member {member}");
    }

    let elections = cluster.elections(first);
    assert_eq!(elections[1].report.requested_by, "ada");
    let report = &elections[3].report;
    assert!(
        (1000..=2000).contains(&report.unresponsive_ms),
        "{report:?}"
    );
    assert!(report.leaderless_ms >= report.unresponsive_ms, "{report:?}");
}
