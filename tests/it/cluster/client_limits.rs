//! Per-client limits: excess calls are queued without affecting other clients.

use std::net::SocketAddr;

use h2::client::SendRequest;
use http::{Method, Request};
use kvorum_proto::{etcdserverpb as pb, v3lockpb as lock};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::rpc::{Duplex, Rpc};
use kvorum_tests::until::{WAIT_TIMEOUT, until_async};
use prost::bytes::Bytes;
use tokio::{net::TcpSocket, sync::mpsc, task::JoinSet, time::timeout};
use tonic::{Code, Status, metadata::MetadataMap};

/// Connects from 127.0.0.2, which counts as another client.
async fn connect_other_client(server: &Member) -> Rpc {
    let to = server.address();
    Rpc::connect_from(SocketAddr::from(([127, 0, 0, 2], 0)), to)
        .await
        .expect("the server is listening")
}

fn get(key: &str, serializable: bool) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.as_bytes().to_vec().into(),
        serializable,
        ..Default::default()
    }
}

fn is_limit_error(rejected: &Status, setting: &str) -> bool {
    rejected.code() == Code::ResourceExhausted && rejected.message().contains(setting)
}

/// HTTP/2 without gRPC.
struct Http(SendRequest<Bytes>);

impl Http {
    async fn connect(server: &Member, from: [u8; 4]) -> Self {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket
            .bind(SocketAddr::from((from, 0)))
            .expect("an address of loopback");

        let to = server.address();
        let stream = socket.connect(to).await.expect("the server is listening");
        let (sender, connection) = h2::client::Builder::new()
            // This test expects hundreds of tiny responses.
            .data_frame_budget(16 << 20)
            .handshake(stream)
            .await
            .expect("HTTP/2");
        tokio::spawn(connection);
        Self(sender)
    }

    /// Sends a request and returns the status and the first chunk of the body.
    async fn request(&self, method: Method, path: &str, body: &'static str) -> (u16, String) {
        let request = Request::builder()
            .method(method)
            .uri(format!("http://localhost{path}"))
            .body(())
            .expect("a request");
        let mut sender = self.0.clone().ready().await.expect("open");
        let (response, mut sending) = sender.send_request(request, false).expect("open");
        sending
            .send_data(Bytes::from_static(body.as_bytes()), true)
            .expect("open");

        let response = response.await.expect("a response");
        let status = response.status().as_u16();
        let first = response.into_body().data().await;
        let text = first.map(|chunk| chunk.expect("a complete chunk").to_vec());
        let text = String::from_utf8_lossy(&text.unwrap_or_default()).into_owned();
        (status, text)
    }
}

const FIRST: &str = r#"{"key":"Zmlyc3Q="}"#;
const SERIALIZABLE: &str = r#"{"key":"Zmlyc3Q=","serializable":true}"#;

/// With 2 calls in flight, the others wait for them, and none is rejected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn queues_excess_calls() {
    let cluster = Cluster::start_with("crowd", 3, &["--max-client-requests=2"]);
    cluster.wait_for_stable_leader().await;

    // Without a quorum, linearizable reads block until they time out. They must arrive before the member has been without
    // a leader for long. It would notice killed peers at once, but notices cut links only after a timeout.
    cluster.net.isolate(0, [1, 2]);
    let server = &cluster.members[0];
    let (results_tx, mut results_rx) = mpsc::unbounded_channel();
    let mut calls = JoinSet::new();
    let rpc = server.rpc().await;
    for _ in 0..142 {
        let rpc = rpc.clone();
        let results_tx = results_tx.clone();
        calls.spawn(async move {
            let response = rpc.call(get("first", false)).await;
            // The receiver is dropped once the test has seen enough results.
            let _ = results_tx.send(response.expect_err("there is no leader"));
        });
    }

    let quiet = connect_other_client(server).await;
    let response = quiet.call(get("first", true)).await;
    assert_eq!(response.expect("other clients are unaffected").count, 0);

    let failed = timeout(WAIT_TIMEOUT, results_rx.recv())
        .await
        .expect("no timeout")
        .expect("142 calls");
    assert_eq!(failed.code(), Code::Unavailable, "the call times out");

    calls.shutdown().await;

    // By now, the member has had no leader for so long that it rejects calls instead of queuing them.
    cluster.net.heal();
    cluster.wait_for_stable_leader().await;
    cluster.net.isolate(0, [1, 2]);
    check_gateway_limits(&cluster.members[0]).await;
}

/// Checks that the same limits apply to gateway clients.
async fn check_gateway_limits(server: &Member) {
    let (results_tx, mut results_rx) = mpsc::unbounded_channel();
    let mut calls = JoinSet::new();
    let flooder = std::sync::Arc::new(Http::connect(server, [127, 0, 0, 3]).await);
    for _ in 0..142 {
        let flooder = flooder.clone();
        let results_tx = results_tx.clone();
        calls.spawn(async move {
            let response = flooder.request(Method::POST, "/v3/kv/range", FIRST).await;
            let _ = results_tx.send(response);
        });
    }

    let quiet = Http::connect(server, [127, 0, 0, 2]).await;
    let (status, text) = quiet
        .request(Method::POST, "/v3/kv/range", SERIALIZABLE)
        .await;
    assert_eq!(status, 200, "{text}");

    let (status, text) = timeout(WAIT_TIMEOUT, results_rx.recv())
        .await
        .expect("no timeout")
        .expect("142 calls");
    assert_eq!(status, 503, "the call times out: {text}");
    calls.shutdown().await;
}

