//! Point-in-time restore from the backups of a cluster under load, with restarts, crashes and leadership transfers.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use kvorum_proto::{etcdserverpb as pb, mvccpb::KeyValue};
use kvorum_test_support::{Rng, scaled, seeded_rng};
use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{run_cli, succeeded, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until;

use super::load::{Load, LoadOptions};
use crate::snapshot::content::range_all;

/// Number of revisions to restore.
const SAMPLES: usize = 10;
/// Number of kinds of disruption. Each must occur at least once.
const DISRUPTION_KINDS: u64 = 4;

/// A revision and the store's content at that revision.
type Sample = (i64, Vec<KeyValue>);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn restores_random_revisions_under_load() {
    let seconds = scaled(20);
    let dir = TestDir::new("backups");
    let target = dir.path().join("target");
    fs::create_dir(&target).expect("a directory");

    let to = format!("--backup-target={}", target.display());
    let keys = BackupKeys::new(&dir);
    let flags = [&to, "--backup-interval=60s", &keys.member_flag()];
    let mut cluster = Cluster::start_with("backed-up", 3, &flags);
    let mut random = seeded_rng();
    let load = Load::start(cluster.urls(), LoadOptions::standard(random.u64(..)));

    // Nothing before the first snapshot can be restored.
    let is_verified = async || {
        names(&target)
            .iter()
            .any(|name| name.contains(".verified"))
            .then_some(())
    };
    cluster.until("there is a snapshot", is_verified).await;

    let started = Instant::now();
    let duration = Duration::from_secs(seconds);
    let mut samples: Vec<Sample> = Vec::new();
    for round in 0_u64.. {
        if started.elapsed() >= duration && samples.len() == SAMPLES && round > DISRUPTION_KINDS {
            println!(
                "{round} samples in {:?}, {SAMPLES} of them restored",
                started.elapsed()
            );
            break;
        }

        load.progress(1 + random.u64(..200) as usize).await;
        let sample = sample(&cluster).await;

        // Reservoir sampling: every sample is equally likely to be kept.
        match random.u64(..round + 1) as usize {
            _ if samples.len() < SAMPLES => samples.push(sample),
            slot if slot < SAMPLES => samples[slot] = sample,
            _ => {}
        }

        disrupt(&mut cluster, round % DISRUPTION_KINDS, &mut random).await;
    }

    load.stop().await;
    let (last, _) = sample(&cluster).await;
    wait_until_saved(&cluster, &target, last).await;
    let put = pb::PutRequest::new("last", "");
    cluster.admin(cluster.leader().await, put).await;
    (0..3).for_each(|member| cluster.stop(member));
    assert!(
        last_saved_revision(&target) > Some(last),
        "the last write was not backed up"
    );

    drop(cluster);
    assert_decrypts_with_age(&keys, &target);
    for (revision, before) in &samples {
        let after = restore(&dir, &keys, &target, *revision).await;
        assert!(after == *before, "restored revision {revision} differs");
    }
}

async fn sample(cluster: &Cluster) -> Sample {
    let all = pb::RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        ..Default::default()
    };
    let found = cluster.admin(cluster.leader().await, all).await;
    (found.header.expect("a header").revision, found.kvs)
}

async fn disrupt(cluster: &mut Cluster, kind: u64, random: &mut Rng) {
    let leader = cluster.leader().await;
    let other = (leader + 1 + random.u64(..2) as usize) % 3;
    match kind {
        0 => {
            let (revision, _) = sample(cluster).await;
            let compact = pb::CompactionRequest {
                revision,
                physical: random.u64(..2) == 0,
            };
            // Ignore errors: the compaction may have been applied and only its response lost.
            let _ = cluster.call(other, compact).await;
        }
        1 => {
            let target_id = cluster.status(other).await.id;
            // Ignore errors: the leader may have changed in the meantime.
            let _ = cluster
                .call(leader, pb::MoveLeaderRequest { target_id })
                .await;
        }
        2 => {
            cluster.stop(other);
            cluster.restart(other);
        }
        _ => {
            cluster.kill(leader);
            cluster.leader_other_than(leader).await;
            cluster.restart(leader);
        }
    }
}

/// Waits until the changes up to a revision are in the backups.
async fn wait_until_saved(cluster: &Cluster, target: &Path, revision: i64) {
    let what = format!("revision {revision} is in the backups");
    let is_saved = async || last_saved_revision(target).filter(|saved| *saved >= revision);
    cluster.until(&what, is_saved).await;
}

fn last_saved_revision(target: &Path) -> Option<i64> {
    let last = |name: &String| {
        let revisions = name.split_once("-changes-")?.1;
        revisions.split('-').nth(1)?.parse().ok()
    };
    names(target).iter().filter_map(last).max()
}

