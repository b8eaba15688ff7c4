//! Streams and blocking calls must end when the certificate or user of their client is revoked.

use std::error::Error;
use std::io;
use std::time::Instant;

use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::CertificateKind;
use kvorum_proto::v3lockpb::{LockRequest, LockResponse};
use kvorum_tests::access::{Denial, assert_denied_async, is_served_async};
use kvorum_tests::http::Response;
use kvorum_tests::rpc::{Duplex, Rpc};
use kvorum_tests::until::until_async;
use kvorum_trust::MemberCa as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use super::site::{ClientCredentials, InProcessMember, expect_end};

/// Opens a stream with one watch.
pub(crate) async fn open_watch(rpc: &Rpc, metadata: MetadataMap) -> Duplex<pb::WatchRequest> {
    let mut watch = rpc.open_with(metadata);
    let create = pb::WatchCreateRequest {
        key: "k".into(),
        ..Default::default()
    };
    watch.create(create).await;
    let response = watch.next().await.expect("watching");
    assert!(response.created && !response.canceled, "{response:?}");
    watch
}

async fn lock(rpc: &Rpc) -> Result<LockResponse, Status> {
    let request = LockRequest {
        name: "lock".into(),
        lease: 0,
    };
    let path = "/v3lockpb.Lock/Lock";
    rpc.call_with(path, request, MetadataMap::new()).await
}

/// Opens a watch over HTTP/1 or a WebSocket. The returned future completes when the connection closes.
async fn open_gateway_watch(
    cluster: &InProcessMember,
    credentials: &ClientCredentials,
    websocket: bool,
) -> impl Future<Output = ()> {
    let tls = cluster.tls(Some(credentials), b"http/1.1");
    let mut socket = cluster.raw(tls).await.expect("the client is accepted");
    let create = br#"{"create_request":{"key":"aw=="}}"#;
    let mut request = Vec::new();
    if websocket {
        request.extend_from_slice(
            b"GET /v3/watch HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
              Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n",
        );
        let length = u8::try_from(create.len()).expect("short");
        // A text frame with an all-zero mask.
        request.extend_from_slice(&[0x81, 0x80 | length, 0, 0, 0, 0]);
        request.extend_from_slice(create);
    } else {
        let head = format!("{:x}", create.len());
        request.extend_from_slice(
            b"POST /v3/watch HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n",
        );
        request.extend_from_slice(head.as_bytes());
        request.extend_from_slice(b"\r\n");
        request.extend_from_slice(create);
        request.extend_from_slice(b"\r\n");
    }

    socket.write_all(&request).await.expect("written");
    let mut received = Vec::new();
    while !String::from_utf8_lossy(&received).contains("created") {
        let count = socket.read_buf(&mut received).await.expect("open");
        assert!(count > 0, "{}", String::from_utf8_lossy(&received));
    }

    async move {
        // Read until EOF or a reset.
        while matches!(socket.read_buf(&mut received).await, Ok(1..)) {}
    }
}

/// Waits until `clients` clients hold the lock or are waiting for it.
async fn wait_for_queue(rpc: &Rpc, clients: i64) {
    let queue = pb::RangeRequest {
        key: "lock/".into(),
        range_end: "lock0".into(),
        count_only: true,
        ..Default::default()
    };
    until_async(async || {
        let count = rpc.call(queue.clone()).await.expect("readable").count;
        (count == clients).then_some(()).ok_or(count)
    })
    .await;
}

