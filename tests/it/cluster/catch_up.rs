//! Members that were stopped for a long time, and new members: they get the missing data from the log or by snapshot
//! while the others serve writes.

use std::time::{Duration, Instant};

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::{scaled, seeded_rng};
use kvorum_tests::cluster::{Cluster, server_kind};
use kvorum_tests::member::ServerKind;
use kvorum_tests::proxy::LinkFaults;
use kvorum_tests::requests::incompressible;
use kvorum_tests::rpc::Rpc;

use super::history_check;
use super::load::{Load, LoadOptions};
use crate::support::compare::{op, put, txn};

/// Puts in one transaction.
const BATCH: u64 = 100;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn lagging_member_catches_up_under_load() {
    let mib = scaled(24);
    let flags: &[&str] = match server_kind() {
        ServerKind::Etcd => &["--snapshot-count=100", "--snapshot-catchup-entries=50"],
        ServerKind::Kvorum => &[],
    };
    let mut cluster = Cluster::start_with("far-behind", 3, flags);
    let leader = cluster.wait_for_stable_leader().await;
    let lagging = (leader + 1) % 3;
    cluster.kill(lagging);

    let load = Load::start(
        cluster.running_urls(),
        LoadOptions::standard(seeded_rng().u64(..)),
    );
    // Far more than the 4 MiB that the leader keeps in memory.
    let rpc = cluster.rpc(leader).await;
    let value = incompressible(1, 64 * 1024);
    for number in 0..mib * 16 {
        let key = format!("bulk/{:03}", number % 64);
        rpc.call(put(&key, &value)).await.expect("put");
    }

    let started = load.clock().nanos();
    let restarted_at = Instant::now();
    cluster.restart(lagging);
    caught_up(&cluster, lagging).await;
    println!(
        "{mib} MiB behind: caught up after {:?}",
        restarted_at.elapsed()
    );
    load.progress(50).await;

    let pause = load.longest_gap(started, load.clock().nanos());
    println!("longest write gap during catch-up: {pause:?}");
    if server_kind() == ServerKind::Kvorum && mib < 256 {
        assert_eq!(
            snapshots_sent(&cluster),
            0,
            "the leader has the log on disk"
        );
    }

    load.stop().await;
    cluster.wait_converged().await;
    history_check::check_hashes_equal(&cluster)
        .await
        .unwrap_or_else(|error| panic!("{error}"));
}

/// Waits until the member reaches the leader's current revision.
async fn caught_up(cluster: &Cluster, index: usize) {
    let leader = cluster.leader().await;
    let goal = cluster.status(leader).await.revision;
    cluster
        .until("the member has caught up", async || {
            let view = cluster.try_status(index).await?;
            (view.revision >= goal).then_some(())
        })
        .await;
}

/// Returns the number of snapshots that the members have sent completely.
fn snapshots_sent(cluster: &Cluster) -> u64 {
    let count = |line: &str| {
        let rest = line.strip_prefix("etcd_network_snapshot_send_success{")?;
        rest.rsplit_once(' ')?.1.trim().parse::<u64>().ok()
    };
    let sent = |index: usize| {
        let page = cluster.members[index]
            .page("/metrics")
            .map(|page| page.text)
            .unwrap_or_default();
        page.lines().filter_map(count).sum::<u64>()
    };
    cluster.running().into_iter().map(sent).sum()
}

/// 200 MiB of data, a round trip of 300 ms, and writes of 2 MB/s.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn distant_member_needs_one_snapshot() {
    const VALUE_BYTES: usize = 16 << 10;
    const PUTS_PER_S: u32 = 122;

    let mut cluster = Cluster::start("distant", 1);
    let rpc = cluster.rpc(0).await;
    let value = incompressible(1, VALUE_BYTES);
    for number in 0..(200 << 20) / VALUE_BYTES {
        rpc.call(put(&format!("bulk/{number}"), &value))
            .await
            .expect("put");
    }

    let writer = tokio::spawn(async move {
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / PUTS_PER_S);
        loop {
            ticks.tick().await;
            rpc.call(put("written", &value)).await.expect("put");
        }
    });

    let (distant, _) = cluster.add_member(0, true).await;
    let link = LinkFaults {
        delay: Duration::from_millis(150),
        ..LinkFaults::default()
    };
    cluster.net.set(0, distant, link);
    cluster.net.set(distant, 0, link);

    let started = Instant::now();
    cluster.spawn(distant);

    let is_close = async || {
        let leader = cluster
            .try_status(0)
            .await
            .ok_or("no status of the leader")?
            .revision;
        let behind = leader
            - cluster
                .try_status(distant)
                .await
                .ok_or("no status")?
                .revision;
        (behind < i64::from(PUTS_PER_S))
            .then_some(())
            .ok_or("more than a second behind")
    };
    let caught_up = kvorum_tests::until::within_async(Duration::from_secs(200), is_close).await;
    println!(
        "{:?}: {caught_up:?} after {:?} and {} snapshots",
        server_kind(),
        started.elapsed(),
        snapshots_sent(&cluster)
    );
    assert_eq!((caught_up, snapshots_sent(&cluster)), (Ok(()), 1));
    assert!(!writer.is_finished(), "no write failed");
    writer.abort();
}

