//! Listing and canceling watches, and the live tail.

use axum::body::{Body, BodyDataStream};
use axum::http::{Request, StatusCode};
use futures_util::StreamExt;
use kvorum_admin_api::{
    AuditPage, ErrorCode, MemberReport, SessionState, TailMessage, WatchReport,
};
use kvorum_member::AuthInfo;
use kvorum_proto::etcdserverpb::watch_request::RequestUnion;
use kvorum_proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use kvorum_telemetry::ClientOrigin;
use serde_json::json;
use tower::ServiceExt;

use super::harness::{DegradedCluster, TestConsole};
use super::login::assert_error;
use super::{console, fetch, send};

const CANCEL: &str = "/admin/v1/watches/cancel";

#[tokio::test]
async fn groups_identical_watches_and_single_keys() {
    let console = TestConsole::with_ada().await;
    let open = |host: u8, key: String, range_end: &'static str| {
        let client = ClientOrigin {
            address: Some([10, 0, 0, host].into()),
            ..ClientOrigin::default()
        };
        let create = RequestUnion::CreateRequest(WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            ..Default::default()
        });
        let request = WatchRequest {
            request_union: Some(create),
        };
        let mut watch = console.member.handle.watch(client, usize::MAX);
        watch.request(&AuthInfo::anonymous(), request);
        watch
    };

    let mut streams = vec![
        open(1, "config".into(), ""),
        open(2, "orders/".into(), "orders0"),
    ];
    streams.extend((0..200).map(|_| open(1, "orders/".into(), "orders0")));
    streams.extend((0..50).map(|device| open(device, format!("devices/{device}"), "")));

    let mut browser = console.browser();
    browser.sign_in("ada", super::harness::PASSWORD).await;
    let reports: Vec<MemberReport<WatchReport>> = browser.get("/admin/v1/watches").await.json();
    let groups = &reports[0].report().expect("the member responds").watches;
    let groups: Vec<_> = groups
        .iter()
        .map(|group| {
            (
                group.key.bytes(),
                group.watches,
                group.single_keys,
                group.addresses,
            )
        })
        .collect();
    assert_eq!(
        groups,
        [
            (b"orders/".to_vec(), 200, 0, 1),
            (b"devices/".to_vec(), 50, 50, 50),
            (b"config".to_vec(), 1, 0, 1),
            (b"orders/".to_vec(), 1, 0, 1),
        ]
    );
}

#[tokio::test]
async fn lists_and_cancels_watches() {
    let cluster = DegradedCluster::start().await;
    let [a, b] = [cluster.a.id(), cluster.b_id].map(|id| id.to_string());
    let console = TestConsole::with_login(cluster.a);

    let eve = ClientOrigin {
        address: Some([10, 0, 0, 7].into()),
        user: "eve".into(),
        ..ClientOrigin::default()
    };
    let create = RequestUnion::CreateRequest(WatchCreateRequest {
        key: "a".into(),
        ..Default::default()
    });
    let mut watch = console.member.handle.watch(eve, usize::MAX);
    watch.request(
        &AuthInfo::anonymous(),
        WatchRequest {
            request_union: Some(create),
        },
    );

    let mut browser = console.sign_up_ada().await;
    let reports: Vec<MemberReport<WatchReport>> = browser.get("/admin/v1/watches").await.json();
    let responded: Vec<bool> = reports
        .iter()
        .map(|member| member.report().is_some())
        .collect();
    assert_eq!(
        responded,
        [true, false, true],
        "the unreachable member is listed too"
    );

    let id = &reports[0].report().expect("a responds").watches[0].id;
    let cancel = |member: &str| json!({"member_id": member, "id": id});
    let anonymous = console.browser().post(CANCEL, cancel(&a)).await;
    assert_error(&anonymous, ErrorCode::SignInRequired, "sign in");

    let done = browser.post(CANCEL, cancel(&a)).await;
    assert_eq!(done.status, StatusCode::OK);
    for (request, code, word) in [
        (cancel(&a), ErrorCode::NotFound, "already ended"),
        (cancel(&b), ErrorCode::Unavailable, "unreachable"),
        (cancel("x"), ErrorCode::InvalidArgument, "not valid"),
    ] {
        assert_error(&browser.post(CANCEL, request).await, code, word);
    }

    let log: AuditPage = browser.get("/admin/v1/audit").await.json();
    let attempts = log
        .events
        .iter()
        .filter(|event| event.operation == "watch canceled");
    let results: Vec<_> = attempts
        .map(|event| (&*event.detail, &*event.result))
        .collect();
    assert_eq!(
        results,
        [
            (&*format!("{id} at member {b}"), "the member is unreachable"),
            (
                &*format!("{id} at member {a}"),
                "this watch has already ended"
            ),
            (
                &*format!("\"a\", watched by eve at 10.0.0.7 at member {a}"),
                "ok"
            ),
        ]
    );
}

