//! A client that loses its permission while it waits for a lock must get an error.

use kvorum_proto::{METHODS, etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::{WAIT_TIMEOUT, until_async};
use tonic::{Code, Status, metadata::MetadataMap};

use super::{AuthTestServer, ROOT, enable_auth, log_in, with_token};

/// etcd's lock and election services report every error with the code Unknown.
fn assert_denied(status: &Status) {
    assert_eq!(status.code(), Code::Unknown, "{status:?}");
    assert_eq!(status.message(), "etcdserver: permission denied");
}

async fn first<Q, A>(rpc: &Rpc, path: &str, request: Q, as_user: MetadataMap) -> Result<A, Status>
where
    Q: prost::Message + 'static,
    A: prost::Message + Default + 'static,
{
    let method = METHODS.iter().find(|method| method.path() == path);
    rpc.first(method.expect("a known method"), request, as_user)
        .await
}

#[tokio::test]
async fn waiters_fail_on_permission_loss() {
    let member = AuthTestServer::start("auth-queues", &[]);
    let rpc = member.certified("").await;
    enable_auth(&rpc).await;
    let root = with_token(&log_in(&rpc, ROOT).await);
    let request = lock::LockRequest {
        name: "k-lock".into(),
        lease: 0,
    };
    let held: lock::LockResponse = rpc
        .call_with("/v3lockpb.Lock/Lock", request.clone(), root.clone())
        .await
        .expect("root acquires the lock");
    assert!(!held.key.is_empty());

    let user = with_token(&log_in(&rpc, "user").await);
    let waiter = tokio::spawn({
        let rpc = rpc.clone();
        let user = user.clone();
        async move {
            let path = "/v3lockpb.Lock/Lock";
            let result: Result<lock::LockResponse, _> = rpc.call_with(path, request, user).await;
            result
        }
    });

    let observer = tokio::spawn({
        let rpc = rpc.clone();
        let user = user.clone();
        async move {
            let path = "/v3electionpb.Election/Observe";
            let name = "k-vote".into();
            let request = election::LeaderRequest { name };
            let result: Result<election::LeaderResponse, _> =
                first(&rpc, path, request, user).await;
            result
        }
    });

    // Wait until the second locker is queued.
    let queue = pb::RangeRequest {
        key: "k-lock/".into(),
        range_end: "k-lock0".into(),
        count_only: true,
        ..Default::default()
    };
    until_async(async || {
        let found = rpc
            .with(&root, queue.clone())
            .await
            .expect("root has permission");
        (found.count == 2).then_some(()).ok_or(found.count)
    })
    .await;
    assert!(!waiter.is_finished() && !observer.is_finished());

    let revoke = pb::AuthRoleRevokePermissionRequest {
        role: "user".to_owned(),
        key: "k".into(),
        range_end: "l".into(),
    };
    rpc.with(&root, revoke).await.expect("root has permission");

    let locked = tokio::time::timeout(WAIT_TIMEOUT, waiter)
        .await
        .expect("the call returns")
        .expect("no panic");
    assert_denied(&locked.expect_err("permission is denied"));
    let observed = tokio::time::timeout(WAIT_TIMEOUT, observer)
        .await
        .expect("the call returns")
        .expect("no panic");
    assert_denied(&observed.expect_err("permission is denied"));
}
