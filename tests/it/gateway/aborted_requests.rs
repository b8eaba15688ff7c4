//! Clients that disconnect in the middle of a request, and large responses.

use std::{
    io::{Read as _, Write as _},
    net::{Shutdown, TcpStream},
    thread,
};

use kvorum_tests::member::Member;

use super::curl::Curl;
use super::streams::wait_for_watchers;
use crate::limits::memory_usage::status_bytes;
use crate::support::compare::{start_both, start_kvorum};

/// Sends a request with the given Content-Length and only part of its body.
fn start_request(target: &Member, path: &str, content_length: usize, body: &str) -> TcpStream {
    let mut socket = TcpStream::connect(target.address()).expect("listening");
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: a\r\nContent-Length: {content_length}\r\n\r\n{body}"
    );
    socket.write_all(head.as_bytes()).expect("open");
    let timeout = std::time::Duration::from_secs(60);
    socket.set_read_timeout(Some(timeout)).expect("a socket");
    socket
}

#[test]
fn truncated_body_is_not_an_empty_message() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-broken", &[]) {
        for body in ["", "{"] {
            let mut socket = start_request(&target, "/v3/lease/grant", 30, body);
            socket.shutdown(Shutdown::Write).expect("open");
            let mut response = String::new();

            // A connection reset after the response is acceptable.
            let _ = socket.read_to_string(&mut response);
            assert!(
                response.is_empty() || response.starts_with("HTTP/1.1 400 "),
                "{:?} {body:?}: {response}",
                target.kind
            );
        }

        let leases = Curl::post(&target, "/v3/lease/leases", "{}").body;
        assert!(
            !leases.contains("\"leases\""),
            "{:?}: {leases}",
            target.kind
        );
    }
}

#[test]
fn disconnect_during_body_cancels_watch() {
    // kvorum only, because etcd does not respond before the body is complete.
    let target = start_kvorum("gateway-died", &[]);
    let create = r#"{"create_request":{"key":"Zm9v"}}"#;
    let mut callers = Vec::new();
    for _ in 0..5 {
        let mut socket = start_request(&target, "/v3/watch", 1000, create);
        let mut response = [0; 12];
        socket.read_exact(&mut response).expect("a response");
        assert_eq!(&response, b"HTTP/1.1 200");
        callers.push(socket);
    }

    wait_for_watchers(&target, 5.0);
    drop(callers);
    wait_for_watchers(&target, 0.0);
}

#[test]
#[ignore = "slow tier"]
fn large_responses_are_queued() {
    if Curl::is_missing() {
        return;
    }

    const CALLERS: usize = 12;
    const MIB: u64 = 1 << 20;

    let target = start_kvorum("gateway-large", &["--memory-limit=96MiB"]);
    let value = "A".repeat(1_000_000);
    for number in 0..10 {
        let put = format!(r#"{{"key":"a2{number:02}","value":"{value}"}}"#);
        let response = Curl::post_large(&target, "/v3/kv/put", put.as_bytes());
        assert_eq!(response.status, 200, "{}", response.body);
    }

    let before = status_bytes(target.process().pid(), "VmHWM");
    let lengths: Vec<usize> = thread::scope(|scope| {
        // On a slow host the last requests time out in the queue, so retry as clients do.
        let list = || loop {
            let all = r#"{"key":"AA==","range_end":"AA=="}"#;
            let response = Curl::post(&target, "/v3/kv/range", all);
            if response.status != 503
                || !response.body.contains("too many concurrent large requests")
            {
                return response;
            }
        };
        let callers: Vec<_> = (0..CALLERS).map(|_| scope.spawn(list)).collect();
        let responses = callers
            .into_iter()
            .map(|caller| caller.join().expect("the client succeeds"));
        responses.map(|response| response.body.len()).collect()
    });
    assert!(
        lengths.iter().all(|bytes| *bytes > 10_000_000),
        "{lengths:?}"
    );

    let growth = status_bytes(target.process().pid(), "VmHWM") - before;
    // Each response takes 7.5 MB as protobuf and 10 MB as JSON, so all at once would exceed 200 MB.
    println!("{CALLERS} large responses used {} MiB", growth / MIB);
    assert!(
        growth < 96 * MIB,
        "resident memory grew by {} MiB",
        growth / MIB
    );
}
