//! Three members with a small memory limit, for the generators.

use kvorum_tests::cluster::Cluster;
use kvorum_tests::rpc::Rpc;

use super::memory_usage::peak_bytes;
use crate::support::compare::{op, put, txn};

const LIMIT_BYTES: u64 = 64 << 20;
const SMALL_KEYS: usize = 4000;
pub(super) const LARGE_KEYS: usize = 24;
pub(super) const LARGE_VALUE_BYTES: usize = 1 << 20;

pub(super) async fn start(name: &str) -> Cluster {
    // That many threads are the default on a host with 128 CPUs.
    let cluster = Cluster::start_with(name, 3, &["--memory-limit=64MiB", "--io-threads=64"]);
    cluster.leader().await;
    cluster
}

/// Fails if a member has had more anonymous memory than the limit.
pub(super) fn assert_within_limit(cluster: &Cluster, situation: &str) {
    for index in cluster.running() {
        let peak = peak_bytes(&cluster.members[index]);
        println!("member {index}: {} MiB {situation}", peak >> 20);
        assert!(
            peak < LIMIT_BYTES,
            "member {index}: {} MiB {situation}",
            peak >> 20
        );
    }
}

pub(super) async fn fill(rpc: &Rpc) {
    for first in (0..SMALL_KEYS).step_by(100) {
        let puts = (first..first + 100).map(|n| op(put(&format!("small/{n}"), "v")));
        rpc.call(txn(puts.collect())).await.expect("fits");
    }
    for n in 0..LARGE_KEYS {
        let value = "v".repeat(LARGE_VALUE_BYTES);
        rpc.call(put(&format!("large/{n}"), &value))
            .await
            .expect("fits");
    }
}
