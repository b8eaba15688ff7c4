//! Locks and elections: order, proclaimed values, and cleanup after canceled calls.

use kvorum_proto::{
    etcdserverpb::{
        DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest, LeaseGrantResponse,
        LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse,
        RangeRequest, RangeResponse,
    },
    mvccpb::KeyValue,
    v3electionpb::{
        CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse,
        ProclaimRequest, ProclaimResponse, ResignRequest, ResignResponse,
    },
    v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse},
};

use crate::{
    client::{Call, CallError, Client},
    test_server::{TestServer, start_server, start_with_long_drain},
    unary::{RANGE, get},
};

const LOCK: &str = "/v3lockpb.Lock/Lock";
const CAMPAIGN: &str = "/v3electionpb.Election/Campaign";
const LEADER: &str = "/v3electionpb.Election/Leader";
const PROCLAIM: &str = "/v3electionpb.Election/Proclaim";
const RESIGN: &str = "/v3electionpb.Election/Resign";

async fn client(server: &TestServer, leases: &[i64]) -> Client {
    let client = Client::connect(server).await;
    for id in leases {
        let request = LeaseGrantRequest { ttl: 600, id: *id };
        client
            .unary::<LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant", &request)
            .await
            .expect("granted");
    }
    client
}

fn lock_request(lease: i64) -> LockRequest {
    LockRequest {
        name: "l".into(),
        lease,
    }
}

async fn lock(client: &Client, lease: i64) -> Result<LockResponse, CallError> {
    client.unary(LOCK, &lock_request(lease)).await
}

async fn unlock(client: &Client, key: &'static str) -> Result<UnlockResponse, CallError> {
    let request = UnlockRequest { key: key.into() };
    client.unary("/v3lockpb.Lock/Unlock", &request).await
}

async fn revoke(client: &Client, id: i64) {
    client
        .unary::<LeaseRevokeResponse>(
            "/etcdserverpb.Lease/LeaseRevoke",
            &LeaseRevokeRequest { id },
        )
        .await
        .expect("revoked");
}

async fn keys(client: &Client) -> Vec<String> {
    let all = RangeRequest {
        range_end: "\0".into(),
        ..get("\0")
    };
    let response: RangeResponse = client.unary(RANGE, &all).await.expect("listed");
    let text = |pair: KeyValue| String::from_utf8(pair.key.to_vec()).expect("ASCII");
    response.kvs.into_iter().map(text).collect()
}

/// Waits until exactly these keys exist.
async fn wait_for_keys(client: &Client, expected: &[&str]) {
    while keys(client).await != expected {
        tokio::task::yield_now().await;
    }
}

/// Starts a blocking call and waits until its key exists.
async fn start_waiting(client: &Client, lease: i64, all: &[&str]) -> Call {
    let mut call = client.open(LOCK, &[]).await;
    call.send(&lock_request(lease));
    wait_for_keys(client, all).await;
    call
}

#[tokio::test]
async fn holder_can_reacquire_lock() {
    let server = start_server().await;
    let client = client(&server, &[0x10]).await;
    for _ in 0..2 {
        let held = lock(&client, 0x10).await.expect("free");
        assert_eq!(held.key, "l/10");
        let header = held.header.expect("a header");
        assert_eq!((header.revision, header.member_id != 0), (2, true));
    }

    let released = unlock(&client, "l/10").await.expect("held");
    assert_eq!(released.header.expect("a header").revision, 3);
    let repeated = unlock(&client, "l/10").await.expect("no error");
    assert_eq!(repeated.header.expect("a header").revision, 3);
}

#[tokio::test]
async fn canceled_reacquire_keeps_lock() {
    let server = start_server().await;
    let client = client(&server, &[0x10]).await;
    lock(&client, 0x10).await.expect("free");

    // For some of these timeouts, the deadline expires just after the key has been found.
    for microseconds in (10..2000).step_by(10) {
        let deadline = format!("{microseconds}u");
        let mut again = client
            .open(LOCK, &[("grpc-timeout", deadline.as_bytes())])
            .await;
        again.send(&lock_request(0x10));
        // Success and timeout are both valid.
        let _response = again.next::<LockResponse>().await;
        assert_eq!(keys(&client).await, ["l/10"], "after {deadline}");
    }
}

#[tokio::test]
async fn grants_lock_in_fifo_order() {
    let server = start_server().await;
    let client = client(&server, &[0x10, 0x12, 0x11]).await;
    lock(&client, 0x10).await.expect("free");

    // In the order of the requests, not of the keys.
    let mut second = start_waiting(&client, 0x12, &["l/10", "l/12"]).await;
    let mut third = start_waiting(&client, 0x11, &["l/10", "l/11", "l/12"]).await;
    unlock(&client, "l/10").await.expect("held");

    let held: LockResponse = second.next().await.expect("no error").expect("held");
    assert_eq!(held.key, "l/12");
    assert_eq!(keys(&client).await, ["l/11", "l/12"]);

    unlock(&client, "l/12").await.expect("held");
    let held: LockResponse = third.next().await.expect("no error").expect("held");
    assert_eq!(held.key, "l/11");
}

