//! Limits of the gateway: open calls, time, and the size of messages and headers.

use kvorum_tests::member::ServerKind;

use super::curl::Curl;
use crate::support::compare::{start_both, start_kvorum};

const RANGE: &str = "/v3/kv/range";
const KEY: &str = r#"{"key":"Zm9v"}"#;

#[test]
fn requests_share_stream_limit() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-streams", &["--max-concurrent-streams=2"]) {
        let watch = || {
            let body = r#"{"create_request":{"key":"Zm9v"}}"#;
            let mut stream = Curl::stream(&target, "/v3/watch", body);
            assert_eq!(stream.head().status, 200);
            stream
        };
        let first = watch();
        let _second = watch();
        let short_timeout = ["-H", "Grpc-Timeout: 300m", "--data-binary", KEY];
        let response = Curl::request(&target, RANGE, &short_timeout);
        assert_eq!(response.status, 504, "{response:?}");
        assert!(response.body.contains("deadline exceeded"), "{response:?}");

        drop(first);
        let response = Curl::post(&target, RANGE, KEY);
        assert_eq!(response.status, 200, "{response:?}");
    }
}

#[test]
#[ignore = "slow tier: long"]
fn rejects_oversized_message() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-size", &[]) {
        // The first exceeds the gRPC message limit, the second only the request limit.
        for (base64_bytes, status, text) in [
            (3_000_000, 429, "larger than max"),
            (2_200_000, 400, "etcdserver: request is too large"),
        ] {
            let value = "A".repeat(base64_bytes);
            let body = format!(r#"{{"key":"Zm9v","value":"{value}"}}"#);
            let response = Curl::post_large(&target, "/v3/kv/put", body.as_bytes());
            assert_eq!(response.status, status, "{response:?}");
            assert!(response.body.contains(text), "{response:?}");
        }
    }
}

#[test]
fn rejects_oversized_body_early() {
    if Curl::is_missing() {
        return;
    }

    let target = start_kvorum("gateway-body", &[]);
    let body = [br#"{"key":""#.to_vec(), vec![b'A'; 6_000_000]].concat();
    let response = Curl::post_large(&target, "/v3/kv/put", &body);
    assert_eq!(response.status, 429, "{response:?}");
    assert_eq!(
        response.body,
        r#"{"code":8,"message":"kvorum: a JSON message is larger than max (4194304 bytes)"}"#
    );

    let mut stream = Curl::stream(&target, "/v3/lease/keepalive", r#"{"ID":"7"}"#);
    assert_eq!(stream.head().status, 200);
}

#[test]
fn limits_header_size_and_count() {
    if Curl::is_missing() {
        return;
    }

    let target = start_kvorum("gateway-headers", &[]);
    let cookie = format!("Cookie: {}", "a=b; ".repeat(8_000));
    let response = Curl::request(&target, RANGE, &["-H", &cookie, "--data-binary", KEY]);
    assert_eq!(response.status, 200, "{response:?}");

    let flood = format!("Cookie: {}", "a=b; ".repeat(16_000));
    let response = Curl::request(&target, RANGE, &["-H", &flood, "--data-binary", KEY]);
    assert_eq!(response.status, 431, "{response:?}");

    let mut many: Vec<String> = Vec::new();
    for number in 0..500 {
        many.extend(["-H".to_owned(), format!("Grpc-Metadata-H{number}: x")]);
    }

    let mut options: Vec<&str> = many.iter().map(String::as_str).collect();
    options.extend(["--data-binary", KEY]);
    let response = Curl::request(&target, RANGE, &options);
    assert_eq!(response.status, 431, "{response:?}");
    assert_eq!(Curl::post(&target, RANGE, KEY).status, 200);
}

#[test]
#[ignore = "slow tier: long"]
fn enforces_grpc_timeout() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-deadline", &[]) {
        let watch = r#"{"create_request":{"key":"Zm9v"}}"#;
        // Long enough for the headers to be sent first, even if a thread is descheduled.
        let options = ["-H", "Grpc-Timeout: 5S", "--data-binary", watch];
        let mut stream = Curl::stream_with(&target, "/v3/watch", &options);
        stream.head();

        let lines = stream.rest();
        let last = lines.last().expect("a last line");

        // In etcd two timers race, and one of them yields the HTTP/2 library's error.
        let is_error =
            |message: &str| *last == format!(r#"{{"error":{{"code":4,"message":"{message}"}}}}"#);
        let reset = "stream terminated by RST_STREAM with error code: CANCEL";
        let is_etcd_reset = matches!(target.kind, ServerKind::Etcd) && is_error(reset);
        assert!(
            is_etcd_reset || is_error("context deadline exceeded"),
            "{:?}: {last}",
            target.kind
        );
    }

    let target = start_kvorum("gateway-no-time", &[]);
    assert_eq!(target.kind, ServerKind::Kvorum);
    let options = [
        "-H",
        "Grpc-Timeout: 1n",
        "--data-binary",
        r#"{"key":"Zm9v"}"#,
    ];
    let response = Curl::request(&target, "/v3/kv/put", &options);
    assert_eq!(
        (response.status, response.body.as_str()),
        (504, r#"{"code":4,"message":"context deadline exceeded"}"#)
    );

    // The timed-out put was not applied.
    let response = Curl::post(&target, RANGE, KEY);
    assert!(!response.body.contains("kvs"), "{response:?}");
}
