//! The backups have no gap unless a host with the only copy is lost: every revision is offered, and restores to a model.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::{scaled, seeded_rng};
use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{run_cli, succeeded};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde_json::{Value, json};

use super::backups::restore;

type Keys = BTreeMap<Vec<u8>, Vec<u8>>;

/// A cluster with backups, and the keys that it has had at each revision since its first snapshot.
struct BackedUp {
    cluster: Cluster,
    dir: TestDir,
    keys: BackupKeys,
    target: PathBuf,
    model: BTreeMap<i64, Keys>,
}

impl BackedUp {
    fn start(name: &str, members: usize) -> Self {
        let dir = TestDir::new(&format!("{name}-target"));
        let target = dir.path().join("target");
        fs::create_dir(&target).expect("a directory");
        fs::write(dir.path().join("away"), "").expect("writes");

        let keys = BackupKeys::new(&dir);
        let flag = format!("--backup-target={}", target.display());
        let cluster = Cluster::start_with(name, members, &[&flag, &keys.member_flag()]);
        until(|| succeeded(&cluster.members[0].run_cli(&["backup", "now"])));

        Self {
            cluster,
            dir,
            keys,
            target,
            model: BTreeMap::from([(1, Keys::new())]),
        }
    }

    /// Takes the target away, or brings it back. A file takes its place, so that no write in progress creates it again.
    fn toggle_target(&self) {
        let away = self.dir.path().join("away");
        renameat_with(CWD, &self.target, CWD, &away, RenameFlags::EXCHANGE).expect("both exist");
    }

    fn revision(&self) -> i64 {
        *self.model.keys().next_back().expect("has a revision")
    }

    /// Puts a key, or deletes it.
    async fn write(&mut self, key: &str, value: Option<String>) {
        let before = self.revision();
        let mut keys = self.model[&before].clone();
        let leader = self.cluster.leader().await;

        let header = if let Some(value) = value {
            keys.insert(key.into(), value.clone().into());
            let put = pb::PutRequest::new(key, value.as_str());
            self.cluster.admin(leader, put).await.header
        } else {
            keys.remove(key.as_bytes());
            let delete = pb::DeleteRangeRequest {
                key: key.to_owned().into(),
                ..Default::default()
            };
            self.cluster.admin(leader, delete).await.header
        };

        // A put that was retried may have been applied twice.
        let after = header.expect("a header").revision;
        self.model
            .extend((before + 1..=after).map(|revision| (revision, keys.clone())));
    }

    /// Compacts all of the history. With `physical`, waits until a member has removed it.
    async fn compact(&mut self, physical: bool) {
        self.write("compacted", Some(self.revision().to_string()))
            .await;
        let request = pb::CompactionRequest {
            revision: self.revision(),
            physical,
        };

        let leader = self.cluster.leader().await;
        let compacted = self.cluster.rpc(leader).await.call(request).await;
        if let Err(status) = compacted {
            println!("the compaction may have failed: {status}");
        }
    }

    async fn move_leader(&self, to: usize) {
        let target_id = self.cluster.status(to).await.id;
        let moved = async || {
            let leader = self.cluster.leader_now().await?;
            let _ = self
                .cluster
                .call(leader, pb::MoveLeaderRequest { target_id })
                .await;
            (leader == to).then_some(())
        };
        self.cluster.until("the leadership has moved", moved).await;
    }

    /// Lets a member join that lacks changes which only member 0 has, because the target is away. Returns the new member.
    async fn join_after_unsaved_changes(&mut self) -> usize {
        self.toggle_target();

        // The spooled file takes more than one response.
        self.write("large", Some("x".repeat(1_200_000))).await;
        self.write("large", None).await;
        self.compact(true).await;
        self.join().await
    }

    async fn join(&mut self) -> usize {
        let (new, _) = self.cluster.add_member(0, false).await;
        self.cluster.restart(new);
        self.cluster.members[new]
            .wait_log(|line| line.contains("installed a snapshot from a peer"));
        new
    }

    /// Kills all members, and makes `survivor` the only member of a new cluster.
    fn recover(&mut self, survivor: usize, bump: i64) {
        for member in self.cluster.running() {
            self.cluster.kill(member);
        }

        // A sole voter can be recovered only if it is fenced.
        let data_dir = &self.cluster.members[survivor].data_dir;
        fs::write(data_dir.join("fenced"), "a test").expect("writes");
        let flag = format!("--bump-revision={bump}");
        let args = ["recover", "force-single", "--sole-survivor", &flag];
        succeeded(&run_cli(data_dir, &args)).expect("recovers");
        self.cluster.restart(survivor);

        let keys = self.model[&self.revision()].clone();
        self.model.insert(self.revision() + bump, keys);
    }

