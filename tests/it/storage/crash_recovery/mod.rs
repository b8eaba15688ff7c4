//! Repeated SIGKILL at random times under load: no acknowledged write may be lost, and no revision may be used twice.
//!
//! Several clients write, each to its own keys, and record the acknowledged writes. The server is killed at a seeded
//! time and restarted with the same data. Then a watch reads the new history. It must contain every acknowledged write
//! at its revision, only requested writes, and no gap. Finally the entire history is read again and must be unchanged.

mod client;
mod history;

use std::time::{Duration, Instant};

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::{Rng, scaled, seed};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;

use crate::support::compare::{op, put, txn};
use history::AckHistory;

const CLIENTS: usize = 8;

/// A larger scale adds cycles, but no keys.
fn initial_keys() -> u64 {
    scaled(100_000).min(100_000)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kills_lose_no_writes_and_reuse_no_revisions() {
    let cycles = scaled(7).max(2);
    let seed = seed();
    let mut random = Rng::with_seed(seed);
    let dir = TestDir::new("kill-nine");
    let mut server = Member::plain(&dir).flag("--quota-backend-bytes=8589934592");
    let mut history = AckHistory::default();
    server.start();
    fill(&server, &mut history).await;

    let mut recoveries = Vec::new();
    for cycle in 0..cycles {
        let delay = Duration::from_micros(5_000 + random.u64(..400_000));
        let outcome = client::load_until_killed(&mut server, cycle, seed, delay, &history).await;
        let started = Instant::now();
        server.start();
        recoveries.push(started.elapsed());

        let rpc = server.rpc().await;
        history
            .check(&rpc, outcome)
            .await
            .unwrap_or_else(|error| panic!("seed {seed}, cycle {cycle}: {error}"));
    }

    let rpc = server.rpc().await;
    history
        .check_from_the_start(&rpc)
        .await
        .unwrap_or_else(|error| panic!("seed {seed}, at the end: {error}"));
    report(cycles, &history, recoveries);
}

fn report(cycles: u64, history: &AckHistory, mut recoveries: Vec<Duration>) {
    recoveries.sort();
    let median = recoveries
        .get(recoveries.len() / 2)
        .copied()
        .unwrap_or_default();
    let slowest = recoveries.last().copied().unwrap_or_default();

    println!(
        "kill -9: {cycles} cycles, {} writes acknowledged, {} changes in the history, over {} keys; \
         recovery time: median {} ms, max {} ms",
        history.acknowledged(),
        history.changes(),
        initial_keys(),
        median.as_millis(),
        slowest.as_millis(),
    );
}

/// Puts the keys that every later start has to recover.
async fn fill(server: &Member, history: &mut AckHistory) {
    let rpc = server.rpc().await;
    let keys: Vec<String> = (0..initial_keys())
        .map(|number| format!("first/{number:06}"))
        .collect();
    for chunk in keys.chunks(128) {
        let ops = chunk
            .iter()
            .map(|key| op(put(key, &"x".repeat(100))))
            .collect();
        let response: pb::TxnResponse = rpc.call(txn(ops)).await.expect("the server is running");
        history.record_initial_keys(response.header.expect("header").revision, chunk);
    }
}
