//! Backups of a cluster under load, whose members restart, die and hand over: random moments must come back from them.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use kvorum_proto::{etcdserverpb as pb, mvccpb::KeyValue};
use kvorum_tests::process::{ServerOptions, TestDir, kvorum_bin};
use kvorum_tests::skip::program_or_skip;

use super::load::{Load, LoadOptions};
use super::members::Cluster;
use super::{one_at_a_time, seed};
use crate::snapshot::content::everything;
use crate::support::rpc::Rpc;
use crate::support::seed::Seed;

/// Moments that are restored.
const MOMENTS: usize = 10;
/// Disturbances, each of which must happen.
const KINDS: u64 = 4;

/// All pairs that the store had at a revision.
type Moment = (i64, Vec<KeyValue>);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn random_moments_under_load_come_back_from_the_backups() {
    let _one = one_at_a_time().await;
    let seconds = crate::number_from_env("KVORUM_TEST_CLUSTER_BACKUP_SECONDS", 20);
    let dir = TestDir::new("backups");
    let place = dir.path().join("place");
    fs::create_dir(&place).expect("a directory");

    let to = format!("--backup-to={}", place.display());
    let public_key = format!("--backup-public-keys={}", make_key(&key_file(&dir)));
    let flags = [&to, "--backup-interval=60s", &public_key];
    let mut cluster = Cluster::start_with("backed-up", 3, &flags);
    let mut random = seed();
    let load = Load::start(cluster.urls(), LoadOptions::usual(random.next()));

    // Nothing before the first snapshot can be restored.
    let is_proven = async || {
        names(&place)
            .iter()
            .any(|it| it.contains(".proven"))
            .then_some(())
    };
    cluster.until("there is a snapshot", is_proven).await;

    let begun = Instant::now();
    let span = Duration::from_secs(seconds);
    let mut moments: Vec<Moment> = Vec::new();
    for round in 0_u64.. {
        if begun.elapsed() >= span && moments.len() == MOMENTS && round > KINDS {
            println!(
                "{round} moments in {:?}, {MOMENTS} of them restored",
                begun.elapsed()
            );
            break;
        }

        load.progress(1 + random.below(200) as usize).await;
        let moment = moment(&cluster).await;

        // Each has the same chance to remain.
        match random.below(round + 1) as usize {
            _ if moments.len() < MOMENTS => moments.push(moment),
            place if place < MOMENTS => moments[place] = moment,
            _ => {}
        }

        disturb(&mut cluster, &place, round % KINDS, &mut random).await;
    }

    load.stop().await;
    let (last, _) = moment(&cluster).await;
    wait_until_saved(&cluster, &place, last).await;
    let put = pb::PutRequest {
        key: "last".into(),
        ..Default::default()
    };
    cluster.admin(cluster.leader().await, put).await;
    (0..3).for_each(|member| cluster.stop(member));
    assert!(newest_change(&place) > Some(last), "what was written last");

    drop(cluster);
    opens_with_age(&dir, &place);
    for (revision, before) in &moments {
        let after = restore(&dir, &place, *revision).await;
        assert!(after == *before, "revision {revision} had other pairs");
    }
}

async fn moment(cluster: &Cluster) -> Moment {
    let all = pb::RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        ..Default::default()
    };
    let found = cluster.admin(cluster.leader().await, all).await;
    (found.header.expect("a header").revision, found.kvs)
}