#[tokio::test]
async fn canceled_waiter_is_removed_from_queue() {
    let server = start_server().await;
    let client = client(&server, &[1, 2, 3]).await;
    lock(&client, 1).await.expect("free");
    let canceled = start_waiting(&client, 2, &["l/1", "l/2"]).await;
    let mut waiter = start_waiting(&client, 3, &["l/1", "l/2", "l/3"]).await;
    drop(canceled);
    wait_for_keys(&client, &["l/1", "l/3"]).await;
    unlock(&client, "l/1").await.expect("held");

    let held: LockResponse = waiter.next().await.expect("no error").expect("held");
    assert_eq!(held.key, "l/3");
    let mut late = client.open(LOCK, &[("grpc-timeout", b"50m")]).await;
    late.send(&lock_request(1));

    let error = late.next::<LockResponse>().await.expect_err("held");
    assert_eq!(
        (error.code, &*error.message),
        (4, "context deadline exceeded")
    );
    wait_for_keys(&client, &["l/3"]).await;
}

#[tokio::test]
async fn lease_revocation_releases_lock_and_fails_waiter() {
    let server = start_server().await;
    let client = client(&server, &[1, 2, 3]).await;
    lock(&client, 1).await.expect("free");
    let mut expiring = start_waiting(&client, 2, &["l/1", "l/2"]).await;
    let mut next = start_waiting(&client, 3, &["l/1", "l/2", "l/3"]).await;

    // It fails while the lock is still held. (etcd #9921)
    revoke(&client, 2).await;
    let lost = expiring.next::<LockResponse>().await.expect_err("expired");
    assert_eq!(
        (lost.code, &*lost.message),
        (2, "mutex: session is expired")
    );

    revoke(&client, 1).await;
    let held: LockResponse = next.next().await.expect("no error").expect("held");
    assert_eq!(held.key, "l/3");
}

#[tokio::test]
async fn lock_without_lease_grants_one() {
    let server = start_server().await;
    let client = client(&server, &[]).await;
    let held = lock(&client, 0).await.expect("free");
    let leases: LeaseLeasesResponse = client
        .unary("/etcdserverpb.Lease/LeaseLeases", &LeaseLeasesRequest {})
        .await
        .expect("listed");
    assert_eq!(leases.leases.len(), 1);
    assert_eq!(held.key, format!("l/{:x}", leases.leases[0].id));
}

#[tokio::test]
async fn lock_errors_have_unknown_code() {
    let server = start_server().await;
    let client = client(&server, &[]).await;
    let unknown = lock(&client, 99).await.expect_err("no such lease");
    assert_eq!(
        (unknown.code, &*unknown.message),
        (2, "etcdserver: requested lease not found")
    );

    let empty = unlock(&client, "").await.expect_err("no key");
    assert_eq!(
        (empty.code, &*empty.message),
        (2, "etcdserver: key is not provided")
    );
}

#[tokio::test]
async fn shutdown_cancels_waiter_and_removes_key() {
    // A stop that waits for the drain timeout hangs this test.
    let mut server = start_with_long_drain().await;
    let client = client(&server, &[1, 2]).await;
    lock(&client, 1).await.expect("free");

    let mut call = start_waiting(&client, 2, &["l/1", "l/2"]).await;
    let server = tokio::task::spawn_blocking(move || {
        server.stop_listener();
        server
    });
    let error = call.next::<LockResponse>().await.expect_err("stopping");
    assert_eq!(
        (error.code, &*error.message),
        (14, "etcdserver: server stopped")
    );

    let server = server.await.expect("no panic");
    let reply = server.range("l/", "l0").await;
    assert_eq!(reply, ["l/1"]);
}

fn campaign_request(lease: i64, value: &'static str) -> CampaignRequest {
    CampaignRequest {
        name: "e".into(),
        lease,
        value: value.into(),
    }
}

async fn campaign(client: &Client, lease: i64, value: &'static str) -> CampaignResponse {
    let request = campaign_request(lease, value);
    client.unary(CAMPAIGN, &request).await.expect("elected")
}

async fn candidate(client: &Client, lease: i64, all: &[&str]) -> Call {
    let mut call = client.open(CAMPAIGN, &[]).await;
    call.send(&campaign_request(lease, "next"));
    wait_for_keys(client, all).await;
    call
}

fn election() -> LeaderRequest {
    LeaderRequest { name: "e".into() }
}

async fn resign(client: &Client, leader: Option<LeaderKey>) -> Result<ResignResponse, CallError> {
    client.unary(RESIGN, &ResignRequest { leader }).await
}

