//! Malformed requests, and the errors they return.

use axum::http::StatusCode;
use kvorum_admin_api::{ErrorBody, ErrorCode};

use super::{TestResponse, console, fetch, send};

fn assert_error(response: &TestResponse, status: StatusCode, code: ErrorCode, message: &str) {
    assert_eq!(response.status, status);
    let body = response.json::<ErrorBody>();
    assert_eq!((body.code, body.message.as_str()), (code, message));
}

#[tokio::test]
async fn rejects_malformed_host() {
    let console = console().await;
    for host in [
        "localhost:80@evil",
        "localhost@evil.example",
        "localhost:80:80",
        "localhost:x",
        "localhost/evil",
        "[::1]evil",
        "[::1",
        "local host",
        "evil.example#localhost",
    ] {
        let response = fetch(&console, "/admin/v1/overview", &[("host", host)]).await;
        let message = format!(
            "host {host:?} is not allowed; set advertise-console-url to the URL in the browser"
        );
        let status = StatusCode::MISDIRECTED_REQUEST;
        assert_error(&response, status, ErrorCode::HostNotAllowed, &message);
    }

    let response = fetch(
        &console,
        "/",
        &[("host", "localhost"), ("host", "evil.example")],
    )
    .await;
    assert_eq!(response.status, StatusCode::MISDIRECTED_REQUEST);
}

#[tokio::test]
async fn rejects_foreign_origin() {
    let console = console().await;
    for (origin, allowed) in [
        ("http://localhost:2382", true),
        ("http://127.0.0.1:2382", true),
        ("http://console.example", true),
        ("http://evil.example", false),
        ("http://localhost.evil.example", false),
        ("http://localhost:80@evil.example", false),
        ("https://localhost:2382", false),
        ("null", false),
        ("", false),
    ] {
        let response = fetch(&console, "/admin/v1/overview", &[("origin", origin)]).await;
        if allowed {
            assert_eq!(response.status, StatusCode::OK, "{origin}");
        } else {
            let message = "cross-site requests are not allowed; behind a proxy, set advertise-console-url to the URL in the browser";
            let status = StatusCode::MISDIRECTED_REQUEST;
            assert_error(&response, status, ErrorCode::HostNotAllowed, message);
        }
        assert_eq!(response.header("access-control-allow-origin"), "");
    }
}

#[tokio::test]
async fn unknown_route_returns_not_found() {
    let console = console().await;
    for path in [
        "/admin/v1/nothing",
        "/admin/v2/overview",
        "/admin/",
        "/admin",
        "/admin/v1/key/history/more",
    ] {
        let response = fetch(&console, path, &[]).await;
        let message = "no such route; the API is under /admin/v1";
        assert_error(
            &response,
            StatusCode::NOT_FOUND,
            ErrorCode::NotFound,
            message,
        );
    }
}

/// The route accepts no body, so the method is rejected before the content type and size matter.
#[tokio::test]
async fn rejects_method_before_reading_body() {
    let console = console().await;
    let types = [
        "text/plain",
        "application/json",
        "multipart/form-data",
        "\"",
        "",
    ];
    for kind in types {
        let headers = [("content-type", kind), ("content-length", "999999999999")];
        for method in ["POST", "PUT", "PATCH", "DELETE", "OPTIONS"] {
            let response = send(&console, method, "/admin/v1/keys", &headers).await;
            let message = "method not allowed; use GET, HEAD";
            let status = StatusCode::METHOD_NOT_ALLOWED;
            assert_error(&response, status, ErrorCode::MethodNotAllowed, message);
        }
        let response = fetch(&console, "/admin/v1/keys", &[("content-type", kind)]).await;
        assert_eq!(response.status, StatusCode::OK, "{kind}");
    }
}

#[tokio::test]
async fn prevents_path_traversal() {
    let console = console().await;
    let page = fetch(&console, "/", &[]).await.body;
    for path in [
        "/../../../etc/passwd",
        "/%2e%2e/%2e%2e/etc/passwd",
        "/..%2f..%2fetc%2fpasswd",
        "/assets/../../../etc/shadow",
        "//etc/passwd",
        "/index.html%00.js",
        "/..%5c..%5cwindows%5cwin.ini",
        "/Cargo.toml",
        "/.env",
    ] {
        let response = fetch(&console, path, &[]).await;
        let is_page = response.status == StatusCode::OK && response.body == page;
        let is_missing = response.status == StatusCode::NOT_FOUND && response.body.is_empty();
        assert!(is_page || is_missing, "{path}: {:?}", response.status);
    }
}

#[tokio::test]
async fn ignores_ranges_and_unknown_encodings() {
    let console = console().await;
    let plain = fetch(&console, "/", &[]).await;
    for range in [
        "bytes=0-0",
        "bytes=-1",
        "bytes=5-1",
        "bytes=0-18446744073709551616",
        &format!("bytes=0-{}", ",0-".repeat(1000)),
    ] {
        let response = fetch(&console, "/", &[("range", range)]).await;
        assert_eq!(response.status, StatusCode::OK, "{range}");
        assert_eq!(response.body, plain.body);
        assert_eq!(response.header("content-range"), "");
    }

    for encodings in [
        "identity",
        "br;q=0, gzip;q=0",
        "gzip;q=0.0",
        "bogus",
        ";;;,,,q=",
    ] {
        let response = fetch(&console, "/", &[("accept-encoding", encodings)]).await;
        assert_eq!(response.header("content-encoding"), "", "{encodings}");
        assert_eq!(response.body, plain.body);
    }
}

/// Cookies are shared across the ports of a host, so those of other servers on localhost arrive here too.
#[tokio::test]
async fn ignores_unrelated_long_cookie() {
    let console = console().await;
    let cookie = format!("session={}", "x".repeat(8 * 1024));
    let response = fetch(&console, "/admin/v1/overview", &[("cookie", &cookie)]).await;
    assert_eq!(response.status, StatusCode::OK);
    assert_eq!(response.header("set-cookie"), "");
}
