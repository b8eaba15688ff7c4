//! Tests with clusters of replicas. Disks and network have no delay, unless a test sets one.

mod auth;
mod cluster;
mod leases;
mod strangers;
mod upgrade;

use kvorum_proto::kvorumpb::{ElectionCause, MemberChange, MemberOp, NewMember, member_op};

use super::ReplicaResponse;
use crate::command_result::CommandResult;
use crate::error::Error;
use crate::types::{LeaseId, MemberId};
use cluster::Cluster;

#[test]
fn three_members_elect_one_and_apply_the_same() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    for (n, member) in [leader, 1, 2, 3].into_iter().enumerate() {
        let id = cluster.put(member, "k", &format!("v{n}"));
        assert!(matches!(
            cluster.answer(member, id),
            Some(ReplicaResponse::Applied(Ok(CommandResult::Put(_))))
        ));
    }

    cluster.run_until_idle();
    cluster.assert_equal();
}

#[test]
fn a_read_at_a_follower_sees_acknowledged_writes() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    let id = cluster.put(leader, "k", "v");
    assert!(cluster.answer(leader, id).is_some());

    let id = cluster.read(follower);
    assert!(matches!(
        cluster.answer(follower, id),
        Some(ReplicaResponse::ReadReady)
    ));
}

#[test]
fn a_leader_without_its_quorum_confirms_no_read() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    cluster.isolate(leader);
    let id = cluster.read(leader);
    cluster.ticks(30);
    assert!(!matches!(
        cluster.answer(leader, id),
        Some(ReplicaResponse::ReadReady)
    ));
    assert_ne!(cluster.leader(), Some(leader));
}

#[test]
fn a_member_without_a_leader_rejects_exactly_the_requests_that_are_safe_to_repeat() {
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
        let answer = cluster.answer(follower, id);
        assert!(
            matches!(answer, Some(ReplicaResponse::Rejected(e)) if e == expected),
            "{answer:?}"
        );
    }

    assert!(cluster.answer(follower, forwarded).is_none());

    cluster.heal();
    cluster.ticks(10);
    assert!(matches!(
        cluster.answer(follower, forwarded),
        Some(ReplicaResponse::Applied(Ok(_)))
    ));
    assert_eq!(cluster.revision(leader), revision + 1);
}

#[test]
fn a_member_has_caught_up_only_after_its_first_leader() {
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
fn an_emptied_member_forms_no_majority_with_a_stale_one() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let good = cluster.elect();
    let stale = cluster.other_than(good);
    let emptied = 6 - good - stale;
    cluster.isolate(stale);
    cluster.put(good, "acknowledged", "v");

    let revision = cluster.revision(good);

    cluster.heal();
    cluster.freeze(good);
    cluster.wipe(emptied);
    cluster.ticks(60);
    assert!(cluster.was_removed(emptied), "it stops");
    assert_eq!(cluster.replica(stale).leadership().leader, 0);

    cluster.thaw(good);
    cluster.ticks(60);
    assert_eq!(cluster.revision(stale), revision);
}

#[test]
fn members_that_were_emptied_together_cannot_overwrite_the_survivor() {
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
fn a_write_is_not_forwarded_over_a_closed_connection() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    cluster.disconnect(follower);

    let id = cluster.put(follower, "k", "v");
    cluster.ticks(22);
    let answer = cluster.answer(follower, id);
    assert!(
        matches!(answer, Some(ReplicaResponse::Rejected(Error::NotExecuted))),
        "{answer:?}"
    );
}

#[test]
fn a_write_at_a_follower_survives_the_end_of_its_leader() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    cluster.isolate(leader);

    let id = cluster.put(follower, "k", "v");
    cluster.ticks(40);
    assert!(matches!(
        cluster.answer(follower, id),
        Some(ReplicaResponse::Applied(Ok(_)))
    ));

    cluster.heal();
    cluster.ticks(10);
    cluster.assert_equal();
}

#[test]
fn a_request_forwarded_twice_is_applied_once() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    cluster.repeat_forwards = true;

    let before = cluster.revision(leader);
    let id = cluster.put(follower, "k", "v");
    assert!(cluster.answer(follower, id).is_some());

    cluster.ticks(3);
    assert_eq!(cluster.revision(leader), before + 1);
    cluster.assert_equal();
}

#[test]
fn only_the_member_that_received_a_request_responds() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    cluster.ticks(60);
    for member in 1..=3 {
        let put = cluster.put(member, "k", "v");
        let added = cluster.change(member, change(vec![new_learner()]));
        for (other, id) in (1..=3).flat_map(|other| [(other, put), (other, added)]) {
            let answer = cluster.answer(other, id);
            assert_eq!(
                answer.is_some(),
                other == member,
                "{leader} leads: {answer:?}"
            );
        }
    }
}