/// Opens every kind of stream with one certificate, revokes the certificate or its user, and checks that all of them
/// end.
async fn assert_revocation_closes_streams(by_user: bool) {
    let cluster = InProcessMember::start().await;
    let ann = cluster.application("ann").await;
    let also_ann = cluster.application("ann").await;
    let bob = cluster.application("bob").await;
    let ann_rpc = cluster.rpc(Some(&ann)).await;
    let bob_rpc = cluster.rpc(Some(&bob)).await;
    let also_rpc = cluster.rpc(Some(&also_ann)).await;
    lock(&bob_rpc).await.expect("the lock is free");

    let lease = pb::LeaseGrantRequest { ttl: 600, id: 7 };
    bob_rpc.call(lease).await.expect("granted");
    let mut watch = open_watch(&ann_rpc, MetadataMap::new()).await;
    let mut bob_watch = open_watch(&bob_rpc, MetadataMap::new()).await;
    let mut keep_alive = ann_rpc.open::<pb::LeaseKeepAliveRequest>();
    keep_alive.send(pb::LeaseKeepAliveRequest { id: 7 }).await;
    keep_alive.next().await.expect("renewed");

    let waiter = ann_rpc.clone();
    let waiter = tokio::spawn(async move { lock(&waiter).await });
    let stream = open_gateway_watch(&cluster, &ann, false).await;
    let socket = open_gateway_watch(&cluster, &ann, true).await;
    wait_for_queue(&bob_rpc, 2).await;

    let start = Instant::now();
    if by_user {
        cluster.revoke_user("ann").await
    } else {
        cluster.revoke_certificate(&ann).await
    }

    bob_rpc
        .call(pb::PutRequest::new("k", "v"))
        .await
        .expect("bob is unaffected");
    let assert_revoked = |status: Status| {
        assert_eq!(status.code(), Code::PermissionDenied, "{status}");
        let message = status.message();
        assert!(
            message.contains("was revoked") || message.contains("were revoked"),
            "{status}"
        );
    };

    // The watch must end without delivering bob's put.
    assert_revoked(
        expect_end("a watch", watch.next())
            .await
            .expect_err("no event"),
    );
    assert_revoked(
        expect_end("a renewal", keep_alive.next())
            .await
            .expect_err("ended"),
    );
    let waited = expect_end("a wait for a lock", waiter)
        .await
        .expect("no panic");
    assert_revoked(waited.expect_err("not locked"));
    expect_end("a stream of the gateway", stream).await;
    expect_end("a websocket", socket).await;
    expect_end("the connection", async {
        while let Err(status) = ann_rpc.call(pb::PutRequest::new("k", "v")).await {
            if status.code() != Code::PermissionDenied {
                return;
            }
        }
        panic!("served");
    })
    .await;

    let elapsed = start.elapsed();
    println!("by user {by_user}: all open streams ended after {elapsed:?}");

    let put = async || {
        also_rpc
            .with_tls_alert(also_rpc.call(pb::PutRequest::new("k", "v")))
            .await
    };
    assert_eq!(is_served_async(Denial::Certificate, put).await, !by_user);
    let event = bob_watch.next().await.expect("bob's watch continues");
    assert!(!event.events.is_empty(), "{event:?}");

    wait_for_queue(&bob_rpc, 1).await;
    assert_rejected(&cluster, &ann, Denial::Certificate).await;
}

/// Asserts that a new connection is rejected, in the handshake or at its first call.
async fn assert_rejected(
    cluster: &InProcessMember,
    credentials: &ClientCredentials,
    denial: Denial,
) {
    assert_denied_async(denial, async || {
        let tls = cluster.tls(Some(credentials), b"h2");
        let rpc = Rpc::connect_tls(cluster.address, tls).await?;
        Ok::<_, Box<dyn Error>>(
            rpc.with_tls_alert(rpc.call(pb::PutRequest::new("k", "v")))
                .await?,
        )
    })
    .await;
}

#[tokio::test]
async fn revoking_certificate_closes_streams() {
    assert_revocation_closes_streams(false).await;
}

#[tokio::test]
async fn revoking_user_closes_streams() {
    assert_revocation_closes_streams(true).await;
}

