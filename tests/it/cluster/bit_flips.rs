//! Bit flips in the files of a running member.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::skip::skip;
use kvorum_tests::until::PATIENCE;

use super::load::{Load, LoadOptions};
use super::members::Cluster;
use super::proxy::MemberIndex;
use super::{history_check, one_at_a_time, seed};
use crate::support::compare::ServerKind;
use crate::support::seed::Seed;
use crate::support::until::within_async;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flipped_bits_are_never_served_and_heal_without_a_human() {
    let _one = one_at_a_time().await;
    let flips = crate::number_from_env("KVORUM_TEST_CLUSTER_FLIPS", 40);
    let mut random = seed();
    let mut cluster = Cluster::start("flips", 3);
    if cluster.side == ServerKind::Etcd {
        skip("bit flips on etcd", "etcd does not repair them");
        return;
    }

    let load = Load::start(cluster.urls(), LoadOptions::usual(random.next()));
    load.progress(300).await;
    let victim = random.below(3) as usize;
    let mut starts = 0;
    for flip in 0..flips {
        flip_one(&cluster.members[victim].data_dir, &mut random);
        load.progress(5).await;

        // Every so often it has to read everything that it kept.
        if flip % 5 == 4 {
            cluster.kill(victim);
            flip_one(&cluster.members[victim].data_dir, &mut random);
            cluster.spawn(victim);
            load.progress(20).await;
        }

        starts += supervise(&mut cluster, victim);
    }

    starts += wait_healed(&mut cluster, victim).await;
    // What is still to be found is found by reading it all once more.
    cluster.kill(victim);
    cluster.spawn(victim);

    let history = load.stop().await;
    println!(
        "{flips} flipped bits in member {victim}, which ended {starts} times for its supervisor"
    );
    history_check::expect_sound(&cluster, &history, "flipped bits").await;
}

/// The response to its request for a replacement was lost, and then the marker with the number of that request: only the
/// cluster knows the new id.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_replaced_and_does_not_know_it_heals() {
    let _one = one_at_a_time().await;
    let mut cluster = Cluster::start("lost-id", 3);
    if cluster.side == ServerKind::Etcd {
        skip("self-replacement on etcd", "etcd does not replace itself");
        return;
    }

    let leader = cluster.agreed().await;
    let victim = (leader + 1) % 3;
    let id = cluster.told(victim).await.id;
    cluster.kill(victim);

    let add = pb::MemberAddRequest {
        peer_ur_ls: vec![cluster.members[victim].peer_url()],
        is_learner: true,
    };
    cluster.admin(leader, pb::MemberRemoveRequest { id }).await;
    cluster.admin(leader, add).await;

    let marker = cluster.members[victim].data_dir.join("rebuild");
    fs::write(marker, "damaged").expect("the test's own folder");
    cluster.spawn(victim);
    wait_healed(&mut cluster, victim).await;
    cluster.settled().await;
}

/// Waits until a member is a voter again. Returns how often it was restarted.
async fn wait_healed(cluster: &mut Cluster, place: MemberIndex) -> usize {
    let mut starts = 0;
    let healed = within_async(PATIENCE, async || {
        starts += supervise(cluster, place);
        let view = cluster.view(place).await;
        view.filter(|view| view.leader != 0 && !view.is_learner)
            .ok_or(())
    });
    if healed.await.is_err() {
        panic!("not healed: {}", cluster.describe().await);
    }

    starts
}

/// Restarts a member that has exited, as systemd does.
fn supervise(cluster: &mut Cluster, place: MemberIndex) -> usize {
    if !cluster.server(place).has_ended() {
        return 0;
    }
    cluster.kill(place);
    cluster.spawn(place);
    1
}

/// Turns over one bit of one of the files in which the member keeps its log and its state.
fn flip_one(folder: &Path, random: &mut Seed) {
    let mut files = Vec::new();
    list(folder, &mut files);
    files.sort();
    for _ in 0..100 {
        let path = &files[random.below(files.len() as u64) as usize];
        // A file may go while we look: logs are cut, damaged ones are set aside.
        let Ok(file) = File::options().read(true).write(true).open(path) else {
            continue;
        };

        let len = file.metadata().map_or(0, |metadata| metadata.len());
        let at = random.below(len.max(1));
        let mut byte = [0];

        // Room that was never written is no damage.
        if file.read_exact_at(&mut byte, at).is_err() || byte == [0] {
            continue;
        }

        byte[0] ^= 1 << random.below(8);
        file.write_all_at(&byte, at).expect("the test's own file");
        return;
    }
}

fn list(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        if path.is_dir() {
            // What was set aside is not read again.
            if name != "damaged" {
                list(&path, files);
            }
        } else if name != "lock" {
            files.push(path);
        }
    }
}
