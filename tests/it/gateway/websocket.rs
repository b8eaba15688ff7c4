//! The gateway over WebSocket, with a minimal client because curl has none.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
};

use kvorum_tests::member::Member;
use kvorum_tests::until::{WAIT_TIMEOUT, until};

use super::curl::Curl;
use crate::support::compare::{start_both, start_kvorum};

/// An established WebSocket.
struct Socket(TcpStream);

/// Sends an upgrade request and returns the socket and the response headers.
fn upgrade(target: &Member, path: &str, headers: &str) -> (TcpStream, String) {
    let mut socket = TcpStream::connect(target.address()).expect("listening");
    socket
        .set_read_timeout(Some(WAIT_TIMEOUT))
        .expect("a socket");

    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n{headers}\r\n"
    );
    socket.write_all(request.as_bytes()).expect("open");

    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        socket.read_exact(&mut byte).expect("a response");
        head.push(byte[0]);
    }

    (
        socket,
        String::from_utf8(head).expect("text").to_lowercase(),
    )
}

/// The example key from RFC 6455, and its expected accept value.
const KEY: &str = "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
const ACCEPT: &str = "sec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo=\r\n";

impl Socket {
    fn open(target: &Member, path: &str) -> Self {
        let (socket, head) = upgrade(target, path, KEY);
        assert!(head.starts_with("http/1.1 101 "), "{head}");
        assert!(head.contains(ACCEPT), "{head}");
        Self(socket)
    }

    /// Sends a frame with an all-zero mask, which leaves the payload unchanged.
    fn send(&mut self, opcode: u8, text: &str) {
        let length = u8::try_from(text.len()).expect("short");
        assert!(length < 126, "short");
        let mut frame = vec![0x80 | opcode, 0x80 | length, 0, 0, 0, 0];
        frame.extend_from_slice(text.as_bytes());
        self.0.write_all(&frame).expect("open");
    }

    /// Returns the next text message, or `None` if the server closes the connection.
    fn receive(&mut self) -> Option<String> {
        let mut text = Vec::new();
        loop {
            let [first, length] = self.read()?;
            let length = match length {
                126 => u16::from_be_bytes(self.read()?).into(),
                127 => u64::from_be_bytes(self.read()?),
                short => short.into(),
            };
            (&self.0).take(length).read_to_end(&mut text).ok()?;

            match first {
                0x00 | 0x01 => {}
                0x80 | 0x81 => return Some(String::from_utf8(text).expect("text")),
                _ => return None,
            }
        }
    }

    fn read<const N: usize>(&mut self) -> Option<[u8; N]> {
        let mut bytes = [0; N];
        self.0.read_exact(&mut bytes).ok()?;
        Some(bytes)
    }
}

#[test]
fn watch_is_bidirectional() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-websocket", &[]) {
        let mut socket = Socket::open(&target, "/v3/watch");
        socket.send(1, r#"{"create_request":{"key":"Zm9v"}}"#);
        let created = socket.receive().expect("a response");
        assert!(created.starts_with(r#"{"result":{"header":"#), "{created}");
        assert!(created.ends_with(r#""created":true}}"#), "{created}");

        Curl::post(&target, "/v3/kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#);
        assert!(
            socket
                .receive()
                .expect("an event")
                .contains(r#""value":"YmFy""#)
        );

        socket.send(1, r#"{"create_request":{"key":"YQ==","watch_id":"9"}}"#);
        let second = socket.receive().expect("a response");
        assert!(
            second.contains(r#""watch_id":"9","created":true"#),
            "{second}"
        );
    }
}

/// As in etcd 3.6. The gateway of 3.7 waits for the end of the request body, which a websocket cannot signal.
#[test]
fn unary_call_closes_socket_after_response() {
    let target = start_kvorum("gateway-websocket-unary", &[]);
    let mut socket = Socket::open(&target, "/v3/kv/put");
    socket.send(1, r#"{"key":"Zm9v","value":"YmFy"}"#);
    let response = socket.receive().expect("a response");
    assert!(response.contains(r#""revision":"2""#), "{response}");
    assert_eq!(socket.receive(), None);

    let mut socket = Socket::open(&target, "/v3/nowhere");
    let response = socket.receive().expect("a response").replace(", ", ",");
    assert_eq!(response, r#"{"code":5,"message":"Not Found"}"#);
}

#[test]
fn closing_socket_cancels_watch() {
    let target = start_kvorum("gateway-websocket-gone", &[]);
    let mut socket = Socket::open(&target, "/v3/watch");
    socket.send(1, r#"{"create_request":{"key":"Zm9v"}}"#);
    socket.receive().expect("a response");
    super::streams::wait_for_watchers(&target, 1.0);
    socket.send(8, "");
    super::streams::wait_for_watchers(&target, 0.0);

    let mut socket = Socket::open(&target, "/v3/watch");
    socket.send(1, r#"{"create_request":{"key":"Zm9v"}}"#);
    socket.receive().expect("a response");
    super::streams::wait_for_watchers(&target, 1.0);
    drop(socket);
    super::streams::wait_for_watchers(&target, 0.0);
}

#[test]
fn acknowledges_bearer_subprotocol() {
    for target in start_both("gateway-websocket-token", &[]) {
        let headers = format!("{KEY}Sec-WebSocket-Protocol: Bearer, some-token\r\n");
        let (_socket, head) = upgrade(&target, "/v3/watch", &headers);
        assert!(head.starts_with("http/1.1 101 "), "{head}");
        assert!(
            head.contains("sec-websocket-protocol: bearer\r\n"),
            "{head}"
        );
    }
}

#[test]
fn rejects_incomplete_handshake() {
    for target in start_both("gateway-websocket-refused", &[]) {
        for headers in [
            "Sec-WebSocket-Version: 13\r\n",
            "Sec-WebSocket-Key: eA==\r\n",
        ] {
            let (_socket, head) = upgrade(&target, "/v3/watch", headers);
            assert!(head.starts_with("http/1.1 400 "), "{head}");
        }
    }
}

#[test]
fn unfinished_messages_are_charged_to_the_pool() {
    let target = start_kvorum("gateway-websocket-unfinished", &[]);
    let mut socket = Socket::open(&target, "/v3/watch");

    // The frame announces 60,000 bytes.
    let mut frame = b"\x81\xfe\xea\x60\0\0\0\0{\"create_request\":{\"key\":\"".to_vec();
    frame.resize(50_000, b'A');
    socket.0.write_all(&frame).expect("open");

    let is_charged = |metrics: &str| {
        let name = "kvorum_memory_used_bytes{use=\"requests\"} ";
        let value = metrics.lines().find_map(|line| line.strip_prefix(name));
        value.is_some_and(|value| value.parse::<f64>().expect("a number") >= 50_000.0)
    };
    until(|| {
        let metrics = target.page("/metrics").expect("the member runs").text;
        is_charged(&metrics).then_some(()).ok_or("not charged")
    });
}

#[test]
fn large_response_is_one_message() {
    let target = start_kvorum("gateway-websocket-large", &[]);
    target.run_ok(&["put", "foo", &"v".repeat(100_000)]);

    let mut socket = Socket::open(&target, "/v3/kv/range");
    socket.send(1, r#"{"key":"Zm9v"}"#);
    let response = socket.receive().expect("a response");
    let response: serde_json::Value = serde_json::from_str(&response).expect("it is complete");
    assert_eq!(response["count"], "1");
}
