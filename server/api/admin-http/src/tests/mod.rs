//! Tests of the whole router against real members. This file covers key reads, static files and the event stream.
//!
//! Start reading at [`harness`].

mod applications;
mod attacks;
mod background_work;
mod bulk_changes;
mod ca;
mod change_list;
mod harness;
mod health;
mod idle_sessions;
mod key_changes;
mod key_search;
mod leases;
mod login;
mod maintenance;
mod malformed_requests;
mod manual;
mod masking;
mod members;
mod memory;
mod only_readable;
mod plans;
mod process_reports;
mod settings;
mod users;
mod watches;

use axum::body::Body;
use axum::http::{HeaderMap, Request, StatusCode};
use futures_util::StreamExt;
use harness::{DegradedCluster, TestConsole, TestMember, member_options};
use http_body_util::BodyExt;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_admin_api::{
    ChangeKind, DiskReport, ErrorBody, ErrorCode, KeyDetail, KeyHistory, KeyListing, LeaderChange,
    LeaderChangeCause, MemberReport, MemberResponse, Overview, OverviewEvent, base64,
};
use kvorum_member::AuthInfo;
use kvorum_proto::etcdserverpb::CompactionRequest;
use kvorum_telemetry::Condition;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tower::ServiceExt;

use crate::ConsoleOptions;

/// Without it, requests would be charged nothing.
#[global_allocator]
static ALLOCATOR: kvorum_allocator::CountingAllocator = kvorum_allocator::CountingAllocator;

/// Starts a console with the sample keys and login disabled.
async fn console() -> TestConsole {
    TestConsole::without_login(TestMember::with_sample_keys().await)
}

async fn empty_console() -> TestConsole {
    TestConsole::without_login(TestMember::start(member_options()).await)
}

struct TestResponse {
    status: StatusCode,
    headers: HeaderMap,
    body: Vec<u8>,
}

impl TestResponse {
    fn json<T: DeserializeOwned>(&self) -> T {
        serde_json::from_slice(&self.body).expect("the body is the documented JSON")
    }

    fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .map_or("", |value| value.to_str().expect("headers are ASCII"))
    }
}

async fn fetch(console: &TestConsole, path: &str, headers: &[(&str, &str)]) -> TestResponse {
    send(console, "GET", path, headers).await
}

async fn send(
    console: &TestConsole,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
) -> TestResponse {
    let mut request = Request::builder().method(method).uri(path);
    if !headers.iter().any(|(name, _)| *name == "host") {
        request = request.header("host", "localhost:2382");
    }

    for (name, value) in headers {
        request = request.header(*name, *value);
    }

    let request = request.body(Body::empty()).expect("a valid request");
    let response = console
        .router
        .clone()
        .oneshot(request)
        .await
        .expect("the router cannot fail");
    let (parts, body) = response.into_parts();
    let body = body
        .collect()
        .await
        .expect("a body in memory")
        .to_bytes()
        .to_vec();

    TestResponse {
        status: parts.status,
        headers: parts.headers,
        body,
    }
}

async fn get<T: DeserializeOwned>(console: &TestConsole, path: &str) -> T {
    let response = fetch(console, path, &[]).await;
    assert_eq!(
        response.status,
        StatusCode::OK,
        "{}",
        String::from_utf8_lossy(&response.body)
    );
    response.json()
}

async fn get_error(console: &TestConsole, path: &str) -> (StatusCode, ErrorBody) {
    let response = fetch(console, path, &[]).await;
    assert_eq!(response.header("content-type"), "application/json");
    let body: ErrorBody = response.json();
    assert_eq!(response.header("x-request-id"), body.request_id);
    (response.status, body)
}

fn names(listing: &KeyListing) -> (Vec<String>, Vec<String>) {
    let text =
        |bytes: &kvorum_admin_api::ByteString| bytes.text.clone().expect("test keys are text");
    (
        listing
            .folders
            .iter()
            .map(|folder| text(&folder.prefix))
            .collect(),
        listing.keys.iter().map(|row| text(&row.key)).collect(),
    )
}

#[tokio::test]
async fn overview_describes_member() {
    let overview: Overview = get(&console().await, "/admin/v1/overview").await;
    assert_eq!(overview.identity.member_name, "a");
    assert_eq!(overview.now.store.keys, 6);
}

