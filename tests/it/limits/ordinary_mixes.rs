//! A generator of ordinary work that needs at most half of a member's limit. None of it may be rejected or starved.
//!
//! `hostile_requests` also runs it beside its own generator.

use std::net::SocketAddr;
use std::time::Duration;

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::{Rng, scaled, seeded_rng};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::rpc::{Call, Duplex, Rpc};
use kvorum_tests::until::{until, until_async};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::small_cluster::{LARGE_VALUE_BYTES, assert_within_limit, fill, start};
use crate::support::compare::{get, op, put, range, txn};

/// Memory for one mix, in MiB: half of the limit, less the 20 MiB of a member that has been filled.
const MIX_MIB: u64 = 12;
/// Clients with 80 watchers each that take one MiB.
const WATCHING_CLIENTS_PER_MIB: u64 = 4;
/// Longer than a request may wait for memory, so that only one that hangs reaches it.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Connects as one of three applications, none of which has the address of the hostile client.
async fn connect(member: SocketAddr, application: u64) -> Rpc {
    let from = SocketAddr::from(([127, 0, 1, 1 + (application % 3) as u8], 0));
    Rpc::connect_from(from, member).await.expect("connects")
}

/// Repeats a call only if an overloaded test host has lost the leader or timed out.
async fn repeated<T, F>(name: &str, call: impl Fn() -> F) -> T
where
    F: Future<Output = Result<T, Status>>,
{
    let attempts = async {
        loop {
            match call().await {
                Ok(response) => return response,
                Err(status) => {
                    let text = status.message();
                    let is_leaderless = text.contains("no leader")
                        || status.code() == Code::Unavailable && text.starts_with("etcdserver:");
                    assert!(is_leaderless, "{name}: {status}");
                }
            }
        }
    };
    timeout(CALL_TIMEOUT, attempts).await.expect("not starved")
}

async fn served<Q: Call + Clone>(rpc: &Rpc, request: Q) -> Q::Response {
    repeated(Q::PATH, || rpc.call(request.clone())).await
}

/// Renews a lease on a new stream, and returns its TTL.
async fn renew(rpc: &Rpc, id: i64) -> Result<i64, Status> {
    let mut renewals = rpc.open();
    renewals.send(pb::LeaseKeepAliveRequest { id }).await;
    Ok(renewals.next().await?.ttl)
}

/// Opens a stream with 80 watchers, the first of which watches `key`.
async fn watch(rpc: Rpc, key: String) -> Duplex<pb::WatchRequest> {
    let mut stream = rpc.open::<pb::WatchRequest>();
    for number in 0..80 {
        let key = if number == 0 {
            key.clone()
        } else {
            format!("{key}/{number}")
        };
        let create = pb::WatchCreateRequest {
            key: key.into(),
            ..Default::default()
        };
        stream.create(create).await;
    }

    for _ in 0..80 {
        let created = stream.next().await.expect("the stream stays open");
        assert!(!created.canceled, "{}", created.cancel_reason);
    }
    stream
}

async fn watch_all(member: SocketAddr, clients: u64, key: &str) -> Vec<Duplex<pb::WatchRequest>> {
    let mut watching = JoinSet::new();
    for client in 0..clients {
        watching.spawn(watch(connect(member, client).await, key.to_owned()));
    }
    watching.join_all().await
}

/// Makes a few calls, none of which needs more than `mib` MiB, or 4 for a large put.
async fn work(rpc: Rpc, mut random: Rng, mib: u64) {
    // Ten keys have the prefix `large/1`, besides that key itself.
    let large = |limit: u64| pb::RangeRequest {
        limit: limit.clamp(1, 10).cast_signed(),
        ..range("large/1", "large/2")
    };

    for _ in 0..3 {
        match random.u64(..6) {
            0 => {
                // A limited range reads one more key, to see if there are more.
                let request = large(1 + random.u64(..mib - 1));
                let listed = served(&rpc, request.clone()).await;
                assert_eq!(listed.kvs.len() as i64, request.limit);
            }
            1 => drop(served(&rpc, txn(vec![op(large(mib / 2 - 1)), op(put("own", "v"))])).await),
            2 => drop(served(&rpc, put("blob", &"v".repeat(LARGE_VALUE_BYTES))).await),
            3 => assert!(served(&rpc, range("small/", "small0")).await.count > 0),
            4 => {
                let id = served(&rpc, pb::LeaseGrantRequest { ttl: 60, id: 0 })
                    .await
                    .id;
                assert_eq!(repeated("renewal", || renew(&rpc, id)).await, 60);
            }
            _ => drop(served(&rpc, get("small/0")).await),
        }
    }
}

/// Runs one mix on a member of a filled cluster. The requests of its clients fit one at a time, but not together.
pub(super) async fn run_mix(member: SocketAddr, mut random: Rng) {
    let watcher_mib = 1 + random.u64(..MIX_MIB - 4);
    let key = format!("watched/{}", random.u64(..));
    let mut clients = JoinSet::new();
    for client in 0..12 {
        let rpc = connect(member, client).await;
        clients.spawn(work(rpc, random.fork(), MIX_MIB - watcher_mib));
    }

    let streams = watch_all(member, watcher_mib * WATCHING_CLIENTS_PER_MIB, &key).await;
    clients.join_all().await;

    served(&connect(member, 0).await, put(&key, "v")).await;
    for mut stream in streams {
        let response = stream.next().await.expect("the stream stays open");
        assert!(!response.events.is_empty(), "{response:?}");
    }
}

/// One application reads a value while its own listing is unread.
async fn read_beside_a_slow_listing(member: SocketAddr) {
    let mut listing = connect(member, 0).await.open();
    listing.send(range("large/1", "large/2")).await;

    let other = connect(member, 0).await;
    for _ in 0..5 {
        served(&other, get("large/0")).await;
    }
    assert_eq!(listing.next().await.expect("not abandoned").kvs.len(), 11);
}

/// The watchers fit where they are, but not after a rolling restart.
async fn warns_before_watchers_would_be_lost(cluster: &Cluster) {
    let is_warned = || {
        let status = cluster.members[0].run_cli(&["status"]).stdout;
        String::from_utf8_lossy(&status).contains("No memory for a failover")
    };

    let mut streams = Vec::new();
    for member in &cluster.members {
        streams.push(watch_all(member.address(), 30, "failover").await);
    }
    until(|| is_warned().then_some(()).ok_or("no warning"));

    drop(streams);
    until_async(async || (!is_warned()).then_some(()).ok_or("still a warning")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn work_that_fits_is_served() {
    let cluster = start("ordinary-mixes").await;
    fill(&cluster.rpc(0).await).await;
    let address = |index: u64| cluster.members[index as usize % 3].address();

    let mut random = seeded_rng();
    for round in 0..scaled(3) {
        run_mix(address(round), random.fork()).await;
        assert_within_limit(&cluster, &format!("after mix {round}"));
    }

    read_beside_a_slow_listing(address(0)).await;
    warns_before_watchers_would_be_lost(&cluster).await;
    assert_within_limit(&cluster, "with watchers on all members");
}
