//! Listing and canceling watches.

use axum::http::StatusCode;
use kvorum_admin_api::{ErrorCode, MemberReport, SessionState, WatchReport};
use kvorum_member::AuthInfo;
use kvorum_proto::etcdserverpb::watch_request::RequestUnion;
use kvorum_proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use kvorum_telemetry::ClientOrigin;
use serde_json::json;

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

    let log = console.audit_log();
    let attempts = log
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