#[tokio::test]
async fn lists_folders_and_keys() {
    let console = console().await;
    let listing: KeyListing = get(&console, "/admin/v1/keys?delimiter=/").await;
    assert_eq!(
        names(&listing),
        (vec!["app/".into(), "zoo/".into()], vec!["motd".into()])
    );
    assert_eq!((listing.folders[0].count, listing.count), (4, 6));

    let inside: KeyListing = get(&console, "/admin/v1/keys?delimiter=/&prefix=app/").await;
    assert_eq!(
        names(&inside),
        (
            vec!["app/config/".into()],
            vec!["app/a".into(), "app/b".into()]
        )
    );
}

#[tokio::test]
async fn compresses_large_reports_but_no_values() {
    let console = console().await;
    console.member.put("large", &[b'x'; 10_000]).await;
    let accepted = [("accept-encoding", "gzip")];

    let plain = fetch(&console, "/admin/v1/openapi.json", &[]).await;
    let compressed = fetch(&console, "/admin/v1/openapi.json", &accepted).await;
    assert_eq!(compressed.header("content-encoding"), "gzip");
    let decoder = flate2::read::GzDecoder::new(&compressed.body[..]);
    assert!(std::io::read_to_string(decoder).expect("gzip").as_bytes() == plain.body);

    let value = fetch(&console, "/admin/v1/key?key=large", &accepted).await;
    assert_eq!(value.header("content-encoding"), "");
}

#[tokio::test]
async fn counts_large_folders_exactly() {
    let console = console().await;
    let before: serde_json::Value = get(&console, "/admin/v1/keys?delimiter=/").await;
    let in_folder = before["folders"][0]["count"].as_u64().expect("a count");

    console.member.put_many("app/more", 1000).await;
    let after: serde_json::Value = get(&console, "/admin/v1/keys?delimiter=/").await;
    assert_eq!(after["count"], 1006);
    assert_eq!(after["folders"][0]["count"], in_folder + 1000);
}

#[tokio::test]
async fn lists_all_keys_without_delimiter() {
    let console = console().await;
    let listing: KeyListing = get(&console, "/admin/v1/keys?prefix=app/").await;
    assert_eq!(
        names(&listing).1,
        ["app/a", "app/b", "app/config/x", "app/config/y"]
    );
    assert_eq!(listing.next_cursor, None);
}

#[tokio::test]
async fn paginates_without_gaps_or_duplicates() {
    let console = console().await;
    let mut seen = Vec::new();
    let mut query = "/admin/v1/keys?limit=2".to_owned();
    loop {
        let listing: KeyListing = get(&console, &query).await;
        assert!(listing.keys.len() <= 2);
        seen.extend(names(&listing).1);
        let Some(cursor) = listing.next_cursor else {
            break;
        };

        query = format!(
            "/admin/v1/keys?limit=2&revision={}&cursor={cursor}",
            listing.revision
        );
    }

    assert_eq!(
        seen,
        [
            "app/a",
            "app/b",
            "app/config/x",
            "app/config/y",
            "motd",
            "zoo/ä"
        ]
    );
}

#[tokio::test]
async fn lists_at_old_revision() {
    let console = console().await;
    let listing: KeyListing = get(&console, "/admin/v1/keys?revision=2").await;
    assert_eq!(names(&listing).1, ["app/a"]);
    assert_eq!((listing.revision, listing.current_revision), (2, 9));
}

#[tokio::test]
async fn returns_key_with_metadata() {
    let console = console().await;
    let key = base64::encode_url(b"app/a");
    let view: KeyDetail = get(&console, &format!("/admin/v1/key?key64={key}")).await;
    assert_eq!(view.value.text.as_deref(), Some("second"));
    assert_eq!(
        (
            view.summary.version,
            view.summary.create_revision,
            view.summary.mod_revision
        ),
        (2, 2, 8)
    );

    let old: KeyDetail = get(&console, &format!("/admin/v1/key?key64={key}&revision=3")).await;
    assert_eq!(old.value.text.as_deref(), Some("first"));
}

#[tokio::test]
async fn truncates_large_value_and_offers_download() {
    let console = empty_console().await;
    console.member.put("large", &vec![b'x'; 1 << 20]).await;
    let view: KeyDetail = fetch(&console, "/admin/v1/key?key=large", &[]).await.json();
    assert!(view.is_value_truncated);

    let file = fetch(&console, "/admin/v1/key/value?key=large", &[]).await;
    assert_eq!(file.body.len(), 1 << 20);
    let missing = fetch(&console, "/admin/v1/key/value?key=none", &[]).await;
    assert_eq!(missing.status, StatusCode::NOT_FOUND);

    assert_eq!(
        (view.summary.value_bytes, view.value.bytes().len()),
        (1 << 20, 256 << 10)
    );

    let listing: KeyListing = get(&console, "/admin/v1/keys").await;
    let row = &listing.keys[0];
    assert_eq!((row.value_bytes, row.preview.bytes().len()), (1 << 20, 120));
    assert_eq!(row.mod_revision, 2);
}

