//! Streams through the gateway: immediate events, messages before an error, and clients that disconnect.

use kvorum_tests::member::{Member, ServerKind};
use kvorum_tests::until::until;

use super::curl::{Curl, Stream};
use crate::support::compare::{start_both, start_kvorum};

const WATCH: &str = "/v3/watch";
const CREATE: &str = r#"{"create_request":{"key":"Zm9v"}}"#;

fn watch(target: &Member) -> Stream {
    let mut stream = Curl::stream(target, WATCH, CREATE);
    let head = stream.head();
    assert_eq!(head.status, 200);
    let created = stream.line().expect("a response");
    assert!(created.starts_with(r#"{"result":{"header":{"#), "{created}");
    assert!(created.ends_with(r#""created":true}}"#), "{created}");
    stream
}

fn put(target: &Member, value: &str) {
    let response = Curl::post(
        target,
        "/v3/kv/put",
        &format!(r#"{{"key":"Zm9v","value":"{value}"}}"#),
    );
    assert_eq!(response.status, 200, "{response:?}");
}

#[test]
fn watch_outlives_request_body() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-watch", &[]) {
        let mut stream = watch(&target);
        for value in ["YmFy", "YmF6"] {
            put(&target, value);
            let event = stream.line().expect("an event");
            assert!(event.contains(&format!(r#""value":"{value}""#)), "{event}");
        }
    }
}

#[test]
fn stream_uses_chunked_json() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-head", &[]) {
        let mut stream = Curl::stream(&target, WATCH, CREATE);
        assert_eq!(
            stream.head().headers,
            [
                "Access-Control-Allow-Headers: accept, content-type, authorization",
                "Access-Control-Allow-Methods: POST, GET, OPTIONS, PUT, DELETE",
                "Access-Control-Allow-Origin: *",
                "Content-Type: application/json",
                "Grpc-Metadata-Content-Type: application/grpc",
                "Transfer-Encoding: chunked",
            ]
        );
    }
}

#[test]
fn truncated_message_keeps_stream_open() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-broken-watch", &[]) {
        let body = format!("{CREATE}{{\"progress_request\":");
        let mut stream = Curl::stream(&target, WATCH, &body);
        stream.head();
        assert!(
            stream
                .line()
                .expect("a response")
                .contains(r#""created":true"#)
        );

        put(&target, "YmFy");
        assert!(
            stream
                .line()
                .expect("an event")
                .contains(r#""value":"YmFy""#)
        );
    }
}

#[test]
fn failed_stream_ends_with_error() {
    if Curl::is_missing() {
        return;
    }

    let mut target = start_kvorum("gateway-stopped", &[]);
    let mut stream = watch(&target);
    target.stop();
    let rest = stream.rest();
    let last = rest.last().expect("a last line");
    assert!(
        last.starts_with(r#"{"error":{"code":"#) && last.ends_with(r#""}}"#),
        "{rest:?}"
    );
}

/// The value of a gauge without labels.
fn gauge(target: &Member, name: &str) -> Option<f64> {
    let metrics = target.page("/metrics")?.text;
    metrics
        .lines()
        .find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

pub(super) fn wait_for_watchers(target: &Member, expected: f64) {
    until(|| {
        let watchers = gauge(target, "etcd_debugging_mvcc_watcher_total");
        (watchers == Some(expected)).then_some(()).ok_or(watchers)
    });
}

#[test]
fn disconnect_cancels_watch() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-gone", &[]) {
        let streams: Vec<Stream> = (0..5).map(|_| watch(&target)).collect();
        wait_for_watchers(&target, 5.0);
        drop(streams);
        wait_for_watchers(&target, 0.0);
        put(&target, "YmFy");
    }
}

#[test]
fn keep_alive_responds_to_each_message() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-keepalive", &[]) {
        Curl::post(&target, "/v3/lease/grant", r#"{"ID":"7","TTL":"1000"}"#);
        let body = r#"{"ID":"7"}{"ID":7}{"ID":"8"}"#;
        let mut stream = Curl::stream(&target, "/v3/lease/keepalive", body);
        stream.head();

        let lines = stream.rest();
        assert_eq!(lines.len(), 3, "{lines:?}");
        assert!(
            lines[1].ends_with(r#""ID":"7","TTL":"1000"}}"#),
            "{lines:?}"
        );

        // An unknown lease has no TTL.
        assert!(lines[2].ends_with(r#""ID":"8"}}"#), "{lines:?}");
    }
}

#[test]
fn works_over_http2() {
    if Curl::is_missing() {
        return;
    }

    let target = start_kvorum("gateway-http2", &[]);
    let http2 = ["--http2-prior-knowledge", "--data-binary"];
    let put = [&http2[..], &[r#"{"key":"Zm9v","value":"YmFy"}"#]].concat();
    let response = Curl::request(&target, "/v3/kv/put", &put);
    assert_eq!(response.status, 200, "{response:?}");
    assert!(response.body.contains(r#""revision":"2""#), "{response:?}");

    let create = r#"{"create_request":{"key":"Zm9v","start_revision":2}}"#;
    let watch = [&http2[..], &[create]].concat();
    let mut stream = Curl::stream_with(&target, WATCH, &watch);
    assert_eq!(stream.head().status, 200);
    assert!(
        stream
            .line()
            .expect("a response")
            .contains(r#""created":true"#)
    );
    assert!(
        stream
            .line()
            .expect("an event")
            .contains(r#""value":"YmFy""#)
    );

    drop(stream);
    wait_for_watchers(&target, 0.0);
    assert_eq!(target.kind, ServerKind::Kvorum);
}

#[test]
#[ignore = "slow tier: long"]
fn large_range_is_complete() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-large", &[]) {
        let value = "QUJD".repeat(100_000);
        for number in 0..10 {
            let body = format!(r#"{{"key":"Zm9v{number}Zm9","value":"{value}"}}"#);
            let response = Curl::post_large(&target, "/v3/kv/put", body.as_bytes());
            assert_eq!(response.status, 200, "{response:?}");
        }
        let response = Curl::post(
            &target,
            "/v3/kv/range",
            r#"{"key":"AA==","range_end":"AA=="}"#,
        );
        assert_eq!(response.body.matches(&value).count(), 10);
        assert!(response.body.ends_with(r#""count":"10"}"#));
    }
}