async fn disturb(cluster: &mut Cluster, place: &Path, kind: u64, random: &mut Seed) {
    let leader = cluster.leader().await;
    let other = (leader + 1 + random.below(2) as usize) % 3;
    match kind {
        0 => {
            let (revision, _) = moment(cluster).await;
            // A new leader may compact before it saves: what its predecessor had not saved is then lost.
            wait_until_saved(cluster, place, revision).await;
            let compact = pb::CompactionRequest {
                revision,
                physical: random.below(2) == 0,
            };
            // Another leader may have done it before the answer was lost.
            let _ = cluster.ask(other, compact).await;
        }
        1 => {
            let target_id = cluster.told(other).await.id;
            // It may have lost its office meanwhile.
            let _ = cluster
                .ask(leader, pb::MoveLeaderRequest { target_id })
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
async fn wait_until_saved(cluster: &Cluster, place: &Path, revision: i64) {
    let what = format!("revision {revision} is in the backups");
    let is_saved = async || newest_change(place).filter(|newest| *newest >= revision);
    cluster.until(&what, is_saved).await;
}

fn newest_change(place: &Path) -> Option<i64> {
    let last = |name: &String| {
        let revisions = name.strip_prefix("changes-")?;
        revisions.split('-').nth(1)?.parse().ok()
    };
    names(place).iter().filter_map(last).max()
}

/// Returns all complete backup files. One that is being written has a `#` at the end of its name.
fn files(place: &Path) -> Vec<PathBuf> {
    let folders = fs::read_dir(place).expect("exists").flatten();
    let files = folders.flat_map(|folder| fs::read_dir(folder.path()).into_iter().flatten());
    let paths = files.flatten().map(|file| file.path());
    paths
        .filter(|path| !path.to_string_lossy().contains('#'))
        .collect()
}

/// Returns the names of all backup files.
fn names(place: &Path) -> Vec<String> {
    let files = files(place).into_iter();
    let names = files.filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()));
    names.collect()
}

fn key_file(dir: &TestDir) -> PathBuf {
    dir.path().join("backup.key")
}

/// Makes a key pair, and returns the public key.
fn make_key(file: &Path) -> String {
    let made = Command::new(kvorum_bin())
        .arg("backup-key")
        .arg(file)
        .output();
    let printed = String::from_utf8(made.expect("starts").stdout).expect("is text");
    let key = printed.split('"').nth(1);
    key.unwrap_or_else(|| panic!("no key in {printed:?}"))
        .to_owned()
}

/// Decrypts a file as an administrator does who has no kvorum at hand.
fn opens_with_age(dir: &TestDir, place: &Path) {
    let Some(age) = program_or_skip("age") else {
        return;
    };

    let mut files = files(place).into_iter();
    let file = files.find(|path| path.to_string_lossy().ends_with(".log.age"));
    let opened = Command::new(age)
        .arg("--decrypt")
        .arg("-i")
        .arg(key_file(dir))
        .arg(file.expect("there are changes"))
        .output()
        .expect("starts");
    assert!(opened.stdout.starts_with(b"kvorumC1"), "{opened:?}");
}

/// Restores a revision, starts a member from it, and returns what it has.
async fn restore(dir: &TestDir, place: &Path, revision: i64) -> Vec<KeyValue> {
    let options = ServerOptions {
        data_dir: dir.path().join(format!("restored-{revision}")),
        ..ServerOptions::new(dir)
    };
    let restored = Command::new(kvorum_bin())
        .args(["restore", "--name", "default", "--bump-revision", "0"])
        .arg("--from")
        .arg(place)
        .arg("--private-key")
        .arg(key_file(dir))
        .args(["--to-revision", &revision.to_string(), "--data-dir"])
        .arg(&options.data_dir)
        .output()
        .expect("starts");

    let errors = String::from_utf8_lossy(&restored.stderr);
    assert!(restored.status.success(), "revision {revision}: {errors}");
    let member = options.start();
    let rpc = Rpc::connect(&member.url()).await.expect("it is ready");

    // Leases may have ended since.
    let (_, pairs) = everything(&rpc, revision).await;
    drop(member);

    // A long run has no room for all of them.
    fs::remove_dir_all(&options.data_dir).expect("exists");
    pairs
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_shows_the_backups_without_a_quorum() {
    let _one = one_at_a_time().await;
    let target = TestDir::new("no-quorum-target");
    let flag = format!("--backup-to={}", target.path().display());
    let mut cluster = Cluster::start_with("no-quorum-backups", 3, &[&flag]);
    let leader = cluster.agreed().await;
    cluster
        .server(leader)
        .wait_log(|line| line.contains("a snapshot is saved"));
    cluster.settled().await;

    let survivor = (leader + 1) % 3;
    [leader, (leader + 2) % 3]
        .into_iter()
        .for_each(|place| cluster.kill(place));

    let data_dir = cluster.members[survivor].data_dir.clone();
    kvorum_tests::until::until(|| {
        let status = crate::ca::text(&crate::ca::tool(&data_dir, &["status"]));
        assert!(!status.contains("never yet"), "{status}");
        let is_shown = status.contains("last proven restorable 2") && status.contains("no leader");
        is_shown.then_some(()).ok_or(status)
    });
}
