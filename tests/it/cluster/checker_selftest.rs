//! Self-test of the checkers: they must detect an incorrect cluster.

use kvorum_test_support::seeded_rng;
use kvorum_tests::cluster::Cluster;

use super::history_check;
use super::load::{Load, LoadOptions};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn detects_split_brain() {
    // Three single-member clusters.
    let mut cluster = Cluster::proxied("apart", 3);
    for member in &mut cluster.members {
        member.set_flags([format!(
            "--initial-cluster={}={}",
            member.name(),
            member.peer_url()
        )]);
    }
    let cluster = cluster.started();

    let load = Load::start(cluster.urls(), LoadOptions::standard(seeded_rng().u64(..)));
    load.progress(100).await;

    let history = load.stop().await;
    let log = history_check::read_log(&cluster.rpc(0).await).await;
    let error =
        history_check::check_log(&history, &log.expect("the first server's log is readable"))
            .expect_err("each server accepted different writes");
    let first: String = error.chars().take(120).collect();
    println!("three independent servers: {first} …");
}
