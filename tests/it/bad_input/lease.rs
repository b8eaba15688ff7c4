//! Invalid leases.

use kvorum_proto::etcdserverpb as pb;
use tonic::Code;

use crate::support::compare::{assert_rejected, on_both};

const NOT_FOUND: &str = "etcdserver: requested lease not found";

fn grant(ttl: i64, id: i64) -> pb::LeaseGrantRequest {
    pb::LeaseGrantRequest { ttl, id }
}

#[tokio::test]
async fn zero_id_is_assigned_by_server() {
    on_both("lease-zero", async |rpc, _| {
        let first = rpc.call(grant(60, 0)).await.expect("grant");
        let second = rpc.call(grant(60, 0)).await.expect("grant");
        assert!(first.id > 0 && second.id > 0 && first.id != second.id);
        assert_eq!(first.error, "");
    })
    .await;
}

#[tokio::test]
async fn rejects_duplicate_lease_id() {
    on_both("lease-taken", async |rpc, _| {
        rpc.call(grant(60, 5)).await.expect("grant");
        let text = "etcdserver: lease already exists";
        assert_rejected(rpc.call(grant(60, 5)).await, Code::FailedPrecondition, text);
    })
    .await;
}

#[tokio::test]
async fn rejects_ttl_above_maximum() {
    on_both("lease-ttl-large", async |rpc, _| {
        let text = "etcdserver: too large lease TTL";
        for ttl in [9_000_000_001, i64::MAX] {
            assert_rejected(rpc.call(grant(ttl, 0)).await, Code::OutOfRange, text);
        }
        rpc.call(grant(9_000_000_000, 0))
            .await
            .expect("the limit itself is fine");
    })
    .await;
}

#[tokio::test]
async fn small_ttl_is_raised_to_minimum() {
    on_both("lease-ttl-small", async |rpc, _| {
        for ttl in [0, -1, i64::MIN, 1] {
            let response = rpc
                .call(grant(ttl, 0))
                .await
                .expect("a small TTL is raised");
            assert_eq!(response.ttl, 2, "requested TTL {ttl}");
        }
    })
    .await;
}

#[tokio::test]
async fn rejects_revoke_of_unknown_lease() {
    on_both("lease-revoke", async |rpc, _| {
        for id in [1, 0, -1, i64::MIN, i64::MAX] {
            assert_rejected(
                rpc.call(pb::LeaseRevokeRequest { id }).await,
                Code::NotFound,
                NOT_FOUND,
            );
        }
    })
    .await;
}

#[tokio::test]
async fn unknown_lease_has_ttl_minus_one() {
    on_both("lease-ttl", async |rpc, _| {
        for id in [1, 0, -1] {
            let request = pb::LeaseTimeToLiveRequest { id, keys: true };
            let response = rpc.call(request).await.expect("no error");
            assert_eq!(
                (response.ttl, response.id, response.granted_ttl),
                (-1, id, 0)
            );
            assert_eq!(response.keys.len(), 0);
        }
    })
    .await;
}

#[tokio::test]
async fn keep_alive_of_unknown_lease_returns_zero_ttl() {
    on_both("lease-keepalive", async |rpc, _| {
        let mut stream = rpc.open::<pb::LeaseKeepAliveRequest>();
        for id in [7, 0, -1] {
            stream.send(pb::LeaseKeepAliveRequest { id }).await;
            let response = stream
                .next()
                .await
                .expect("an unknown lease is not an error");
            assert_eq!((response.id, response.ttl), (id, 0));
        }
        rpc.call(grant(60, 7)).await.expect("grant");
        stream.send(pb::LeaseKeepAliveRequest { id: 7 }).await;
        assert_eq!(stream.next().await.expect("the stream still works").ttl, 60);
    })
    .await;
}
