//! Slow clients: messages that arrive slowly and responses that the client does not read.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use futures_util::future::try_join_all;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use kvorum_proto::etcdserverpb::{
    PutRequest, PutResponse, RangeRequest, RangeResponse, WatchResponse,
};
use tokio::{
    net::{TcpSocket, TcpStream},
    sync::oneshot,
    time::timeout,
};

use crate::{
    client::{Client, framed},
    streams::{WATCH, create},
    test_server::{TestServer, TestServerOptions, start_with_long_drain},
};

const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";
/// Timeout far above the duration of any operation here; it expires only if the server hangs.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

fn get() -> RangeRequest {
    RangeRequest {
        key: "k".into(),
        ..RangeRequest::default()
    }
}

/// Connects from 127.0.0.2, which counts as another client.
async fn connect_other_client(server: &TestServer) -> Client {
    let socket = TcpSocket::new_v4().expect("a socket");
    let from = SocketAddr::from(([127, 0, 0, 2], 0));
    socket.bind(from).expect("an address of loopback");
    let stream = socket.connect(server.address).await.expect("listening");
    Client::from_socket(stream).await
}

#[tokio::test]
async fn slow_large_messages_do_not_starve_other_clients() {
    let server = TestServer::start(TestServerOptions {
        // Enough for seven of these.
        pool_bytes: 16 << 20,
        ..TestServerOptions::default()
    })
    .await;

    let message = framed(&PutRequest::new("k", vec![7; 500_000]));
    let mut calls = Vec::new();
    for _ in 0..30 {
        let client = Client::connect(&server).await;
        let mut call = client.open(PUT, &[]).await;
        let part = message.slice(..20_000);
        call.requests.send_data(part, false).expect("open");
        client
            .unary::<RangeResponse>(RANGE, &get())
            .await
            .expect("small requests are not delayed");
        calls.push((client, call));
    }

    // Sent in two parts, so that it needs a reservation.
    let other_message = framed(&PutRequest::new("k", vec![7; 60_000]));
    let client = connect_other_client(&server).await;
    let mut call = client.open(PUT, &[]).await;
    let head = other_message.slice(..20_000);
    let tail = other_message.slice(20_000..);
    call.requests.send_data(head, false).expect("open");
    client
        .unary::<RangeResponse>(RANGE, &get())
        .await
        .expect("the first part has arrived");
    call.requests.send_data(tail, true).expect("open");

    let response = call.next::<PutResponse>().await;
    response
        .expect("other clients are unaffected")
        .expect("a response");

    // All other calls can continue, one after the other.
    for (_, call) in &mut calls {
        let rest = message.slice(20_000..);
        // Bytes beyond the flow-control window are sent later.
        call.requests.send_data(rest, true).expect("open");
    }

    for (_client, mut call) in calls {
        let response = call.next::<PutResponse>().await;
        response
            .expect("memory becomes available")
            .expect("a response");
    }
}

/// Connects with a stream flow-control window of `bytes`.
async fn connect_with_window(server: &TestServer, bytes: u32) -> SendRequest<Bytes> {
    let socket = TcpStream::connect(server.address).await.expect("listening");
    let (sender, connection) = h2::client::Builder::new()
        .initial_window_size(bytes)
        .handshake(socket)
        .await
        .expect("HTTP/2 handshake");
    // The calls report its error.
    tokio::spawn(async { connection.await.ok() });
    sender
}

/// Sends a complete request on a connection.
async fn send(sender: &SendRequest<Bytes>, path: &str, body: Bytes) -> ResponseFuture {
    open(sender, path, body, true).await.0
}

async fn open(
    sender: &SendRequest<Bytes>,
    path: &str,
    body: Bytes,
    is_complete: bool,
) -> (ResponseFuture, SendStream<Bytes>) {
    let mut request = http::Request::post(format!("http://localhost{path}"));
    if !path.starts_with("/v3/") {
        request = request.header("content-type", "application/grpc");
    }

    let mut sender = sender.clone().ready().await.expect("open");
    let sent = sender.send_request(request.body(()).expect("valid headers"), false);
    let (response, mut request_body) = sent.expect("open");
    request_body.send_data(body, is_complete).expect("open");
    (response, request_body)
}

