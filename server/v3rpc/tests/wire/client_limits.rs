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
const PATIENCE: Duration = Duration::from_secs(60);

fn put(value_bytes: usize) -> PutRequest {
    PutRequest {
        key: "k".into(),
        value: vec![7; value_bytes].into(),
        ..PutRequest::default()
    }
}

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
    Client::over(stream).await
}

#[tokio::test]
async fn large_messages_that_come_slowly_leave_room_for_other_clients() {
    let server = TestServer::start(TestServerOptions {
        // A quarter of it is for requests, which is enough for eight of these.
        large_request_bytes: 4 * (4 << 20),
        ..TestServerOptions::default()
    })
    .await;

    let whole = framed(&put(500_000));
    let mut calls = Vec::new();
    for _ in 0..30 {
        let client = Client::connect(&server).await;
        let mut call = client.open(PUT, &[]).await;
        let part = whole.slice(..20_000);
        call.requests.send_data(part, false).expect("open");
        client
            .unary::<RangeResponse>(RANGE, &get())
            .await
            .expect("what is small is not held back, and all of it came in order");
        calls.push((client, call));
    }

    // In two pieces, so that it needs memory in between.
    let own = framed(&put(60_000));
    let client = connect_other_client(&server).await;
    let mut call = client.open(PUT, &[]).await;
    let begin = own.slice(..20_000);
    let end = own.slice(20_000..);
    call.requests.send_data(begin, false).expect("open");
    client
        .unary::<RangeResponse>(RANGE, &get())
        .await
        .expect("the beginning has come");
    call.requests.send_data(end, true).expect("open");

    let answer = call.next::<PutResponse>().await;
    answer.expect("not its matter").expect("an answer");

    // All other calls can continue, one after the other.
    for (_, call) in &mut calls {
        let rest = whole.slice(20_000..);
        // Bytes beyond the flow-control window are sent later.
        call.requests.send_data(rest, true).expect("open");
    }

    for (_client, mut call) in calls {
        let answer = call.next::<PutResponse>().await;
        answer.expect("its turn comes").expect("an answer");
    }
}

#[tokio::test]
async fn who_waits_for_his_own_messages_for_too_long_is_told_so() {
    let server = TestServer::start(TestServerOptions {
        large_request_bytes: 1 << 20,
        body_timeout: Duration::from_millis(300),
        ..TestServerOptions::default()
    })
    .await;
    let client = Client::connect(&server).await;
    let mut open = Vec::new();

    // The limit of one client is 576 KiB here, plus one message beyond it; less than 8 KiB are left.
    for bytes in [500_000, 81_000, 100_000, 8_000] {
        let mut call = client.open(PUT, &[]).await;
        let begin = framed(&put(bytes)).slice(..5_000);
        call.requests.send_data(begin, false).expect("open");
        client
            .unary::<RangeResponse>(RANGE, &get())
            .await
            .expect("all before it has come");
        open.push(call);
    }

    let mut last = open.pop().expect("four");
    let refused = last.next::<PutResponse>().await.expect_err("no room");
    assert_eq!(refused.code, 8, "ResourceExhausted");
    assert_eq!(
        refused.message,
        "kvorum: messages of this client that are on their way take 589824 bytes already: send fewer or smaller ones \
         at once, or raise --large-request-memory"
    );
}

/// Client that takes so many bytes of each response until it releases more.
async fn connect_with_window(server: &TestServer, bytes: u32) -> h2::client::SendRequest<Bytes> {
    let socket = TcpStream::connect(server.address).await.expect("listening");
    let (sender, connection) = h2::client::Builder::new()
        .initial_window_size(bytes)
        .handshake(socket)
        .await
        .expect("HTTP/2 is spoken");
    // The calls report its error.
    tokio::spawn(async { connection.await.ok() });
    sender
}