/// Sends one request on a keep-alive connection. Any status but 200 is an error.
async fn get_health(socket: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<()> {
    socket
        .write_all(b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n")
        .await?;

    let mut received = Vec::new();
    while !received.ends_with(b"}") {
        if expect_end("a response", socket.read_buf(&mut received)).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }

    Response::read(&String::from_utf8_lossy(&received))
        .ok()
        .map(drop)
}

/// When etcd had a second listener, it checked the revocation list on only one of them.
#[tokio::test]
async fn ghsa_3wh4_j44w_pg92_every_listener_rejects_revoked_certificate() {
    let cluster = InProcessMember::start().await;
    let ann = cluster.application("ann").await;
    let bob = cluster.application("bob").await;
    let tls = |credentials: &ClientCredentials| cluster.tls(Some(credentials), b"http/1.1");
    let ann_tls = tls(&ann);
    let bob_tls = tls(&bob);
    let all = [
        cluster.address,
        cluster.other_addresses[0],
        cluster.other_addresses[1],
    ];
    let mut open = Vec::new();

    for address in all {
        let mut socket = InProcessMember::raw_at(address, ann_tls.clone())
            .await
            .expect("the client is accepted");
        get_health(&mut socket).await.expect("ann is served");
        open.push(socket);
    }

    cluster.revoke_certificate(&ann).await;
    for (address, mut socket) in all.into_iter().zip(open) {
        assert_denied_async(Denial::ClosedConnection, async || {
            get_health(&mut socket).await
        })
        .await;
        assert_denied_async(Denial::Certificate, async || {
            get_health(&mut InProcessMember::raw_at(address, ann_tls.clone()).await?).await
        })
        .await;

        let mut socket = InProcessMember::raw_at(address, bob_tls.clone())
            .await
            .expect("the client is accepted");
        get_health(&mut socket).await.expect("bob is unaffected");
    }
}

/// Once the revocation is acknowledged, later requests are rejected, even on open connections.
#[tokio::test]
async fn revocation_takes_effect_immediately() {
    let cluster = InProcessMember::start().await;
    for _ in 0..40 {
        let credentials = cluster.application("ann").await;
        let rpc = cluster.rpc(Some(&credentials)).await;
        rpc.call(pb::PutRequest::new("k", "v"))
            .await
            .expect("served");
        cluster.revoke_certificate(&credentials).await;

        let put = async || {
            rpc.with_tls_alert(rpc.call(pb::PutRequest::new("k", "v")))
                .await
        };
        assert_denied_async(Denial::Certificate, put).await;
    }
}

#[tokio::test]
async fn unrevoke_of_user_and_serial_restores_access() {
    use kvorum_proto::kvorumpb::revocation::Subject;
    use kvorum_trust::CaChange;

    let cluster = InProcessMember::start().await;
    let credentials = cluster.application("ann").await;
    cluster.revoke_user("ann").await;
    assert_rejected(&cluster, &credentials, Denial::Certificate).await;

    let ca = cluster.handle.ca();
    let allowed = CaChange::Unrevoke(Subject::User("ann".into()));
    ca.change("test", allowed).await.expect("allowed");
    assert_rejected(&cluster, &credentials, Denial::Certificate).await;

    let state = ca.state();
    let key = state.client_keys.values().find(|key| key.user == "ann");
    let allowed = CaChange::Unrevoke(Subject::Serial(key.expect("recorded").serial.clone()));
    ca.change("test", allowed).await.expect("allowed");
    expect_end("the revocation", async {
        loop {
            let tls = cluster.tls(Some(&credentials), b"h2");
            if let Ok(rpc) = Rpc::connect_tls(cluster.address, tls).await
                && rpc.call(pb::PutRequest::new("k", "v")).await.is_ok()
            {
                return;
            }
        }
    })
    .await;
}

/// Expiry is checked while the connection is open.
#[tokio::test]
#[ignore = "slow tier: long"]
async fn certificate_expiry_closes_streams() {
    let cluster = InProcessMember::start().await;
    // Long enough for the watch to start before the certificate expires, even on a busy host.
    cluster.application("ann").await;
    let credentials = cluster.issue(CertificateKind::Client, "ann", 15).await;
    let rpc = cluster.rpc(Some(&credentials)).await;
    let mut watch = open_watch(&rpc, MetadataMap::new()).await;
    let status = expect_end("a watch", watch.next())
        .await
        .expect_err("ended");
    assert_eq!(status.code(), Code::Unavailable, "clients must reconnect");
    assert!(status.message().contains("expired"), "{status}");
    assert_rejected(&cluster, &credentials, Denial::ExpiredCertificate).await;
}

/// A removed member still has a valid certificate for a while, so it must not grant client access.
#[tokio::test]
async fn rejects_member_certificate_as_client() {
    let cluster = InProcessMember::start().await;

    assert_rejected(&cluster, &cluster.node(), Denial::Certificate).await;

    let rpc = cluster.rpc(Some(&cluster.application("ann").await)).await;
    rpc.call(pb::PutRequest::new("k", "v"))
        .await
        .expect("a client is served");
}