/// Restart and catch-up of many keys.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn restart_and_join_with_many_keys() {
    let keys = scaled(20_000);
    let mut cluster = Cluster::start("many-keys", 3);
    let leader = cluster.wait_for_stable_leader().await;
    fill(&cluster.rpc(leader).await, keys).await;
    cluster.wait_converged().await;

    let follower = (leader + 1) % 3;
    cluster.kill(follower);
    let started = Instant::now();
    cluster.restart(follower);
    println!(
        "{keys} keys: a killed follower serves after {:?}",
        started.elapsed()
    );
    cluster.kill(leader);

    let started = Instant::now();
    cluster.restart(leader);
    println!(
        "{keys} keys: a killed leader serves after {:?}",
        started.elapsed()
    );

    let leader = cluster.wait_for_stable_leader().await;
    let (index, _) = cluster.add_member(leader, true).await;
    let started = Instant::now();
    cluster.spawn(index);
    cluster.status(index).await;
    caught_up(&cluster, index).await;
    println!(
        "{keys} keys: a new member has all of them after {:?}",
        started.elapsed()
    );
    cluster.wait_converged().await;
    history_check::check_hashes_equal(&cluster)
        .await
        .unwrap_or_else(|error| panic!("{error}"));
}

/// Writes 36-byte keys with 256-byte values, in transactions from several tasks.
async fn fill(rpc: &Rpc, keys: u64) {
    const WRITERS: u64 = 8;

    let value = "v".repeat(256);
    let mut writers = Vec::new();
    for writer in 0..WRITERS {
        let rpc = rpc.clone();
        let value = value.clone();
        writers.push(tokio::spawn(async move {
            let mut number = writer * BATCH;
            while number < keys {
                let batch = number..keys.min(number + BATCH);
                let puts = batch.map(|number| op(put(&format!("many/{number:031}"), &value)));
                rpc.call(txn(puts.collect())).await.expect("txn");
                number += WRITERS * BATCH;
            }
        }));
    }

    for writer in writers {
        writer.await.expect("a writer does not panic");
    }

    let all = pb::RangeRequest {
        key: "many/".into(),
        range_end: "many0".into(),
        count_only: true,
        ..Default::default()
    };
    let count = rpc.call(all).await.expect("count").count;
    assert_eq!(count, i64::try_from(keys).expect("the count fits"));
}

#[tokio::test]
#[ignore = "slow tier"]
async fn slow_link_carries_the_backlog_about_once() {
    const BACKLOG_BYTES: usize = 3 << 20;

    let mut cluster = Cluster::start("slow-link", 3);
    let leader = cluster.wait_for_stable_leader().await;
    let lagging = (leader + 1) % 3;
    cluster.kill(lagging);

    let value = incompressible(1, BACKLOG_BYTES / 24);
    let rpc = cluster.rpc(leader).await;
    for _ in 0..24 {
        rpc.call(put("bulk", &value)).await.expect("put");
    }

    // A full message takes ten heartbeat intervals.
    let link = LinkFaults {
        bytes_per_second: 1 << 20,
        ..LinkFaults::default()
    };
    cluster.net.set(leader, lagging, link);
    cluster.restart(lagging);
    caught_up(&cluster, lagging).await;

    let page = cluster.members[lagging]
        .page("/metrics")
        .expect("the member runs");
    let counters = page
        .text
        .lines()
        .filter(|line| line.starts_with("etcd_network_peer_received_bytes_total"));
    let received: f64 = counters
        .filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok())
        .sum();
    assert!(
        received > 0.0 && received < 2.0 * BACKLOG_BYTES as f64,
        "{received}"
    );
}