#[tokio::test]
async fn small_answers_that_nobody_takes_are_bounded() {
    let server = TestServer::start(TestServerOptions::default()).await;
    let client = Client::connect(&server).await;
    let stored = client.unary::<PutResponse>(PUT, &put(60_000)).await;
    stored.expect("stored");

    let sender = connect_with_window(&server, 0).await;
    let mut bodies = Vec::new();

    // The limits are 4 MiB for the client, a quarter of the request memory, and 256 KiB for the connection. That is
    // enough for 69 and 4 responses.
    for _ in 0..100 {
        let request = http::Request::post(format!("http://localhost{RANGE}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())
            .expect("valid headers");
        let mut sender = sender.clone().ready().await.expect("open");
        let (answer, mut sending) = sender.send_request(request, false).expect("open");
        sending.send_data(framed(&get()), true).expect("open");
        let answer = answer.await.expect("a head needs no window");
        bodies.push(answer.into_body());
    }

    for body in &mut bodies[73..] {
        let piece = timeout(PATIENCE, body.data()).await.expect("given up");
        let ended = piece.expect("not a good end").expect_err("nothing fits");
        assert_eq!(ended.reason(), Some(h2::Reason::ENHANCE_YOUR_CALM));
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
async fn small_answers_in_json_that_nobody_takes_are_bounded() {
    let server = TestServer::start(TestServerOptions::default()).await;
    let client = Client::connect(&server).await;
    let stored = client.unary::<PutResponse>(PUT, &put(40_000)).await;
    stored.expect("stored");

    let sender = connect_with_window(&server, 0).await;
    let mut answers = Vec::new();
    for _ in 0..100 {
        let request = http::Request::post("http://localhost/v3/kv/range");
        let request = request.body(()).expect("valid");
        let mut sender = sender.clone().ready().await.expect("open");
        let (answer, mut sending) = sender.send_request(request, false).expect("open");
        let key = Bytes::from_static(br#"{"key":"aw=="}"#);
        sending.send_data(key, true).expect("open");
        answers.push(answer.await.expect("a head needs no window"));
    }

    let statuses: Vec<_> = answers.iter().map(|a| a.status().as_u16()).collect();
    // The limit is 4 MiB, and each response has 53,333 characters plus field names. Responses that have already been
    // requested are sent as well.
    let accepted = statuses.iter().position(|status| *status != 200);
    let accepted = accepted.expect("not all of them");
    assert!((70..80).contains(&accepted), "{accepted}");
    assert!(statuses[accepted..].iter().all(|status| *status == 429));

    let read: RangeResponse = client.unary(RANGE, &get()).await.expect("served");
    assert_eq!(read.kvs.len(), 1);
}

#[tokio::test]
async fn a_stop_waits_for_an_answer_that_is_being_read() {
    let mut server = TestServer::start(TestServerOptions::default()).await;
    let client = Client::connect(&server).await;
    let stored = client.unary::<PutResponse>(PUT, &put(60_000)).await;
    stored.expect("stored");

    let sender = connect_with_window(&server, 10_000).await;
    let request = http::Request::post(format!("http://localhost{RANGE}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())
        .expect("valid headers");

    let mut sender = sender.ready().await.expect("open");
    let (answer, mut sending) = sender.send_request(request, false).expect("open");
    sending.send_data(framed(&get()), true).expect("open");
    let mut body = answer.await.expect("a head").into_body();
    let mut received = body.data().await.expect("open").expect("a part").len();
    let mut idle = client.open("/etcdserverpb.Watch/Watch", &[]).await;
    let stopping = std::thread::spawn(move || {
        server.stop_listener();
        server
    });
    let ended = idle.next::<WatchResponse>().await;
    ended.expect_err("a connection without unary calls ends first");
    body.flow_control()
        .release_capacity(received)
        .expect("open");
    while let Some(piece) = body.data().await {
        let count = piece.expect("not cut off").len();
        body.flow_control().release_capacity(count).expect("open");
        received += count;
    }

    assert!(received > 60_000, "{received}");
    let trailers = body.trailers().await.expect("not cut off");
    assert_eq!(trailers.expect("a status")["grpc-status"], "0");

    drop((sender, sending));
    stopping.join().expect("no panic");
}
