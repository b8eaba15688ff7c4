//! Repeated root rotations under load, with a member killed in each stage: the rotation must continue, and no request
//! may fail.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::scaled;
use kvorum_tests::cli::text;
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::tls::{Files, certificates};
use kvorum_tests::until::{until_async, within_async};

use super::load::Load;

/// Much longer than a rotation takes.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the rotation stage that `kvorum ca status` shows; 0 for none.
fn stage(cluster: &Cluster, running: usize) -> u32 {
    let output = text(&cluster.members[running].run_cli(&["ca", "status"]));
    let step = output.split("rotation, step ").nth(1);
    let digit = step.and_then(|step| step.chars().next());
    match digit.and_then(|digit| digit.to_digit(10)) {
        Some(stage) => stage,
        None => {
            // Treat a failed status query as stage 1.
            u32::from(!output.contains("no rotation in progress"))
        }
    }
}

struct RotationTest {
    cluster: Cluster,
    load: Load,
    files: Files,
    kills: Vec<String>,
    /// Index of the next member to kill.
    next: usize,
}

impl RotationTest {
    async fn leader(&self) -> usize {
        until_async(async || {
            for (index, member) in self.cluster.members.iter().enumerate() {
                let Ok(rpc) = self.files.connect(member.address()).await else {
                    continue;
                };
                let Ok(status) = rpc.call(pb::StatusRequest {}).await else {
                    continue;
                };

                let id = status.header.map_or(0, |header| header.member_id);
                if id != 0 && status.leader == id {
                    return Ok(index);
                }
            }
            Err("no leader")
        })
        .await
    }

    /// Kills and restarts a member, alternating between the leader and the followers.
    async fn kill(&mut self, stage: u32) {
        let leader = self.leader().await;
        let victim = (leader + self.next) % 3;
        self.next += 1;
        let is_leader = victim == leader;
        let at = self.cluster.members[victim].address();
        self.load.failures.mark_down(at);
        if is_leader {
            self.load.failures.leader_killed();
        }

        self.cluster.members[victim].kill();
        // Let the other members serve some requests without it.
        let done = || self.load.tally.done.load(Ordering::Relaxed);
        let before = done();
        until_async(async || {
            let done = done();
            (done >= before + 50).then_some(()).ok_or(done)
        })
        .await;
        self.cluster.restart(victim);
        self.load.failures.mark_up(at);

        let role = if is_leader {
            "the leader"
        } else {
            "a follower"
        };
        self.kills.push(format!("stage {stage}: {role}"));
    }

    /// Runs one root rotation and kills a member in every observed stage. Returns `false` if it has observed none,
    /// because on a busy host, the first query can take as long as the whole rotation.
    async fn rotate(&mut self) -> bool {
        self.cluster.members[0].run_ok(&["ca", "rotate"]);
        let mut seen = BTreeSet::new();
        let rotated = within_async(ROTATION_TIMEOUT, async || {
            let now = stage(&self.cluster, 0);
            if now == 0 {
                return Ok(());
            }

            if seen.insert(now) {
                self.kill(now).await;
            }

            Err(now)
        });
        if let Err(last) = rotated.await {
            panic!("stage {last} after {seen:?}");
        }

        !seen.is_empty()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn rotation_survives_kills_under_load() {
    let rotations = scaled(1);
    let dir = TestDir::new("rotation");
    let mut cluster = Cluster::with_ca(&dir, 3, &[]);
    let out = dir.path().join("client");
    let files = cluster.members[0].issue(&out, "app", &["--all-keys"]);

    // This flushes the key's record. A member that is killed before that rejects the handshake until it has caught up,
    // which this load, unlike a client library, would count as a failed request.
    cluster.members.iter_mut().for_each(Member::restart);

    let addresses: Vec<_> = cluster.members.iter().map(Member::address).collect();
    let mut test = RotationTest {
        load: Load::start(&addresses, &files, 2),
        cluster,
        files,
        kills: Vec::new(),
        next: 0,
    };

    let before = certificates(&test.files.roots);
    let started = Instant::now();
    for _ in 0..rotations {
        let has_killed = test.rotate().await || test.rotate().await || test.rotate().await;
        assert!(has_killed, "no member was killed during three rotations");
    }

    let took = started.elapsed();
    let RotationTest {
        cluster,
        load,
        kills,
        ..
    } = test;
    let (tally, _) = load.stop().await;
    let failed = tally.failed.lock().expect("not poisoned").clone();
    println!(
        "rotation: {rotations} in {:.0} s; killed in {}; {} requests, {} failed; {} retried on another member, \
         {} retried after the leader was killed",
        took.as_secs_f64(),
        kills.join(", "),
        tally.done.load(Ordering::Relaxed),
        failed.len(),
        tally.retried_elsewhere.load(Ordering::Relaxed),
        tally.retried_later.load(Ordering::Relaxed),
    );
    assert!(failed.is_empty(), "{}", failed.join("\n"));

    // The member rewrites the file shortly after the cluster has dropped the old root.
    let roots = until_async(async || {
        let roots = certificates(&cluster.members[0].pki("ca.pem"));
        (roots.len() == 1)
            .then_some(roots)
            .ok_or("the old root is still trusted")
    })
    .await;
    assert!(!before.contains(&roots[0]), "the root did not change");
}
