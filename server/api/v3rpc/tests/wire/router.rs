//! Limits of a listener that serves a router, as the console's does.

use std::net::SocketAddr;
use std::time::Duration;

use axum::routing::get;
use axum::{Extension, Router};
use kvorum_member::ConnectionInfo;
use kvorum_net::ConnectionSlot;
use kvorum_v3rpc::{Listener, ListenerScope, ListenerTls, ServerOptions, serve_router};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::endpoints::connect_tls;
use crate::test_server::{TestServer, self_signed, start_server};

const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n";
/// Response body: the router returns the client's address.
const RESPONSE_BODY: &[u8] = b"127.0.0.1";

struct RouterServer {
    address: SocketAddr,
    stop: watch::Sender<bool>,
    serving: JoinHandle<()>,
    _member: TestServer,
}

async fn start(options: ServerOptions, tls: Option<ListenerTls>) -> RouterServer {
    let member = start_server().await;
    let socket = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = socket.local_addr().expect("bound");
    let listener = Listener {
        socket,
        allow_plaintext: tls.is_none(),
        tls,
        scope: ListenerScope::Console,
    };

    let address_of = |Extension(client): Extension<ConnectionInfo>| async move {
        assert_eq!(client.local_address, Some(client.address));
        client.address.to_string()
    };
    let sign_in = |Extension(slot): Extension<ConnectionSlot>| async move {
        slot.authenticate();
        RESPONSE_BODY
    };
    let router = Router::new()
        .route("/", get(address_of))
        .route("/sign-in", get(sign_in));
    let (stop, stopping) = watch::channel(false);
    let serving = serve_router(listener, router, member.handle(), options, stopping);

    RouterServer {
        address,
        stop,
        serving: tokio::task::spawn_local(serving),
        _member: member,
    }
}

impl RouterServer {
    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.expect("listening")
    }

    async fn shutdown(self) {
        self.stop.send_replace(true);
        self.serving.await.expect("no panic");
    }
}

/// Sends a request and returns the response.
async fn exchange(mut socket: impl AsyncRead + AsyncWrite + Unpin) -> String {
    socket.write_all(REQUEST).await.expect("open");
    read_response(&mut socket).await
}

async fn read_response(socket: &mut (impl AsyncRead + Unpin)) -> String {
    let mut response = Vec::new();
    while !response.ends_with(RESPONSE_BODY) {
        let count = socket.read_buf(&mut response).await.expect("open");
        assert!(count > 0, "{}", String::from_utf8_lossy(&response));
    }
    String::from_utf8(response).expect("text")
}

/// Waits until a connection is closed, without a response.
async fn assert_closed(socket: &mut TcpStream) {
    let mut received = Vec::new();
    // Both a clean close and a reset are fine.
    let _ = socket.read_to_end(&mut received).await;
    assert!(!received.starts_with(b"HTTP/1.1 200"));
}

#[tokio::test(flavor = "local")]
async fn header_timeout_does_not_apply_between_requests() {
    let options = ServerOptions {
        handshake_timeout: Duration::from_millis(50),
        header_timeout: Duration::from_millis(50),
        ..ServerOptions::default()
    };
    let server = start(options, None).await;
    let mut idle = server.connect().await;
    exchange(&mut idle).await;

    let mut silent = server.connect().await;
    let mut slow = server.connect().await;
    slow.write_all(&REQUEST[..20]).await.expect("open");
    for socket in [&mut silent, &mut slow] {
        assert_closed(socket).await;
    }

    let response = exchange(&mut idle).await;
    assert!(response.starts_with("HTTP/1.1 200 OK"), "{response}");
    idle.write_all(&REQUEST[..20]).await.expect("open");
    assert_closed(&mut idle).await;
    server.shutdown().await;
}

#[tokio::test(flavor = "local")]
async fn excess_connection_evicts_anonymous_one_or_waits() {
    let options = ServerOptions {
        connections_max: 4,
        ..ServerOptions::default()
    };
    let server = start(options, None).await;
    let mut anonymous = server.connect().await;
    exchange(&mut anonymous).await;
    let mut served = Vec::new();
    for _ in 0..4 {
        let mut socket = server.connect().await;
        let request = b"GET /sign-in HTTP/1.1\r\nhost: localhost\r\n\r\n";
        socket.write_all(request).await.expect("open");
        read_response(&mut socket).await;
        served.push(socket);
    }
    assert_closed(&mut anonymous).await;

    let mut last = server.connect().await;
    last.write_all(REQUEST).await.expect("queued");
    let waiting = tokio::time::timeout(Duration::from_millis(100), last.readable()).await;
    assert!(waiting.is_err(), "the last waits while the others are open");

    served.pop();
    read_response(&mut last).await;
    server.shutdown().await;
}

#[tokio::test(flavor = "local")]
async fn rejects_header_flood() {
    let server = start(ServerOptions::default(), None).await;
    let many = (0..200)
        .map(|n| format!("x-{n}: 1\r\n"))
        .collect::<String>();
    let long = format!("x: {}\r\n", "y".repeat(256 * 1024));
    for flood in [many, long] {
        let mut socket = server.connect().await;
        let request = format!("GET / HTTP/1.1\r\nhost: localhost\r\n{flood}\r\n");
        // The response may arrive before the request is sent completely.
        let _ = socket.write_all(request.as_bytes()).await;
        let mut response = vec![0; 64];
        let count = socket.read(&mut response).await.expect("a rejection");
        let response = String::from_utf8_lossy(&response[..count]).into_owned();
        let expected = "HTTP/1.1 431 Request Header Fields Too Large";
        assert!(response.starts_with(expected), "{response}");
    }

    server.shutdown().await;
}

#[tokio::test(flavor = "local")]
async fn reloaded_certificate_applies_to_new_connections() {
    let (old, config) = self_signed();
    let configs = watch::Sender::new(config);
    let server = start(ServerOptions::default(), Some(configs.subscribe())).await;
    let connect = |certificate| connect_tls(server.address, certificate, b"http/1.1");
    exchange(connect(old.clone()).await.expect("trusted")).await;

    let (new, config) = self_signed();
    assert!(connect(new.clone()).await.is_err());
    configs.send_replace(config);
    assert!(connect(old).await.is_err());

    exchange(connect(new).await.expect("trusted")).await;
    server.shutdown().await;
}

#[tokio::test(flavor = "local")]
async fn closes_connections_without_tls_handshake() {
    let options = ServerOptions {
        handshake_timeout: Duration::from_millis(500),
        ..ServerOptions::default()
    };
    let tls = watch::Sender::new(self_signed().1);
    let server = start(options, Some(tls.subscribe())).await;
    let mut silent = server.connect().await;
    let mut plain = server.connect().await;
    let mut half = server.connect().await;
    plain.write_all(REQUEST).await.expect("open");

    // A TLS record header without a payload.
    half.write_all(b"\x16\x03\x01\x01\x00").await.expect("open");
    for socket in [&mut silent, &mut plain, &mut half] {
        assert_closed(socket).await;
    }

    server.shutdown().await;
}
