//! HTTP client of the console: one typed function per route, and the event stream.

mod leases;
mod maintenance;
mod members;
mod recorded;
mod users;
mod watches;

use std::cell::{Cell, RefCell};

use gloo_net::http::{Request, Response};
use kvorum_console_api::{
    AuditPage, ByteString, CaResponse, ChangePasswordRequest, CreateJoinTokenRequest,
    CreateJoinTokenResponse, DeleteKeyRequest, Empty, ErrorBody, ErrorCode, KeyChangeResponse,
    KeyDetail, KeyHistory, KeyListing, LoginRequest, Overview, OverviewEvent, PutKeyRequest,
    RevocationTarget, RevokeJoinTokenRequest, RotateCaRequest, Secret, SessionState,
    SetupLinkCheckRequest, SetupLinkCheckResponse, SetupRequest, base64,
};
use leptos::prelude::*;
use serde::Serialize;
use serde::de::DeserializeOwned;
use wasm_bindgen::closure::Closure;
use wasm_bindgen::{JsCast, JsValue};
use web_sys::{EventSource, MessageEvent};

use crate::keys_url::{self, DELIMITER, KeysUrl};
use crate::live::LiveState;
use crate::polling::use_hidden;

pub(crate) use leases::{grant_lease, leases, locks, renew_lease, revoke_lease};
pub(crate) use maintenance::{backups, check_snapshot, clear_alarm, compact, compactions};
pub(crate) use members::{change_member, log, member_processes, settings};
pub(crate) use recorded::{
    disk_reports, leader_changes, prefix_usage, recorded_history, slow_requests,
};
pub(crate) use users::{change_users, user_access, users};
pub(crate) use watches::{cancel_watch, stream_refusal, watches};

/// Entries per page of a listing.
pub(crate) const PAGE_LINES: u32 = 100;
/// Pause before reconnecting after the browser has given up on the event stream.
const REOPEN_AFTER: std::time::Duration = std::time::Duration::from_secs(2);
/// Interval of the requests for the state while the page is hidden.
const HIDDEN_REFRESH: std::time::Duration = std::time::Duration::from_secs(60);
const EVENTS: &str = "/admin/v1/events";

/// Error of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiError {
    /// Error code of the server; `None` if the server was not reached.
    pub(crate) code: Option<ErrorCode>,
    pub(crate) message: String,
    pub(crate) request_id: Option<String>,
}

impl ApiError {
    fn unreachable(cause: &gloo_net::Error) -> Self {
        Self {
            code: None,
            message: format!("The member does not answer ({cause})."),
            request_id: None,
        }
    }
}

/// Returns a page of keys.
pub(crate) async fn keys(at: &KeysUrl) -> Result<KeyListing, ApiError> {
    let mut url = format!(
        "/admin/v1/keys?limit={PAGE_LINES}&prefix64={}",
        base64::encode_url(&at.prefix)
    );
    if !at.flat {
        url += &format!("&delimiter={}", char::from(DELIMITER));
    }

    if let Some(cursor) = &at.cursor {
        url += &format!("&cursor={}&skip={}", keys_url::escape(cursor), at.after);
    }
    if let Some(revision) = at.revision {
        url += &format!("&revision={revision}");
    }

    get(&url).await
}

/// Returns one key; `None` if it does not exist.
pub(crate) async fn key(key: &[u8], revision: Option<i64>) -> Result<Option<KeyDetail>, ApiError> {
    let revision = revision.unwrap_or_default();
    get(&format!(
        "/admin/v1/key?key64={}&revision={revision}",
        base64::encode_url(key)
    ))
    .await
}

/// Returns the address of a file with the value of a key.
pub(crate) fn value_href(key: &[u8], revision: Option<i64>) -> String {
    let key = base64::encode_url(key);
    let revision = revision.unwrap_or_default();
    format!("/admin/v1/key/value?key64={key}&revision={revision}")
}

/// Returns the history of a key.
pub(crate) async fn history(key: &[u8]) -> Result<KeyHistory, ApiError> {
    get(&format!(
        "/admin/v1/key/history?key64={}",
        base64::encode_url(key)
    ))
    .await
}

/// Writes a key over the version with the modification revision `seen`, 0 for a new key.
pub(crate) async fn put(
    key: &[u8],
    value: &[u8],
    seen: i64,
) -> Result<KeyChangeResponse, ApiError> {
    let wish = PutKeyRequest {
        key: ByteString::new(key),
        value: ByteString::new(value),
        seen_revision: seen,
    };
    post("/admin/v1/key", &wish).await
}

/// Deletes the version of a key with the modification revision `seen`.
pub(crate) async fn delete(key: &[u8], seen: i64) -> Result<KeyChangeResponse, ApiError> {
    let wish = DeleteKeyRequest {
        key: ByteString::new(key),
        seen_revision: seen,
    };
    post("/admin/v1/key/delete", &wish).await
}

