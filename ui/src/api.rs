//! HTTP client of the console: one typed function per route, and the event stream.

pub(crate) mod backups;
mod health;
mod leases;
mod maintenance;
mod members;
mod metrics;
mod notifications;
mod settings;
pub(crate) mod upgrade;
mod users;
mod watches;
mod workflows;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use gloo_net::http::{Request, Response};
use kvorum_admin_api::{
    ByteString, CaResponse, ChangePasswordRequest, CreateJoinTokenRequest, CreateJoinTokenResponse,
    DeleteKeyRequest, Empty, ErrorBody, ErrorCode, KeyChangeResponse, KeyDetail, KeyHistory,
    KeyListing, LoginRequest, Overview, OverviewEvent, PutKeyRequest, RevocationTarget,
    RevokeJoinTokenRequest, RevokeRequest, RotateCaRequest, Secret, SessionState,
    SetupLinkCheckRequest, SetupLinkCheckResponse, SetupRequest, base64, events::EventList,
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

pub(crate) use health::{dismiss_advice, set_quota};
pub(crate) use leases::{grant_lease, leases, locks, renew_lease, revoke_lease};
pub(crate) use maintenance::{check_snapshot, clear_alarm, compact, compactions};
pub(crate) use members::{
    change_member, dismiss_lockout, lock_out, lockout_review, log, member_processes, settings,
};
pub(crate) use metrics::{
    disk_reports, leader_changes, metrics_history, prefix_usage, slow_requests, traffic,
};
pub(crate) use notifications::{
    notifications, remove_channel, save_channel, test_channel, test_channel_draft,
};
pub(crate) use settings::{cluster_config, update_cluster_config};
pub(crate) use users::{change_users, user_access, users};
pub(crate) use watches::{cancel_watch, stream_error, watches};
pub(crate) use workflows::{
    applications, create_application, delete_application, recovery_plan, reissue_credentials,
    setup_progress, update_application_access,
};

/// Page size of a key listing.
pub(crate) const PAGE_SIZE: u32 = 100;
/// Delay before reconnecting after the browser has closed the event stream.
const REOPEN_AFTER: Duration = Duration::from_secs(2);
/// Polling interval while the browser tab is hidden.
const HIDDEN_POLL_INTERVAL: Duration = Duration::from_secs(60);
const EVENTS: &str = "/admin/v1/overview/stream";

/// Error of a failed API request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiError {
    /// Error code of the server; `None` if the server was not reached.
    pub(crate) code: Option<ErrorCode>,
    pub(crate) message: String,
    pub(crate) request_id: Option<String>,
}

impl ApiError {
    /// Creates an error for input that is rejected before any request is sent.
    pub(crate) fn invalid_input(message: &str) -> Self {
        Self {
            code: None,
            message: message.to_owned(),
            request_id: None,
        }
    }

    /// Browsers do not reveal why a request failed, so their error is of no use to a person.
    fn unreachable() -> Self {
        Self {
            code: None,
            message: "The member is not responding. Check that it is running and that your network is connected.".to_owned(),
            request_id: None,
        }
    }
}

/// Returns one page of the key listing described by `page`.
pub(crate) async fn keys(page: &KeysUrl) -> Result<KeyListing, ApiError> {
    let mut url = format!(
        "/admin/v1/keys?limit={PAGE_SIZE}&prefix64={}",
        base64::encode_url(&page.prefix)
    );
    if !page.flat {
        url += &format!("&delimiter={}", char::from(DELIMITER));
    }

    if let Some(cursor) = &page.cursor {
        url += &format!("&cursor={}&skip={}", keys_url::escape(cursor), page.after);
    }
    if let Some(revision) = page.revision {
        url += &format!("&revision={revision}");
    }

    get(&url).await
}

/// Returns one key; `None` if it does not exist. With `reveal`, a masked value is included, and the server audits that.
pub(crate) async fn key(
    key: &[u8],
    revision: Option<i64>,
    reveal: bool,
) -> Result<Option<KeyDetail>, ApiError> {
    let revision = revision.unwrap_or_default();
    get(&format!(
        "/admin/v1/key?key64={}&revision={revision}&reveal={reveal}",
        base64::encode_url(key)
    ))
    .await
}

/// Returns the download URL for a key's value.
pub(crate) fn value_href(key: &[u8], revision: Option<i64>, reveal: bool) -> String {
    let key = base64::encode_url(key);
    let revision = revision.unwrap_or_default();
    format!("/admin/v1/key/value?key64={key}&revision={revision}&reveal={reveal}")
}

/// Returns the retained versions of a key.
pub(crate) async fn history(key: &[u8]) -> Result<KeyHistory, ApiError> {
    get(&format!(
        "/admin/v1/key/history?key64={}",
        base64::encode_url(key)
    ))
    .await
}

/// Writes a key unless it was modified since it was read.
pub(crate) async fn put(request: &PutKeyRequest) -> Result<KeyChangeResponse, ApiError> {
    post("/admin/v1/key", request).await
}

