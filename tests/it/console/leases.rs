//! Leases and locks in the console: lease renewers, lock holders and waiters, and releasing a lock.

use std::net::SocketAddr;

use kvorum_proto::{etcdserverpb as pb, v3lockpb as lock};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::{WAIT_TIMEOUT, until_async};
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::metadata::MetadataMap;

use super::{Browser, PASSWORD, member_with_login, setup_code};

const HOLDER: i64 = 0x1a;
const WAITER: i64 = 0x2b;
const TTL_S: i64 = 600;

/// Connects from the given source address and grants a lease.
async fn client(server: &Member, from: &str, lease: i64) -> Rpc {
    let from: SocketAddr = from.parse().expect("an address");
    let to = server.address();
    let rpc = Rpc::connect_from(from, to)
        .await
        .expect("the server is listening");
    let grant = pb::LeaseGrantRequest {
        id: lease,
        ttl: TTL_S,
    };
    rpc.call(grant).await.expect("the lease ID is unused");
    rpc
}

/// Waits for the lock `deploy`, and returns the key that holds it.
async fn take_lock(rpc: Rpc, lease: i64) -> String {
    let request = lock::LockRequest {
        name: "deploy".into(),
        lease,
    };
    let path = "/v3lockpb.Lock/Lock";
    let taken = rpc.call_with(path, request, MetadataMap::new());
    let taken: lock::LockResponse = timeout(WAIT_TIMEOUT, taken)
        .await
        .expect("no timeout")
        .expect("the lock is acquired");
    String::from_utf8(taken.key.to_vec()).expect("valid UTF-8")
}

async fn renew(rpc: &Rpc, id: i64) -> i64 {
    let mut stream = rpc.open::<pb::LeaseKeepAliveRequest>();
    stream.send(pb::LeaseKeepAliveRequest { id }).await;
    let renewed = timeout(WAIT_TIMEOUT, stream.next())
        .await
        .expect("no timeout");
    renewed.expect("the stream is open").ttl
}

/// Polls until the first lock has a holder and a waiter.
async fn wait_for_queue(browser: &mut Browser) -> Value {
    until_async(async || {
        let locks = browser.get("/admin/v1/locks").body;
        let first = locks["locks"][0].clone();
        let has_two = first["queue_length"] == 2;
        has_two.then_some(first).ok_or(locks)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoking_lease_passes_lock_to_waiter() {
    let dir = TestDir::new("console-leases");
    let server = member_with_login(&dir).started();
    let mut browser = Browser::new(&server);
    let setup = json!({"code": setup_code(&server), "password": PASSWORD});
    assert_eq!(browser.post("/admin/v1/setup", &setup).status, 200);

    let holder = client(&server, "127.0.0.2:0", HOLDER).await;
    let waiter = client(&server, "127.0.0.3:0", WAITER).await;
    assert_eq!(take_lock(holder.clone(), HOLDER).await, "deploy/1a");

    let waiting = tokio::spawn(take_lock(waiter, WAITER));
    assert_eq!(renew(&holder, HOLDER).await, TTL_S);

    let lock = wait_for_queue(&mut browser).await;
    assert_eq!(lock["name"]["text"], "deploy");
    let first = &lock["queue"][0];
    let second = &lock["queue"][1];
    assert_eq!(first["lease_id"], "000000000000001a");
    assert_eq!(second["lease_id"], "000000000000002b");

    let renewal = &first["lease"]["renewal"];
    assert_eq!(renewal["client"]["address"], "127.0.0.2", "{lock}");
    assert_eq!(second["lease"]["renewal"], Value::Null, "{lock}");

    let leases = browser.get("/admin/v1/leases?id=1a").body;
    assert_eq!((&leases["total"], &leases["keys"]), (&json!(2), &json!(2)));
    let lease = &leases["leases"][0];
    assert_eq!(lease["ttl_s"], TTL_S);
    assert_eq!(lease["keys"][0]["text"], "deploy/1a");
    assert_eq!(lease["is_overdue"], false);

    let request = json!({"id": "1a"});
    let revoked = browser.post("/admin/v1/leases/revoke", &request);
    assert_eq!(revoked.status, 200, "{}", revoked.body);
    assert_eq!(waiting.await.expect("no panic"), "deploy/2b");
    assert_eq!(renew(&holder, HOLDER).await, 0, "the lease is revoked");
    assert_eq!(
        browser.post("/admin/v1/leases/revoke", &request).status,
        404,
        "the lease is already revoked"
    );

    let granted = browser.post("/admin/v1/leases/grant", &json!({"ttl_s": TTL_S}));
    assert_eq!(granted.status, 200, "{}", granted.body);

    let audit = browser.audit_log().join("\n");
    let revoked = r#""lease revoked","000000000000001a, with the keys ""deploy/1a""","ok""#;
    assert!(audit.contains(revoked), "{audit}");
}