#[tokio::test]
async fn key_history_includes_deletions() {
    let console = empty_console().await;
    console.member.put("k", b"1").await;
    console.member.delete("k").await;
    console.member.put("k", b"2").await;

    let key = base64::encode_url(b"k");
    let history: KeyHistory = fetch(&console, &format!("/admin/v1/key/history?key64={key}"), &[])
        .await
        .json();
    let kinds: Vec<(i64, bool)> = history
        .versions
        .iter()
        .map(|version| (version.revision, version.change == ChangeKind::Delete))
        .collect();
    assert_eq!(kinds, [(4, false), (3, true), (2, false)]);
}

#[tokio::test]
async fn errors_name_invalid_parameter() {
    let console = console().await;
    for (path, status, word) in [
        ("/admin/v1/keys?limit=0", 400, "invalid limit 0"),
        ("/admin/v1/keys?limit=1001", 400, "1 to 1000"),
        ("/admin/v1/keys?revision=-1", 400, "invalid revision -1"),
        ("/admin/v1/keys?revision=x", 400, "revision"),
        (
            "/admin/v1/keys?prefix=a&prefix64=YQ",
            422,
            "mutually exclusive",
        ),
        (
            "/admin/v1/keys?prefix=a&cursor=Yg",
            422,
            "cursor belongs to another prefix",
        ),
        ("/admin/v1/keys?cursor=*", 400, "cursor is not base64"),
        ("/admin/v1/keys?colour=red", 400, "colour"),
        ("/admin/v1/keys?revision=99", 416, "future revision"),
        ("/admin/v1/key", 422, "key is missing"),
        ("/admin/v1/key?key=", 422, "key is empty"),
        ("/admin/v1/nothing", 404, "no such route"),
        ("/admin", 404, "no such route"),
        ("/admin/", 404, "no such route"),
    ] {
        let (actual, body) = get_error(&console, path).await;
        assert_eq!(actual.as_u16(), status, "{path}");
        assert!(body.message.contains(word), "{path}: {}", body.message);
    }
}

#[tokio::test]
async fn compacted_revision_returns_gone() {
    let console = console().await;
    let request = CompactionRequest {
        revision: 5,
        physical: false,
    };
    let compacted = console
        .member
        .handle
        .compact(&AuthInfo::internal(), request)
        .await;
    compacted.expect("the revision exists");

    let response = fetch(&console, "/admin/v1/keys?revision=2", &[]).await;
    assert_eq!(response.status, StatusCode::GONE);
    assert_eq!(response.json::<ErrorBody>().code, ErrorCode::Compacted);
}

#[tokio::test]
async fn console_without_login_is_read_only() {
    let console = console().await;
    let response = send(&console, "POST", "/admin/v1/key", &[]).await;
    assert_eq!(response.status, StatusCode::FORBIDDEN);
    assert!(
        response
            .json::<ErrorBody>()
            .message
            .contains("--console-login")
    );

    for path in ["/admin/v1/keys", "/admin/v1/key/history", "/", "/keys"] {
        for method in ["POST", "PUT", "DELETE"] {
            let response = send(&console, method, path, &[]).await;
            assert_eq!(
                response.status,
                StatusCode::METHOD_NOT_ALLOWED,
                "{method} {path}"
            );
            assert_eq!(
                response.json::<ErrorBody>().code,
                ErrorCode::MethodNotAllowed
            );
        }
    }
}

#[tokio::test]
async fn rejects_dns_rebinding() {
    let console = console().await;
    for (host, allowed) in [
        ("localhost", true),
        ("LOCALHOST:2382", true),
        ("127.0.0.1:2382", true),
        ("127.8.8.8", true),
        ("[::1]:2382", true),
        ("console.example", true),
        ("console.example.", true),
        ("evil.example", false),
        ("localhost.evil.example", false),
        ("192.0.2.1", false),
        ("[2001:db8::1]:2382", false),
        ("", false),
        ("[", false),
    ] {
        for path in ["/", "/admin/v1/overview"] {
            let response = fetch(&console, path, &[("host", host)]).await;
            let expected = if allowed {
                StatusCode::OK
            } else {
                StatusCode::MISDIRECTED_REQUEST
            };
            assert_eq!(response.status, expected, "{host:?} {path}");
        }
    }
}

