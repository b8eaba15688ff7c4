//! Byte limits per client, for messages that arrive slowly and responses that the client does not read.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use kvorum_proto::etcdserverpb::{
    PutRequest, PutResponse, RangeRequest, RangeResponse, WatchResponse,
};
use tokio::{
    net::{TcpSocket, TcpStream},
    time::timeout,
};

use crate::{
    client::{Client, framed},
    test_server::{TestServer, TestServerOptions},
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
async fn connect_with_window(server: &TestServer, bytes: u32) -> h2::client::SendRequest<Bytes> {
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

#[tokio::test]
#[ignore = "slow tier: long"]
async fn limits_unread_grpc_responses() {
    let server = TestServer::start(TestServerOptions::default()).await;
    let client = Client::connect(&server).await;
    let stored = client
        .unary::<PutResponse>(PUT, &PutRequest::new("k", vec![7; 60_000]))
        .await;
    stored.expect("stored");

    let sender = connect_with_window(&server, 0).await;
    let mut bodies = Vec::new();

    // The limits are 4 MiB for the client, a 64th of the pool, and 256 KiB for the connection. That is
    // enough for 69 and 4 responses.
    for _ in 0..100 {
        let request = http::Request::post(format!("http://localhost{RANGE}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())
            .expect("valid headers");
        let mut sender = sender.clone().ready().await.expect("open");
        let (response, mut request_body) = sender.send_request(request, false).expect("open");
        request_body.send_data(framed(&get()), true).expect("open");
        let response = response.await.expect("headers are not flow-controlled");
        bodies.push(response.into_body());
    }

    for body in &mut bodies[73..] {
        let chunk = timeout(TEST_TIMEOUT, body.data())
            .await
            .expect("abandoned in time");
        let error = chunk.expect("no clean end").expect_err("stream reset");
        assert_eq!(error.reason(), Some(h2::Reason::ENHANCE_YOUR_CALM));
    }

    for body in &mut bodies[..73] {
        body.flow_control().release_capacity(0).expect("still open");
    }

    // Connections that read are served, even of the same client.
    for client in [client, connect_other_client(&server).await] {
        let read: RangeResponse = client.unary(RANGE, &get()).await.expect("served");
        assert_eq!(read.kvs.len(), 1);
    }
}

#[tokio::test]
async fn limits_unread_json_responses() {
    let server = TestServer::start(TestServerOptions::default()).await;
    let client = Client::connect(&server).await;
    let stored = client
        .unary::<PutResponse>(PUT, &PutRequest::new("k", vec![7; 40_000]))
        .await;
    stored.expect("stored");

    let sender = connect_with_window(&server, 0).await;
    let mut responses = Vec::new();
    for _ in 0..100 {
        let request = http::Request::post("http://localhost/v3/kv/range")
            .body(())
            .expect("valid");
        let mut sender = sender.clone().ready().await.expect("open");
        let (response, mut request_body) = sender.send_request(request, false).expect("open");
        let key = Bytes::from_static(br#"{"key":"aw=="}"#);
        request_body.send_data(key, true).expect("open");
        responses.push(response.await.expect("headers are not flow-controlled"));
    }

    let statuses: Vec<_> = responses
        .iter()
        .map(|response| response.status().as_u16())
        .collect();
    // The limit is 4 MiB, and each response has 53,333 characters plus field names. Responses that have already been
    // requested are sent as well.
    let accepted = statuses
        .iter()
        .position(|status| *status != 200)
        .expect("some are rejected");
    assert!((70..80).contains(&accepted), "{accepted}");
    assert!(statuses[accepted..].iter().all(|status| *status == 429));

    let read: RangeResponse = client.unary(RANGE, &get()).await.expect("served");
    assert_eq!(read.kvs.len(), 1);
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn unread_json_response_gives_way() {
    let server = TestServer::start(TestServerOptions {
        pool_bytes: 12 << 20,
        ..TestServerOptions::default()
    })
    .await;
    let client = Client::connect(&server).await;
    for key in ["a", "b", "c", "d"] {
        let put = PutRequest::new(key, vec![7; 500_000]);
        client
            .unary::<PutResponse>(PUT, &put)
            .await
            .expect("stored");
    }

    // Each listing needs 8 MB, and then holds almost 3 MB, so the third has to wait.
    let sender = connect_with_window(&server, 0).await;
    let mut unread = Vec::new();
    for _ in 0..3 {
        let request = http::Request::post("http://localhost/v3/kv/range");
        let mut sender = sender.clone().ready().await.expect("open");
        let request = request.body(()).expect("valid");
        let (response, mut request_body) = sender.send_request(request, false).expect("open");
        let all = Bytes::from_static(br#"{"key":"AA==","range_end":"AA=="}"#);
        request_body.send_data(all, true).expect("open");

        let response = response.await.expect("headers are not flow-controlled");
        assert_eq!(response.status(), 200);
        unread.push(response);
    }
}

#[tokio::test]
async fn shutdown_waits_for_response_in_progress() {
    let mut server = TestServer::start(TestServerOptions::default()).await;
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
