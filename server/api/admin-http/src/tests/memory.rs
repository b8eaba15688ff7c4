//! The memory of requests. `tests/it/limits/route_walk` compares it with that of the process, for every route.

use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::Response;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use http_body_util::BodyExt as _;
use kvorum_admin_api::{
    BulkChange, BulkChangeState, ByteString, KeyListing, KeyOutline, KeySearchPage, StorageUsage,
};
use kvorum_member::{Administrator, ConnectionInfo, MemberOptions, MemoryPool};
use kvorum_pki::local_socket::ADMIN_SOCKET;
use kvorum_tests::process::TestDir;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tower::ServiceExt as _;

use super::bulk_changes::finished;
use super::harness::{TestConsole, TestMember, member_options, wait_until};
use crate::routes::administrator_guard;
use crate::socket;

const MIB: usize = 1 << 20;

async fn console(pool_bytes: usize) -> TestConsole {
    let options = MemberOptions {
        pool_bytes,
        ..member_options()
    };
    TestConsole::with_login(TestMember::start(options).await)
}

/// Sends a request as the admin socket does, and reads nothing of the body.
async fn on_socket(console: &TestConsole, method: &str, path: &str, body: Body) -> Response {
    let request = Request::builder()
        .method(method)
        .uri(format!("/admin/v1{path}"))
        .extension(Administrator::Local("root on a".into()))
        .extension(ConnectionInfo::default());
    let request = request.body(body).expect("a valid request");

    let Ok(response) = administrator_guard::router(console.state())
        .oneshot(request)
        .await;
    assert_eq!(response.status(), StatusCode::OK, "{path}");
    response
}

/// Reads a body as a connection does, which keeps no chunk.
async fn read(response: Response) -> Vec<u8> {
    let mut chunks = response.into_body().into_data_stream();
    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.next().await {
        bytes.extend(chunk.expect("the body is complete"));
    }
    bytes
}

fn request_bytes(pool: &MemoryPool) -> usize {
    let usage = pool.usage();
    usage.capacity_bytes - usage.stored_bytes - usage.standing_bytes - pool.unused_bytes()
}

#[tokio::test]
async fn response_is_charged_until_it_is_sent() {
    let console = console(16 * MIB).await;
    let pool = console.member.handle.memory();
    console.member.put("big", &vec![b'v'; MIB]).await;

    for path in ["/key/value?key=big", "/keys/export"] {
        let response = on_socket(&console, "GET", path, Body::empty()).await;
        let mut body = response.into_body();
        let first = body.frame().await;
        assert!(request_bytes(pool) > MIB, "{path}");

        while body.frame().await.is_some() {}
        assert!(request_bytes(pool) > 0, "the first chunk is still buffered");
        drop(first);
        wait_until("it is released", async || request_bytes(pool) == 0).await;
    }
}

#[tokio::test]
async fn connection_with_an_unread_response_gives_way() {
    let console = console(16 * MIB).await;
    let pool = console.member.handle.memory();
    console.member.put("big", &vec![b'v'; MIB]).await;

    let dir = TestDir::new("unread");
    let router = administrator_guard::router(console.state());
    tokio::spawn(socket::serve(dir.path(), "a", router).expect("it listens"));
    let connected = UnixStream::connect(dir.path().join(ADMIN_SOCKET)).await;
    let mut unread = connected.expect("it listens");
    let request = b"GET /admin/v1/key/value?key=big HTTP/1.1\r\nhost: localhost\r\n\r\n";
    unread.write_all(request).await.expect("open");
    unread.read_u8().await.expect("the response begins");

    let others = pool.client().reserve_exact(2 * MIB).await;
    let waiting = pool.client().reserve_exact(13 * MIB + MIB / 2).await;
    assert!(others.is_ok() && waiting.is_ok());

    let received = unread.read_to_end(&mut Vec::new()).await;
    assert!(received.expect("it is closed") < MIB);
}

#[tokio::test]
async fn stalled_upload_gives_way_to_the_next_operation_of_its_user() {
    let console = console(16 * MIB).await;
    let browser = console.sign_up_ada().await;
    let dir = TestDir::new("upload");
    let router = administrator_guard::router(console.state());
    tokio::spawn(socket::serve(dir.path(), "a", router).expect("it listens"));

    let upload = async |rest: &str| {
        let connected = UnixStream::connect(dir.path().join(ADMIN_SOCKET)).await;
        let mut socket = connected.expect("it listens");
        let request = format!(
            "POST /admin/v1/keys/import?prefix=a/ HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
             content-type: application/octet-stream\r\ncontent-length: 11\r\n\r\n'a/b': {rest}"
        );
        socket.write_all(request.as_bytes()).await.expect("open");
        let mut response = String::new();
        let _ = socket.read_to_string(&mut response).await;
        response
    };
    let next = async {
        let status = async || {
            browser
                .get("/admin/v1/keys/bulk")
                .await
                .json::<Option<BulkChange>>()
        };
        while status().await.is_none() {
            tokio::task::yield_now().await;
        }
        upload("'1'\n").await
    };

    let (stalled, next) = tokio::join!(upload(""), next);
    assert_eq!(stalled, "", "it is closed without a response");
    assert!(next.starts_with("HTTP/1.1 200"), "{next}");
}

