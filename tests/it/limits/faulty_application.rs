//! A well-behaved application beside one that leaks and floods at random, through any member and across a restart.

use std::io::Write as _;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::{Rng, seeded_rng};
use kvorum_tests::cli::succeeded;
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::requests::{delete, get, op, put, range, txn};
use kvorum_tests::rpc::Rpc;
use kvorum_tests::tls::Files;
use kvorum_tests::until::until_async;
use serde_json::json;
use tokio::task::{block_in_place, spawn_blocking};
use tonic::{Code, Status};

const LOCK: &str = "/good/lock";
const LOCK_TTL_S: i64 = 30;
/// Time for which a flood lasts. A leak lasts until it is rejected.
const FLOOD_DURATION: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    LeaksValues,
    LeaksKeys,
    LeaksLeases,
    ExpensiveWrites,
    ExpensiveReads,
    LargeDeniedPuts,
    ListsLeases,
    AbusesKeyRoutes,
}

impl Fault {
    const ALL: [Self; 8] = [
        Self::LeaksValues,
        Self::LeaksKeys,
        Self::LeaksLeases,
        Self::ExpensiveWrites,
        Self::ExpensiveReads,
        Self::LargeDeniedPuts,
        Self::ListsLeases,
        Self::AbusesKeyRoutes,
    ];

    const fn is_leak(self) -> bool {
        matches!(
            self,
            Self::LeaksValues | Self::LeaksKeys | Self::LeaksLeases
        )
    }

    /// Returns the number of concurrent requests to each member.
    const fn concurrency(self) -> u64 {
        match self {
            Self::LeaksKeys | Self::AbusesKeyRoutes => 4,
            _ => 32,
        }
    }

    async fn send(
        self,
        rpc: &Rpc,
        files: &Files,
        address: SocketAddr,
        id: u64,
    ) -> Result<(), Status> {
        match self {
            Self::LeaksValues => {
                let value = "v".repeat(100_000);
                rpc.call(put(&format!("/bad/leak/{id}"), &value)).await?;
            }
            Self::LeaksKeys => {
                let puts = (0..20).map(|n| op(put(&format!("/bad/leak/{id}/{n:0500}"), "")));
                rpc.call(txn(puts.collect())).await?;
            }
            Self::LeaksLeases => {
                rpc.call(pb::LeaseGrantRequest { ttl: 600, id: 0 }).await?;
            }
            Self::ExpensiveWrites => {
                rpc.call(expensive(op(put("/bad/seed/0", "v")))).await?;
            }
            Self::ExpensiveReads => {
                rpc.call(expensive(op(get("/bad/seed/0")))).await?;
            }
            Self::LargeDeniedPuts => {
                rpc.call(put(LOCK, &"v".repeat(1 << 20))).await?;
            }
            Self::ListsLeases => {
                rpc.call(pb::LeaseLeasesRequest {}).await?;
            }
            Self::AbusesKeyRoutes => {
                let files = files.clone();
                let sent = spawn_blocking(move || abuse_key_route(&files, address, id));
                sent.await.expect("no panic")?;
            }
        }
        Ok(())
    }
}

/// Returns a transaction whose compares load the values of all seeded keys several times.
fn expensive(operation: pb::RequestOp) -> pb::TxnRequest {
    let keys = range("/bad/seed/", "/bad/seed0");
    let compare = pb::Compare {
        result: pb::compare::CompareResult::NotEqual.into(),
        target: pb::compare::CompareTarget::Value.into(),
        key: keys.key,
        range_end: keys.range_end,
        ..Default::default()
    };
    pb::TxnRequest {
        compare: vec![compare; 4],
        ..txn(vec![operation])
    }
}

fn abuse_key_route(files: &Files, address: SocketAddr, id: u64) -> std::io::Result<()> {
    let folder = json!({"base64": "L2JhZC8="});
    let plan = |exclusions: usize| {
        let except = vec![folder.clone(); exclusions];
        let plan =
            json!({"key": folder, "is_prefix": true, "source": {"revision": 1}, "except": except});
        json!({"plan": plan, "expected_revision": 2}).to_string()
    };
    let (request, body) = match id % 4 {
        0 => ("POST /admin/v1/keys/apply", plan(20_000)),
        1 => ("POST /admin/v1/keys/apply", plan(900)),
        2 => ("GET /admin/v1/keys?prefix=/bad/&limit=1000", String::new()),
        _ => ("GET /admin/v1/keys/changes?prefix=/bad/", String::new()),
    };
    let headers = ["Content-Type: application/json"];
    files.request(address, request, &headers, &body).map(drop)
}

