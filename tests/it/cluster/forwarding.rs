//! Requests that followers forward to the leader.

use std::time::Duration;

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::seeded_rng;
use kvorum_tests::cluster::{Cluster, call};
use kvorum_tests::member::ELECTION_TIMEOUT;
use kvorum_tests::proxy::MemberIndex;
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::{WAIT_TIMEOUT, outlive_ttl};
use tonic::Code;

use super::history_check;
use super::load::{Load, LoadOptions};
use crate::support::compare::{assert_rejected, get, put};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn move_leader_transfers_leadership() {
    let cluster = Cluster::start("move-leader", 3);
    let load = Load::start(cluster.urls(), LoadOptions::standard(seeded_rng().u64(..)));
    for _ in 0..5 {
        let leader = cluster.wait_for_stable_leader().await;
        let transferee = (leader + 1) % 3;
        let before = cluster.status(leader).await;
        let target_id = cluster.status(transferee).await.id;
        let move_leader = |target_id| pb::MoveLeaderRequest { target_id };
        let transfer = async |index: MemberIndex, target_id| {
            let url = cluster.members[index].url();
            call(&url, move_leader(target_id), WAIT_TIMEOUT).await
        };
        assert_rejected(
            transfer(transferee, target_id).await,
            Code::FailedPrecondition,
            "etcdserver: not leader",
        );
        assert_rejected(
            transfer(leader, 12345).await,
            Code::FailedPrecondition,
            "etcdserver: bad leader transferee",
        );
        transfer(leader, target_id)
            .await
            .expect("an up-to-date follower can become leader");

        let after = cluster.status(leader).await;
        assert_eq!(
            after.leader, target_id,
            "responded before the transfer completed"
        );
        assert_eq!(after.term, before.term + 1);
        load.progress(20).await;
    }

    let history = load.stop().await;
    history_check::assert_consistent(&cluster, &history, "moved leaders").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_forward_requests() {
    let cluster = Cluster::start("followers", 3);
    let leader = cluster.wait_for_stable_leader().await;
    let all: Vec<Rpc> = [
        cluster.rpc(leader).await,
        cluster.rpc((leader + 1) % 3).await,
        cluster.rpc((leader + 2) % 3).await,
    ]
    .into();

    // A write through any member is immediately visible to a linearizable read through any other.
    for number in 0..60 {
        let value = number.to_string();
        let writer = &all[number % 3];
        let written = writer.call(put("k", &value)).await.expect("put");
        let revision = written.header.expect("header").revision;
        let read = all[(number + 1 + number / 3 % 2) % 3]
            .call(get("k"))
            .await
            .expect("a linearizable read");
        assert_eq!(read.kvs[0].value, value);
        assert_eq!(read.kvs[0].mod_revision, revision);
    }

    leases_through_followers(&all).await;
    renewals_through_followers(&all[1..]).await;
}

async fn renewals_through_followers(followers: &[Rpc]) {
    // The minimum with the harness's election timeout. On a busy host, that timeout grows, and the granted TTL with it.
    const TTL: i64 = (ELECTION_TIMEOUT.as_secs() * 3).div_ceil(2).cast_signed();

    let grant = async || {
        let granted = followers[0].call(pb::LeaseGrantRequest { ttl: TTL, id: 0 });
        granted.await.expect("a grant through a follower")
    };

    let mut alternating = followers.iter().cycle();
    let renew = async |lease: &pb::LeaseGrantResponse| {
        let follower = alternating.next().expect("there are followers");
        let mut stream = follower.open::<pb::LeaseKeepAliveRequest>();
        stream
            .send(pb::LeaseKeepAliveRequest { id: lease.id })
            .await;
        let renewal = stream.next().await.expect("a response");
        (renewal.ttl == lease.ttl).then_some(()).ok_or(renewal)
    };

    outlive_ttl(Duration::from_secs(TTL.unsigned_abs()), grant, renew).await;
}

async fn leases_through_followers(all: &[Rpc]) {
    const TTL: i64 = 600;

    let grant = pb::LeaseGrantRequest { ttl: TTL, id: 0 };
    let granted = all[1]
        .call(grant)
        .await
        .expect("a grant through a follower");
    let id = granted.id;
    let leased = pb::PutRequest {
        lease: id,
        ..put("leased", "v")
    };
    all[2].call(leased).await.expect("a put through the other");

    for rpc in all {
        let request = pb::LeaseTimeToLiveRequest { id, keys: true };
        let left = rpc.call(request).await.expect("TTL through any member");
        assert_eq!((left.granted_ttl, left.keys.len()), (TTL, 1));
        assert!((1..=TTL).contains(&left.ttl), "{left:?}");
    }

    let list = all[2]
        .call(pb::LeaseLeasesRequest {})
        .await
        .expect("leases");
    assert_eq!(list.leases.len(), 1);

    let revoke = pb::LeaseRevokeRequest { id };
    all[1]
        .call(revoke)
        .await
        .expect("a revoke through a follower");
    assert_eq!(all[0].call(get("leased")).await.expect("get").count, 0);

    let again = all[2].call(pb::LeaseRevokeRequest { id }).await;
    assert_rejected(
        again,
        Code::NotFound,
        "etcdserver: requested lease not found",
    );
}