    /// Brings the target back, and restores every revision.
    async fn assert_complete(self) {
        if !self.target.is_dir() {
            self.toggle_target();
        }
        let member = &self.cluster.members[self.cluster.leader().await];
        until(|| succeeded(&member.run_cli(&["backup", "now"])));
        let listed = member.run_ok(&["backup", "list", "--json"]);
        let listed: Value = serde_json::from_str(&listed).expect("is JSON");
        drop(self.cluster);

        let ranges = listed["ranges"].as_array().expect("a list").iter();
        let revision = |value: &Value| value.as_i64().expect("a number");
        let mut offered: Vec<i64> = ranges
            .flat_map(|range| revision(&range["from_revision"])..=revision(&range["to_revision"]))
            .collect();
        offered.sort_unstable();
        offered.dedup();
        assert!(offered.iter().eq(self.model.keys()), "{listed:#}");
        assert_eq!(listed["lost"], json!([]));

        for (revision, expected) in &self.model {
            let pairs = restore(&self.dir, &self.keys, &self.target, *revision).await;
            let pairs = pairs.iter().map(|kv| (kv.key.to_vec(), kv.value.to_vec()));
            assert_eq!(pairs.collect::<Keys>(), *expected, "revision {revision}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn random_faults_leave_no_gap_in_the_backups() {
    let mut random = seeded_rng();
    let mut site = BackedUp::start("random-gaps", 3);

    // Each round has every fault once, in its own order.
    for round in 0..scaled(2) {
        let mut faults: Vec<u8> = (0..9).collect();
        random.shuffle(&mut faults);

        for fault in faults {
            let key = format!("key-{}", random.u8(..5));
            let value = (random.u8(..4) > 0).then(|| random.u64(..).to_string());
            site.write(&key, value).await;

            let leader = site.cluster.leader().await;
            let any = random.usize(..3);
            println!("round {round}, revision {}: fault {fault}", site.revision());
            match fault {
                0 => site.toggle_target(),
                1 | 2 => site.compact(fault == 1).await,
                3 => site.move_leader((leader + random.usize(1..3)) % 3).await,
                4 | 5 => {
                    let member = if fault == 4 { leader } else { any };
                    site.cluster.stop(member);
                    site.cluster.restart(member);
                }
                6 => {
                    site.cluster.kill(leader);
                    site.cluster.leader_other_than(leader).await;
                    site.cluster.restart(leader);
                }
                7 => {
                    site.compact(false).await;
                    (0..3).for_each(|member| site.cluster.kill(member));
                    site.cluster = site.cluster.started();
                }
                // This fails while the target is away.
                _ => drop(site.cluster.members[any].run_cli(&["backup", "now"])),
            }
        }
    }

    site.assert_complete().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn new_member_saves_the_changes_that_only_others_have() {
    let mut site = BackedUp::start("fetched-gaps", 1);
    let new = site.join_after_unsaved_changes().await;
    site.move_leader(new).await;

    site.write("later", Some("value".to_owned())).await;
    site.assert_complete().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn removed_member_passes_on_the_changes_that_only_it_has() {
    let mut site = BackedUp::start("removed-gaps", 1);
    let new = site.join_after_unsaved_changes().await;

    // As with etcdctl, and on the member that leaves.
    let id = site.cluster.status(0).await.id;
    site.move_leader(new).await;
    site.cluster.admin(0, pb::MemberRemoveRequest { id }).await;
    site.cluster.kill(0);

    site.write("later", Some("value".to_owned())).await;
    site.assert_complete().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn removal_of_a_lost_member_names_the_changes_that_only_it_had() {
    let mut site = BackedUp::start("lost-gaps", 1);
    let new = site.join_after_unsaved_changes().await;
    site.join().await;

    let id = format!("{:x}", site.cluster.status(0).await.id);
    site.cluster.kill(0);
    site.cluster.leader_other_than(0).await;

    let member = &site.cluster.members[new];
    let output = until(|| succeeded(&member.run_cli(&["member", "remove", &id, "--yes"])));
    let loss = format!("revisions 2 to {} may be missing", site.revision());
    assert!(output.contains(&loss), "{output}");
    let events = member.run_ok(&["events"]);
    assert!(events.contains(&loss), "{events}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn recovered_cluster_saves_the_last_changes_of_the_old_one() {
    let mut site = BackedUp::start("recovered-gaps", 3);
    site.toggle_target();

    site.write("spooled", Some("value".to_owned())).await;
    site.compact(true).await;
    site.write("stored", Some("value".to_owned())).await;
    site.write("spooled", None).await;

    let survivor = (site.cluster.wait_converged().await + 1) % 3;
    site.recover(survivor, 1000);

    // The target returns when a member leads that has never had those changes.
    let (new, _) = site.cluster.add_member(survivor, false).await;
    site.cluster.restart(new);
    site.move_leader(new).await;
    site.assert_complete().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn second_recovery_keeps_the_unsaved_changes() {
    let mut site = BackedUp::start("twice-recovered-gaps", 1);
    site.toggle_target();

    site.write("first", Some("value".to_owned())).await;
    site.write("second", Some("value".to_owned())).await;
    site.recover(0, 1000);
    site.recover(0, 0);
    site.assert_complete().await;
}
