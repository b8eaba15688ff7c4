//! One of three endpoints has no leader, and Go's clientv3 lists all three.

use std::time::Duration;

use kvorum_proto::etcdserverpb as pb;
use tonic::Code;

use super::graceful_stop::BackgroundClient;
use super::members::Cluster;
use super::one_at_a_time;
use crate::client_libraries::go_client;
use crate::support::compare::{ServerKind, put};

/// Runs the client for longer than a request timeout, and returns its summary. `begin` runs once it is writing.
async fn run_client(cluster: &Cluster, program: &std::path::Path, begin: impl FnOnce()) -> String {
    let leader = cluster.leader().await;
    let before = cluster.told(leader).await.revision;
    let client = BackgroundClient::start(program, &cluster.urls().join(","));
    let is_writing = async || (cluster.view(leader).await?.revision > before + 1).then_some(());
    cluster.until("the client writes", is_writing).await;

    begin();
    let seconds = crate::number_from_env("KVORUM_TEST_CLUSTER_NO_LEADER_SECONDS", 8);
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    let printed = tokio::task::spawn_blocking(|| client.end()).await;
    let summary = printed
        .expect("no panic")
        .lines()
        .last()
        .unwrap_or_default()
        .to_owned();
    println!("{:?}: {summary}", cluster.side);
    summary
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn clients_avoid_a_member_that_restarted_without_its_peers() {
    let Some(program) = go_client() else { return };
    let _one = one_at_a_time().await;
    let mut cluster = Cluster::start("restarted-alone", 3);
    let alone = (cluster.agreed().await + 1) % 3;
    cluster.stop(alone);
    cluster.net.isolate(alone, 0..3);
    cluster.spawn(alone);

    let summary = run_client(&cluster, &program, || {}).await;
    assert!(summary.ends_with(" 0 failed"), "{summary}");
    if cluster.side == ServerKind::Kvorum {
        let metrics = cluster.page(alone, "/metrics").expect("metrics are served");
        assert!(metrics.contains("etcd_server_has_leader 0"));
        let calls = metrics
            .lines()
            .filter(|line| line.starts_with("grpc_server_started_total") && line.contains("KV"));
        assert!(
            calls.into_iter().all(|line| line.ends_with(" 0")),
            "the client has used the member"
        );
        assert!(
            cluster
                .page(alone, "/livez")
                .is_some_and(|page| page.contains(" 200 "))
        );

        let rpc = cluster.rpc(alone).await;
        let members = rpc.call(pb::MemberListRequest::default()).await;
        assert_eq!(members.expect("local commands work").members.len(), 3);

        let rejected = rpc.call(put("k", "v")).await.expect_err("no leader");
        assert_eq!(rejected.code(), Code::DeadlineExceeded);
    }

    cluster.net.heal();
    cluster.wait_ready(alone);
    cluster
        .rpc(alone)
        .await
        .call(put("k", "v"))
        .await
        .expect("put");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn clients_retry_elsewhere_when_a_running_member_loses_its_peers() {
    let Some(program) = go_client() else { return };
    let _one = one_at_a_time().await;
    let cluster = Cluster::start("isolated-follower", 3);
    let alone = (cluster.agreed().await + 1) % 3;

    // The outcome of the writes that it forwards before it notices is unknown, so these fail.
    run_client(&cluster, &program, || cluster.net.isolate(alone, 0..3)).await;
    let summary = run_client(&cluster, &program, || {}).await;
    assert!(summary.ends_with(" 0 failed"), "{summary}");
}