#[test]
fn a_commit_does_not_need_the_leaders_disk() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    cluster.hang_disk(leader);
    let follower = cluster.other_than(leader);
    let id = cluster.put(follower, "k", "v");

    assert!(
        matches!(
            cluster.answer(follower, id),
            Some(ReplicaResponse::Applied(Ok(_)))
        ),
        "two followers are a majority"
    );
}

#[test]
fn a_leader_with_a_stalled_disk_does_not_deny_granted_leases() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    cluster.hang_disk(leader);
    let follower = cluster.other_than(leader);
    let granted = cluster.grant(follower, 7, 60);
    let granted = cluster.answer(follower, granted);
    assert!(matches!(granted, Some(ReplicaResponse::Applied(Ok(_)))));

    for asked in [leader, follower] {
        let id = cluster.keep_alive(asked, LeaseId(7));
        cluster.ticks(60);
        let answer = cluster.answer(asked, id);
        assert!(
            !matches!(answer, Some(ReplicaResponse::Renewed(0))),
            "{answer:?}"
        );
    }
}

#[test]
fn a_leader_with_a_stalled_disk_transfers_the_leadership() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    cluster.hang_disk(leader);
    let _waiting = cluster.put(leader, "k", "v");
    cluster.ticks(30);

    let next = cluster.leader().expect("the others agree on one");
    assert_ne!(next, leader);
    let id = cluster.put(next, "k", "w");
    assert!(cluster.answer(next, id).is_some());

    cluster.wake_disk(leader);
    cluster.ticks(5);
    cluster.assert_equal();
}

#[test]
fn a_lease_is_renewed_through_a_follower() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    let id = cluster.grant(follower, 7, 60);
    assert!(matches!(
        cluster.answer(follower, id),
        Some(ReplicaResponse::Applied(Ok(_)))
    ));

    let id = cluster.keep_alive(follower, LeaseId(7));
    assert!(matches!(
        cluster.answer(follower, id),
        Some(ReplicaResponse::Renewed(60))
    ));

    let id = cluster.keep_alive(follower, LeaseId(8));
    assert!(matches!(
        cluster.answer(follower, id),
        Some(ReplicaResponse::Renewed(0))
    ));
}

#[test]
fn a_lease_outlives_a_pause_of_all_members() {
    for ids in [&[1][..], &[1, 2, 3]] {
        let mut cluster = Cluster::new(ids);
        let leader = cluster.elect();
        cluster.grant(leader, 7, 10);
        cluster.pause(60_000);
        cluster.ticks(1);

        let id = cluster.keep_alive(leader, LeaseId(7));
        assert!(matches!(
            cluster.answer(leader, id),
            Some(ReplicaResponse::Renewed(10))
        ));

        // Without a pause it ends.
        cluster.ticks(120);
        let id = cluster.keep_alive(leader, LeaseId(7));
        assert!(matches!(
            cluster.answer(leader, id),
            Some(ReplicaResponse::Renewed(0))
        ));
    }
}

#[test]
fn a_pause_of_all_members_costs_neither_a_request_nor_the_leadership() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    (1..=3).for_each(|id| cluster.hang_disk(id));

    let write = cluster.put(follower, "k", "v");
    cluster.pause(60_000);
    cluster.ticks(1);
    (1..=3).for_each(|id| cluster.wake_disk(id));
    assert!(matches!(
        cluster.answer(follower, write),
        Some(ReplicaResponse::Applied(Ok(CommandResult::Put(_))))
    ));
    assert_eq!(cluster.leader(), Some(leader));
}

#[test]
fn the_leadership_moves_to_the_requested_member() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let follower = cluster.other_than(leader);
    let id = cluster.transfer(leader, MemberId(follower));
    cluster.ticks(3);
    assert!(matches!(
        cluster.answer(leader, id),
        Some(ReplicaResponse::LeaderTransferred)
    ));
    assert_eq!(cluster.leader(), Some(follower));

    let id = cluster.transfer(leader, MemberId(follower));
    assert!(matches!(
        cluster.answer(leader, id),
        Some(ReplicaResponse::Rejected(Error::NotLeader))
    ));
}

fn new_learner() -> MemberOp {
    let learner = NewMember {
        id: 9,
        peer_urls: vec!["https://h9:2380".into()],
        promote: false,
    };
    MemberOp {
        op: Some(member_op::Op::AddLearner(learner)),
    }
}

fn change(ops: Vec<MemberOp>) -> MemberChange {
    MemberChange {
        request_id: 0,
        ops,
        caller: None,
    }
}

