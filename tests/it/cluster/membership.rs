//! Members that are added and removed while clients write.

use std::time::{Duration, Instant};

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::{Rng, scaled, seeded_rng};
use kvorum_tests::cli::{output, succeeded};
use kvorum_tests::cluster::{Cluster, call, server_kind};
use kvorum_tests::member::ServerKind;
use kvorum_tests::proxy::MemberIndex;
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::until_async;
use tonic::Code;

use super::history_check;
use super::load::{Load, LoadOptions};
use crate::support::compare::{get, put};

/// Both kvorum and etcd log this word when a member learns of its removal.
const REMOVED: &str = "removed";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn grows_and_shrinks_under_load() {
    let cycles = scaled(1);
    let mut random = seeded_rng();
    let mut cluster = Cluster::start("membership", 3);
    let load = Load::start(cluster.urls(), LoadOptions::standard(random.u64(..)));

    for _ in 0..cycles {
        // With this flag, new kvorum learners request their own promotion.
        if server_kind() == ServerKind::Kvorum {
            cluster.flags = vec!["--auto-promote=true".to_owned()];
        }
        grow(&mut cluster, &load, 5).await;
        cluster.flags.clear();
        shrink(&mut cluster, &load, 3, &mut random).await;
        shrink(&mut cluster, &load, 1, &mut random).await;
        grow(&mut cluster, &load, 3).await;
    }

    let history = load.stop().await;
    let label = format!("{cycles} times 3, 5, 3, 1, 3 members");
    history_check::assert_consistent(&cluster, &history, &label).await;
}

/// Adds and promotes learners until the cluster has `count` members.
async fn grow(cluster: &mut Cluster, load: &Load, count: usize) {
    while cluster.running().len() < count {
        let leader = cluster.wait_for_stable_leader().await;
        let (index, id) = cluster.add_member(leader, true).await;
        cluster.spawn(index);
        if cluster.flags.is_empty() {
            check_learner_is_skipped(cluster, index, leader).await;
        } else {
            check_joiner_is_unavailable(cluster, index).await;
        }
        wait_for_promotion(cluster, leader, id).await;
        cluster.members[index].wait_ready();
        load.set_urls(cluster.running_urls());
        load.progress(20).await;
    }
}

/// A learner that is promoted by hand rejects applications, and `kvorum ctl` uses the next endpoint instead.
async fn check_learner_is_skipped(cluster: &Cluster, learner: MemberIndex, voter: MemberIndex) {
    cluster.members[learner].wait_ready();
    let rejected = cluster
        .call(learner, get("key"))
        .await
        .expect_err("a learner serves no linearizable read");
    assert!(rejected.message().contains("learner"), "{rejected:?}");

    let endpoints = [learner, voter].map(|index| cluster.members[index].url());
    let arguments = ["ctl", "--endpoints", &endpoints.join(","), "get", "key"];
    let mut command = cluster.members[voter].host.kvorum(&arguments);
    succeeded(&output(&mut command)).expect("the voter serves it");
}

/// Until its automatic promotion, a learner responds only with errors after which clients try another member.
async fn check_joiner_is_unavailable(cluster: &Cluster, joiner: MemberIndex) {
    let served = async || match cluster.call(joiner, get("key")).await {
        Ok(_) => Some(()),
        Err(status) => {
            assert_ne!(status.code(), Code::FailedPrecondition, "{status:?}");
            None
        }
    };
    cluster.until("the new member serves", served).await;
}

/// Waits for a learner's promotion, and requests it unless it is automatic.
async fn wait_for_promotion(cluster: &Cluster, leader: MemberIndex, id: u64) {
    let auto_promote = !cluster.flags.is_empty();
    cluster
        .until("the learner is promoted", async || {
            let list = pb::MemberListRequest { linearizable: true };
            let list = cluster.call(leader, list).await.ok()?;
            let member = list.members.iter().find(|member| member.id == id)?;
            if member.is_learner && !auto_promote {
                // Rejected until the learner has caught up.
                let _ = cluster.call(leader, pb::MemberPromoteRequest { id }).await;
            }
            (!member.is_learner).then_some(())
        })
        .await;
}

/// Removes random members, possibly the leader, and checks that each exits on its own.
async fn shrink(cluster: &mut Cluster, load: &Load, count: usize, random: &mut Rng) {
    while cluster.running().len() > count {
        cluster.wait_for_stable_leader().await;
        let running = cluster.running();
        let victim = running[random.u64(..running.len() as u64) as usize];
        let through = *running
            .iter()
            .find(|index| **index != victim)
            .expect("two members are running");
        let id = cluster.status(victim).await.id;
        load.set_urls(cluster.running_urls_except(victim));
        remove(cluster, through, id).await;

        let (status, log) = cluster.wait_exit(victim);
        assert!(
            log.contains(REMOVED),
            "exited with {status} without logging the removal:\n{log}"
        );
        load.progress(20).await;
    }
}

