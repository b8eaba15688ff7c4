//! A member that replaces itself, in a cluster without a CA.

use std::fs;

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::cluster::{Cluster, server_kind};
use kvorum_tests::member::ServerKind;
use kvorum_tests::proxy::MemberIndex;
use kvorum_tests::skip::skip;
use kvorum_tests::until::{WAIT_TIMEOUT, within_async};

/// The response to the member's replacement request was lost, as was the marker with the request's number, so only the
/// cluster knows the new ID.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heals_after_lost_replacement_response() {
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
        peer_urls: vec![cluster.members[victim].peer_url()],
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

/// Waits until a member is a voter again.
async fn wait_healed(cluster: &mut Cluster, index: MemberIndex) {
    let healed = within_async(WAIT_TIMEOUT, async || {
        // Restart it as systemd does.
        if cluster.members[index].process().has_exited() {
            cluster.kill(index);
            cluster.spawn(index);
        }

        let view = cluster.try_status(index).await;
        view.filter(|view| view.leader != 0 && !view.is_learner)
            .ok_or(())
    });
    if healed.await.is_err() {
        panic!("not healed: {}", cluster.describe().await);
    }
}
