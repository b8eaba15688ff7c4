//! Kills random members with SIGKILL under load, sometimes the leader.

use std::time::Duration;

use kvorum_tests::cluster::Cluster;

use super::latency::LatencyStats;
use super::load::{Load, LoadOptions};
use super::{history_check, lock_cluster, seed};

/// Maximum outage. A healthy cluster is far below it; the output shows the measured times.
const OUTAGE_MAX: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kills_lose_no_writes() {
    let _guard = lock_cluster().await;
    let kills = crate::number_from_env("KVORUM_TEST_CLUSTER_KILLS", 12);
    let mut random = seed();
    let mut cluster = Cluster::start("kills", 3);
    let load = Load::start(cluster.urls(), LoadOptions::standard(random.next()));
    load.progress(200).await;

    let mut leaders = LatencyStats::default();
    let mut others = LatencyStats::default();
    for _ in 0..kills {
        let leader = cluster.leader().await;
        // Half of them hit the leader.
        let victim = match random.below(2) {
            0 => leader,
            _ => random.below(3) as usize,
        };

        // Randomize the time of the kill.
        tokio::time::sleep(Duration::from_millis(random.below(300))).await;
        let killed = load.clock().nanos();
        cluster.kill(victim);
        load.progress(60).await;

        let outage = load.longest_gap(killed, load.clock().nanos());
        assert!(outage < OUTAGE_MAX, "{outage:?} without a write");
        if victim == leader {
            leaders.add(outage);
        } else {
            others.add(outage);
        }

        // Randomize the downtime, and thus how far the member lags.
        tokio::time::sleep(Duration::from_millis(random.below(500))).await;
        cluster.restart(victim);
        load.progress(20).await;
    }

    let history = load.stop().await;
    println!("outage in {kills} kills: leaders {leaders}; followers {others}");
    history_check::assert_consistent(&cluster, &history, "kills").await;
}