/// Commits a fault through one member. Returns `true` if it was rejected for the application's share.
async fn misbehave(fault: Fault, files: Files, address: SocketAddr, ids: Arc<AtomicU64>) -> bool {
    let Ok(rpc) = files.connect(address).await else {
        return false;
    };
    let start = Instant::now();

    let worker = async |_| {
        while fault.is_leak() || start.elapsed() < FLOOD_DURATION {
            let id = ids.fetch_add(1, Ordering::Relaxed);
            match fault.send(&rpc, &files, address, id).await {
                Err(status) if status.message().contains("its share") => return true,
                Err(_) if fault.is_leak() => return false,
                _ => {}
            }
        }
        false
    };
    let results = join_all((0..fault.concurrency()).map(worker)).await;
    results.contains(&true)
}

/// What the test and the well-behaved application know of each other.
#[derive(Default)]
struct Progress {
    /// Odd while a member restarts.
    restarts: AtomicU64,
    is_done: AtomicBool,
    rounds: AtomicU64,
    /// Longest request since this was last reset, in milliseconds.
    worst_ms: AtomicU64,
}

struct GoodApplication {
    files: Files,
    addresses: Vec<SocketAddr>,
    lease: i64,
    progress: Arc<Progress>,
}

impl GoodApplication {
    /// Works through random members until the test is done. Panics at an error that no restart explains.
    async fn run(self, mut random: Rng) {
        let progress = &self.progress;
        while !progress.is_done.load(Ordering::SeqCst) {
            let address = self.addresses[random.usize(..self.addresses.len())];
            let restarts = progress.restarts.load(Ordering::SeqCst);
            let mut worst = Duration::ZERO;
            let result = self.round(address, random.u64(..), &mut worst).await;

            let has_restarted =
                restarts % 2 == 1 || progress.restarts.load(Ordering::SeqCst) != restarts;
            match result {
                Ok(()) if has_restarted => {}
                Ok(()) => {
                    let worst_ms = worst.as_millis().try_into().expect("it is short");
                    progress.worst_ms.fetch_max(worst_ms, Ordering::SeqCst);
                    progress.rounds.fetch_add(1, Ordering::SeqCst);
                }
                Err(status) => assert!(
                    has_restarted && status.code() != Code::ResourceExhausted,
                    "{status:?}"
                ),
            }
        }
    }

    /// Connects, renews its lock, writes, reads, watches, takes a second lock, and deploys.
    async fn round(
        &self,
        address: SocketAddr,
        id: u64,
        worst: &mut Duration,
    ) -> Result<(), Status> {
        let mut last = Instant::now();
        let mut lap = || {
            *worst = last.elapsed().max(*worst);
            last = Instant::now();
        };
        let rpc = self.files.connect(address).await;
        let rpc = rpc.map_err(|error| Status::unavailable(error.to_string()))?;
        lap();

        let mut renewals = rpc.open();
        renewals
            .send(pb::LeaseKeepAliveRequest { id: self.lease })
            .await;
        assert!(renewals.next().await?.ttl > 0, "the lock has expired");
        lap();
        let lock = rpc.call(get(LOCK)).await?;
        assert_eq!(lock.kvs.first().map(|kv| kv.lease), Some(self.lease));
        lap();

        let key = format!("/good/{id}");
        let mut watch = rpc.open::<pb::WatchRequest>();
        let create = pb::WatchCreateRequest {
            key: key.clone().into(),
            ..Default::default()
        };
        watch.create(create).await;
        let created = watch.next().await?;
        assert!(!created.canceled, "{created:?}");
        lap();

        let lease = rpc.call(pb::LeaseGrantRequest { ttl: 60, id: 0 }).await?.id;
        lap();
        assert!(rpc.call(acquire(&key, lease)).await?.succeeded);
        lap();
        assert_eq!(watch.next().await?.events.len(), 1);
        lap();
        rpc.call(put("/good/large", &"v".repeat(30_000))).await?;
        lap();
        rpc.call(pb::LeaseRevokeRequest { id: lease }).await?;
        lap();

        // Its time is mostly that of starting a process, so it does not count.
        block_in_place(|| self.deploy(address, id)).map_err(Status::unknown)
    }

    fn deploy(&self, address: SocketAddr, id: u64) -> Result<(), String> {
        let mut command = Command::new(kvorum_bin());
        command
            .args(["keys", "import", "-", "--overwrite"])
            .arg(format!("--endpoints=https://{address}"))
            .args(self.files.flags());
        let piped = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());

        let mut child = piped.spawn().expect("it starts");
        let mut input = child.stdin.take().expect("it is piped");
        writeln!(input, "/good/version: '{id}'").expect("it reads");
        drop(input);
        succeeded(&child.wait_with_output().expect("it ends")).map(drop)
    }
}

