//! Crashed and silent leaders, and evidence that only looks like one.

use kvorum_proto::kvorumpb::ElectionCause;

use super::cluster::{ARBITER, Cluster};
use crate::replica::ReplicaResponse;
use crate::types::LeaseId;

/// Returns a cluster, its leader and its followers.
fn elected(ids: &[u64]) -> (Cluster, u64, Vec<u64>) {
    let mut cluster = Cluster::new(ids);
    let leader = cluster.elect();
    let followers = ids.iter().copied().filter(|id| *id != leader).collect();
    (cluster, leader, followers)
}

#[test]
fn crash_takes_one_term_and_no_tick_in_any_order() {
    for ids in [&[1, 2, 3][..], &[1, 2, ARBITER], &[1, 2, 3, 4, 5]] {
        for (first, simultaneous) in (0..ids.len()).flat_map(|n| [(n, 1), (n, 2), (n, 4)]) {
            let (mut cluster, old, mut followers) = elected(ids);
            let term = cluster.replica(old).leadership().term;
            cluster.freeze(old);
            followers.rotate_left(first);
            for group in followers.chunks(simultaneous) {
                cluster.refuse(old, group);
            }

            let new = cluster.leader().expect("has a leader");
            assert!(new != old && new != ARBITER, "{new} leads {followers:?}");
            let election = cluster.elections(new).last().expect("was elected");
            assert_eq!(election.term.0, term.0 + 1);
            assert_eq!(election.report.cause(), ElectionCause::Crashed);
        }
    }
}

#[test]
fn requests_in_flight_complete_without_a_tick() {
    let (mut cluster, old, followers) = elected(&[1, 2, 3]);
    cluster.grant(old, 7, 60);
    cluster.freeze(old);
    let mut requests = Vec::new();
    for id in followers.iter().copied() {
        requests.push((id, cluster.put(id, "k", "v")));
        requests.push((id, cluster.read(id)));
        requests.push((id, cluster.keep_alive(id, LeaseId(7))));
    }

    cluster.refuse(old, &followers);
    for (id, request) in requests {
        use ReplicaResponse::{Applied, ReadReady, Renewed};

        let response = cluster.response(id, request);
        let is_served = matches!(response, Some(Applied(Ok(_)) | ReadReady | Renewed(60)));
        assert!(is_served, "{request:?} at {id}: {response:?}");
        assert_eq!(cluster.revision(id), 3);
    }
}

#[test]
fn lagging_survivor_does_not_delay_failover() {
    for (ids, lagging) in [([1, 2, 3], 0), ([1, 2, 3], 1), ([1, 2, ARBITER], 0)] {
        let (mut cluster, old, followers) = elected(&ids);
        cluster.isolate(followers[lagging]);
        cluster.put(old, "k", "v");
        cluster.heal();

        cluster.freeze(old);
        cluster.refuse(old, &followers);
        assert_eq!(cluster.revision(followers[lagging]), 2);
    }
}

#[test]
fn mistaken_minority_causes_no_election() {
    for ids in [&[1, 2, 3][..], &[1, 2, 3, 4, 5]] {
        let (mut cluster, leader, followers) = elected(ids);
        let before = cluster.replica(leader).leadership();

        // The next heartbeat corrects a mistake, so those of different minorities do not add up.
        for minority in followers.chunks(ids.len() / 2).cycle().take(20) {
            cluster.refuse(leader, minority);
            cluster.ticks(1);
            assert_eq!(cluster.replica(minority[0]).leadership().leader, leader);
        }
        assert_eq!(cluster.replica(leader).leadership(), before);
    }
}

#[test]
fn late_message_of_crashed_leader_does_not_end_failover() {
    let (mut cluster, old, followers) = elected(&[1, 2, 3]);
    cluster.refuse(old, &followers[..1]);
    cluster.put(old, "k", "v");
    cluster.freeze(old);
    cluster.refuse(old, &followers[1..]);

    cluster.ticks(3);
    assert_ne!(cluster.leader(), Some(old));
}

#[test]
fn silent_leader_is_replaced_after_four_ticks() {
    for ids in [&[1, 2, 3][..], &[1, 2, ARBITER], &[1, 2, 3, 4, 5]] {
        let (mut cluster, old, _) = elected(ids);
        cluster.detect_silence();
        let term = cluster.replica(old).leadership().term;
        cluster.freeze(old);
        cluster.ticks(3);
        assert_eq!(cluster.leader(), Some(old));

        cluster.ticks(1);
        let new = cluster.leader().expect("has a leader");
        assert!(new != old && new != ARBITER, "{new} leads {ids:?}");
        let election = cluster.elections(new).last().expect("was elected");
        assert_eq!(election.term.0, term.0 + 1);
        assert_eq!(election.report.cause(), ElectionCause::Unresponsive);
    }
}

#[test]
fn minority_that_hears_nothing_keeps_its_leader() {
    for ids in [&[1, 2, 3][..], &[1, 2, 3, 4, 5]] {
        let (mut cluster, leader, followers) = elected(ids);
        cluster.detect_silence();

        for minority in followers.chunks(ids.len() / 2) {
            cluster.cut_links = minority.iter().map(|id| (leader, *id)).collect();
            for _ in 0..8 {
                cluster.ticks(1);
                let follows = |id: &u64| cluster.replica(*id).leadership().leader == leader;
                assert!(ids.iter().all(follows));
            }

            cluster.cut_links.clear();
            cluster.ticks(1);
        }
    }
}

#[test]
fn followers_that_were_paused_have_no_evidence() {
    let (mut cluster, leader, _) = elected(&[1, 2, 3]);
    cluster.detect_silence();
    cluster.freeze(leader);
    cluster.pause(600);
    cluster.ticks(2);

    assert_eq!(cluster.leader(), Some(leader));
}

#[test]
fn threshold_grows_with_the_gaps_of_a_busy_leader() {
    let (mut cluster, leader, _) = elected(&[1, 2, 3]);
    cluster.detect_silence();
    for silent_ticks in [2, 4, 7, 8] {
        cluster.freeze(leader);
        cluster.ticks(silent_ticks);
        cluster.thaw(leader);
        cluster.ticks(1);

        assert_eq!(cluster.leader(), Some(leader), "{silent_ticks} ticks");
    }
}

/// Stalls all disks for 3 s during a write.
fn stall_all(cluster: &mut Cluster, writer: u64) {
    (1..=3).for_each(|id| cluster.stall_disk(id));
    cluster.put(writer, "k", "v");
    cluster.ticks(30);
    (1..=3).for_each(|id| cluster.resume_disk(id));
}

#[test]
fn past_stall_does_not_delay_detection() {
    let (mut cluster, old, _) = elected(&[1, 2, 3]);
    stall_all(&mut cluster, old);

    cluster.freeze(old);
    cluster.ticks(20);
    assert_ne!(cluster.leader(), Some(old));
}

#[test]
fn election_waits_for_slow_disks() {
    let (mut cluster, old, followers) = elected(&[1, 2, 3]);
    let term = cluster.replica(old).leadership().term;
    stall_all(&mut cluster, old);

    cluster.freeze(old);
    followers.iter().for_each(|id| cluster.stall_disk(*id));
    cluster.refuse(old, &followers);
    for id in followers.iter().rev() {
        cluster.ticks(22);
        cluster.resume_disk(*id);
    }

    let new = cluster.leader().expect("has a leader");
    assert_eq!(cluster.replica(new).leadership().term.0, term.0 + 1);
}