/// Deletes a key if its mod revision is still `seen`.
pub(crate) async fn delete(key: &[u8], seen: i64) -> Result<KeyChangeResponse, ApiError> {
    let request = DeleteKeyRequest {
        key: ByteString::new(key),
        expected_revision: seen,
    };
    post("/admin/v1/key/delete", &request).await
}

/// Returns the session state and resets the session's idle timeout.
pub(crate) async fn session() -> Result<SessionState, ApiError> {
    get("/admin/v1/session").await
}

pub(crate) async fn sign_in(user: &str, password: &str) -> Result<SessionState, ApiError> {
    let login = LoginRequest {
        user: user.to_owned(),
        password: Secret(password.to_owned()),
    };
    post("/admin/v1/login", &login).await
}

/// Signs in with the connection's TLS client certificate.
pub(crate) async fn sign_in_by_certificate() -> Result<SessionState, ApiError> {
    post("/admin/v1/login/certificate", &Empty {}).await
}

pub(crate) async fn sign_out() -> Result<SessionState, ApiError> {
    end_session("/admin/v1/logout", &Empty {}).await
}

/// Returns the status of the cluster CA.
pub(crate) async fn ca_status() -> Result<CaResponse, ApiError> {
    get("/admin/v1/ca").await
}

/// Creates a join token. The secret is returned only once.
pub(crate) async fn create_token(
    request: &CreateJoinTokenRequest,
) -> Result<CreateJoinTokenResponse, ApiError> {
    post("/admin/v1/ca/tokens", request).await
}

pub(crate) async fn revoke_token(id: &str) -> Result<Empty, ApiError> {
    let id = id.to_owned();
    post("/admin/v1/ca/tokens/revoke", &RevokeJoinTokenRequest { id }).await
}

/// Revokes a certificate or a user.
pub(crate) async fn revoke(request: &RevokeRequest) -> Result<Empty, ApiError> {
    post("/admin/v1/ca/revoke", request).await
}

/// Undoes a revocation.
pub(crate) async fn unrevoke(target: &RevocationTarget) -> Result<Empty, ApiError> {
    post("/admin/v1/ca/unrevoke", target).await
}

/// Starts a root CA rotation, or forces the current one to continue.
pub(crate) async fn rotate(request: &RotateCaRequest) -> Result<Empty, ApiError> {
    post("/admin/v1/ca/rotate", request).await
}

/// Validates a setup link and returns the user it applies to.
pub(crate) async fn check_setup_link(code: &str) -> Result<SetupLinkCheckResponse, ApiError> {
    let code = Secret(code.to_owned());
    post("/admin/v1/setup/check", &SetupLinkCheckRequest { code }).await
}

/// Sets the password of the setup link's user and signs in.
pub(crate) async fn complete_setup(code: &str, password: &str) -> Result<SessionState, ApiError> {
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
    end_session("/admin/v1/password", &change).await
}

/// Sends a request that ends or replaces the session, with the event stream paused. The server closes the stream before
/// it responds, and a reconnect with the old cookie would be reported as an expired session.
async fn end_session(url: &str, body: &impl Serialize) -> Result<SessionState, ApiError> {
    let set_paused = |is_paused| PAUSED.with(|paused| paused.set(is_paused));

    set_paused(true);
    let response = post(url, body).await;

    // Deferred, so that a sign-out unsubscribes first.
    set_timeout(move || set_paused(false), Duration::ZERO);
    response
}

/// Returns the events that match the filters in `query`.
pub(crate) async fn events(query: String) -> Result<EventList, ApiError> {
    get(&format!("/admin/v1/events?{query}")).await
}

thread_local! {
    /// Called when a request is rejected because it needs a session.
    static SIGNED_OUT: RefCell<Option<Box<dyn Fn()>>> = const { RefCell::new(None) };
    /// Open event stream.
    static STREAM: RefCell<Option<EventSource>> = const { RefCell::new(None) };
    /// Whether the event stream should be open.
    static SUBSCRIBED: Cell<bool> = const { Cell::new(false) };
    /// Whether a request that ends the session is in flight.
    static PAUSED: ArcRwSignal<bool> = ArcRwSignal::new(false);
}

/// Registers a callback for requests that are rejected because there is no valid session.
pub(crate) fn on_signed_out(callback: impl Fn() + 'static) {
    SIGNED_OUT.with_borrow_mut(|slot| *slot = Some(Box::new(callback)));
}

pub(crate) async fn get<T: DeserializeOwned>(url: &str) -> Result<T, ApiError> {
    parse_json(&send(Request::get(url).build()).await?)
}

/// Sends a POST request with a JSON body.
pub(crate) async fn post<T: DeserializeOwned>(
    url: &str,
    body: &impl Serialize,
) -> Result<T, ApiError> {
    // Serializing these types cannot fail. If it did, the server would reject the empty body.
    let body = serde_json::to_string(body).unwrap_or_default();
    post_body(url, body.into()).await
}

