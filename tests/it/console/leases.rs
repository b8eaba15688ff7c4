//! Leases and locks in the console: who renews a lease, who holds a lock, and that a release lets the next client in.

use std::net::SocketAddr;
use std::time::Duration;

use kvorum_proto::{etcdserverpb as pb, v3lockpb as lock};
use kvorum_tests::process::{Server, TestDir};
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::metadata::MetadataMap;

use super::{Browser, PASSWORD, invitation, options};
use crate::support::rpc::Rpc;
use crate::support::until::until_async;

/// Far above what the slowest machine needs for an answer.
const SILENCE: Duration = Duration::from_secs(60);
const HOLDER: i64 = 0x1a;
const WAITER: i64 = 0x2b;
const TTL_S: i64 = 600;

/// Connects from an address of its own, and grants a lease.
async fn client(server: &Server, from: &str, lease: i64) -> Rpc {
    let from: SocketAddr = from.parse().expect("an address");
    let to = server.address().parse().expect("an address");
    let rpc = Rpc::connect_from(from, to).await.expect("accepts");
    let grant = pb::LeaseGrantRequest {
        id: lease,
        ttl: TTL_S,
    };
    rpc.call(grant).await.expect("the id is new");
    rpc
}

/// Waits for the lock `deploy`, and returns the key that holds it.
async fn take_lock(rpc: Rpc, lease: i64) -> String {
    let wanted = lock::LockRequest {
        name: "deploy".into(),
        lease,
    };
    let path = "/v3lockpb.Lock/Lock";
    let taken = rpc.call_with(path, wanted, MetadataMap::new());
    let taken: lock::LockResponse = timeout(SILENCE, taken)
        .await
        .expect("in time")
        .expect("its turn comes");
    String::from_utf8(taken.key.to_vec()).expect("a text")
}

async fn renew(rpc: &Rpc, id: i64) -> i64 {
    let mut stream = rpc.open::<pb::LeaseKeepAliveRequest>();
    stream.send(pb::LeaseKeepAliveRequest { id }).await;
    let renewed = timeout(SILENCE, stream.next()).await.expect("in time");
    renewed.expect("the stream is open").ttl
}

/// Asks for the locks until two clients are in the queue of the first.
async fn wait_for_queue(browser: &mut Browser) -> Value {
    until_async(async || {
        let locks = browser.get("/admin/v1/locks").body;
        let first = locks["locks"][0].clone();
        let has_two = first["place_count"] == 2;
        has_two.then_some(first).ok_or(locks)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_is_released_and_the_next_client_holds_it() {
    let dir = TestDir::new("console-leases");
    let server = options(&dir).start();
    let mut browser = Browser::of(&server);
    let setup = json!({"code": invitation(&server), "password": PASSWORD});
    assert_eq!(browser.post("/admin/v1/setup", &setup).status, 200);

    let holder = client(&server, "127.0.0.2:0", HOLDER).await;
    let waiter = client(&server, "127.0.0.3:0", WAITER).await;
    assert_eq!(take_lock(holder.clone(), HOLDER).await, "deploy/1a");

    let waiting = tokio::spawn(take_lock(waiter, WAITER));
    assert_eq!(renew(&holder, HOLDER).await, TTL_S);

    let lock = wait_for_queue(&mut browser).await;
    assert_eq!(lock["name"]["text"], "deploy");
    let first = &lock["places"][0];
    let second = &lock["places"][1];
    assert_eq!(first["lease_id"], "000000000000001a");
    assert_eq!(second["lease_id"], "000000000000002b");

    let renewal = &first["lease"]["renewal"];
    assert_eq!(renewal["client"]["address"], "127.0.0.2", "{lock}");
    assert_eq!(second["lease"]["renewal"], Value::Null, "{lock}");

    let leases = browser.get("/admin/v1/leases?id=1a").body;
    assert_eq!((&leases["total"], &leases["keys"]), (&json!(2), &json!(2)));
    let lease = &leases["leases"][0];
    assert_eq!(lease["granted_s"], TTL_S);
    assert_eq!(lease["keys"][0]["text"], "deploy/1a");
    assert_eq!(lease["is_late"], false);

    let wish = json!({"id": "1a"});
    let revoked = browser.post("/admin/v1/leases/revoke", &wish);
    assert_eq!(revoked.status, 200, "{}", revoked.body);
    assert_eq!(waiting.await.expect("no panic"), "deploy/2b");
    assert_eq!(renew(&holder, HOLDER).await, 0, "the lease has ended");
    assert_eq!(
        browser.post("/admin/v1/leases/revoke", &wish).status,
        404,
        "it was revoked before"
    );

    let granted = browser.post("/admin/v1/leases/grant", &json!({"ttl_s": TTL_S}));
    assert_eq!(granted.status, 200, "{}", granted.body);
    let renewed = browser.post("/admin/v1/leases/renew", &granted.body);
    assert_eq!(renewed.status, 200, "{}", renewed.body);

    let id = granted.body["id"].as_str().expect("an id");
    let lease = browser.get(&format!("/admin/v1/leases?id={id}")).body;
    let client = &lease["leases"][0]["renewal"]["client"];
    assert_eq!(client["user"], "root", "{lease}");

    let audit = browser.get("/admin/v1/audit").body;
    let recorded = audit["events"].as_array().expect("events");
    let mut revoked = recorded.iter().filter(|it| it["what"] == "lease revoked");
    assert!(revoked.any(|it| it["detail"] == "000000000000001a, with the keys \"deploy/1a\""));
}
