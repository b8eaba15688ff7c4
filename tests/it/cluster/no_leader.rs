//! Go's clientv3 with three endpoints, one of which has no leader.

use std::time::Duration;

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::scaled;
use kvorum_tests::cluster::{Cluster, server_kind};
use kvorum_tests::member::ServerKind;
use tonic::Code;

use crate::client_libraries::go_client;
use crate::support::background_client::BackgroundClient;
use crate::support::compare::put;

/// Runs the client for longer than a request timeout, and returns its summary. `on_writing` runs once it is writing.
async fn run_client(
    cluster: &Cluster,
    program: &std::path::Path,
    on_writing: impl FnOnce(),
) -> String {
    let leader = cluster.leader().await;
    let before = cluster.status(leader).await.revision;
    let client = BackgroundClient::start(program, &cluster.urls().join(","), None);
    let is_writing =
        async || (cluster.try_status(leader).await?.revision > before + 1).then_some(());
    cluster.until("the client writes", is_writing).await;

    on_writing();
    let seconds = scaled(8);
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    let printed = tokio::task::spawn_blocking(|| client.end()).await;
    let summary = printed
        .expect("no panic")
        .lines()
        .last()
        .unwrap_or_default()
        .to_owned();
    println!("{:?}: {summary}", server_kind());
    summary
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn clients_avoid_member_restarted_in_isolation() {
    let Some(program) = go_client() else { return };
    let mut cluster = Cluster::start_with_default_election_timeout("restarted-alone", 3);
    let isolated = (cluster.wait_for_stable_leader().await + 1) % 3;
    cluster.stop(isolated);
    cluster.net.isolate(isolated, 0..3);
    cluster.spawn(isolated);

    let summary = run_client(&cluster, &program, || {}).await;
    assert!(summary.ends_with(" 0 failed"), "{summary}");
    if server_kind() == ServerKind::Kvorum {
        let metrics = cluster.members[isolated]
            .page("/metrics")
            .expect("metrics are served")
            .text;
        assert!(metrics.contains("etcd_server_has_leader 0"));
        let calls = metrics
            .lines()
            .filter(|line| line.starts_with("grpc_server_started_total") && line.contains("KV"));
        assert!(
            calls.into_iter().all(|line| line.ends_with(" 0")),
            "the client has used the member"
        );
        assert!(
            cluster.members[isolated]
                .page("/livez")
                .is_some_and(|page| page.status == 200)
        );

        let rpc = cluster.rpc(isolated).await;
        let members = rpc.call(pb::MemberListRequest::default()).await;
        assert_eq!(members.expect("local commands work").members.len(), 3);

        let rejected = rpc.call(put("k", "v")).await.expect_err("no leader");
        assert_eq!(rejected.code(), Code::DeadlineExceeded);
    }

    cluster.net.heal();
    cluster.members[isolated].wait_ready();
    cluster
        .rpc(isolated)
        .await
        .call(put("k", "v"))
        .await
        .expect("put");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn clients_fail_over_from_isolated_member() {
    let Some(program) = go_client() else { return };
    let cluster = Cluster::start_with_default_election_timeout("isolated-follower", 3);
    let isolated = (cluster.wait_for_stable_leader().await + 1) % 3;

    // Writes that the member forwards before it notices the partition have an unknown outcome, and fail.
    run_client(&cluster, &program, || cluster.net.isolate(isolated, 0..3)).await;
    let summary = run_client(&cluster, &program, || {}).await;
    assert!(summary.ends_with(" 0 failed"), "{summary}");
}
