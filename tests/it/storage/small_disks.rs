//! Small and unequal disks: kvorum's own files never fill one beyond recovery.

use std::fs;
use std::io::Write as _;
use std::ops::Range;
use std::path::PathBuf;
use std::process::Command;

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use kvorum_storage::DataDir;
use kvorum_test_support::{Rng, seeds};
use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::text;
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{Process, TestDir};
use kvorum_tests::skip::can_unshare_or_skip;
use kvorum_tests::until::until_async;
use tokio::task::JoinSet;
use tonic::Status;

use super::full_disk::NO_SPACE;
use crate::support::compare::{delete, get, put};

const MIB: usize = 1 << 20;
/// Just above a power of two, so that a value takes almost twice its size if it is not split.
const VALUE_BYTES: usize = 540 << 10;
const WRITERS: usize = 4;

/// A cluster whose members each have a tmpfs, which outlives their processes.
struct SmallDiskCluster {
    cluster: Cluster,
    /// The mounts, as the test reaches them.
    disks: Vec<PathBuf>,
    /// Cannot be compressed, so that backups take their full size.
    value: Bytes,
    _mounts: Process,
}

impl SmallDiskCluster {
    /// Creates one member for each disk size in MiB, and starts none.
    fn new(name: &str, sizes_mib: &[usize]) -> Option<Self> {
        Self::with_options(name, sizes_mib, "rw")
    }

    /// Like `new`, with further options for each tmpfs.
    fn with_options(name: &str, sizes_mib: &[usize], options: &str) -> Option<Self> {
        if !can_unshare_or_skip("mount namespaces", "-rm") {
            return None;
        }

        let dir = TestDir::new(name);
        let mount_point = |index| dir.path().join(format!("disk{index}"));
        let mut script = String::new();
        for (index, size) in sizes_mib.iter().enumerate() {
            let path = mount_point(index);
            fs::create_dir(&path).expect("a directory");
            script += &format!(
                "mount -t tmpfs -o size={size}m,{options} tmpfs '{}' && ",
                path.display()
            );
        }

        let mut unshare = Command::new("unshare");
        unshare.args([
            "-rm",
            "sh",
            "-c",
            &(script + "echo mounted && exec sleep infinity"),
        ]);
        let mounts = Process::spawn(unshare, "mounts");
        mounts.wait_log(|line| line == "mounted");

        let pid = mounts.pid();
        let target = format!("--target={pid}");
        let nsenter = [
            "nsenter",
            "--user",
            "--mount",
            "--preserve-credentials",
            &target,
        ];
        let mut cluster =
            Cluster::fixed(sizes_mib.iter().map(|_| Member::plain(&dir).under(nsenter)));
        for (index, member) in cluster.members.iter_mut().enumerate() {
            member.data_dir = mount_point(index).join("data");
        }

        let outside = |index| format!("/proc/{pid}/root{}", mount_point(index).display()).into();

        let mut value = vec![0; VALUE_BYTES];
        Rng::with_seed(1).fill(&mut value);
        Some(Self {
            cluster,
            disks: (0..sizes_mib.len()).map(outside).collect(),
            value: value.into(),
            _mounts: mounts,
        })
    }

    fn start(&mut self) {
        (0..self.disks.len()).for_each(|index| self.cluster.spawn(index));
        self.cluster.members.iter().for_each(Member::wait_ready);
    }

    /// Makes a member take the backups, in a directory beside its data.
    fn back_up_on(&mut self, index: usize) {
        fs::create_dir(self.disks[index].join("backups")).expect("a directory");

        let member = &self.cluster.members[index];
        let target = member.data_dir.with_file_name("backups");
        self.cluster.flags.extend([
            format!("--backup-target={}", target.display()),
            format!("--backup-member={}", member.name()),
            BackupKeys::new(member.dir()).member_flag(),
        ]);
    }

    /// Lets another program take all of a disk but `free_mib`.
    fn occupy(&self, index: usize, free_mib: usize) {
        let disk = &self.disks[index];
        let mut filler = fs::File::create(disk.join("filler")).expect("the mount is accessible");

        // The disk must not be any fuller in between, because its member would then reject puts for a moment.
        let block = vec![7; MIB / 4];
        let has_more = || DataDir::free_bytes(disk) > Some((free_mib * MIB) as u64);
        while has_more() && filler.write_all(&block).is_ok() {}
    }

