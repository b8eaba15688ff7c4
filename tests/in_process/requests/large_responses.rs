//! Requests for which a memory pool is too small.

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_member::{AuthInfo, Error, MemoryPool, MemoryUsage};
use kvorum_proto::etcdserverpb as pb;
use pb::request_op::Request;

use super::Running;

/// Clients retry a rejected request, which would apply this write twice.
#[tokio::test]
async fn applied_write_says_so_without_response_memory() {
    let running = Running::start().await;
    let handle = &running.handle;
    let caller = AuthInfo::internal();
    let small_pool = MemoryPool::new(1024, 0, Duration::ZERO, drop);

    let get = pb::RangeRequest {
        key: "k".into(),
        ..Default::default()
    };
    let put = pb::PutRequest::new("k", vec![7; 100_000]);
    let operations =
        [Request::RequestPut(put), Request::RequestRange(get.clone())].map(|request| {
            pb::RequestOp {
                request: Some(request),
            }
        });
    let txn = pb::TxnRequest {
        success: operations.into(),
        ..Default::default()
    };

    let result = handle
        .txn_with_reservation(&caller, txn, &mut small_pool.client().reserve())
        .await;

    assert_eq!(result.err(), Some(Error::ResponseOmitted));
    let found = handle.range(&caller, get).await.expect("it is read");
    assert_eq!(found.count, 1);
}

#[tokio::test]
async fn keys_and_leases_must_fit_into_the_other_members() {
    let running = Running::start().await;
    let (handle, caller) = (&running.handle, &AuthInfo::internal());
    let put = async || {
        handle
            .put(caller, pb::PutRequest::new("k", "v"))
            .await
            .err()
    };
    let grant = async |ttl| {
        let request = pb::LeaseGrantRequest { ttl, id: 0 };
        handle.lease_grant(caller, request).await.err()
    };
    let put_until = async |expected| {
        let attempts = async {
            while put().await != expected {
                tokio::task::yield_now().await;
            }
        };
        let result = tokio::time::timeout(Duration::from_secs(60), attempts).await;
        result.expect("the limit of the index follows the reports");
    };

    let capacity_bytes = handle.memory().capacity_bytes();
    let full = MemoryUsage {
        capacity_bytes,
        stored_bytes: 0,
        standing_bytes: capacity_bytes,
    };
    // Less than the headroom is left, but enough for the leases below. Without that, the index would be full too.
    let nearly_full = MemoryUsage {
        standing_bytes: capacity_bytes - (1 << 20),
        ..full
    };
    handle.set_peer_memory(&[(2, Some(nearly_full))]);
    for result in join_all((0..256).map(|_| grant(3600))).await {
        assert_eq!(result, None, "the first leases of a user always fit");
    }
    // The number of leases is published just after their responses.
    while handle.status().leases < 256 {
        tokio::task::yield_now().await;
    }
    assert_eq!(grant(3600).await, Some(Error::TooManyLeases));
    assert_eq!(grant(60).await, None, "locks keep working");

    handle.set_peer_memory(&[(2, Some(full))]);
    put_until(Some(Error::NoSpace)).await;

    // A member that is down has no watchers.
    handle.set_peer_memory(&[(2, None)]);
    put_until(None).await;
    assert_eq!(grant(3600).await, None);

    // It still has its limit, until it is removed.
    handle.set_peer_memory(&[(2, Some(MemoryUsage::default()))]);
    handle.set_peer_memory(&[(2, None)]);
    assert_eq!(grant(3600).await, Some(Error::TooManyLeases));
    handle.set_peer_memory(&[]);
    assert_eq!(grant(3600).await, None);
}