/// Returns the login state. Counts as a use of the session.
pub(crate) async fn session() -> Result<SessionState, ApiError> {
    get("/admin/v1/session").await
}

/// Signs in with name and password.
pub(crate) async fn sign_in(user: &str, password: &str) -> Result<SessionState, ApiError> {
    let login = LoginRequest {
        user: user.to_owned(),
        password: Secret(password.to_owned()),
    };
    post("/admin/v1/login", &login).await
}

/// Signs in with the certificate of this connection.
pub(crate) async fn sign_in_by_certificate() -> Result<SessionState, ApiError> {
    post("/admin/v1/login/certificate", &Empty {}).await
}

/// Signs out.
pub(crate) async fn sign_out() -> Result<SessionState, ApiError> {
    post("/admin/v1/logout", &Empty {}).await
}

/// Returns the status of the cluster CA.
pub(crate) async fn authority() -> Result<CaResponse, ApiError> {
    get("/admin/v1/authority").await
}

/// Creates a join token. Its text is shown only once.
pub(crate) async fn create_token(
    wish: &CreateJoinTokenRequest,
) -> Result<CreateJoinTokenResponse, ApiError> {
    post("/admin/v1/authority/tokens", wish).await
}

/// Revokes a join token.
pub(crate) async fn revoke_token(id: &str) -> Result<Empty, ApiError> {
    let id = id.to_owned();
    post(
        "/admin/v1/authority/tokens/revoke",
        &RevokeJoinTokenRequest { id },
    )
    .await
}

/// Revokes a certificate or a user.
pub(crate) async fn revoke(denied: &RevocationTarget) -> Result<Empty, ApiError> {
    post("/admin/v1/authority/revoke", denied).await
}

/// Undoes a revocation.
pub(crate) async fn allow(denied: &RevocationTarget) -> Result<Empty, ApiError> {
    post("/admin/v1/authority/allow", denied).await
}

/// Starts a root CA rotation or, with `force`, continues it without unreachable members.
pub(crate) async fn rotate(domain: &str, force: bool) -> Result<Empty, ApiError> {
    let confirm = domain.to_owned();
    post(
        "/admin/v1/authority/rotate",
        &RotateCaRequest { force, confirm },
    )
    .await
}

/// Returns the purpose of a setup link.
pub(crate) async fn set_up_check(code: &str) -> Result<SetupLinkCheckResponse, ApiError> {
    let code = Secret(code.to_owned());
    post("/admin/v1/setup/check", &SetupLinkCheckRequest { code }).await
}

/// Sets the password of a setup link's user, and signs in.
pub(crate) async fn set_up(code: &str, password: &str) -> Result<SessionState, ApiError> {
    let setup = SetupRequest {
        code: Secret(code.to_owned()),
        password: Secret(password.to_owned()),
    };
    post("/admin/v1/setup", &setup).await
}

/// Changes the password of the signed-in user.
pub(crate) async fn change_password(current: &str, new: &str) -> Result<SessionState, ApiError> {
    let change = ChangePasswordRequest {
        current: Secret(current.to_owned()),
        new: Secret(new.to_owned()),
    };
    post("/admin/v1/password", &change).await
}

/// Returns a page of the audit log.
pub(crate) async fn audit(before: Option<u64>) -> Result<AuditPage, ApiError> {
    let query = before.map_or(String::new(), |before| format!("?before={before}"));
    get(&format!("/admin/v1/audit{query}")).await
}

thread_local! {
    /// Called when a request is rejected because it needs a session.
    static SIGNED_OUT: RefCell<Option<Box<dyn Fn()>>> = const { RefCell::new(None) };
    /// Open event stream.
    static STREAM: RefCell<Option<EventSource>> = const { RefCell::new(None) };
    /// Set while an event stream is wanted.
    static FOLLOWING: Cell<bool> = const { Cell::new(false) };
}

/// Calls `then` whenever a request is rejected because it needs a session.
pub(crate) fn on_signed_out(then: impl Fn() + 'static) {
    SIGNED_OUT.with_borrow_mut(|call| *call = Some(Box::new(then)));
}

pub(crate) async fn get<T: DeserializeOwned>(url: &str) -> Result<T, ApiError> {
    typed(&send(Request::get(url).build()).await?)
}

/// Sends a change.
pub(crate) async fn post<T: DeserializeOwned>(
    url: &str,
    body: &impl Serialize,
) -> Result<T, ApiError> {
    // Plain types always have a JSON form, and the server refuses an empty body.
    let body = serde_json::to_string(body).unwrap_or_default();
    post_body(url, body.into()).await
}

/// Sends a change with a text or a file as body, and the header that forms of other sites cannot set.
pub(crate) async fn post_body<T: DeserializeOwned>(
    url: &str,
    body: JsValue,
) -> Result<T, ApiError> {
    let request = Request::post(url)
        .header("X-Kvorum", "1")
        .header("Content-Type", "application/json");
    typed(&send(request.body(body)).await?)
}