    fn vacate(&self, index: usize) {
        fs::write(self.disks[index].join("filler"), "").expect("the filler shrinks");
    }

    /// Writes `mib` through a member, to each of the keys in turn. Stops at the first error.
    async fn write(&self, index: usize, keys: Range<usize>, mib: usize) -> Result<(), Status> {
        let connected = self.cluster.members[index].try_rpc().await;
        let rpc = connected.map_err(|error| Status::unavailable(error.to_string()))?;

        let mut writers = JoinSet::new();
        for writer in 0..WRITERS {
            let (rpc, value) = (rpc.clone(), self.value.clone());
            let numbers = keys.clone().cycle().take(mib * MIB / VALUE_BYTES);
            writers.spawn(async move {
                for number in numbers.skip(writer).step_by(WRITERS) {
                    let request = pb::PutRequest::new(format!("k/{number}"), value.clone());
                    rpc.call(request).await?;
                }
                Ok(())
            });
        }
        writers.join_all().await.into_iter().collect()
    }

    /// Like [`write`](Self::write), but continues after a timeout or an election, which a busy host can cause. Returns
    /// `false` at the first rejection for lack of space.
    async fn has_space_for(&self, index: usize, keys: Range<usize>, mib: usize) -> bool {
        const STEP_MIB: usize = 8;
        let step_keys = STEP_MIB * MIB / VALUE_BYTES;

        for first in keys.clone().step_by(step_keys).cycle().take(mib / STEP_MIB) {
            let part = first..keys.end.min(first + step_keys);
            let attempt = async || match self.write(index, part.clone(), STEP_MIB).await {
                Ok(()) => Ok(true),
                Err(status) if status.message() == NO_SPACE => Ok(false),
                Err(status) => Err(status),
            };
            if !until_async(attempt).await {
                return false;
            }
        }
        true
    }

    /// Deletes all keys, and waits until every member stores a put.
    async fn empty_and_recover(&self) {
        let all = pb::DeleteRangeRequest {
            range_end: "k0".into(),
            ..delete("k/")
        };
        until_async(async || self.cluster.call(0, all.clone()).await).await;

        until_async(async || {
            for index in 0..self.disks.len() {
                self.cluster.call(index, put("probe", "v")).await?;
                self.cluster.call(index, get("probe")).await?;
            }
            Ok::<_, Status>(())
        })
        .await;
    }

    /// Returns the status on a member's host, as an error unless it contains a text.
    fn status_with(&self, index: usize, part: &str) -> Result<String, String> {
        let member = &self.cluster.members[index];
        let mut status = member.host.kvorum(&["status", "--data-dir"]);
        let output = status.arg(self.disks[index].join("data")).output();

        let status = text(&output.expect("kvorum starts"));
        if status.contains(part) {
            Ok(status)
        } else {
            Err(status)
        }
    }

    /// Waits until the status on a member's host contains a text, and returns it.
    async fn wait_status(&self, index: usize, part: &str) -> String {
        until_async(async || self.status_with(index, part)).await
    }

