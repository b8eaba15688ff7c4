//! One client that sends far too many requests, while another one must be served.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use kvorum_proto::etcdserverpb as pb;

use super::latency::LatencyStats;
use super::members::Cluster;
use super::one_at_a_time;
use crate::number_from_env;
use crate::support::rpc::Rpc;
use crate::support::until::until_async;

/// Connections of the client that floods.
const CONNECTIONS: u64 = 4;
/// Pairs of a write and a read of the other one.
const PAIRS: usize = 50;

fn put(key: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.as_bytes().to_vec().into(),
        value: vec![b'v'; 128].into(),
        ..Default::default()
    }
}

/// Writes, each read back, one after the other; how long each call took.
async fn serve_me(rpc: &Rpc) -> LatencyStats {
    let mut took = LatencyStats::default();
    for number in 0..PAIRS {
        let key = format!("quiet/{}", number % 10);
        let begin = Instant::now();
        rpc.call(put(&key)).await.expect("written");
        took.add(begin.elapsed());

        let get = pb::RangeRequest {
            key: key.into_bytes().into(),
            ..Default::default()
        };
        let begin = Instant::now();
        let read = rpc.call(get).await.expect("read");
        took.add(begin.elapsed());
        assert_eq!(read.kvs.len(), 1);
    }

    took
}

/// Open calls, each followed by the next, until it is told to stop.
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
            let rpc = Rpc::connect(url).await.expect("up");
            for call in 0..calls / CONNECTIONS {
                let rpc = rpc.clone();
                let stop = Arc::clone(&flood.stop);
                let served = Arc::clone(&flood.served);
                let key = format!("flood/{connection}/{call}");

                flood.calls.push(tokio::spawn(async move {
                    while !stop.load(Ordering::Relaxed) {
                        match rpc.call(put(&key)).await {
                            Ok(_) => served.fetch_add(1, Ordering::Relaxed),
                            // Too many at once: to say so is an answer as well, and the client comes again.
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
async fn a_client_that_floods_keeps_nobody_else_from_being_served() {
    let _one = one_at_a_time().await;
    let cluster = Cluster::start("flood", 3);
    let leader = cluster.agreed().await;
    let before = cluster.told(leader).await;
    let url = cluster.server(leader).url();
    let to: SocketAddr = cluster
        .server(leader)
        .address()
        .parse()
        .expect("an address");

    let from = SocketAddr::from(([127, 0, 0, 2], 0));
    let quiet = Rpc::connect_from(from, to).await.expect("up");
    let alone = serve_me(&quiet).await;
    let calls = number_from_env("KVORUM_TEST_CLUSTER_FLOOD_CALLS", 4000);
    let flood = OverloadClient::start(&url, calls).await;
    let begin = Instant::now();
    until_async(async || {
        let served = flood.served.load(Ordering::Relaxed);
        (served >= 2000).then_some(()).ok_or(served)
    })
    .await;

    let beside = serve_me(&quiet).await;
    let took = begin.elapsed();
    let served = flood.stop().await;
    println!("flood of {calls} open calls, {served} served in {took:?}");
    println!("the other client alone: {alone}; beside it: {beside}");
    let after = cluster.told(leader).await;
    assert_eq!((after.leader, after.term), (before.leader, before.term));
}
