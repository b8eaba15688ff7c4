//! Members that are stopped normally: the leader first transfers leadership, and clients notice nothing.

use kvorum_test_support::{scaled, seeded_rng};
use kvorum_tests::cluster::{Cluster, server_kind};
use kvorum_tests::member::ServerKind;

use super::history_check;
use super::latency::LatencyStats;
use super::load::{Load, LoadOptions};
use crate::client_libraries;
use crate::support::background_client::BackgroundClient;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn stopping_leader_transfers_leadership() {
    let mut random = seeded_rng();
    let mut cluster = Cluster::start_with_default_election_timeout("handover", 3);
    let load = Load::start(cluster.urls(), LoadOptions::standard(random.u64(..)));
    let mut gaps = LatencyStats::default();

    for _ in 0..3 {
        load.progress(100).await;
        let leader = cluster.wait_for_stable_leader().await;
        let before = cluster.status(leader).await;
        let stopped_at = load.clock().nanos();
        cluster.stop(leader);

        // A new leader was elected before the old one exited, without an election timeout. The remaining follower may
        // learn of it slightly later.
        let mut views = Vec::new();
        for index in cluster.running() {
            views.push(cluster.status(index).await);
        }

        let view = views
            .iter()
            .find(|view| view.leader == view.id)
            .unwrap_or_else(|| panic!("{before:?}, {views:?}"));
        assert_eq!(
            view.term,
            before.term + 1,
            "expected a single uncontested election"
        );

        // The log refers to members by name.
        if server_kind() != ServerKind::Etcd {
            let peer = format!(r#""peer":"m{leader}""#);
            for index in cluster.running() {
                let log = cluster.members[index].log();
                assert!(log.contains(&peer), "{peer}: {log}");
            }
        }

        load.progress(100).await;
        gaps.add(load.longest_gap(stopped_at, load.clock().nanos()));
        cluster.restart(leader);
    }

    println!("longest write gap around a leader's shutdown: {gaps}");
    let history = load.stop().await;
    history_check::assert_consistent(&cluster, &history, "handover").await;
}

/// Waits until the client has written some more.
async fn wait_for_writes(cluster: &Cluster) {
    let before = cluster.status(0).await.revision;
    let has_progressed = async || (cluster.status(0).await.revision > before + 50).then_some(());
    cluster.until("the client writes", has_progressed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn rolling_restart_fails_no_go_client_call() {
    let Some(program) = client_libraries::go_client() else {
        return;
    };

    let mut cluster = Cluster::start_with_default_election_timeout("rolling", 3);
    let rounds = scaled(1);
    let endpoints = cluster.urls().join(",");
    let steady = BackgroundClient::start(&program, &endpoints, None);
    wait_for_writes(&cluster).await;

    for _ in 0..rounds {
        for index in 0..3 {
            cluster.stop(index);
            cluster.restart(index);
            // Like an operator, wait for this member before restarting the next.
            cluster.wait_for_stable_leader().await;
            wait_for_writes(&cluster).await;
        }
    }

    let printed = steady.end();
    let last = printed.lines().last().unwrap_or_default();
    println!("rolling restart of three members, {rounds} times: {last}");
    assert!(last.starts_with("ok "), "the client failed:\n{printed}");

    // etcd loses proposals in flight to a stopping leader, so its clients time out.
    let none_failed = last.ends_with(" 0 failed");
    assert!(
        none_failed || server_kind() == ServerKind::Etcd,
        "{printed}"
    );
}
