//! Bit flips in the files of a running member.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::cluster::{Cluster, server_kind};
use kvorum_tests::member::ServerKind;
use kvorum_tests::proxy::MemberIndex;
use kvorum_tests::rng::Rng;
use kvorum_tests::skip::skip;
use kvorum_tests::until::{WAIT_TIMEOUT, within_async};

use super::load::{Load, LoadOptions};
use super::{history_check, lock_cluster, seed};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bit_flips_are_detected_and_repaired() {
    let _guard = lock_cluster().await;
    let flips = crate::number_from_env("KVORUM_TEST_CLUSTER_FLIPS", 40);
    let mut random = seed();
    let mut cluster = Cluster::start("flips", 3);
    if server_kind() == ServerKind::Etcd {
        skip("bit flips on etcd", "etcd does not repair them");
        return;
    }

    let load = Load::start(cluster.urls(), LoadOptions::standard(random.next()));
    load.progress(300).await;
    let victim = random.below(3) as usize;
    let mut starts = 0;
    for flip in 0..flips {
        flip_one(&cluster.members[victim].data_dir, &mut random);
        load.progress(5).await;

        // Restart periodically to make the member read all its files.
        if flip % 5 == 4 {
            cluster.kill(victim);
            flip_one(&cluster.members[victim].data_dir, &mut random);
            cluster.spawn(victim);
            load.progress(20).await;
        }

        starts += supervise(&mut cluster, victim);
    }

    starts += wait_healed(&mut cluster, victim).await;
    // One more restart detects any remaining corruption.
    cluster.kill(victim);
    cluster.spawn(victim);

    let history = load.stop().await;
    println!(
        "{flips} bits flipped in member {victim}, which exited and was restarted {starts} times"
    );
    history_check::assert_consistent(&cluster, &history, "flipped bits").await;
}

/// The response to the member's replacement request was lost, as was the marker with the request's number, so only the
/// cluster knows the new ID.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heals_after_lost_replacement_response() {
    let _guard = lock_cluster().await;
    let mut cluster = Cluster::start("lost-id", 3);
    if server_kind() == ServerKind::Etcd {
        skip("self-replacement on etcd", "etcd does not replace itself");
        return;
    }

    let leader = cluster.wait_for_stable_leader().await;
    let victim = (leader + 1) % 3;
    let id = cluster.status(victim).await.id;
    cluster.kill(victim);

    let add = pb::MemberAddRequest {
        peer_ur_ls: vec![cluster.members[victim].peer_url()],
        is_learner: true,
    };
    cluster.admin(leader, pb::MemberRemoveRequest { id }).await;
    cluster.admin(leader, add).await;

    let marker = cluster.members[victim].data_dir.join("rebuild");
    fs::write(marker, "corrupt").expect("the data directory is writable");
    cluster.spawn(victim);
    wait_healed(&mut cluster, victim).await;
    cluster.wait_converged().await;
}

/// Waits until a member is a voter again. Returns how often it was restarted.
async fn wait_healed(cluster: &mut Cluster, index: MemberIndex) -> usize {
    let mut starts = 0;
    let healed = within_async(WAIT_TIMEOUT, async || {
        starts += supervise(cluster, index);
        let view = cluster.try_status(index).await;
        view.filter(|view| view.leader != 0 && !view.is_learner)
            .ok_or(())
    });
    if healed.await.is_err() {
        panic!("not healed: {}", cluster.describe().await);
    }

    starts
}

/// Restarts a member that has exited, as systemd does.
fn supervise(cluster: &mut Cluster, index: MemberIndex) -> usize {
    if !cluster.members[index].process().has_exited() {
        return 0;
    }
    cluster.kill(index);
    cluster.spawn(index);
    1
}

/// Flips a random bit in the member's log or state files.
fn flip_one(dir: &Path, random: &mut Rng) {
    let mut files = Vec::new();
    list(dir, &mut files);
    files.sort();
    for _ in 0..100 {
        let path = &files[random.below(files.len() as u64) as usize];
        // Files may disappear concurrently: logs are truncated and corrupt files are quarantined.
        let Ok(file) = File::options().read(true).write(true).open(path) else {
            continue;
        };

        let len = file.metadata().map_or(0, |metadata| metadata.len());
        let at = random.below(len.max(1));
        let mut byte = [0];

        // Skip zero bytes, which may be unused space.
        if file.read_exact_at(&mut byte, at).is_err() || byte == [0] {
            continue;
        }

        byte[0] ^= 1 << random.below(8);
        file.write_all_at(&byte, at).expect("the file is writable");
        return;
    }
}

fn list(dir: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        if path.is_dir() {
            // Quarantined files are never read again.
            if name != "corrupt" {
                list(&path, files);
            }
        } else if name != "lock" {
            files.push(path);
        }
    }
}