#[tokio::test]
async fn rejects_cross_site_requests() {
    let console = console().await;
    for (site, allowed) in [
        ("cross-site", false),
        ("same-site", false),
        ("same-origin", true),
        ("none", true),
    ] {
        let response = fetch(&console, "/admin/v1/overview", &[("sec-fetch-site", site)]).await;
        assert_eq!(response.status == StatusCode::OK, allowed, "{site}");
    }

    // A link on another site may open the page itself.
    assert_eq!(
        fetch(&console, "/", &[("sec-fetch-site", "cross-site")])
            .await
            .status,
        StatusCode::OK
    );
}

#[tokio::test]
async fn sets_security_headers() {
    let console = console().await;
    for path in [
        "/",
        "/keys",
        "/admin/v1/overview",
        "/admin/v1/nothing",
        "/nothing.js",
    ] {
        let response = fetch(&console, path, &[]).await;
        assert_eq!(
            response.header("content-security-policy"),
            "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; style-src 'self'; img-src 'self' data:; \
             font-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
        );
        assert_eq!(
            response.header("x-content-type-options"),
            "nosniff",
            "{path}"
        );
        assert_eq!(response.header("referrer-policy"), "no-referrer", "{path}");
        assert_eq!(
            response.header("cross-origin-opener-policy"),
            "same-origin",
            "{path}"
        );
        assert_eq!(response.header("x-request-id").len(), 16, "{path}");
    }
}

#[tokio::test]
async fn serves_page_for_client_side_routes() {
    let console = console().await;
    for path in ["/", "/keys", "/keys/deep", "/account", "/index.html"] {
        let response = fetch(&console, path, &[]).await;
        assert_eq!(response.status, StatusCode::OK, "{path}");
        assert_eq!(response.header("content-type"), "text/html; charset=utf-8");
        assert_eq!(response.header("cache-control"), "no-cache");
    }

    assert_eq!(
        fetch(&console, "/missing.js", &[]).await.status,
        StatusCode::NOT_FOUND
    );
}

#[tokio::test]
async fn revalidates_page_with_etag() {
    let console = console().await;
    let tag = fetch(&console, "/", &[]).await.header("etag").to_owned();
    let again = fetch(&console, "/", &[("if-none-match", &tag)]).await;
    assert_eq!(
        (again.status, again.body.len()),
        (StatusCode::NOT_MODIFIED, 0)
    );
    assert_eq!(again.header("etag"), tag);

    let changed = fetch(&console, "/", &[("if-none-match", "\"0000\"")]).await;
    assert_eq!(changed.status, StatusCode::OK);
}

/// Reads the next event of a stream.
async fn next_event(
    body: &mut axum::body::BodyDataStream,
    rest: &mut String,
) -> Option<(u64, OverviewEvent)> {
    loop {
        if let Some((block, tail)) = rest.split_once("\n\n") {
            let field = |name: &str| {
                block
                    .lines()
                    .find_map(|line| line.strip_prefix(name))
                    .map(str::trim)
            };
            let event = field("data:").map(|text| serde_json::from_str(text).expect("an event"));
            let id = field("id:").map(|id| id.parse().expect("a number"));
            *rest = tail.to_owned();
            if let Some(pair) = id.zip(event) {
                return Some(pair);
            }

            continue;
        }

        let chunk = body.next().await?.expect("a body in memory");
        rest.push_str(std::str::from_utf8(&chunk).expect("events are text"));
    }
}

async fn request_stream(console: &TestConsole) -> axum::response::Response {
    let request = Request::get("/admin/v1/overview/stream")
        .header("host", "localhost")
        .body(Body::empty())
        .expect("a valid request");
    let Ok(response) = console.router.clone().oneshot(request).await;
    response
}

async fn stream(console: &TestConsole) -> axum::body::BodyDataStream {
    let response = request_stream(console).await;
    assert_eq!(response.status(), StatusCode::OK);
    assert_eq!(response.headers()["content-type"], "text/event-stream");
    response.into_body().into_data_stream()
}

