//! A well-behaved application beside one that leaks and floods at random, through any member and across a restart. The store
//! begins with a full history, and the members have a real memory limit.

mod faults;

use std::io::Write as _;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::{Rng, seeded_rng};
use kvorum_tests::cgroup::Cgroup;
use kvorum_tests::cli::succeeded;
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::requests::{delete, get, op, put, range, txn};
use kvorum_tests::rpc::Rpc;
use kvorum_tests::skip::{NOT_PERMITTED, skip};
use kvorum_tests::tls::Files;
use kvorum_tests::until::until_async;
use tokio::task::block_in_place;
use tonic::{Code, Status};

use self::faults::{Fault, Offender};
use super::memory_usage::{FIXED_THREADS, has_peak_or_skip, peak_bytes};

const LOCK: &str = "/good/lock";
const LOCK_TTL_S: i64 = 30;
const MEMORY_LIMIT_BYTES: u64 = 128 << 20;
/// Time after its cleanup within which the offender can write again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Time within which a leak must reach its limit.
const LEAK_TIMEOUT: Duration = Duration::from_mins(5);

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

/// Starts three members, each in a cgroup if the host allows that.
fn start_cluster(dir: &TestDir) -> (Vec<Cgroup>, Cluster) {
    let limit = format!("--memory-limit={MEMORY_LIMIT_BYTES}");
    let flags = [&limit, "--quota-backend-bytes=96MiB", FIXED_THREADS];

    let mut cgroups = Vec::new();
    let members = ["a", "b", "c"].map(|name| {
        let member = Member::with_ca(dir, name).flags(flags);
        let Ok(cgroup) = Cgroup::create(name, MEMORY_LIMIT_BYTES) else {
            skip("memory cgroups", NOT_PERMITTED);
            return member;
        };

        let wrapper = cgroup.wrapper();
        cgroups.push(cgroup);
        member.under(wrapper)
    });
    (cgroups, Cluster::joined(members))
}

/// Leaves as much history in the quota and in the key index as an old cluster has.
async fn fill_history(rpc: &Rpc) {
    let value = "v".repeat(1 << 20);
    for _ in 0..36 {
        rpc.call(put("/good/large", &value)).await.expect("fits");
    }

    for batch in 0..100 {
        let keys = Vec::from_iter((0..100).map(|n| format!("/good/{batch}/{n:01500}")));
        let puts = keys.iter().map(|key| op(put(key, "")));
        rpc.call(txn(puts.collect())).await.expect("fits");

        let all = pb::DeleteRangeRequest {
            range_end: format!("/good/{batch}0").into(),
            ..delete(&format!("/good/{batch}/"))
        };
        rpc.call(all).await.expect("deletes");
    }
}

/// Frees what a leak of keys has taken, and checks that the offender can write again through every member.
async fn clean_up(fault: Fault, cluster: &Cluster, files: &Files) {
    let admin = &cluster.members[0];
    if fault.sessions() == 0 {
        block_in_place(|| admin.run_ok(&["keys", "delete-prefix", "/bad/leak/"]));
    }

    // Keys with a lease expire by themselves.
    let rpc = admin.rpc().await;
    let leaked = pb::RangeRequest {
        count_only: true,
        ..range("/bad/leak/", "/bad/leak0")
    };
    until_async(async || match rpc.call(leaked.clone()).await {
        Ok(response) if response.count == 0 => Ok(()),
        other => Err(other),
    })
    .await;

    let start = Instant::now();
    for member in &cluster.members {
        let rpc = files.connect(member.address()).await.expect("it connects");
        // The member must have applied the cleanup.
        rpc.call(get("/bad/seed/0")).await.expect("it reads");
        let key = format!("/bad/after/{fault:?}/{}", member.name());
        let written = rpc.call(put(&key, &"v".repeat(100_000))).await;
        written.expect("the offender has recovered");
    }
    assert!(start.elapsed() < RECOVERY_TIMEOUT, "{:?}", start.elapsed());
}

/// Returns the highest memory that a member has had, in MiB. Fails if one was killed, or has exceeded its limit.
fn check_memory(cluster: &Cluster) -> Option<u64> {
    let mut processes = cluster.members.iter().map(Member::process);
    assert!(!processes.any(|process| process.has_exited()));
    if !has_peak_or_skip() {
        return None;
    }

    let peak_bytes = cluster.members.iter().map(peak_bytes).max()?;
    assert!(peak_bytes < MEMORY_LIMIT_BYTES, "{peak_bytes} bytes");
    Some(peak_bytes >> 20)
}

fn shuffled_faults(random: &mut Rng) -> [Fault; Fault::ALL.len()] {
    let mut faults = Fault::ALL;
    random.shuffle(&mut faults);

    // Only the removal of the application frees its leases, so they would leave little memory for the other leaks.
    let leases = faults.iter().position(|fault| *fault == Fault::LeaksLeases);
    let last_leak = faults.iter().rposition(|fault| fault.is_leak());
    faults.swap(
        leases.expect("it is listed"),
        last_leak.expect("so are others"),
    );
    faults
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
#[ignore = "slow tier"]
async fn faulty_application_does_not_stop_another() {
    let mut random = seeded_rng();
    let dir = TestDir::new("faulty-application");
    let (_cgroups, mut cluster) = start_cluster(&dir);
    let addresses = Vec::from_iter(cluster.members.iter().map(Member::address));
    let [good, bad] = ["good", "bad"].map(|name| {
        let prefix = format!("--prefix=/{name}/");
        cluster.members[0].issue(&dir.path().join(name), name, &[&prefix])
    });

    let rpc = good.connect(addresses[0]).await.expect("it is accepted");
    fill_history(&rpc).await;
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

    let faults = shuffled_faults(&mut random);
    let restart_during = random.usize(..faults.len());
    let ids = Arc::new(AtomicU64::new(0));
    let offenders = Vec::from_iter(addresses.iter().map(|address| Offender {
        files: bad.clone(),
        address: *address,
        ids: Arc::clone(&ids),
    }));

    for (step, fault) in faults.into_iter().enumerate() {
        let start = Instant::now();
        // Several sessions would share the memory, so none of them would become as large as a lease can.
        let active = if fault == Fault::LeaksKeysOnOneLease {
            &offenders[step % offenders.len()..][..1]
        } else {
            &offenders[..]
        };
        let spawn = |offender: &Offender| tokio::spawn(offender.clone().misbehave(fault));
        let attackers = Vec::from_iter(active.iter().map(spawn));
        if step == restart_during {
            restart(&mut cluster, random.usize(..addresses.len()), &progress).await;
        }

        let is_limit = |error: &Status| {
            error.message().contains("its share") || error.message().contains("this lease has")
        };
        for (offender, outcome) in active.iter().zip(join_all(attackers).await) {
            // The restart may have interrupted a leak.
            let mut outcome = outcome.expect("no panic");
            while fault.is_leak() && !outcome.as_ref().is_err_and(is_limit) {
                assert!(start.elapsed() < LEAK_TIMEOUT, "{fault:?}: {outcome:?}");
                outcome = offender.clone().misbehave(fault).await;
            }
        }
        if fault.is_leak() && fault.sessions() == 0 {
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

        if fault.is_leak() && fault != Fault::LeaksLeases {
            clean_up(fault, &cluster, &bad).await;
        }
        println!(
            "{fault:?}: {:.0?}, worst latency {} ms, peak memory {:?} MiB",
            start.elapsed(),
            progress.worst_ms.swap(0, Ordering::SeqCst),
            check_memory(&cluster),
        );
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
    check_memory(&cluster);
}
