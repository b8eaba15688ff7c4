//! Network partitions: what an isolated member may do, and links that are reset or slow.

use std::time::Duration;

use kvorum_test_support::seeded_rng;
use kvorum_tests::cluster::{Cluster, call};
use kvorum_tests::member::Member;
use kvorum_tests::proxy::LinkFaults;
use tokio::time::sleep;

use super::history_check;
use super::load::{Load, LoadOptions};
use crate::support::compare::{get, put};

/// Longer than any randomized election timeout with default settings.
const SEVERAL_ELECTIONS: Duration = Duration::from_secs(4);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn isolated_leader_serves_no_linearizable_read() {
    let cluster = Cluster::start_with_default_election_timeout("isolated-leader", 3);
    let old = cluster.wait_for_stable_leader().await;
    let rpc = cluster.rpc(old).await;
    rpc.call(put("k", "before")).await.expect("put");
    cluster.net.isolate(old, 0..3);

    let new = cluster.leader_other_than(old).await;
    let new_leader = cluster.rpc(new).await;
    new_leader.call(put("k", "after")).await.expect("put");
    let url = cluster.members[old].url();
    let response = call(&url, get("k"), Duration::from_secs(12)).await;
    let status = response.expect_err("the old leader cannot confirm its leadership");
    println!("a read on the isolated leader: {status}");

    let serializable = kvorum_proto::etcdserverpb::RangeRequest {
        serializable: true,
        ..get("k")
    };
    let local = rpc
        .call(serializable)
        .await
        .expect("serializable reads need no quorum");
    assert_eq!(local.kvs[0].value, "before");

    cluster.net.heal();
    cluster.wait_converged().await;
    let now = rpc
        .call(get("k"))
        .await
        .expect("the old leader has rejoined");
    assert_eq!(now.kvs[0].value, "after");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn rejoining_follower_does_not_disrupt_leader() {
    let cluster = Cluster::start_with_default_election_timeout("cut-off", 3);
    let load = Load::start(cluster.urls(), LoadOptions::standard(seeded_rng().u64(..)));

    // Cut both directions, then inbound only, then outbound only.
    for cut in 0..3 {
        // After this, all members know the leader and have logged it.
        load.progress(20).await;
        let before = leader_changes(&cluster);
        let is_kept = leader_survives_cut(&cluster, &load, cut).await;
        let now = leader_changes(&cluster);
        // On a slow host, a disk stall may legitimately cause a leadership transfer.
        let was_transferred = now.disk_stalls > before.disk_stalls && now.others == before.others;
        assert!(is_kept || was_transferred, "cut {cut} caused an election");
    }

    let history = load.stop().await;
    history_check::assert_consistent(&cluster, &history, "cut-off follower").await;
}

/// Leader changes in the logs of all members.
struct LeaderChanges {
    /// Leadership transfers caused by a stalled disk write.
    disk_stalls: usize,
    others: usize,
}

fn leader_changes(cluster: &Cluster) -> LeaderChanges {
    let running = cluster.members.iter().filter(|member| member.is_running());
    let logs: Vec<String> = running.map(Member::log).collect();
    let lines = logs.iter().flat_map(|log| log.lines());
    let changes = lines.filter(|line| line.contains("leader changed"));
    let (disk_stalls, others): (Vec<_>, Vec<_>) =
        changes.partition(|line| line.contains("because its disk stalled"));
    LeaderChanges {
        disk_stalls: disk_stalls.len(),
        others: others.len(),
    }
}

/// Isolates a follower and reconnects it. Returns `true` if leader and term are unchanged.
async fn leader_survives_cut(cluster: &Cluster, load: &Load, cut: usize) -> bool {
    let leader = cluster.wait_for_stable_leader().await;
    let before = cluster.status(leader).await;
    let follower = (leader + 1) % 3;
    for other in (0..3).filter(|other| *other != follower) {
        match cut {
            0 => cluster.net.cut(follower, other),
            1 => cluster.net.cut_one_way(other, follower),
            _ => cluster.net.cut_one_way(follower, other),
        }
    }

    sleep(SEVERAL_ELECTIONS).await;
    load.progress(20).await;
    cluster.net.heal();
    cluster.wait_for_stable_leader().await;
    load.progress(20).await;
    let now = cluster.status(leader).await;
    (now.leader, now.term) == (before.leader, before.term)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn reset_and_slow_links_preserve_consistency() {
    let mut random = seeded_rng();
    let cluster = Cluster::start("bad-links", 3);
    let load = Load::start(cluster.urls(), LoadOptions::standard(random.u64(..)));
    load.progress(50).await;

    let leader = cluster.leader().await;
    let (other, third) = ((leader + 1) % 3, (leader + 2) % 3);
    for _ in 0..10 {
        cluster.net.reset(leader, other);
        cluster.net.reset(leader, third);
        sleep(Duration::from_millis(random.u64(..200))).await;
    }
    load.progress(30).await;

    let slow = LinkFaults {
        delay: Duration::from_millis(40),
        jitter: Duration::from_millis(60),
        ..LinkFaults::default()
    };
    for one in [leader, third] {
        cluster.net.set(one, other, slow);
        cluster.net.set(other, one, slow);
    }
    let throttled = LinkFaults {
        bytes_per_second: 4_000,
        ..slow
    };
    cluster.net.set(leader, third, throttled);
    load.progress(60).await;

    cluster.net.heal();
    load.progress(30).await;
    let history = load.stop().await;
    history_check::assert_consistent(&cluster, &history, "bad links").await;
}