/// Returns all complete backup files. One that is being written has a `#` at the end of its name.
fn files(target: &Path) -> Vec<PathBuf> {
    let dirs = fs::read_dir(target).expect("exists").flatten();
    let files = dirs.flat_map(|dir| fs::read_dir(dir.path()).into_iter().flatten());
    let paths = files.flatten().map(|file| file.path());
    paths
        .filter(|path| !path.to_string_lossy().contains('#'))
        .collect()
}

/// Returns the names of all backup files.
fn names(target: &Path) -> Vec<String> {
    let files = files(target).into_iter();
    let names = files.filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()));
    names.collect()
}

/// Backups must be decryptable with the `age` tool alone.
fn assert_decrypts_with_age(keys: &BackupKeys, target: &Path) {
    let Some(age) = program_or_skip("age") else {
        return;
    };

    let mut files = files(target).into_iter();
    let file = files.find(|path| path.to_string_lossy().contains("-changes-"));
    let opened = Command::new(age)
        .arg("--decrypt")
        .arg("-i")
        .arg(&keys.recovery_key)
        .arg(file.expect("there are changes"))
        .output()
        .expect("starts");
    assert!(opened.stdout.starts_with(b"kvorumC1"), "{opened:?}");
}

/// Restores a revision, starts a member from it, and returns its keys.
pub(super) async fn restore(
    dir: &TestDir,
    keys: &BackupKeys,
    target: &Path,
    revision: i64,
) -> Vec<KeyValue> {
    let mut member = Member::plain(dir).in_dir(dir.path().join(format!("restored-{revision}")));
    let restored = Command::new(kvorum_bin())
        .args(["restore", "--name", "default", "--bump-revision", "0"])
        .arg("--from")
        .arg(target)
        .arg(keys.recovery_flag())
        .args(["--revision", &revision.to_string(), "--data-dir"])
        .arg(&member.data_dir)
        .output()
        .expect("starts");

    let errors = String::from_utf8_lossy(&restored.stderr);
    assert!(restored.status.success(), "revision {revision}: {errors}");
    member.start();
    let rpc = member.rpc().await;

    // Read at the restored revision, because leases may have expired since.
    let (_, pairs) = range_all(&rpc, revision).await;
    member.kill();

    // A long run would otherwise fill the disk.
    fs::remove_dir_all(&member.data_dir).expect("exists");
    pairs
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_shows_backups_without_quorum() {
    let target = TestDir::new("no-quorum-target");
    let flag = format!("--backup-target={}", target.path().display());
    let mut cluster = Cluster::start_with(
        "no-quorum-backups",
        3,
        &[&flag, &BackupKeys::new(&target).member_flag()],
    );
    let leader = cluster.wait_for_stable_leader().await;
    cluster.members[leader].wait_log(|line| line.contains("saved and verified backup snapshot"));
    cluster.wait_converged().await;

    let survivor = (leader + 1) % 3;
    [leader, (leader + 2) % 3]
        .into_iter()
        .for_each(|index| cluster.kill(index));

    let data_dir = cluster.members[survivor].data_dir.clone();
    until(|| {
        let status = text(&run_cli(&data_dir, &["status"]));
        assert!(!status.contains("not verified yet"), "{status}");
        let is_shown = status.contains("last verified 2") && status.contains("no leader");
        is_shown.then_some(()).ok_or(status)
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_succeeds_right_after_a_failover() {
    let target = TestDir::new("failover-target");
    let flag = format!("--backup-target={}", target.path().display());
    let key = BackupKeys::new(&target).member_flag();
    let mut cluster = Cluster::start_with("failover-backups", 3, &[&flag, &key]);
    let leader = cluster.wait_for_stable_leader().await;
    until(|| succeeded(&cluster.members[leader].run_cli(&["backup", "now"])));

    cluster.kill(leader);
    let successor = cluster.leader_other_than(leader).await;
    cluster.members[successor].run_ok(&["backup", "now"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_leader_does_not_write_to_a_bare_mount_point() {
    let dir = TestDir::new("unmounted-share");
    let target = dir.path().join("share");
    fs::create_dir(&target).expect("a directory");
    let flag = format!("--backup-target={}", target.display());
    let key = BackupKeys::new(&dir).member_flag();
    let mut cluster = Cluster::start_with("unmounted", 3, &[&flag, &key]);

    // The leader must not be in the middle of a write, which would create the folder again.
    let leader = cluster.wait_for_stable_leader().await;
    until(|| succeeded(&cluster.members[leader].run_cli(&["backup", "now"])));
    fs::rename(&target, dir.path().join("unmounted")).expect("exists");
    fs::create_dir(&target).expect("a directory");
    cluster.kill(leader);
    let successor = cluster.leader_other_than(leader).await;

    until(|| {
        let status = text(&cluster.members[successor].run_cli(&["status"]));
        let is_reported = status.contains("the backup folder is missing");
        is_reported.then_some(()).ok_or(status)
    });
    assert_eq!(fs::read_dir(&target).expect("exists").count(), 0);
}
