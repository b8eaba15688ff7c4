//! Members that are stopped normally: the leader first transfers leadership, and clients notice nothing.

use std::{
    io::Read as _,
    process::{Child, Command, Stdio},
};

use super::latency::LatencyStats;
use super::load::{Load, LoadOptions};
use super::members::Cluster;
use super::{history_check, one_at_a_time, seed};
use crate::client_libraries;
use crate::support::compare::ServerKind;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_asked_to_stop_hands_over_first() {
    let _one = one_at_a_time().await;
    let mut random = seed();
    let mut cluster = Cluster::start("handover", 3);
    let load = Load::start(cluster.urls(), LoadOptions::usual(random.next()));
    let mut gaps = LatencyStats::default();

    for _ in 0..3 {
        load.progress(100).await;
        let leader = cluster.agreed().await;
        let before = cluster.told(leader).await;
        let asked = load.clock().nanos();
        cluster.stop(leader);

        // Nobody waited for the old one to be missed: another led before it was gone. Who follows that one may hear of it
        // a moment later.
        let mut views = Vec::new();
        for place in cluster.running() {
            views.push(cluster.told(place).await);
        }

        let view = views.iter().find(|view| view.leader == view.id);
        let view = view.unwrap_or_else(|| panic!("{before:?}, {views:?}"));
        assert_eq!(
            view.term,
            before.term + 1,
            "one election, and nobody contested it"
        );

        load.progress(100).await;
        gaps.add(load.longest_gap(asked, load.clock().nanos()));
        cluster.restart(leader);
    }

    println!("longest time without a write around a leader's stop: {gaps}");
    let history = load.stop().await;
    history_check::expect_sound(&cluster, &history, "handover").await;
}

/// A client of its own process that runs until its input ends.
pub(super) struct BackgroundClient(Child);

impl BackgroundClient {
    pub(super) fn start(program: &std::path::Path, endpoints: &str) -> Self {
        let mut command = Command::new(program);
        command.args(["steady", endpoints]);
        let pipes = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        Self(pipes.spawn().expect("the client starts"))
    }

    /// Ends the process and returns its output.
    pub(super) fn end(mut self) -> String {
        drop(self.0.stdin.take());
        let mut printed = String::new();
        let mut stdout = self.0.stdout.take().expect("piped");
        stdout.read_to_string(&mut printed).expect("it prints text");
        self.0.wait().expect("an own child can be waited for");
        printed
    }
}

impl Drop for BackgroundClient {
    fn drop(&mut self) {
        // Ended already, unless the test failed.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Waits until the client has written some more.
async fn writes_on(cluster: &Cluster) {
    let before = cluster.told(0).await.revision;
    let look = async || (cluster.told(0).await.revision > before + 50).then_some(());
    cluster.until("the client writes", look).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn a_rolling_restart_fails_no_call_of_the_official_client() {
    let Some(program) = client_libraries::go_client() else {
        return;
    };

    let _one = one_at_a_time().await;
    let mut cluster = Cluster::start("rolling", 3);
    let rounds = crate::number_from_env("KVORUM_TEST_CLUSTER_ROLLS", 1);
    let endpoints = cluster.urls().join(",");
    let steady = BackgroundClient::start(&program, &endpoints);
    writes_on(&cluster).await;

    for _ in 0..rounds {
        for place in 0..3 {
            cluster.stop(place);
            cluster.restart(place);
            // As an operator does: the next one goes when this one is back.
            cluster.agreed().await;
            writes_on(&cluster).await;
        }
    }

    let printed = steady.end();
    let last = printed.lines().last().unwrap_or_default();
    println!("rolling restart of three members, {rounds} times: {last}");
    assert!(
        last.starts_with("ok "),
        "the client did not end well:\n{printed}"
    );

    // etcd loses proposals that were on their way to a leader that stops; its clients wait for them in vain.
    let none_failed = last.ends_with(" 0 failed");
    assert!(none_failed || cluster.side == ServerKind::Etcd, "{printed}");
}
