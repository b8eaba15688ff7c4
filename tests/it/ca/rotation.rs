//! Repeated root rotations under load, with a member killed in each stage: the rotation must continue, and no request
//! may fail.
//!
//! `KVORUM_TEST_ROTATIONS` sets the number of rotations.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::process::TestDir;

use super::load::Load;
use super::test_cluster::TestCluster;
use super::text;
use super::tls_client::{Files, address};
use crate::number_from_env;
use crate::support::until::{until_async, within_async};

/// Far above what a rotation takes here.
const PATIENCE: Duration = Duration::from_secs(120);

/// Returns the rotation stage that `kvorum ca status` shows; 0 for none.
fn stage(three: &TestCluster, running: usize) -> u32 {
    let told = text(&three.members[running].tool(&["ca", "status"]));
    let step = told.split("rotation, step ").nth(1);
    let digit = step.and_then(|step| step.chars().next());
    match digit.and_then(|digit| digit.to_digit(10)) {
        Some(stage) => stage,
        None => {
            // Anything else is an answer that did not come: as good as the first stage.
            u32::from(!told.contains("no rotation is under way"))
        }
    }
}

struct RotationTest {
    three: TestCluster,
    load: Load,
    files: Files,
    out: String,
    kills: Vec<String>,
    /// Index of the next member to kill.
    next: usize,
}

impl RotationTest {
    async fn leader(&self) -> usize {
        until_async(async || {
            for (place, member) in self.three.members.iter().enumerate() {
                let Ok(rpc) = self.files.connect(address(member)).await else {
                    continue;
                };
                let Ok(status) = rpc.call(pb::StatusRequest {}).await else {
                    continue;
                };

                let own = status.header.map_or(0, |header| header.member_id);
                if own != 0 && status.leader == own {
                    return Ok(place);
                }
            }
            Err("nobody leads")
        })
        .await
    }

    /// Kills a member and starts it again: the leader and the others in turn.
    async fn kill(&mut self, stage: u32) {
        let leader = self.leader().await;
        let victim = (leader + self.next) % 3;
        self.next += 1;
        let is_leader = victim == leader;
        let at = address(&self.three.members[victim]);
        self.load.damage.goes_down(at);
        if is_leader {
            self.load.damage.leader_killed();
        }

        self.three.members[victim].server.kill();
        // The others go on without it for a while.
        let done = || self.load.tally.done.load(Ordering::Relaxed);
        let before = done();
        until_async(async || {
            let done = done();
            (done >= before + 50).then_some(()).ok_or(done)
        })
        .await;
        self.three.members[victim] = self.three.places[victim].start();
        self.load.damage.is_back(at);

        let who = if is_leader {
            "the leader"
        } else {
            "a follower"
        };
        self.kills.push(format!("stage {stage}: {who}"));
    }

    /// One change of the root, with a kill in every stage that is seen.
    async fn rotate(&mut self) {
        // Clients get a tenth of it to take up what they were given.
        let rotate = ["ca", "rotate", "--grace", "200s"];
        self.three.members[0].told(&rotate);
        let mut seen = BTreeSet::new();
        let mut renewed = false;
        let rotated = within_async(PATIENCE, async || {
            let now = stage(&self.three, 0);
            if now == 0 {
                return Ok(());
            }

            if seen.insert(now) {
                self.kill(now).await;
            }

            if now == 4 && !renewed {
                // What the stage waits for: clients with certificates of the old root only.
                let renew = ["cert", "renew", "app", "--out-dir", &self.out];
                renewed = self.three.members[0].tool(&renew).status.success();
            }

            Err(now)
        });
        if let Err(last) = rotated.await {
            let logs = self.three.logs();
            panic!("stage {last} after {seen:?}, renewed: {renewed}\n{logs}");
        }

        assert!(seen.contains(&4), "clients were waited for: {seen:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn the_root_is_changed_under_load_and_kills_and_no_request_fails() {
    let rotations = number_from_env("KVORUM_TEST_ROTATIONS", 1);
    let dir = TestDir::new("rotation");
    let three = TestCluster::start(&dir, &[]).await;
    let out = dir.path().join("client");
    let files = Files::make(&three.members[0], &out, "app", &[]);
    let addresses: Vec<_> = three.members.iter().map(address).collect();
    let mut drill = RotationTest {
        load: Load::start(&addresses, &files, 2),
        out: out.to_string_lossy().into_owned(),
        three,
        files,
        kills: Vec::new(),
        next: 0,
    };

    let before = super::tls_client::certificates(&drill.files.roots);
    let begin = Instant::now();
    for _ in 0..rotations {
        drill.rotate().await;
    }

    let took = begin.elapsed();
    let RotationTest {
        three, load, kills, ..
    } = drill;
    let (tally, _) = load.stop().await;
    let failed = tally.failed.lock().expect("not poisoned").clone();
    println!(
        "rotation: {rotations} in {:.0} s; killed with -9 in {}; {} requests, {} failed; {} answered by another member \
         since the one asked was killed, {} asked again after the leader was killed",
        took.as_secs_f64(),
        kills.join(", "),
        tally.done.load(Ordering::Relaxed),
        failed.len(),
        tally.retried_elsewhere.load(Ordering::Relaxed),
        tally.retried_later.load(Ordering::Relaxed),
    );
    assert!(failed.is_empty(), "{}\n{}", failed.join("\n"), three.logs());

    // A member writes the file a moment after the cluster has dropped the root.
    let kept = until_async(async || {
        let kept = super::tls_client::certificates(&three.members[0].pki("ca.pem"));
        (kept.len() == 1)
            .then_some(kept)
            .ok_or("the old roots stay")
    })
    .await;
    assert!(!before.contains(&kept[0]), "the root is another one");
}