/// Reads a successful response to its end, and returns its size.
async fn read(response: ResponseFuture) -> Result<usize, h2::Error> {
    let response = response.await?;
    assert_eq!(response.status(), 200);

    let (mut body, mut bytes) = (response.into_body(), 0);
    while let Some(chunk) = body.data().await {
        let count = chunk?.len();
        body.flow_control().release_capacity(count)?;
        bytes += count;
    }
    Ok(bytes)
}

/// Starts a server with a small pool, and with values of `value_bytes` under `keys`.
async fn start_small(keys: &[&'static str], value_bytes: usize) -> (TestServer, Client) {
    let server = TestServer::start(TestServerOptions {
        pool_bytes: 12 << 20,
        ..TestServerOptions::default()
    })
    .await;

    let client = Client::connect(&server).await;
    for key in keys {
        let put = PutRequest::new(*key, vec![7; value_bytes]);
        let stored = client.unary::<PutResponse>(PUT, &put).await;
        stored.expect("stored");
    }
    (server, client)
}

/// The responses would fill the pool. Those of a paused process wait, and another process at its address is served.
#[tokio::test]
async fn paused_connection_gets_its_responses_and_delays_no_other_of_its_client() {
    const VALUE_BYTES: usize = 40_000;

    let (server, healthy) = start_small(&["k"], VALUE_BYTES).await;
    let json = Bytes::from_static(br#"{"key":"aw=="}"#);

    for (path, request) in [(RANGE, framed(&get())), ("/v3/kv/range", json)] {
        // The link carries nothing to the client until `pause` is dropped.
        let socket = TcpStream::connect(server.address).await.expect("listening");
        let (mut from_server, to_server) = socket.into_split();
        let (received, mut link) = tokio::io::duplex(1 << 16);
        let (pause, resumed) = oneshot::channel::<()>();
        tokio::spawn(async move {
            let _ = resumed.await;
            tokio::io::copy(&mut from_server, &mut link).await
        });
        let handshake = h2::client::Builder::new()
            .initial_max_send_streams(usize::MAX)
            .initial_connection_window_size(16 << 20)
            .handshake(tokio::io::join(received, to_server));
        let (paused, connection) = handshake.await.expect("it needs no response");
        tokio::spawn(connection);

        let mut responses = Vec::new();
        for _ in 0..300 {
            responses.push(send(&paused, path, request.clone()).await);
        }

        let get = get();
        for _ in 0..10 {
            let reads = (0..20).map(|_| healthy.unary::<RangeResponse>(RANGE, &get));
            let served = timeout(TEST_TIMEOUT, try_join_all(reads)).await;
            served.expect("no wait").expect("served");
        }

        drop(pause);
        let sizes = timeout(TEST_TIMEOUT, try_join_all(responses.into_iter().map(read))).await;
        let sizes = sizes.expect("no deadlock").expect("none is reset");
        assert!(sizes.iter().all(|bytes| *bytes > VALUE_BYTES), "{path}");
    }
}

/// After a reset of its stream, a client would repeat the call, or take it for rejected.
#[tokio::test]
#[ignore = "slow tier: long"]
async fn stalled_connection_is_closed_when_another_waits_for_its_memory() {
    let all = RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..RangeRequest::default()
    };
    let json = Bytes::from_static(br#"{"key":"AA==","range_end":"AA=="}"#);
    let upload = framed(&PutRequest::new("k", vec![7; 500_000])).slice(..20_000);

    // A listing in JSON needs 8 MB, so it cannot be served beside any of these.
    let stall = async |path: &str, request: Bytes, calls: usize| {
        let (server, _) = start_small(&["a", "b", "c", "d"], 500_000).await;
        let stalled = connect_with_window(&server, 0).await;
        let mut unfinished = Vec::new();
        for _ in 0..calls {
            unfinished.push(open(&stalled, path, request.clone(), path != PUT).await);
        }

        let healthy = connect_with_window(&server, 1 << 20).await;
        let (response, _request_body) = unfinished.remove(0);
        let listing = async {
            loop {
                let listed = read(send(&healthy, "/v3/kv/range", json.clone()).await).await;
                assert!(listed.expect("served") > 2_000_000);
            }
        };
        let ended = tokio::select! {
            ended = timeout(TEST_TIMEOUT, read(response)) => ended,
            never = listing => never,
        };
        let error = ended.expect("it gives way").expect_err("it is incomplete");
        assert!(error.is_io(), "{path}: {error}");
    };

    tokio::join!(
        stall(RANGE, framed(&all), 2),
        stall("/v3/kv/range", json.clone(), 2),
        stall(PUT, upload, 3),
    );
}

/// Their buffers take the room of a request, which must neither fail nor wait forever.
#[tokio::test]
#[ignore = "slow tier: long"]
async fn stalled_watchers_give_way_to_a_large_request() {
    let server = TestServer::start(TestServerOptions {
        pool_bytes: 12 << 20,
        buffer_bytes: 0,
        ..TestServerOptions::default()
    })
    .await;
    let writer = Client::connect(&server).await;
    let stalled = connect_with_window(&server, 0).await;
    let mut watches = Vec::new();
    for _ in 0..20 {
        watches.push(open(&stalled, WATCH, framed(&create("w", 1)), false).await);
    }
    for _ in 0..100 {
        let put = PutRequest::new("w", vec![7; 30_000]);
        writer
            .unary::<PutResponse>(PUT, &put)
            .await
            .expect("stored");
    }

    let handle = server.handle();
    let usage = handle.memory().usage();
    let free_bytes = usage.capacity_bytes - usage.stored_bytes - usage.standing_bytes;
    let bytes = free_bytes / 8 * 7 - 100_000;
    let client = handle.memory().client();
    assert!(client.clone().try_reserve_exact(bytes).is_none());
    client.reserve_exact(bytes).await.expect("they give way");

    let (response, _requests) = watches.remove(0);
    assert!(read(response).await.expect_err("it is closed").is_io());
}

/// Those that wait for memory must leave the connection's window to those that have it.
#[tokio::test]
#[ignore = "slow tier"]
async fn json_uploads_on_one_connection_do_not_deadlock() {
    let (server, _) = start_small(&[], 0).await;
    let sender = connect_with_window(&server, 1 << 20).await;
    let value = "A".repeat(100_000);
    let json = Bytes::from(format!(r#"{{"key":"aw==","value":"{value}","lease":"1"}}"#));

    let mut responses = Vec::new();
    for _ in 0..400 {
        responses.push(send(&sender, "/v3/kv/put", json.clone()).await);
    }

    // The lease does not exist. So those that were executed get 404, and those beyond the line's length 503.
    let responses = try_join_all(responses).await.expect("none is reset");
    let executed = responses.iter().filter(|response| response.status() == 404);
    assert!(executed.count() >= 224);
}

#[tokio::test]
async fn shutdown_waits_for_response_in_progress() {
    let mut server = start_with_long_drain().await;
    let client = Client::connect(&server).await;
    let stored = client
        .unary::<PutResponse>(PUT, &PutRequest::new("k", vec![7; 60_000]))
        .await;
    stored.expect("stored");

    let sender = connect_with_window(&server, 10_000).await;
    let request = http::Request::post(format!("http://localhost{RANGE}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())
        .expect("valid headers");

    let mut sender = sender.ready().await.expect("open");
    let (response, mut request_body) = sender.send_request(request, false).expect("open");
    request_body.send_data(framed(&get()), true).expect("open");
    let mut body = response.await.expect("headers").into_body();
    let mut received = body.data().await.expect("open").expect("a part").len();
    let mut idle = client.open("/etcdserverpb.Watch/Watch", &[]).await;
    let stopping = std::thread::spawn(move || {
        server.stop_listener();
        server
    });
    let error = idle.next::<WatchResponse>().await;
    error.expect_err("a connection without unary calls ends first");
    body.flow_control()
        .release_capacity(received)
        .expect("open");
    while let Some(chunk) = body.data().await {
        let count = chunk.expect("not reset").len();
        body.flow_control().release_capacity(count).expect("open");
        received += count;
    }

    assert!(received > 60_000, "{received}");
    let trailers = body.trailers().await.expect("not reset");
    assert_eq!(trailers.expect("a status")["grpc-status"], "0");

    drop((sender, request_body));
    stopping.join().expect("no panic");
}