/// Sends a POST request with a text or file body. Cross-site forms cannot set the `X-Kvorum` header, which protects
/// against CSRF.
pub(crate) async fn post_body<T: DeserializeOwned>(
    url: &str,
    body: JsValue,
) -> Result<T, ApiError> {
    let request = Request::post(url)
        .header("X-Kvorum", "1")
        .header("Content-Type", "application/json");
    parse_json(&send(request.body(body)).await?)
}

fn parse_json<T: DeserializeOwned>(text: &str) -> Result<T, ApiError> {
    serde_json::from_str(text).map_err(|_| ApiError {
        code: Some(ErrorCode::Internal),
        message:
            "Failed to parse the response. The member may have been upgraded; reload the page."
                .to_owned(),
        request_id: None,
    })
}

/// Sends a request and returns the response body. Not generic, so that the bundle contains only one copy.
async fn send(request: Result<Request, gloo_net::Error>) -> Result<String, ApiError> {
    let unreachable = |_| ApiError::unreachable();
    let response = request.map_err(unreachable)?.send().await;
    read_body(response.map_err(unreachable)?).await
}

/// Returns the body of a successful response, or the error of a failed one.
async fn read_body(response: Response) -> Result<String, ApiError> {
    let text = response.text().await;
    if response.ok() {
        return text.map_err(|_| ApiError::unreachable());
    }

    let body: Option<ErrorBody> = text.ok().and_then(|text| serde_json::from_str(&text).ok());
    let code = body.as_ref().map(|body| body.code);
    if code == Some(ErrorCode::SignInRequired) {
        SIGNED_OUT.with_borrow(|callback| callback.iter().for_each(|callback| callback()));
    }

    Err(match body {
        Some(body) => ApiError {
            code: Some(body.code),
            message: body.message,
            request_id: Some(body.request_id),
        },
        None => ApiError {
            code: Some(ErrorCode::Internal),
            message: format!("Request failed with HTTP status {}.", response.status()),
            request_id: response.headers().get("x-request-id"),
        },
    })
}

/// Updates `live` from the event stream until `unsubscribe` is called. Call this inside an effect; rerunning the effect
/// also ends the subscription.
///
/// A hidden tab closes its stream, because all tabs share the browser's limit of six connections per server. It polls
/// instead, so that the tab title still shows alerts.
pub(crate) fn subscribe(live: RwSignal<LiveState>) {
    SUBSCRIBED.set(true);
    let hidden = use_hidden();
    Effect::new(move || {
        let is_hidden = hidden.get();
        let is_paused = PAUSED.with(ArcRwSignal::get);
        live.update(|live| live.reset_stale_deadline(is_hidden, now_ms()));
        if is_hidden || is_paused {
            close()
        } else {
            open(live)
        }
    });

    let refresh = move || {
        if hidden.get_untracked() {
            leptos::task::spawn_local(refresh_hidden(live));
        }
    };

    // The error is a `JsValue`, which is not `Send`, so `on_cleanup` cannot capture it.
    let timer = set_interval_with_handle(refresh, HIDDEN_POLL_INTERVAL).ok();
    on_cleanup(move || {
        if let Some(timer) = timer {
            timer.clear();
        }
    });
}

/// Closes the event stream.
pub(crate) fn unsubscribe() {
    SUBSCRIBED.set(false);
    close();
}

fn close() {
    if let Some(stream) = STREAM.take() {
        stream.close();
    }
}

async fn refresh_hidden(live: RwSignal<LiveState>) {
    let response: Result<Overview, ApiError> = get("/admin/v1/overview").await;
    // If the request fails, the data becomes stale over time.
    if let Ok(overview) = response
        && SUBSCRIBED.get()
        && document().hidden()
    {
        let sample = overview.now;
        live.update(|live| {
            live.apply(OverviewEvent::Update { overview, sample }, now_ms());
            live.reset_stale_deadline(true, now_ms());
        });
    }
}

fn open(live: RwSignal<LiveState>) {
    if !SUBSCRIBED.get() || PAUSED.with(ArcRwSignal::get_untracked) || document().hidden() {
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
        // The browser reconnects automatically unless the server rejected the request.
        if failed.ready_state() == EventSource::CLOSED {
            // The session may have expired. This request detects that without resetting the idle timeout.
            leptos::task::spawn_local(async {
                stream_error(EVENTS).await;
            });
            set_timeout(move || open(live), REOPEN_AFTER);
        }
    });
    source.set_onmessage(Some(on_message.as_ref().unchecked_ref()));
    source.set_onerror(Some(on_error.as_ref().unchecked_ref()));

    // Leak the callbacks so that they outlive this function: one pair per opened stream.
    on_message.forget();
    on_error.forget();
    if let Some(previous) = STREAM.replace(Some(source)) {
        previous.close();
    }
}

/// Returns the browser's clock as Unix time in milliseconds.
pub(crate) fn now_ms() -> u64 {
    js_sys::Date::now() as u64
}
