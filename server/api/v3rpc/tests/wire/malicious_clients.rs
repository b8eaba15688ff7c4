//! Clients that send too slowly, too much or endlessly. Each connection must be closed in time, with a visible reason,
//! while other clients are served.

use std::time::Duration;

use bytes::Bytes;
use kvorum_proto::etcdserverpb::{
    PutRequest, PutResponse, RangeRequest, RangeResponse, WatchResponse,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::client::{Client, framed};
use crate::streams::{WATCH, create};
use crate::test_server::{TestServer, TestServerOptions};

const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Timeout of the server. Long enough for valid clients even if a thread stalls for a while.
const SHORT: Duration = Duration::from_secs(2);
/// Timeout of a second server, whose connections must still be open when those of the first have closed. The comparison
/// is independent of the host's speed, and detects a timeout that is hard-coded or several times too long.
const LONG: Duration = Duration::from_secs(20);
/// Far above `SHORT`, so that only a connection without a timeout is open for as long.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

async fn start_with_short_timeouts() -> TestServer {
    start_with_timeouts(SHORT).await
}

async fn start_with_timeouts(timeout: Duration) -> TestServer {
    TestServer::start(TestServerOptions {
        tls: true,
        header_timeout: timeout,
        handshake_timeout: timeout,
        ..TestServerOptions::default()
    })
    .await
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("short").to_be_bytes();
    let mut frame = length[1..].to_vec();
    frame.extend([kind, flags]);
    frame.extend(stream.to_be_bytes());
    frame.extend(payload);
    frame
}

/// Header block of a put, without compression.
fn block() -> Vec<u8> {
    let mut block = vec![0x83, 0x86];
    for (name, value) in [
        (":path", PUT),
        (":authority", "localhost"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ] {
        block.push(0);
        for text in [name, value] {
            block.push(u8::try_from(text.len()).expect("short"));
            block.extend(text.bytes());
        }
    }

    block
}

async fn connect_tcp(server: &TestServer) -> TcpStream {
    TcpStream::connect(server.address).await.expect("listening")
}

/// Connection that has sent the preface and settings.
async fn connect_http2(server: &TestServer) -> TcpStream {
    let mut socket = connect_tcp(server).await;
    socket.write_all(PREFACE).await.expect("open");
    let settings = frame(SETTINGS, 0, 0, &[]);
    socket.write_all(&settings).await.expect("open");
    socket
}

/// Reads until the connection ends, which must happen in time. Returns the received bytes.
async fn read_to_end(socket: &mut TcpStream) -> Vec<u8> {
    let mut rest = Vec::new();
    // The connection may be closed or reset.
    let ended = tokio::time::timeout(TEST_TIMEOUT, socket.read_to_end(&mut rest)).await;
    let _ = ended.expect("the connection is closed in time");
    rest
}

/// Returns `true` if the server has not closed the connection.
async fn is_open(socket: &mut TcpStream) -> bool {
    let rest = &mut Vec::new();
    let ended = tokio::time::timeout(Duration::from_millis(10), socket.read_to_end(rest));
    ended.await.is_err()
}

/// Returns the error code of the GOAWAY frame in the received frames.
fn goaway(mut frames: &[u8]) -> Option<u32> {
    while let Some((head, after)) = frames.split_first_chunk::<9>() {
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        let payload = after.get(..length)?;
        if head[3] == GOAWAY {
            let code = payload.get(4..8)?.try_into().ok()?;
            return Some(u32::from_be_bytes(code));
        }
        frames = &after[length..];
    }
    None
}

async fn assert_others_served(server: &TestServer) {
    let client = Client::connect(server).await;
    let get = RangeRequest {
        key: "k".into(),
        ..RangeRequest::default()
    };
    client
        .unary::<RangeResponse>(RANGE, &get)
        .await
        .expect("others are served");
}

#[tokio::test]
async fn connection_setup_steps_time_out() {
    let server = start_with_short_timeouts().await;
    let long_timeout_server = start_with_timeouts(LONG).await;
    let mut slow = Vec::new();
    let mut long_lived = Vec::new();

    for bytes in [
        &b""[..],                            // TCP
        b"\x16\x03\x01\x02\x00\x01\x00\x01", // TLS
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n",     // HTTP/2's preface
    ] {
        for (server, sockets) in [
            (&long_timeout_server, &mut long_lived),
            (&server, &mut slow),
        ] {
            let mut socket = connect_tcp(server).await;
            socket.write_all(bytes).await.expect("open");
            sockets.push(socket);
        }
    }

    assert_others_served(&server).await;
    for mut socket in slow {
        read_to_end(&mut socket).await;
    }

    for (step, mut socket) in long_lived.into_iter().enumerate() {
        assert!(
            is_open(&mut socket).await,
            "the timeout of step {step} is fixed or too long"
        );
    }
}

/// A link can pause anywhere in a request. Only a connection that may not yet send requests has a timeout.
#[tokio::test]
async fn pause_within_headers_ends_no_connection() {
    let server = start_with_short_timeouts().await;
    let greeting = [PREFACE, &frame(SETTINGS, 0, 0, &[])].concat();
    let complete = frame(HEADERS, END_HEADERS, 1, &block());
    let mut paused = Vec::new();

    for bytes in [
        &b"GET /version HTTP/1.1\r\nhost: x\r"[..],
        &[&greeting[..], &frame(HEADERS, 0, 1, &block())].concat(),
        &[&greeting[..], &complete[..20]].concat(),
    ] {
        let mut socket = connect_tcp(&server).await;
        socket.write_all(bytes).await.expect("open");
        paused.push(socket);
    }

    // The timeout has passed for all of them once it has ended a later connection.
    assert_others_served(&server).await;
    read_to_end(&mut connect_tcp(&server).await).await;
    for (kind, mut socket) in paused.into_iter().enumerate() {
        assert!(is_open(&mut socket).await, "connection {kind}");
    }
}

#[tokio::test]
async fn continuation_flood_closes_connection() {
    let server = start_with_short_timeouts().await;
    let mut socket = connect_http2(&server).await;
    let mut flood = frame(HEADERS, 0, 1, &block());
    for _ in 0..10_000 {
        flood.extend(frame(CONTINUATION, 0, 1, &[]));
    }

    // The server may close the connection before it has read everything.
    let _ = socket.write_all(&flood).await;
    let bytes = read_to_end(&mut socket).await;
    assert_eq!(goaway(&bytes), Some(11), "ENHANCE_YOUR_CALM");
    assert_others_served(&server).await;
}

#[tokio::test]
async fn rejects_oversized_headers() {
    let server = start_with_short_timeouts().await;
    let client = Client::connect(&server).await;
    let long = vec![b'x'; 70 * 1024];
    let mut call = client.open(PUT, &[("x-long", &long)]).await;
    assert_eq!(call.status().await, 431, "Request Header Fields Too Large");
    assert_others_served(&server).await;
}

/// CVE-2023-44487: opening and resetting streams costs a client nothing.
#[tokio::test]
async fn rapid_reset_closes_connection() {
    let server = start_with_short_timeouts().await;
    let mut socket = connect_http2(&server).await;
    let mut flood = Vec::new();
    for number in 0..20_000 {
        let stream = 2 * number + 1;
        flood.extend(frame(HEADERS, END_HEADERS, stream, &block()));
        flood.extend(frame(RST_STREAM, 0, stream, &[0, 0, 0, 8]));
    }

    let _ = socket.write_all(&flood).await;
    let bytes = read_to_end(&mut socket).await;
    assert_eq!(goaway(&bytes), Some(11), "ENHANCE_YOUR_CALM");
    assert_others_served(&server).await;
}

/// Responses to pings and settings must not accumulate for a client that does not read them.
#[tokio::test]
async fn ping_and_settings_floods_get_backpressure() {
    let server = start_with_short_timeouts().await;
    for kind in [PING, SETTINGS] {
        let mut socket = connect_http2(&server).await;
        let payload: &[u8] = if kind == PING { &[0; 8] } else { &[] };
        let chunk = frame(kind, 0, 0, payload).repeat(1000);
        let mut sent = 0;

        // The server stops reading, so the socket buffers of some MiB fill up.
        while tokio::time::timeout(SHORT, socket.write_all(&chunk))
            .await
            .is_ok_and(|written| written.is_ok())
        {
            sent += chunk.len();
            assert!(sent < 64 << 20, "no backpressure: {kind}");
        }

        assert_others_served(&server).await;
    }
}

/// h2 treats many buffered small messages as an attack, so they must be consumed while others are still arriving. Some
/// clients end a request with a separate frame, which may arrive after the response; that is legitimate too.
#[tokio::test]
async fn accepts_burst_of_small_requests() {
    const REQUESTS: u32 = 5000;
    const BATCH: u32 = 100;
    const WINDOW_UPDATE: u8 = 8;

    let server = TestServer::start(TestServerOptions::default()).await;
    let mut socket = connect_http2(&server).await;
    let open_window = frame(WINDOW_UPDATE, 0, 0, &(1_u32 << 24).to_be_bytes());
    socket.write_all(&open_window).await.expect("open");

    let message = framed(&PutRequest::new("k", "v"));
    let burst = |streams: std::ops::Range<u32>, flags| {
        let request = |number| {
            let stream = 2 * number + 1;
            let head = frame(HEADERS, END_HEADERS, stream, &block());
            [head, frame(DATA, flags, stream, &message)].concat()
        };
        streams.flat_map(request).collect::<Vec<u8>>()
    };

    let mut received = Vec::new();
    for (first, flags) in [(0, END_STREAM), (REQUESTS, 0)] {
        let requests = burst(first..first + REQUESTS, flags);
        exchange(&mut socket, &mut received, &requests, REQUESTS).await;
    }

    // h2 remembers a finished stream for five seconds, and tolerates 1,024 frames for forgotten ones. A whole burst can take
    // longer on a busy host, so each batch carries the ends of the previous one.
    let mut late_ends = Vec::new();
    for first in (2 * REQUESTS..).step_by(BATCH as usize).take(20) {
        let requests = [late_ends, burst(first..first + BATCH, 0)].concat();
        exchange(&mut socket, &mut received, &requests, BATCH).await;

        late_ends = (first..first + BATCH)
            .flat_map(|number| frame(DATA, END_STREAM, 2 * number + 1, &[]))
            .collect();
    }
}

/// Sends requests and waits for `expected` responses. Bytes of an incomplete frame remain in `received`.
async fn exchange(socket: &mut TcpStream, received: &mut Vec<u8>, requests: &[u8], expected: u32) {
    let (mut read, mut write) = socket.split();
    let receiving = async {
        let mut responses = 0;
        while responses < expected {
            let count = read.read_buf(received).await.expect("open");
            assert!(count > 0, "closed after {responses} responses");
            while let Some([a, b, c, kind, flags]) = received.first_chunk() {
                let end = 9 + u32::from_be_bytes([0, *a, *b, *c]) as usize;
                assert_ne!(*kind, GOAWAY, "after {responses} responses");
                if received.len() < end {
                    break;
                }
                responses += u32::from(*kind == HEADERS && flags & END_STREAM != 0);
                received.drain(..end);
            }
        }
    };
    let (written, ()) = tokio::join!(write.write_all(requests), receiving);
    written.expect("open");
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn keepalive_closes_only_unresponsive_connections() {
    let server = TestServer::start(TestServerOptions {
        keepalive: SHORT,
        ..TestServerOptions::default()
    })
    .await;
    let client = Client::connect(&server).await;
    let mut watch = client.open(WATCH, &[]).await;
    watch.send(&create("k", 0));

    let _created: WatchResponse = watch.next().await.expect("open").expect("a response");
    let long_timeout_server = TestServer::start(TestServerOptions::default()).await;
    let mut long_lived = connect_http2(&long_timeout_server).await;
    for _ in 0..3 {
        let mut unresponsive = connect_http2(&server).await;
        let received = read_to_end(&mut unresponsive).await;
        let ping = frame(PING, 0, 0, b"kvorum\0\0");
        assert!(received.windows(ping.len()).any(|frame| frame == ping));
    }

    assert!(is_open(&mut long_lived).await, "a fixed timeout");
    let stored = client
        .unary::<PutResponse>(PUT, &PutRequest::new("k", "v"))
        .await;
    stored.expect("the same connection");
    let event: WatchResponse = watch.next().await.expect("open").expect("an event");
    assert_eq!(event.events.len(), 1);
}

#[tokio::test]
async fn rejects_oversized_body_by_length() {
    let server = start_with_short_timeouts().await;
    let client = Client::connect(&server).await;
    let mut call = client.open(PUT, &[]).await;
    let gigabyte = Bytes::from_static(b"\0\x40\0\0\0garbage");
    call.requests.send_data(gigabyte, false).expect("open");

    let error = call.next::<PutResponse>().await.expect_err("rejected");
    assert_eq!(error.code, 8, "ResourceExhausted");
    assert!(
        error
            .message
            .starts_with("grpc: received message larger than max (1073741824"),
        "{}",
        error.message
    );
}