fn typed<T: DeserializeOwned>(text: &str) -> Result<T, ApiError> {
    serde_json::from_str(text).map_err(|_| ApiError {
        code: Some(ErrorCode::Internal),
        message: "This page cannot read the member's answer. Reload it: the member may have been \
                  updated."
            .to_owned(),
        request_id: None,
    })
}

/// Sends a request and returns the text of the answer. Knows no types, so that the console contains it only once.
async fn send(request: Result<Request, gloo_net::Error>) -> Result<String, ApiError> {
    let unreachable = |cause| ApiError::unreachable(&cause);
    let response = request.map_err(unreachable)?.send().await;
    accepted(response.map_err(unreachable)?).await
}

/// Returns the text of a response, or the error that it reports.
async fn accepted(response: Response) -> Result<String, ApiError> {
    let text = response.text().await;
    if response.ok() {
        return text.map_err(|cause| ApiError::unreachable(&cause));
    }

    let body: Option<ErrorBody> = text.ok().and_then(|text| serde_json::from_str(&text).ok());
    let code = body.as_ref().map(|body| body.code);
    if code == Some(ErrorCode::SignInRequired) {
        SIGNED_OUT.with_borrow(|call| call.iter().for_each(|call| call()));
    }

    Err(match body {
        Some(body) => ApiError {
            code: Some(body.code),
            message: body.message,
            request_id: Some(body.request_id),
        },
        None => ApiError {
            code: Some(ErrorCode::Internal),
            message: format!("The member answered with status {}.", response.status()),
            request_id: response.headers().get("x-request-id"),
        },
    })
}

/// Updates `live` from the event stream until `unsubscribe`. To be called in an effect, whose next run ends it, too.
///
/// A hidden page has no stream: browsers open only six connections to a server, and all its pages share them. It asks
/// now and then, as the title of its tab shows alerts.
pub(crate) fn subscribe(live: RwSignal<LiveState>) {
    FOLLOWING.set(true);
    let hidden = use_hidden();
    Effect::new(move || {
        let is_hidden = hidden.get();
        live.update(|live| live.await_next(is_hidden, now_ms()));
        if is_hidden { close() } else { open(live) }
    });

    let refresh = move || {
        if hidden.get_untracked() {
            leptos::task::spawn_local(refresh_hidden(live));
        }
    };

    // The browser's error value cannot be stored.
    let timer = set_interval_with_handle(refresh, HIDDEN_REFRESH).ok();
    on_cleanup(move || {
        if let Some(timer) = timer {
            timer.clear();
        }
    });
}

/// Closes the event stream.
pub(crate) fn unsubscribe() {
    FOLLOWING.set(false);
    close();
}

fn close() {
    if let Some(stream) = STREAM.take() {
        stream.close();
    }
}

async fn refresh_hidden(live: RwSignal<LiveState>) {
    let answer: Result<Overview, ApiError> = get("/admin/v1/overview").await;
    // Without an answer, the state becomes outdated by itself.
    if let Ok(overview) = answer
        && FOLLOWING.get()
        && document().hidden()
    {
        let sample = overview.now;
        live.update(|live| {
            live.apply(OverviewEvent::Update { overview, sample }, now_ms());
            live.await_next(true, now_ms());
        });
    }
}

fn open(live: RwSignal<LiveState>) {
    if !FOLLOWING.get() || document().hidden() {
        return;
    }
    let Ok(source) = EventSource::new(EVENTS) else {
        // Fails only for an invalid URL, and this one is constant.
        return;
    };

    let on_message = Closure::<dyn FnMut(MessageEvent)>::new(move |message: MessageEvent| {
        let text = message.data().as_string().unwrap_or_default();
        match serde_json::from_str::<OverviewEvent>(&text) {
            Ok(event) => live.maybe_update(|live| live.apply(event, now_ms())),
            Err(error) => leptos::logging::error!("event stream: {error}"),
        }
    });

    let failed = source.clone();
    let on_error = Closure::<dyn FnMut()>::new(move || {
        live.update(|live| live.connected = false);
        // The browser reconnects by itself unless the server has rejected the request.
        if failed.ready_state() == EventSource::CLOSED {
            // The rejection may mean that the session has ended; this request finds out, and does not count as a use.
            leptos::task::spawn_local(async {
                stream_refusal(EVENTS).await;
            });
            set_timeout(move || open(live), REOPEN_AFTER);
        }
    });
    source.set_onmessage(Some(on_message.as_ref().unchecked_ref()));
    source.set_onerror(Some(on_error.as_ref().unchecked_ref()));

    // The callbacks live as long as the page, one pair for each opened stream.
    on_message.forget();
    on_error.forget();
    if let Some(before) = STREAM.replace(Some(source)) {
        before.close();
    }
}

/// Returns the browser's time, milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    js_sys::Date::now() as u64
}