#[test]
fn a_member_is_added_while_the_leadership_moves() {
    for asked in 1..=3 {
        let mut cluster = Cluster::new(&[1, 2, 3]);
        let leader = cluster.elect();
        let successor = cluster.other_than(leader);
        cluster.ticks(60);

        // The successor cannot vote for itself yet, so the change waits at the old leader.
        cluster.hang_disk(successor);
        cluster.transfer(leader, MemberId(successor));
        let id = cluster.change(asked, change(vec![new_learner()]));
        cluster.wake_disk(successor);
        cluster.ticks(60);
        assert_eq!(cluster.leader(), Some(successor));

        let answer = cluster.answer(asked, id);
        assert!(
            matches!(answer, Some(ReplicaResponse::Applied(Ok(_)))),
            "asked {asked}, {leader} led: {answer:?}"
        );
    }
}

#[test]
fn a_member_is_replaced_in_one_change() {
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
        cluster.answer(leader, id),
        Some(ReplicaResponse::Applied(Ok(_)))
    ));

    let voters = cluster.voters(leader);
    assert_eq!(voters.len(), 2, "{voters:?}");
    assert!(!voters.contains(&MemberId(follower)));
    assert!(cluster.was_removed(follower));
}

#[test]
fn a_follower_that_only_hears_of_its_removal_answers_the_request_for_it() {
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
    cluster.tell_removal(follower, MemberId(leader));

    let answer = cluster.answer(follower, own);
    let Some(ReplicaResponse::Applied(Ok(CommandResult::Members(left)))) = answer else {
        panic!("{answer:?}");
    };

    assert!(left.len() == 2 && left.iter().all(|m| m.id != follower));
    assert!(cluster.answer(follower, other).is_none());
}

#[test]
fn a_leader_transfers_the_leadership_before_its_removal() {
    for asked in 1..=3 {
        let mut cluster = Cluster::new(&[1, 2, 3]);
        let leader = cluster.elect();
        cluster.ticks(60);
        let removal = MemberOp {
            op: Some(member_op::Op::Remove(leader)),
        };
        let id = cluster.change(asked, change(vec![removal]));
        cluster.ticks(1);

        let answer = cluster.answer(asked, id);
        assert!(
            matches!(answer, Some(ReplicaResponse::Applied(Ok(_)))),
            "{answer:?}"
        );

        let successor = cluster.leader().expect("no election timeout is needed");
        assert_ne!(successor, leader);
        assert_eq!(cluster.voters(successor).len(), 2);
    }
}

#[test]
fn a_removed_leader_replicates_its_removal() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let late = cluster.other_than(leader);
    cluster.ticks(60);
    cluster.isolate(late);
    cluster.put(leader, "a", "1");

    let removal = MemberOp {
        op: Some(member_op::Op::Remove(leader)),
    };
    cluster.drop_transfers = true;
    cluster.change(leader, change(vec![removal]));
    cluster.ticks(13);

    // One of the two remaining members has the removal, but they are no majority without the other.
    assert!(!cluster.was_removed(leader));
    cluster.heal();
    cluster.ticks(5);
    assert!(cluster.was_removed(leader));

    cluster.ticks(60);
    let next = cluster.leader().expect("the two others elect one");
    assert_ne!(next, leader);
    assert_eq!(cluster.voters(late).len(), 2);
}

#[test]
fn every_member_learns_why_the_leader_changed() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let first = cluster.elect();
    let second = cluster.other_than(first);
    cluster.transfer(first, MemberId(second));
    cluster.ticks(3);
    cluster.hang_disk(second);

    let _waiting = cluster.put(second, "k", "v");
    cluster.ticks(30);
    let third = cluster.leader().expect("the others agree on one");
    cluster.wake_disk(second);
    cluster.ticks(5);
    cluster.isolate(third);
    cluster.ticks(40);
    cluster.heal();
    cluster.ticks(5);

    let last = cluster.leader().expect("the two others elect one");
    let expected = [
        (first, ElectionCause::Started, 0),
        (second, ElectionCause::Requested, first),
        (third, ElectionCause::SlowDisk, second),
        (last, ElectionCause::Silent, third),
    ];

    for member in [1, 2, 3] {
        let known = cluster.elections(member).iter();
        let known: Vec<_> = known
            .map(|election| {
                (
                    election.leader.0,
                    election.report.cause(),
                    election.report.previous,
                )
            })
            .collect();
        assert_eq!(known, expected, "known to {member}");
    }

    let elections = cluster.elections(first);
    assert_eq!(elections[1].report.requested_by, "ada");
    let silence = &elections[3].report;
    assert!((1000..=2000).contains(&silence.silent_ms), "{silence:?}");
    assert!(silence.leaderless_ms >= silence.silent_ms, "{silence:?}");
}