fn acquire(key: &str, lease: i64) -> pb::TxnRequest {
    let is_free = pb::Compare {
        target: pb::compare::CompareTarget::Create.into(),
        key: key.to_owned().into(),
        ..Default::default()
    };
    pb::TxnRequest {
        compare: vec![is_free],
        ..txn(vec![op(put(key, "").with_lease(lease))])
    }
}

/// Restarts a member, and returns once all members serve again.
async fn restart(cluster: &mut Cluster, index: usize, progress: &Progress) {
    progress.restarts.fetch_add(1, Ordering::SeqCst);
    block_in_place(|| cluster.members[index].restart());

    for member in &cluster.members {
        let rpc = member.rpc().await;
        until_async(async || rpc.call(delete("/absent")).await).await;
    }
    progress.restarts.fetch_add(1, Ordering::SeqCst);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
#[ignore = "slow tier: long"]
async fn faulty_application_does_not_stop_another() {
    let mut random = seeded_rng();
    let dir = TestDir::new("faulty-application");
    let flags = ["--memory-limit=64MiB", "--quota-backend-bytes=48MiB"];
    let mut cluster = Cluster::with_ca(&dir, 3, &flags);
    let addresses = Vec::from_iter(cluster.members.iter().map(Member::address));
    let [good, bad] = ["good", "bad"].map(|name| {
        let prefix = format!("--prefix=/{name}/");
        cluster.members[0].issue(&dir.path().join(name), name, &[&prefix])
    });

    let rpc = good.connect(addresses[0]).await.expect("it is accepted");
    let lease = pb::LeaseGrantRequest {
        ttl: LOCK_TTL_S,
        id: 0,
    };
    let lease = rpc.call(lease).await.expect("the first lease").id;
    assert!(
        rpc.call(acquire(LOCK, lease))
            .await
            .expect("a write")
            .succeeded
    );

    let rpc = bad.connect(addresses[0]).await.expect("it is accepted");
    for batch in 0..10 {
        let puts = (0..100).map(|n| op(put(&format!("/bad/seed/{}", batch * 100 + n), "v")));
        rpc.call(txn(puts.collect())).await.expect("fits");
    }

    let progress = Arc::new(Progress::default());
    let application = GoodApplication {
        files: good,
        addresses: addresses.clone(),
        lease,
        progress: Arc::clone(&progress),
    };
    let working = tokio::spawn(application.run(random.fork()));

    let mut faults = Fault::ALL;
    random.shuffle(&mut faults);
    let restart_during = random.usize(..faults.len());
    let ids = Arc::new(AtomicU64::new(0));

    for (step, fault) in faults.into_iter().enumerate() {
        let through = |address: &SocketAddr| {
            tokio::spawn(misbehave(fault, bad.clone(), *address, Arc::clone(&ids)))
        };
        let attackers = Vec::from_iter(addresses.iter().map(through));
        if step == restart_during {
            restart(&mut cluster, random.usize(..addresses.len()), &progress).await;
        }
        join_all(attackers).await;

        if fault.is_leak() {
            // A member that has restarted may admit more than the others.
            for address in &addresses {
                let leak = async || misbehave(fault, bad.clone(), *address, Arc::clone(&ids)).await;
                until_async(async || leak().await.then_some(()).ok_or(fault)).await;
            }
            let is_named = |status: &str| status.contains("bad holds");
            block_in_place(|| cluster.wait_output(0, &["status"], is_named));
        }

        // A whole round must succeed in the state that the fault has left.
        let rounds = progress.rounds.load(Ordering::SeqCst);
        while progress.rounds.load(Ordering::SeqCst) < rounds + 2 && !working.is_finished() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert!(
            !working.is_finished(),
            "the good application failed during {fault:?}"
        );
        println!(
            "{fault:?}: worst latency {} ms",
            progress.worst_ms.swap(0, Ordering::SeqCst)
        );

        if matches!(fault, Fault::LeaksValues | Fault::LeaksKeys) && random.bool() {
            block_in_place(|| cluster.members[0].run_ok(&["keys", "delete-prefix", "/bad/leak/"]));
        }
    }

    block_in_place(|| {
        cluster.members[1].run_ok(&["app", "remove", "bad"]);
        cluster.members[1].run_ok(&["keys", "delete-prefix", "/bad/"]);
        cluster.wait_output(0, &["status"], |status| !status.contains("bad holds"));
    });
    progress.is_done.store(true, Ordering::SeqCst);
    working
        .await
        .expect("the good application has seen no error");
}