#[tokio::test]
async fn canceling_requires_login() {
    let console = console().await;
    let headers = [
        ("content-type", "application/json"),
        ("origin", "http://localhost:2382"),
        ("x-kvorum", "1"),
    ];
    let response = send(&console, "POST", CANCEL, &headers).await;
    assert_error(&response, ErrorCode::Forbidden, "login");
    let session: SessionState = fetch(&console, "/admin/v1/session", &[]).await.json();
    assert_eq!(session, SessionState::LoginDisabled);
}

/// Opens a live tail.
pub(super) async fn tail(console: &TestConsole, query: &str) -> Result<BodyDataStream, StatusCode> {
    let request = Request::get(format!("/admin/v1/watches/tail?{query}"))
        .header("host", "localhost")
        .body(Body::empty());
    let request = request.expect("a valid request");
    let response = console.router.clone().oneshot(request).await;
    let response = response.expect("the router cannot fail");
    match response.status() {
        StatusCode::OK => Ok(response.into_body().into_data_stream()),
        status => Err(status),
    }
}

/// Returns the next message that has events.
pub(super) async fn next(tail: &mut BodyDataStream) -> TailMessage {
    loop {
        let chunk = tail.next().await.expect("it is open").expect("in memory");
        let text = std::str::from_utf8(&chunk).expect("events are text");
        let data = text.lines().find_map(|line| line.strip_prefix("data:"));
        let message: Option<TailMessage> =
            data.map(|data| serde_json::from_str(data.trim()).expect("a message"));
        if let Some(message) = message.filter(|message| !message.events.is_empty()) {
            return message;
        }
    }
}

#[tokio::test]
async fn tail_reports_previous_values_and_skipped_events() {
    let console = console().await;
    let mut folder = tail(&console, "prefix=app/").await.expect("opens");
    let mut single = tail(&console, "key=app/a").await.expect("opens");
    let large = vec![b'x'; 100_000];
    console.member.put("app/a", &large).await;
    console.member.put("other", b"1").await;
    console.member.delete("app/b").await;

    let mut events = next(&mut folder).await.events;
    if events.len() == 1 {
        events.extend(next(&mut folder).await.events);
    }

    let [put, deleted] = &events[..] else {
        panic!("{events:?}")
    };

    let value = put.value.as_ref().expect("it was written");
    assert_eq!((value.start.bytes().len(), value.bytes), (8192, 100_000));
    let previous = put.previous.as_ref().expect("it existed");
    assert_eq!(previous.start.text.as_deref(), Some("second"));
    assert_eq!((deleted.revision, &deleted.value), (12, &None));
    assert_eq!(next(&mut single).await.events.len(), 1);

    for number in 0..1000 {
        console
            .member
            .put("app/a", format!("{number}").as_bytes())
            .await;
    }

    let mut seen = 0;
    let mut skipped = 0;
    let mut last = String::new();
    while last != "999" {
        let message = next(&mut single).await;
        assert!(message.events.len() <= 50);
        seen += message.events.len() as u64;
        skipped += message.skipped;
        let latest = message.events.last().and_then(|event| event.value.clone());
        last = latest.and_then(|value| value.start.text).expect("a number");
    }

    assert_eq!(seen + skipped, 1000);
}

#[tokio::test]
async fn tail_validates_range_and_limits_streams() {
    let console = console().await;
    for (invalid, status) in [
        ("key=a&prefix=a", StatusCode::UNPROCESSABLE_ENTITY),
        ("key=", StatusCode::UNPROCESSABLE_ENTITY),
        ("key=a&key64=YQ", StatusCode::UNPROCESSABLE_ENTITY),
        ("key64=%", StatusCode::BAD_REQUEST),
    ] {
        assert_eq!(
            tail(&console, invalid).await.err(),
            Some(status),
            "{invalid}"
        );
    }

    let mut open = Vec::new();
    while let Ok(more) = tail(&console, "prefix=").await {
        open.push(more);
    }

    assert_eq!(open.len(), 16);
    open.pop();
    assert!(tail(&console, "prefix=").await.is_ok());
}