    async fn wait_quota(&self, index: usize, expected_bytes: usize) {
        until_async(async || {
            let status = self.cluster.call(index, pb::StatusRequest {}).await;
            let quota = status.map(|status| status.db_size_quota.unsigned_abs());
            let is_expected = quota
                .as_ref()
                .is_ok_and(|quota| *quota == expected_bytes as u64);
            is_expected.then_some(()).ok_or(quota)
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "slow tier"]
async fn smallest_disk_limits_the_history_also_while_it_is_absent() {
    let Some(mut site) = SmallDiskCluster::new("unequal-disks", &[160, 160, 900]) else {
        return;
    };
    site.start();
    site.wait_quota(2, 32 * MIB).await;
    assert!(site.has_space_for(2, 0..16, 120).await);

    site.cluster.kill(0);
    site.cluster.kill(1);
    site.cluster.kill(2);
    site.cluster.spawn(1);
    site.cluster.restart(2);
    site.wait_quota(2, 32 * MIB).await;
    assert!(!site.has_space_for(2, 0..1000, 64).await);

    site.cluster.restart(0);
    site.empty_and_recover().await;
}

#[tokio::test]
#[ignore = "slow tier"]
async fn history_gives_way_on_a_shared_disk() {
    let Some(mut site) = SmallDiskCluster::new("shared-disk", &[1000]) else {
        return;
    };
    site.start();
    site.occupy(0, 185);

    assert!(site.has_space_for(0, 0..16, 200).await);
}

#[tokio::test]
#[ignore = "slow tier"]
async fn explicit_retention_gives_way_on_a_shared_disk() {
    let Some(mut site) = SmallDiskCluster::new("shared-disk-retention", &[1000]) else {
        return;
    };
    let retention = "--auto-compaction-retention=24h";
    site.cluster.flags.push(retention.to_owned());
    site.start();
    site.occupy(0, 185);

    assert!(site.has_space_for(0, 0..16, 200).await);
    site.wait_status(0, "History shortened").await;
}

#[tokio::test]
#[ignore = "slow tier"]
async fn store_that_is_too_large_for_its_disk_keeps_working() {
    let Some(mut site) = SmallDiskCluster::new("outgrown-disk", &[160]) else {
        return;
    };
    site.start();
    site.wait_quota(0, 32 * MIB).await;

    // Like an earlier release, a configured quota ignores the disk.
    site.cluster.stop(0);
    site.cluster.members[0].spawn_with(["--quota-backend-bytes=2GiB"]);
    site.cluster.members[0].wait_ready();
    assert!(site.has_space_for(0, 0..75, 40).await);

    site.cluster.stop(0);
    site.start();
    site.wait_status(0, "Disk too small").await;
    site.write(0, 75..79, 2).await.expect("there is headroom");

    site.empty_and_recover().await;
    let revision = site.cluster.status(0).await.revision;
    let compaction = pb::CompactionRequest {
        revision,
        physical: true,
    };
    site.cluster.admin(0, compaction).await;
    site.wait_quota(0, 32 * MIB).await;
}

#[tokio::test]
#[ignore = "slow tier"]
async fn member_with_space_rejects_puts_while_a_majority_is_full() {
    let Some(mut site) = SmallDiskCluster::new("full-majority", &[128, 128, 900]) else {
        return;
    };
    site.cluster
        .flags
        .push("--quota-backend-bytes=2GiB".to_owned());
    site.start();

    assert!(!site.has_space_for(2, 0..1000, 200).await);
    let deleted = until_async(async || site.cluster.call(2, delete("k/0")).await).await;
    assert_eq!(deleted.deleted, 1);
}

#[tokio::test]
#[ignore = "slow tier"]
async fn backups_pause_before_the_store_lacks_space() {
    let Some(mut site) = SmallDiskCluster::new("backups-beside-data", &[200]) else {
        return;
    };
    site.back_up_on(0);
    site.start();
    site.wait_quota(0, 40 * MIB).await;

    // No fixed amount fills the disk: backups that fall behind leave out the changes that were compacted meanwhile, and
    // they resume whenever the log or a flush releases space.
    assert!(site.has_space_for(0, 0..4, 200).await);
    until_async(async || {
        assert!(site.has_space_for(0, 0..4, 8).await);
        site.status_with(0, "Backups paused")
    })
    .await;

    assert!(site.has_space_for(0, 0..60, 32).await);
}

#[tokio::test]
#[ignore = "slow tier"]
async fn backups_of_a_small_store_warn_and_then_pause_for_the_last_inodes() {
    let Some(mut site) = SmallDiskCluster::with_options("backup-inodes", &[600], "nr_inodes=1000")
    else {
        return;
    };
    site.back_up_on(0);
    // The quota would need more than the disk, but the store does not.
    site.cluster
        .flags
        .push("--quota-backend-bytes=2GiB".to_owned());
    site.start();

    let disk = site.disks[0].clone();
    let mut names = 0..;
    let mut leave_inodes = |free: u64| {
        while DataDir::inodes(&disk).expect("a tmpfs counts them").0 > free {
            let name = names.next().expect("endless").to_string();
            fs::write(disk.join(name), "").expect("there is an inode");
        }
    };

    leave_inodes(200);
    site.wait_status(0, "running out of inodes").await;
    leave_inodes(60);
    site.write(0, 0..1, 1).await.expect("the store has space");
    site.wait_status(0, "needs the remaining inodes").await;
}

#[tokio::test]
#[ignore = "slow tier"]
async fn member_without_space_for_a_snapshot_is_not_online() {
    let Some(mut site) = SmallDiskCluster::new("snapshot-too-large", &[400, 400, 400]) else {
        return;
    };
    site.start();
    site.cluster.kill(0);
    assert!(site.has_space_for(1, 0..105, 56).await);

    // Only the leader keeps its log for an absent member. The follower must therefore lead, so that it sends a snapshot.
    let former_leader = site.cluster.wait_for_stable_leader().await;
    let follower = 3 - former_leader;
    for index in [1, 2] {
        site.cluster.stop(index);
        site.cluster.restart(index);
    }
    if site.cluster.wait_for_stable_leader().await != follower {
        let target_id = site.cluster.status(follower).await.id;
        let request = pb::MoveLeaderRequest { target_id };
        site.cluster.admin(former_leader, request).await;
    }

    site.occupy(0, 48);
    site.cluster.spawn(0);

    site.wait_status(1, "had no disk space for the leader's data")
        .await;
    let logs = [1, 2]
        .map(|index| site.cluster.members[index].log())
        .concat();
    let attempts = logs.matches("finished snapshot transfer").count();
    assert!((1..10).contains(&attempts), "{attempts} attempts");

    site.vacate(0);
    site.cluster.members[0].wait_ready();
}

#[tokio::test]
#[ignore = "slow tier"]
async fn random_load_and_faults_need_no_person() {
    for seed in seeds(1) {
        let mut rng = Rng::with_seed(seed);
        let sizes = [(); 3].map(|()| [128, 160, 200, 400, 900][rng.usize(..5)]);
        let Some(mut site) = SmallDiskCluster::new("random-disks", &sizes) else {
            return;
        };
        let backups = rng.bool().then(|| rng.usize(..3));
        backups.into_iter().for_each(|index| site.back_up_on(index));
        eprintln!("seed {seed}: disks of {sizes:?} MiB, backups on {backups:?}");

        site.start();
        for _ in 0..12 {
            random_step(&mut site, &mut rng).await;
        }

        for index in 0..3 {
            site.vacate(index);
            if !site.cluster.members[index].is_running() {
                site.cluster.spawn(index);
            }
        }
        site.empty_and_recover().await;
    }
}

/// Any request may fail here, because a fault can take the quorum.
async fn random_step(site: &mut SmallDiskCluster, rng: &mut Rng) {
    let index = rng.usize(..3);
    match rng.u8(..10) {
        0..=2 => {
            let result = site.write(index, 0..8, rng.usize(10..150)).await;
            eprintln!("overwrites through {index}: {result:?}");
        }
        3..=4 => {
            let first = rng.usize(..1000);
            let result = site
                .write(index, first..first + 1000, rng.usize(5..80))
                .await;
            eprintln!("growth through {index}: {result:?}");
        }
        5 => {
            let some = pb::DeleteRangeRequest {
                range_end: "k0".into(),
                ..delete(&format!("k/{}", rng.u8(..10)))
            };
            let result = site.cluster.call(index, some).await.map(drop);
            eprintln!("delete through {index}: {result:?}");
        }
        6 => {
            let free_mib = [0, 10, 40, 80][rng.usize(..4)];
            eprintln!("another program leaves {free_mib} MiB on {index}");
            site.occupy(index, free_mib);
        }
        7 => {
            eprintln!("the other programs free their space");
            (0..3).for_each(|index| site.vacate(index));
        }
        _ => {
            let absent = (0..3).find(|index| !site.cluster.members[*index].is_running());
            eprintln!("member {absent:?} returns, or else {index} crashes");
            match absent {
                Some(absent) => site.cluster.spawn(absent),
                None => site.cluster.kill(index),
            }
        }
    }
}