/// Retries the removal. NotFound means that an earlier attempt succeeded but its response was lost.
async fn remove(cluster: &Cluster, through: MemberIndex, id: u64) {
    cluster
        .until("the member is removed", async || {
            let request = pb::MemberRemoveRequest { id };
            let url = cluster.members[through].url();
            match call(&url, request, Duration::from_secs(10)).await {
                Ok(_) => Some(()),
                Err(status) if status.code() == Code::NotFound => Some(()),
                Err(_) => None,
            }
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_wiped_data_dir_with_advice() {
    let mut cluster = Cluster::start("wiped", 3);
    let leader = cluster.wait_for_stable_leader().await;
    let rpc = cluster.rpc(leader).await;
    rpc.call(put("k", "v")).await.expect("put");

    let wiped = (leader + 1) % 3;
    cluster.kill(wiped);
    let data_dir = &cluster.members[wiped].data_dir;
    std::fs::remove_dir_all(data_dir).expect("the data directory is removed");
    cluster.spawn(wiped);

    let (status, log) = cluster.wait_exit(wiped);
    assert!(!status.success(), "{log}");
    println!("a wiped member exits with {status}: {}", last_line(&log));
    if server_kind() == ServerKind::Kvorum {
        let has_advice = log.contains("member remove") || log.contains("replace");
        assert!(has_advice, "no recovery command in the log:\n{log}");
    }

    let kept = rpc
        .call(get("k"))
        .await
        .expect("the other members keep serving");
    assert_eq!(kept.kvs[0].value, "v");
}

fn last_line(log: &str) -> &str {
    log.lines().last().unwrap_or_default()
}

/// As in etcd, requests that arrive before a new cluster has a leader must wait for one instead of failing.
#[tokio::test]
async fn early_requests_wait_for_first_leader() {
    let mut cluster = Cluster::proxied("early-clients", 3).with_default_election_timeout();
    (0..3).for_each(|index| cluster.spawn(index));
    let started = Instant::now();
    for index in 0..3 {
        let url = cluster.members[index].url();
        let rpc = until_async(async || Rpc::connect(&url).await).await;
        let response = until_async(async || match rpc.call(put("early", "value")).await {
            // On a host that stalls for seconds, the request may legitimately time out.
            Err(status) if started.elapsed() > Duration::from_secs(5) => Err(status),
            response => Ok(response),
        })
        .await;
        response.expect("served once there is a leader");
    }
}

/// etcd rejects this within the same second, because it derives member IDs from the time in seconds.
#[tokio::test]
async fn readds_removed_member_immediately() {
    let cluster = Cluster::start("again", 1);
    if server_kind() == ServerKind::Etcd {
        return;
    }

    let rpc = cluster.rpc(0).await;
    for _ in 0..5 {
        let request = pb::MemberAddRequest {
            peer_urls: vec!["http://127.0.0.1:9".to_owned()],
            is_learner: true,
        };
        let added = rpc.call(request).await.expect("added");
        let id = added.member.expect("the new member").id;
        let request = pb::MemberRemoveRequest { id };
        rpc.call(request).await.expect("removed");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn rejects_wiped_member_that_starts_first() {
    let mut cluster = Cluster::start("emptied-first", 3);
    let healthy = cluster.wait_converged().await;
    let stale = (healthy + 1) % 3;
    let emptied = (healthy + 2) % 3;

    // The members publish their incarnations with their first ticks.
    let target_revision = cluster.status(healthy).await.revision + 200;
    let rpc = cluster.rpc(healthy).await;
    while cluster.status(stale).await.revision < target_revision {
        rpc.call(crate::support::compare::put("k", "v"))
            .await
            .expect("put");
    }

    cluster.stop(stale);
    rpc.call(crate::support::compare::put("acknowledged", "v"))
        .await
        .expect("put");
    [healthy, emptied]
        .into_iter()
        .for_each(|index| cluster.kill(index));

    std::fs::remove_dir_all(&cluster.members[emptied].data_dir).expect("the directory is removed");
    cluster.spawn(emptied);
    cluster.members[emptied].wait_log(|line| line.contains("bootstrapped this member"));
    cluster.spawn(stale);

    let (status, log) = cluster.wait_exit(emptied);
    assert_eq!(status.code(), Some(3), "{log}");
    assert!(
        log.contains("reports that this member has lost its data"),
        "{log}"
    );

    cluster.restart(healthy);
    cluster.members[stale].wait_ready();
    let found = cluster
        .rpc(stale)
        .await
        .call(crate::support::compare::get("acknowledged"))
        .await;
    assert_eq!(found.expect("range").count, 1);
}
