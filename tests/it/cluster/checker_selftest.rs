//! Self-test of the checkers: they must detect an incorrect cluster.

use super::{
    history_check,
    load::{Load, LoadOptions},
    lock_cluster,
    members::Cluster,
    seed,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn detects_split_brain() {
    let _guard = lock_cluster().await;
    let cluster = Cluster::start_independent("apart", 3);
    let load = Load::start(cluster.urls(), LoadOptions::standard(seed().next()));
    load.progress(100).await;

    let history = load.stop().await;
    let log = history_check::read_log(&cluster.rpc(0).await).await;
    let error =
        history_check::check_log(&history, &log.expect("the first server's log is readable"));
    let error = error.expect_err("each server accepted different writes");
    let first: String = error.chars().take(120).collect();
    println!("three independent servers: {first} …");
}