async fn proclaim(
    client: &Client,
    leader: Option<LeaderKey>,
    value: &'static str,
) -> Result<ProclaimResponse, CallError> {
    let request = ProclaimRequest {
        leader,
        value: value.into(),
    };
    client.unary(PROCLAIM, &request).await
}

#[tokio::test]
async fn resign_elects_next_candidate() {
    let server = start_server().await;
    let client = client(&server, &[0x10, 0x11]).await;
    let error = client.unary::<LeaderResponse>(LEADER, &election()).await;
    assert_eq!(error.expect_err("none").message, "election: no leader");

    let elected = campaign(&client, 0x10, "a").await;
    let leader = elected.leader.expect("a key");
    let expected = LeaderKey {
        name: "e".into(),
        key: "e/10".into(),
        rev: 2,
        lease: 0x10,
    };
    assert_eq!(leader, expected);

    // A second campaign with the same lease changes the value and keeps the leadership.
    let again = campaign(&client, 0x10, "b").await;
    assert_eq!(again.leader.as_ref(), Some(&leader));

    let now: LeaderResponse = client.unary(LEADER, &election()).await.expect("elected");
    assert_eq!(now.kv.expect("a pair").value, "b");
    let mut next = candidate(&client, 0x11, &["e/10", "e/11"]).await;
    let resigned = resign(&client, Some(leader.clone()))
        .await
        .expect("was leader");
    assert_eq!(resigned.header.expect("a header").revision, 5);

    let elected: CampaignResponse = next.next().await.expect("no error").expect("elected");
    assert_eq!(elected.leader.expect("a key").key, "e/11");

    // As in etcd, the revision at which the key was created.
    assert_eq!(elected.header.expect("a header").revision, 4);
    resign(&client, Some(leader.clone()))
        .await
        .expect("a former leader may resign again");

    let late = proclaim(&client, Some(leader), "c")
        .await
        .expect_err("no longer leader");
    assert_eq!((late.code, &*late.message), (2, "election: not leader"));
}

#[tokio::test]
async fn election_requires_leader_key_and_live_lease() {
    let server = start_server().await;
    let client = client(&server, &[1, 2]).await;
    let text = r#""leader" field must be provided"#;
    let error = resign(&client, None).await.expect_err("no leader key");
    assert_eq!((error.code, &*error.message), (2, text));

    let error = proclaim(&client, None, "x")
        .await
        .expect_err("no leader key");
    assert_eq!((error.code, &*error.message), (2, text));
    let leader = campaign(&client, 1, "a").await.leader;
    let mut expires = candidate(&client, 2, &["e/1", "e/2"]).await;

    // The campaign fails while the other candidate is still leader.
    revoke(&client, 2).await;
    let lost = expires
        .next::<CampaignResponse>()
        .await
        .expect_err("expired");
    assert_eq!((lost.code, &*lost.message), (2, "election: not leader"));
    resign(&client, leader).await.expect("was leader");
}

#[tokio::test]
async fn canceled_campaign_removes_key() {
    let server = start_server().await;
    let client = client(&server, &[1, 2]).await;
    campaign(&client, 1, "a").await;
    let canceled = candidate(&client, 2, &["e/1", "e/2"]).await;
    drop(canceled);
    wait_for_keys(&client, &["e/1"]).await;
}

#[tokio::test]
async fn observe_streams_each_leader() {
    let server = start_server().await;
    let client = client(&server, &[1, 2]).await;
    let mut observer = client.open("/v3electionpb.Election/Observe", &[]).await;
    observer.send(&election());
    async fn next(observer: &mut Call) -> (i64, String, String) {
        let response: LeaderResponse = observer.next().await.expect("open").expect("a leader");
        let pair = response.kv.expect("a pair");
        let text = |bytes: bytes::Bytes| String::from_utf8(bytes.to_vec()).expect("ASCII");
        let revision = response.header.expect("a header").revision;
        (revision, text(pair.key), text(pair.value))
    }

    let leader = campaign(&client, 1, "a").await.leader;
    assert_eq!(next(&mut observer).await, (2, "e/1".into(), "a".into()));
    proclaim(&client, leader.clone(), "b").await.expect("leads");
    assert_eq!(next(&mut observer).await, (3, "e/1".into(), "b".into()));

    let _next = candidate(&client, 2, &["e/1", "e/2"]).await;
    resign(&client, leader).await.expect("leads");
    assert_eq!(next(&mut observer).await, (5, "e/2".into(), "next".into()));

    let delete = DeleteRangeRequest {
        key: "e/2".into(),
        ..Default::default()
    };
    client
        .unary::<DeleteRangeResponse>("/etcdserverpb.KV/DeleteRange", &delete)
        .await
        .expect("deleted");
    campaign(&client, 1, "c").await;
    assert_eq!(next(&mut observer).await.1, "e/1");
}
