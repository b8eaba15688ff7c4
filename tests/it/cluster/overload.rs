//! One client floods the leader with requests while another must still be served.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::scaled;
use kvorum_tests::cluster::Cluster;
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::until_async;

use super::latency::LatencyStats;

/// Connections of the flooding client.
const CONNECTIONS: u64 = 4;
/// Number of put and get pairs of the well-behaved client.
const PAIRS: usize = 50;

fn put(key: &str) -> pb::PutRequest {
    pb::PutRequest::new(key, vec![b'v'; 128])
}

/// Runs sequential put and get pairs and returns their latencies.
async fn measure_latency(rpc: &Rpc) -> LatencyStats {
    let mut took = LatencyStats::default();
    for number in 0..PAIRS {
        let key = format!("quiet/{}", number % 10);
        let started = Instant::now();
        rpc.call(put(&key)).await.expect("written");
        took.add(started.elapsed());

        let get = pb::RangeRequest {
            key: key.into_bytes().into(),
            ..Default::default()
        };
        let started = Instant::now();
        let read = rpc.call(get).await.expect("read");
        took.add(started.elapsed());
        assert_eq!(read.kvs.len(), 1);
    }

    took
}

/// Keeps a fixed number of calls in flight until stopped.
struct OverloadClient {
    stop: Arc<AtomicBool>,
    served: Arc<AtomicUsize>,
    calls: Vec<tokio::task::JoinHandle<()>>,
}

impl OverloadClient {
    async fn start(url: &str, calls: u64) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let served = Arc::default();
        let mut flood = Self {
            stop,
            served,
            calls: Vec::new(),
        };

        for connection in 0..CONNECTIONS {
            let rpc = Rpc::connect(url).await.expect("the server is listening");
            for call in 0..calls / CONNECTIONS {
                let rpc = rpc.clone();
                let stop = Arc::clone(&flood.stop);
                let served = Arc::clone(&flood.served);
                let key = format!("flood/{connection}/{call}");

                flood.calls.push(tokio::spawn(async move {
                    while !stop.load(Ordering::Relaxed) {
                        match rpc.call(put(&key)).await {
                            Ok(_) => served.fetch_add(1, Ordering::Relaxed),
                            // A rejection is acceptable under overload. Back off and retry.
                            Err(_) => {
                                tokio::time::sleep(Duration::from_millis(10)).await;
                                continue;
                            }
                        };
                    }
                }));
            }
        }

        flood
    }

    async fn stop(self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        for call in self.calls {
            call.await.expect("no panic");
        }
        self.served.load(Ordering::Relaxed)
    }
}

/// A client without credentials must not be able to block others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn flood_does_not_starve_other_clients() {
    kvorum_tests::admission::wait_for_idle_host();
    let cluster = Cluster::start_with_default_election_timeout("flood", 3);
    let leader = cluster.wait_for_stable_leader().await;
    let before = cluster.status(leader).await;
    let url = cluster.members[leader].url();
    let to = cluster.members[leader].address();

    let from = SocketAddr::from(([127, 0, 0, 2], 0));
    let quiet = Rpc::connect_from(from, to)
        .await
        .expect("the server is listening");
    let baseline = measure_latency(&quiet).await;
    let calls = scaled(4000);
    let flood = OverloadClient::start(&url, calls).await;
    let started = Instant::now();
    until_async(async || {
        let served = flood.served.load(Ordering::Relaxed);
        (served >= 2000).then_some(()).ok_or(served)
    })
    .await;

    let under_load = measure_latency(&quiet).await;
    let took = started.elapsed();
    let served = flood.stop().await;
    println!("flood of {calls} open calls, {served} served in {took:?}");
    println!("latency of the other client: idle {baseline}; during the flood {under_load}");
    let after = cluster.status(leader).await;
    assert_eq!((after.leader, after.term), (before.leader, before.term));
}
