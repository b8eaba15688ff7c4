//! The list of watches, how one is canceled, and the live tail.

use std::sync::Arc;

use axum::Router;
use axum::body::{Body, BodyDataStream};
use axum::http::{Request, StatusCode};
use futures_util::StreamExt;
use kvorum_console_api::{
    AuditPage, ErrorCode, MemberReport, SessionState, TailMessage, WatchReport,
};
use serde_json::json;
use tower::ServiceExt;

use super::fake_members::{FakeMembers, OPEN_WATCH};
use super::login::{ConsoleWithLogin, PASSWORD, refused};
use super::memory_store::InMemoryStore;
use super::memory_users::InMemoryUsers;
use super::recording_ca::RecordingCaService;
use super::{ask, console, send};
use crate::{AdminOptions, router_over};

const CANCEL: &str = "/admin/v1/watches/cancel";

#[tokio::test]
async fn the_watches_of_all_members_are_listed_and_one_is_canceled() {
    let console = ConsoleWithLogin::with_ada().await;
    let mut browser = console.browser();
    let wish = |member: &str, id: &str| json!({"member_id": member, "id": id});
    let stranger = browser.post(CANCEL, wish("1", OPEN_WATCH)).await;
    refused(&stranger, ErrorCode::SignInRequired, "sign in");
    browser.sign_in("ada", PASSWORD).await;

    let reports: Vec<MemberReport<WatchReport>> = browser.get("/admin/v1/watches").await.json();
    let answered: Vec<bool> = reports.iter().map(|it| it.report().is_some()).collect();
    assert_eq!(answered, [true, false], "the silent member is shown too");

    let done = browser.post(CANCEL, wish("1", OPEN_WATCH)).await;
    assert_eq!(done.status, StatusCode::OK);
    for (wish, code, word) in [
        (wish("1", "1-0-8"), ErrorCode::NotFound, "has ended"),
        (wish("2", OPEN_WATCH), ErrorCode::Unavailable, "not answer"),
        (
            wish("x", OPEN_WATCH),
            ErrorCode::InvalidArgument,
            "hexadecimal",
        ),
    ] {
        refused(&browser.post(CANCEL, wish).await, code, word);
    }

    let log: AuditPage = browser.get("/admin/v1/audit").await.json();
    let attempts = log.events.iter().filter(|it| it.what == "watch canceled");
    let results: Vec<_> = attempts.map(|it| (&*it.detail, &*it.result)).collect();
    assert_eq!(
        results,
        [
            ("1-0-7 at member 2", "it does not answer"),
            ("1-0-8 at member 1", "this watch has ended already"),
            ("\"a\", watched by eve at member 1", "ok"),
        ]
    );
}

#[tokio::test]
async fn without_a_login_nobody_cancels_a_watch() {
    let headers = [
        ("content-type", "application/json"),
        ("origin", "http://localhost:2382"),
        ("x-kvorum", "1"),
    ];
    let answer = send(&console(), "POST", CANCEL, &headers).await;
    refused(&answer, ErrorCode::Forbidden, "login");
    let session: SessionState = ask(&console(), "/admin/v1/session", &[]).await.json();
    assert_eq!(session, SessionState::LoginDisabled);
}

/// Opens a live tail.
async fn tail(console: &Router, query: &str) -> Result<BodyDataStream, StatusCode> {
    let request = Request::get(format!("/admin/v1/watches/tail?{query}"))
        .header("host", "localhost")
        .body(Body::empty());
    let request = request.expect("a valid request");
    let answer = console.clone().oneshot(request).await;
    let answer = answer.expect("the router cannot fail");
    match answer.status() {
        StatusCode::OK => Ok(answer.into_body().into_data_stream()),
        status => Err(status),
    }
}

/// Reads the next message of a tail that has events.
async fn next(tail: &mut BodyDataStream) -> TailMessage {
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

fn with_tail(memory: &Arc<InMemoryStore>) -> Router {
    router_over(
        Arc::clone(memory) as Arc<dyn crate::store::access::StoreAccess>,
        InMemoryUsers::new(),
        Arc::new(RecordingCaService::default()),
        Arc::new(FakeMembers),
        AdminOptions::default(),
    )
}

#[tokio::test(start_paused = true)]
async fn a_tail_shows_each_change_with_the_value_before_and_says_what_it_skips() {
    let memory = Arc::new(InMemoryStore::with_some_keys());
    let console = with_tail(&memory);
    let mut folder = tail(&console, "prefix=app/").await.expect("opens");
    let mut single = tail(&console, "key=app/a").await.expect("opens");
    let large = vec![b'x'; 100_000];
    memory.put(b"app/a", &large);
    memory.put(b"other", b"1");
    memory.delete(b"app/b");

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
        memory.put(b"app/a", format!("{number}").as_bytes());
    }

    let mut seen = 0;
    let mut skipped = 0;
    let mut last = String::new();
    while last != "999" {
        let message = next(&mut single).await;
        assert!(message.events.len() <= 50);
        seen += message.events.len() as u64;
        skipped += message.skipped;
        let newest = message.events.last().and_then(|it| it.value.clone());
        last = newest.and_then(|it| it.start.text).expect("a number");
    }

    assert_eq!(seen + skipped, 1000);
}

#[tokio::test(start_paused = true)]
async fn a_tail_needs_one_range_and_a_free_place() {
    let console = with_tail(&Arc::default());
    for (wrong, status) in [
        ("key=a&prefix=a", StatusCode::UNPROCESSABLE_ENTITY),
        ("key=", StatusCode::UNPROCESSABLE_ENTITY),
        ("key=a&key64=YQ", StatusCode::UNPROCESSABLE_ENTITY),
        ("key64=%", StatusCode::BAD_REQUEST),
    ] {
        assert_eq!(tail(&console, wrong).await.err(), Some(status), "{wrong}");
    }

    let mut open = Vec::new();
    while let Ok(more) = tail(&console, "prefix=").await {
        open.push(more);
    }

    assert_eq!(open.len(), 16);
    open.pop();
    assert!(tail(&console, "prefix=").await.is_ok());
}