#[tokio::test]
async fn admin_socket_lists_and_deletes_keys_while_the_pool_is_full() {
    let console = console(16 * MIB).await;
    let browser = console.sign_up_ada().await;
    console.member.put_many("app/", 100).await;
    let pool = console.member.handle.memory();
    let _held = Vec::from_iter(std::iter::from_fn(|| pool.client().try_reserve_exact(4096)));

    assert_eq!(
        browser.get("/admin/v1/overview").await.status,
        StatusCode::OK
    );
    for path in ["/status", "/disk/prefixes", "/keys?prefix=app/"] {
        read(on_socket(&console, "GET", path, Body::empty()).await).await;
    }

    let revision = console.member.handle.status().revision;
    let request = json!({"prefix": ByteString::new(b"app/"), "revision": revision});
    read(on_socket(&console, "POST", "/keys/delete", request.to_string().into()).await).await;
    assert_eq!(finished(&browser).await.deleted, 100);
}

/// The caches and the replica free memory that the request has allocated. Counting that would end a long operation.
#[tokio::test]
async fn operations_process_far_more_than_the_pool_holds() {
    const KEYS: u64 = 600;

    let console = console(8 * MIB).await;
    let (member, mut browser) = (&console.member, console.sign_up_ada().await);
    for number in 0..KEYS {
        member.put(&format!("a/{number}"), &[b'v'; 20_000]).await;
    }
    let revision = || member.handle.status().revision;
    let assert_done = |change: BulkChange| {
        assert_eq!(change.state, BulkChangeState::Done, "{}", change.error);
        assert_eq!(change.created + change.deleted, KEYS);
    };

    let file = read(on_socket(&console, "GET", "/keys/export", Body::empty()).await).await;
    let (from, to) = (ByteString::new(b"a/"), ByteString::new(b"b/"));
    let plan = json!({"key": to, "is_prefix": true, "source": {"copy": from}});
    let copy = json!({"plan": plan, "expected_revision": revision()});
    browser.post("/admin/v1/keys/apply", copy).await;
    assert_done(finished(&browser).await);

    let delete = json!({"prefix": from, "revision": revision()});
    browser.post("/admin/v1/keys/delete", delete).await;
    assert_done(finished(&browser).await);

    let chunks = Vec::from_iter(file.chunks(10_000).map(<[u8]>::to_vec));
    let upload = futures_util::stream::iter(chunks).map(Ok::<_, std::io::Error>);
    let path = format!("/keys/import?expected_revision={}", revision());
    read(on_socket(&console, "POST", &path, Body::from_stream(upload)).await).await;
    assert_done(finished(&browser).await);
}

#[tokio::test]
async fn pages_of_long_keys_are_short_and_omit_nothing() {
    let console = console(32 * MIB).await;
    let (member, browser) = (&console.member, console.sign_up_ada().await);
    let keys = Vec::from_iter((0..30).map(|number| format!("{number:02}{}", "x".repeat(100_000))));
    join_all(keys.iter().map(|key| member.put(key, b""))).await;
    let get = async |path: String| {
        let response = browser.get(&format!("/admin/v1{path}")).await;
        assert!(response.body.len() < MIB, "{path}");
        response
    };

    let (mut listed, mut next) = (Vec::new(), Some(String::new()));
    while let Some(cursor) = next {
        let page: KeyListing = get(format!("/keys?cursor={cursor}")).await.json();
        listed.extend(page.keys.into_iter().filter_map(|row| row.key.text));
        next = page.next_cursor;
    }
    let (mut found, mut next) = (Vec::new(), Some(String::new()));
    while let Some(cursor) = next {
        let page: KeySearchPage = get(format!("/keys/search?text=x&cursor={cursor}"))
            .await
            .json();
        found.extend(page.matches.into_iter().filter_map(|row| row.key.text));
        next = page.next_cursor;
    }
    assert!(listed == keys && found == keys);

    let outline: KeyOutline = get("/keys/outline".into()).await.json();
    let page: KeyListing = get(format!("/keys?cursor={}", outline.cursors[17]))
        .await
        .json();
    assert!(page.keys[0].key.text.as_ref() == Some(&keys[17]));

    let usage: StorageUsage = get("/disk/prefixes".into()).await.json();
    let name = usage.largest_keys[0].prefix.text.as_deref();
    assert!(name.is_some_and(|name| name.ends_with("x…")));
    assert_eq!(usage.folders[0].keys, 30);
}

#[tokio::test]
async fn storage_usage_has_all_versions_of_a_busy_key() {
    let console = console(32 * MIB).await;
    let (member, browser) = (&console.member, console.sign_up_ada().await);
    join_all((0..2500).map(|_| member.put("busy", b""))).await;
    member.put("quiet", b"").await;

    let usage: StorageUsage = browser.get("/admin/v1/disk/prefixes").await.json();
    let counts = usage
        .largest_keys
        .iter()
        .map(|key| (key.keys, key.versions));
    assert_eq!(Vec::from_iter(counts), [(1, 2500), (1, 1)]);
}