async fn lock(rpc: &Rpc) -> Result<lock::LockResponse, Status> {
    let name = "door".into();
    let request = lock::LockRequest { name, lease: 0 };
    rpc.call_with("/v3lockpb.Lock/Lock", request, MetadataMap::new())
        .await
}

async fn unlock(rpc: &Rpc, held: lock::LockResponse) {
    let request = lock::UnlockRequest { key: held.key };
    let _: lock::UnlockResponse = rpc
        .call_with("/v3lockpb.Lock/Unlock", request, MetadataMap::new())
        .await
        .expect("waiters do not use a call slot");
}

/// The waiters use all stream slots, and there is a single call slot.
#[tokio::test]
async fn blocked_locks_do_not_prevent_unlock() {
    let dir = TestDir::new("crowd-locks");
    let flags = ["--max-client-requests=1", "--max-client-streams=8"];
    let server = Member::plain(&dir).flags(flags).started();
    let rpc = server.rpc().await;
    let quiet = connect_other_client(&server).await;
    let held = lock(&rpc).await.expect("free");
    let mut waiting = JoinSet::new();
    for _ in 0..8 {
        let rpc = rpc.clone();
        waiting.spawn(async move {
            unlock(&rpc, lock(&rpc).await.expect("the lock is acquired")).await
        });
    }

    let queue = || pb::RangeRequest {
        range_end: "door0".into(),
        count_only: true,
        ..get("door/", false)
    };
    until_async(async || {
        let count = quiet.call(queue()).await.expect("served").count;
        (count >= 9).then_some(()).ok_or(count)
    })
    .await;

    let rejected = lock(&rpc).await.expect_err("one too many");
    assert!(
        is_limit_error(&rejected, "--max-client-streams"),
        "{rejected:?}"
    );
    rpc.call(get("first", false))
        .await
        .expect("a call slot is free");
    unlock(&rpc, held).await;
    timeout(WAIT_TIMEOUT, waiting.join_all())
        .await
        .expect("all waiters get the lock");
    assert_eq!(quiet.call(queue()).await.expect("served").count, 0);
}

#[tokio::test]
async fn limits_streams_per_client() {
    let dir = TestDir::new("crowd-streams");
    let server = Member::plain(&dir).flag("--max-client-streams=8").started();
    let rpc = server.rpc().await;
    let quiet = connect_other_client(&server).await;
    let watch = async |rpc: &Rpc| -> Result<Duplex<pb::WatchRequest>, Status> {
        let mut stream = rpc.open::<pb::WatchRequest>();
        let create = pb::WatchCreateRequest {
            key: "first".into(),
            ..Default::default()
        };
        stream.create(create).await;
        assert!(stream.next().await?.created);
        Ok(stream)
    };

    let mut streams = Vec::new();
    for _ in 0..8 {
        streams.push(watch(&rpc).await.expect("one of eight"));
    }

    let rejected = watch(&rpc).await.map(drop).expect_err("one too many");
    assert!(
        is_limit_error(&rejected, "--max-client-streams"),
        "{rejected:?}"
    );
    let keep_alive = rpc.open::<pb::LeaseKeepAliveRequest>().next().await;
    let rejected = keep_alive.expect_err("one too many");
    assert!(
        is_limit_error(&rejected, "--max-client-streams"),
        "{rejected:?}"
    );

    let http = Http::connect(&server, [127, 0, 0, 1]).await;
    let create = r#"{"create_request":{"key":"Zmlyc3Q="}}"#;
    let (status, text) = http.request(Method::POST, "/v3/watch", create).await;
    assert_eq!(status, 429, "{text}");
    assert!(text.contains("--max-client-streams"), "{text}");

    watch(&quiet)
        .await
        .map(drop)
        .expect("other clients are unaffected");
    rpc.call(get("first", false))
        .await
        .expect("unary calls are unaffected");
    streams.pop();
    let again = async { while watch(&rpc).await.is_err() {} };
    timeout(WAIT_TIMEOUT, again)
        .await
        .expect("a stream slot is freed");
}

/// Expensive HTTP endpoints serve one request at a time per address, with a short queue.
#[tokio::test]
async fn metrics_flood_affects_only_flooder() {
    let dir = TestDir::new("crowd-pages");
    let server = Member::plain(&dir).started();
    let flooder = std::sync::Arc::new(Http::connect(&server, [127, 0, 0, 1]).await);
    let quiet = Http::connect(&server, [127, 0, 0, 2]).await;
    let mut requests = JoinSet::new();
    for _ in 0..500 {
        let flooder = flooder.clone();
        requests.spawn(async move { flooder.request(Method::GET, "/metrics", "").await });
    }

    let (status, text) = quiet.request(Method::GET, "/metrics", "").await;
    assert_eq!(status, 200, "{text}");
    let responses = requests.join_all().await;
    let served = responses
        .iter()
        .filter(|response| response.0 == 200)
        .count();
    let rejected = responses
        .iter()
        .filter(|response| response.0 == 429)
        .count();
    assert_eq!(served + rejected, 500);
    assert!(served > 0 && rejected > 0, "{served} served");

    // Probes are exempt, even from the same address.
    let (status, text) = flooder.request(Method::GET, "/readyz", "").await;
    assert_eq!(status, 200, "{text}");
}
