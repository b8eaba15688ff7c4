//! A client that requests large values and never reads the responses, with maximum HTTP/2 windows.

use h2::client::{Builder, SendRequest};
use http::Request;
use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until_async;
use pb::watch_request::RequestUnion;
use prost::Message as _;
use prost::bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use tokio::net::TcpStream;

use super::memory_usage::{FIXED_THREADS, has_peak_or_skip, peak_bytes, status_bytes};
use crate::metrics::text::fetch;
use crate::support::compare::{get, put};

const KEY: &str = "large";
const VALUE_BYTES: usize = 400_000;
/// The reads below come from the same address, so they queue behind these calls until their connection is closed.
const CALLS: usize = 500;
/// Half of what the responses would take.
const GROWTH_MAX: u64 = 100 << 20;
/// Number of reads on another connection meanwhile.
const READS: usize = 25;

/// Sends the calls and never reads from the socket, for as long as the returned value lives.
async fn call_and_never_read(server: &Member, method: &str) -> impl Sized + use<> {
    let socket = TcpStream::connect(server.address())
        .await
        .expect("the server is listening");
    let (unread, write) = socket.into_split();
    let (empty_input, kept) = tokio::io::duplex(1);
    let (sender, connection) = Builder::new()
        .initial_window_size(i32::MAX.cast_unsigned())
        .initial_connection_window_size(i32::MAX.cast_unsigned())
        .initial_max_send_streams(CALLS)
        .handshake::<_, Bytes>(tokio::io::join(empty_input, write))
        .await
        .expect("the handshake needs no response");
    let connection = tokio::spawn(connection);
    let message = get(KEY).encode_to_vec();

    let mut framed = BytesMut::new();
    framed.put_u8(0);
    framed.put_u32(u32::try_from(message.len()).expect("short"));
    framed.put_slice(&message);

    let framed = framed.freeze();
    let mut responses = Vec::new();
    for _ in 0..CALLS {
        let request = Request::post(format!("http://localhost/etcdserverpb.KV/{method}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())
            .expect("a request");
        let mut sender = sender.clone().ready().await.expect("open");
        let (response, mut sending) = sender.send_request(request, false).expect("open");
        sending.send_data(framed.clone(), true).expect("open");
        responses.push(response);
    }

    (unread, kept, connection, responses)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn unread_responses_use_bounded_memory() {
    flood("Range", "unary").await;
    flood("RangeStream", "server_stream").await;
}

async fn flood(method: &str, kind: &str) {
    let dir = TestDir::new(method);
    let server = Member::plain(&dir)
        .flag(FIXED_THREADS)
        .flag("--memory-limit=96MiB")
        .started();
    let rpc = server.rpc().await;
    let stored = rpc.call(put(KEY, &"v".repeat(VALUE_BYTES))).await;
    stored.expect("stored");

    let before = status_bytes(server.process().pid(), "VmRSS");
    let unread = call_and_never_read(&server, method).await;
    let started_series = format!(
        "grpc_server_started_total{{grpc_method=\"{method}\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"{kind}\"}} {CALLS}"
    );
    until_async(async || {
        let metrics = fetch(server.address(), "/metrics");
        metrics
            .contains(&started_series)
            .then_some(())
            .ok_or(metrics)
    })
    .await;
    for _ in 0..READS {
        let read: pb::RangeResponse = rpc.call(get(KEY)).await.expect("served");
        assert_eq!(read.kvs.len(), 1);
    }

    let growth = status_bytes(server.process().pid(), "VmHWM") - before;
    println!("{method}: resident memory grew by {} MiB", growth >> 20);
    assert!(growth < GROWTH_MAX);
    drop(unread);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_keep_alive_holds_no_call_permit() {
    const RENEWALS: usize = 50_000;

    let dir = TestDir::new("unread-renewals");
    let server = Member::plain(&dir)
        .flag(FIXED_THREADS)
        .flag("--max-client-requests=4")
        .started();
    let rpc = server.rpc().await;
    let granted = rpc.call(pb::LeaseGrantRequest { ttl: 600, id: 1 }).await;
    granted.expect("granted");

    // With a window of zero, no response can be sent.
    let socket = TcpStream::connect(server.address())
        .await
        .expect("the server is listening");
    let handshake = Builder::new()
        .initial_window_size(0)
        .handshake::<_, Bytes>(socket);
    let (sender, connection) = handshake.await.expect("accepted");
    tokio::spawn(connection);

    let request = Request::post("http://localhost/etcdserverpb.Lease/LeaseKeepAlive")
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())
        .expect("a request");
    let mut sender = sender.ready().await.expect("open");
    let (response, mut requests) = sender.send_request(request, false).expect("open");
    let renewal_of_lease_1 = [0, 0, 0, 0, 2, 8, 1];
    let sent = requests.send_data(renewal_of_lease_1.repeat(RENEWALS).into(), false);
    sent.expect("open");

    let _unread = response.await.expect("headers need no window");

    // The stream has stalled once it has stopped renewing.
    let mut before = String::new();
    until_async(async || {
        let metrics = fetch(server.address(), "/metrics");
        let mut lines = metrics.lines();
        let renewed = lines
            .find(|line| line.starts_with("etcd_debugging_lease_renewed_total "))
            .expect("exported")
            .to_owned();
        (std::mem::replace(&mut before, renewed.clone()) == renewed)
            .then_some(())
            .ok_or(renewed)
    })
    .await;
    let served =
        tokio::time::timeout(kvorum_tests::until::WAIT_TIMEOUT, rpc.call(put("k", "v"))).await;
    served.expect("a permit is free").expect("served");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_that_only_sends_is_reset_within_the_limit() {
    let dir = TestDir::new("only-sends");
    let flags = [FIXED_THREADS, "--memory-limit=32MiB"];
    let server = Member::plain(&dir).flags(flags).started();

    let socket = TcpStream::connect(server.address()).await;
    let handshake = Builder::new()
        .initial_window_size(0)
        .handshake::<_, Bytes>(socket.expect("the server is listening"));
    let (sender, connection) = handshake.await.expect("accepted");
    tokio::spawn(connection);

    let request = Request::post("http://localhost/etcdserverpb.Watch/Watch")
        .header("content-type", "application/grpc")
        .body(())
        .expect("a request");
    let mut sender = sender.ready().await.expect("open");
    let (_unread, mut requests) = sender.send_request(request, false).expect("open");
    let create_watcher = [0, 0, 0, 0, 2, 0x0a, 0];
    let sent = requests.send_data(create_watcher.repeat(2 << 20).into(), false);
    sent.expect("open");

    let reset = std::future::poll_fn(|task| requests.poll_reset(task));
    let reset = tokio::time::timeout(kvorum_tests::until::WAIT_TIMEOUT, reset).await;
    let reason = reset.expect("it is reset").expect("the connection stays");
    // After `CANCEL`, etcd's Go client would never watch again.
    assert_eq!(reason, h2::Reason::INTERNAL_ERROR);
    server
        .rpc()
        .await
        .call(put("k", "v"))
        .await
        .expect("served");

    if has_peak_or_skip() {
        let mib = peak_bytes(&server) >> 20;
        assert!(mib < 32, "{mib} MiB");
    }
}

/// Kubernetes' API server opens many watches and calls at once when it starts.
#[tokio::test]
async fn stream_that_is_read_is_not_reset_for_the_calls_of_its_client() {
    const WATCHERS: usize = 500;

    let dir = TestDir::new("calls-and-stream");
    let flags = [FIXED_THREADS, "--memory-limit=32MiB"];
    let server = Member::plain(&dir).flags(flags).started();
    let connect = async || {
        let socket = TcpStream::connect(server.address()).await;
        let handshake = h2::client::handshake(socket.expect("the server is listening"));
        let (sender, connection) = handshake.await.expect("accepted");
        tokio::spawn(connection);
        sender
    };
    let open = async |sender: &SendRequest<Bytes>, method: &str| {
        let request = Request::post(format!("http://localhost/etcdserverpb.{method}"))
            .header("content-type", "application/grpc")
            .body(())
            .expect("a request");
        let mut sender = sender.clone().ready().await.expect("open");
        sender.send_request(request, false).expect("open")
    };

    // Calls stay in flight until their messages arrive.
    let (sender, mut calls) = (connect().await, Vec::new());
    for _ in 0..1500 {
        calls.push(open(&sender, "KV/Range").await);
    }
    let (last, _) = calls.last_mut().expect("a call");
    let rejection = last.await.expect("a response");
    let message = rejection.headers()["grpc-message"].to_str();
    assert!(message.is_ok_and(|message| message.contains("in flight")));

    let (response, mut requests) = open(&connect().await, "Watch/Watch").await;
    let mut responses = response.await.expect("a response").into_body();
    let create = pb::WatchCreateRequest {
        key: "/registry/pods/default/name".into(),
        ..Default::default()
    };
    let request_union = Some(RequestUnion::CreateRequest(create));
    let message = pb::WatchRequest { request_union }.encode_to_vec();
    let length = u8::try_from(message.len()).expect("short");
    for _ in 0..WATCHERS {
        let framed = [&[0, 0, 0, 0, length], &message[..]].concat();
        requests.send_data(framed.into(), false).expect("open");
    }

    let mut received = BytesMut::new();
    for _ in 0..WATCHERS {
        while received.len() < 5 || received.len() < 5 + usize::from(received[4]) {
            let chunk = responses.data().await.expect("the stream stays open");
            received.put(chunk.expect("it is not reset"));
        }

        received.advance(4);
        let length = received.get_u8().into();
        let response = pb::WatchResponse::decode(received.split_to(length)).expect("valid");
        assert!(response.created && !response.canceled, "{response:?}");
    }
}