#[tokio::test]
async fn stream_sends_full_state_then_samples() {
    let console = console().await;
    tokio::time::pause();
    let mut body = stream(&console).await;
    let mut rest = String::new();
    let (first, state) = next_event(&mut body, &mut rest)
        .await
        .expect("the stream is open");
    let OverviewEvent::Full { overview } = state else {
        panic!("{state:?}")
    };

    assert_eq!(overview.now.store.keys, 6);
    let (second, next) = next_event(&mut body, &mut rest)
        .await
        .expect("the stream is open");
    assert!(matches!(next, OverviewEvent::Sample { .. }), "{next:?}");
    assert_eq!(second, first + 1);
}

#[tokio::test]
async fn status_change_sends_overview_with_visible_checks() {
    let mut console = console().await;
    let mut body = stream(&console).await;
    let mut rest = String::new();
    next_event(&mut body, &mut rest).await.expect("the state");
    let warning = |name| Condition::new(name, CheckSeverity::Warning, "Test");
    let checks = console.member.handle.local_checks();
    checks.set(warning(CheckName::DataLoss), Some("just now".into()));
    console.member.monitor_health();

    // With authentication, an anonymous viewer loses the right to see the check.
    for is_visible in [true, false] {
        for events in 0.. {
            assert!(events < 30, "no update with visibility {is_visible}");
            let (_, event) = next_event(&mut body, &mut rest).await.expect("an event");
            if let OverviewEvent::Full { overview } = event
                && overview
                    .checks
                    .iter()
                    .any(|check| check.detail == "just now")
                    == is_visible
            {
                break;
            }
        }

        if is_visible {
            console.member.enable_auth().await;
            let checks = console.member.handle.local_checks();
            checks.set(warning(CheckName::ClockOffset), Some("skewed".into()));
        }
    }
}

#[tokio::test]
async fn lagging_subscriber_receives_full_state() {
    let console = console().await;
    tokio::time::pause();
    let mut body = stream(&console).await;
    let mut rest = String::new();
    next_event(&mut body, &mut rest).await.expect("the state");
    tokio::time::sleep(std::time::Duration::from_secs(60)).await;

    // One event was waiting for the connection, and one for that one.
    for _ in 0..2 {
        next_event(&mut body, &mut rest).await.expect("a sample");
    }
    let (_, event) = next_event(&mut body, &mut rest)
        .await
        .expect("the stream is open");
    assert!(matches!(event, OverviewEvent::Full { .. }), "{event:?}");
}

#[tokio::test]
async fn limits_open_streams() {
    let console = console().await;
    let mut open = Vec::new();
    for _ in 0..64 {
        open.push(stream(&console).await);
    }
    let get_error = fetch(&console, "/admin/v1/overview/stream", &[]).await;
    assert_eq!(get_error.status, StatusCode::SERVICE_UNAVAILABLE);
    open.pop();
    let is_accepted = async || request_stream(&console).await.status() == StatusCode::OK;
    harness::wait_until("another stream is accepted", is_accepted).await;
}

#[tokio::test]
async fn streams_end_on_shutdown() {
    let (stop, stopping) = watch::channel(false);
    let options = ConsoleOptions {
        stopping: Some(stopping),
        ..ConsoleOptions::default()
    };
    let console = TestConsole::with_options(TestMember::with_sample_keys().await, options);
    let mut body = stream(&console).await;
    let mut rest = String::new();
    next_event(&mut body, &mut rest).await.expect("the state");
    stop.send(true).expect("the console listens");
    while next_event(&mut body, &mut rest).await.is_some() {}
}

#[tokio::test]
async fn reports_unreachable_member_beside_others() {
    let cluster = DegradedCluster::start().await;
    let console = TestConsole::without_login(cluster.a);
    let leaders: Vec<LeaderChange> = get(&console, "/admin/v1/leader-changes").await;
    assert_eq!(
        leaders[0].cause,
        LeaderChangeCause::Requested { by: "root".into() }
    );

    let disks: Vec<MemberReport<DiskReport>> = fetch(&console, "/admin/v1/disk", &[]).await.json();
    let missing = MemberResponse::Missing("the member is unreachable".into());
    assert_eq!(disks[1].member_name, "b");
    assert_eq!(disks[1].response, missing);
    assert!(disks[0].report().is_some() && disks[2].report().is_some());

    for span in ["", "?span_s=0", "?span_s=9999999", "?span_s=x"] {
        let response = fetch(&console, &format!("/admin/v1/metrics/history{span}"), &[]).await;
        assert_eq!(response.status, StatusCode::BAD_REQUEST, "{span}");
    }
}
