//! HTTP client of the console: typed requests, and the event stream.

pub(crate) mod backups;
mod health;
mod leases;
mod maintenance;
mod members;
mod metrics;
mod watches;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use gloo_net::http::{Request, Response};
use js_sys::Uint8Array;
use kvorum_admin_api::queries::{KeyQuery, KeysQuery, ValueQuery};
use kvorum_admin_api::settings::{SettingChanges, UpdateConfigRequest};
use kvorum_admin_api::{
    ByteString, ChangePasswordRequest, DeleteKeyRequest, Empty, Endpoint, ErrorBody, ErrorCode,
    Input, KeyChangeResponse, KeyDetail, KeyHistory, KeyListing, LoginRequest, Overview,
    OverviewEvent, RevokeJoinTokenRequest, Secret, SessionState, SetupLinkCheckRequest,
    SetupLinkCheckResponse, SetupRequest, base64, endpoints,
};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::ChangeFuture;
use kvorum_ui_logic::keys_url::{DELIMITER, KeysUrl};
use kvorum_ui_logic::live::LiveState;
use leptos::prelude::*;
use serde::de::DeserializeOwned;
use wasm_bindgen::closure::Closure;
use wasm_bindgen::{JsCast, JsValue};
use wasm_bindgen_futures::JsFuture;
use web_sys::{AbortController, EventSource, File, MessageEvent};

use crate::polling::{self, use_hidden};

pub(crate) use health::{dismiss_advice, set_quota};
pub(crate) use leases::{grant_lease, leases, revoke_lease};
pub(crate) use maintenance::{clear_alarm, compact, compactions};
pub(crate) use members::{change_member, dismiss_lockout, lockout_review};
pub(crate) use metrics::{metrics_history, prefix_usage};
pub(crate) use watches::cancel_watch;
use watches::stream_error;

/// Page size of a key listing.
pub(crate) const PAGE_SIZE: u32 = 100;
/// Delay before reconnecting after the browser has closed the event stream.
const REOPEN_AFTER: Duration = Duration::from_secs(2);
/// Time without an event after which the stream is replaced. A host that loses power does not close its connections.
const SILENCE_MAX_MS: u32 = 15_000;
/// Polling interval while the browser tab is hidden.
const HIDDEN_POLL_INTERVAL: Duration = Duration::from_secs(60);
const EVENTS: &str = endpoints::StreamOverview::ROUTE.path;

/// Returns one page of the key listing described by `page`.
pub(crate) async fn keys(page: &KeysUrl) -> Result<KeyListing, ApiError> {
    let query = KeysQuery {
        cursor: page.cursor.clone(),
        skip: page
            .cursor
            .as_ref()
            .and_then(|_| page.after.try_into().ok()),
        limit: Some(PAGE_SIZE.into()),
        ..listing_query(page)
    };
    call(endpoints::ListKeys, &query).await
}

/// Selects the whole listing of which `page` is a part.
pub(crate) fn listing_query(page: &KeysUrl) -> KeysQuery {
    KeysQuery {
        prefix64: Some(base64::encode_url(&page.prefix)),
        delimiter: (!page.flat).then(|| char::from(DELIMITER).to_string()),
        only_readable: true,
        revision: page.revision,
        ..KeysQuery::default()
    }
}

/// Returns one key; `None` if it does not exist. With `reveal`, a masked value is included, and the server audits that.
pub(crate) async fn key(
    key: &[u8],
    revision: Option<i64>,
    reveal: bool,
) -> Result<Option<KeyDetail>, ApiError> {
    call(endpoints::GetKey, &value_query(key, revision, reveal)).await
}

fn value_query(key: &[u8], revision: Option<i64>, reveal: bool) -> ValueQuery {
    ValueQuery {
        key: None,
        key64: Some(base64::encode_url(key)),
        revision,
        reveal,
    }
}

/// Returns the download URL for a key's value.
pub(crate) fn value_href(key: &[u8], revision: Option<i64>, reveal: bool) -> String {
    endpoints::DownloadValue.url(&value_query(key, revision, reveal))
}

/// Returns the latest `limit` changes of a key, or those before a revision.
pub(crate) async fn history(
    key: &[u8],
    before: Option<i64>,
    limit: i64,
) -> Result<KeyHistory, ApiError> {
    let query = KeyQuery {
        key64: Some(base64::encode_url(key)),
        limit: Some(limit),
        before,
        ..KeyQuery::default()
    };
    call(endpoints::GetKeyHistory, &query).await
}

/// Deletes a key if its mod revision is still `seen`.
pub(crate) async fn delete(key: &[u8], seen: i64) -> Result<KeyChangeResponse, ApiError> {
    let request = DeleteKeyRequest {
        key: ByteString::new(key),
        expected_revision: seen,
    };
    call(endpoints::DeleteKey, &request).await
}

pub(crate) async fn sign_in(user: &str, password: &str) -> Result<SessionState, ApiError> {
    let login = LoginRequest {
        user: user.to_owned(),
        password: Secret(password.to_owned()),
    };
    call(endpoints::SignIn, &login).await
}

/// Signs in with the connection's TLS client certificate.
pub(crate) async fn sign_in_by_certificate() -> Result<SessionState, ApiError> {
    call(endpoints::SignInByCertificate, &Empty {}).await
}

pub(crate) async fn sign_out() -> Result<SessionState, ApiError> {
    end_session(endpoints::SignOut, &Empty {}).await
}

pub(crate) async fn revoke_token(id: &str) -> Result<Empty, ApiError> {
    let id = id.to_owned();
    call(endpoints::RevokeJoinToken, &RevokeJoinTokenRequest { id }).await
}

/// Validates a setup link and returns the user it applies to.
pub(crate) async fn check_setup_link(code: &str) -> Result<SetupLinkCheckResponse, ApiError> {
    let code = Secret(code.to_owned());
    call(endpoints::CheckSetupLink, &SetupLinkCheckRequest { code }).await
}

/// Sets the password of the setup link's user and signs in.
pub(crate) async fn complete_setup(code: &str, password: &str) -> Result<SessionState, ApiError> {
    let setup = SetupRequest {
        code: Secret(code.to_owned()),
        password: Secret(password.to_owned()),
    };
    call(endpoints::CompleteSetup, &setup).await
}

/// Changes the password of the signed-in user.
pub(crate) async fn change_password(current: &str, new: &str) -> Result<SessionState, ApiError> {
    let change = ChangePasswordRequest {
        current: Secret(current.to_owned()),
        new: Secret(new.to_owned()),
    };
    end_session(endpoints::ChangePassword, &change).await
}

/// Sends a request that ends or replaces the session, with the event stream paused. The server closes the stream before
/// it responds, and a reconnect with the old cookie would be reported as an expired session.
async fn end_session<E: Endpoint<Response = SessionState>>(
    endpoint: E,
    request: &E::Request,
) -> Result<SessionState, ApiError> {
    let set_paused = |is_paused| PAUSED.with(|paused| paused.set(is_paused));

    set_paused(true);
    let response = call(endpoint, request).await;

    // Deferred, so that a sign-out unsubscribes first.
    set_timeout(move || set_paused(false), Duration::ZERO);
    response
}

/// Reason to check the state of the session.
#[derive(Clone, Copy)]
pub(crate) enum SessionDoubt {
    /// A request was rejected because it needs an active session.
    Rejected,
    /// The state of the cluster has arrived on a new request, which also succeeds for an idle session.
    MayBeIdle,
}

type DoubtHandler = Box<dyn Fn(SessionDoubt)>;

thread_local! {
    static ON_DOUBT: RefCell<Option<DoubtHandler>> = const { RefCell::new(None) };
    /// Open event stream.
    static STREAM: RefCell<Option<EventSource>> = const { RefCell::new(None) };
    /// Timer that opens the stream again after the server has rejected it.
static REOPEN: Cell<Option<TimeoutHandle>> = const { Cell::new(None) };
/// Whether the event stream should be open.
    static SUBSCRIBED: Cell<bool> = const { Cell::new(false) };
    /// Whether a request that ends the session is in flight.
    static PAUSED: ArcRwSignal<bool> = ArcRwSignal::new(false);
}

/// Registers a callback for signs that the state of the session may have changed.
pub(crate) fn on_session_doubt(callback: impl Fn(SessionDoubt) + 'static) {
    ON_DOUBT.with_borrow_mut(|slot| *slot = Some(Box::new(callback)));
}

fn report_doubt(doubt: SessionDoubt) {
    ON_DOUBT.with_borrow(|callback| callback.iter().for_each(|callback| callback(doubt)));
}

/// Sends a request.
pub(crate) async fn call<E: Endpoint<Response: DeserializeOwned>>(
    endpoint: E,
    request: &E::Request,
) -> Result<E::Response, ApiError> {
    let url = endpoint.url(request);
    if const { matches!(E::ROUTE.input, Input::Get) } {
        return parse_json(&read(&url, const { E::ROUTE.timeout_s }).await?);
    }

    // Serializing these types cannot fail. If it did, the server would reject the empty body.
    let body = serde_json::to_string(request).unwrap_or_default();
    parse_json(&send(post(&url, &body.into())).await?)
}

/// Sends a request of which only the success matters.
pub(crate) fn change<E: Endpoint<Response: DeserializeOwned>>(
    endpoint: E,
    request: E::Request,
) -> ChangeFuture {
    Box::pin(async move { call(endpoint, &request).await.map(drop) })
}

/// Changes cluster settings atomically.
pub(crate) fn configure(changes: SettingChanges) -> ChangeFuture {
    change(endpoints::UpdateConfig, UpdateConfigRequest { changes })
}

/// Sends a request that has no parameters.
pub(crate) async fn get<E: Endpoint<Request = Empty, Response: DeserializeOwned>>(
    endpoint: E,
) -> Result<E::Response, ApiError> {
    call(endpoint, &Empty {}).await
}

/// Reads a file that the user has selected.
pub(crate) async fn read_file(file: &File) -> Result<Vec<u8>, ApiError> {
    let contents = JsFuture::from(file.array_buffer())
        .await
        .map_err(|_| ApiError::invalid_input("failed to read the file; select it again"))?;
    Ok(Uint8Array::new(&contents).to_vec())
}

/// Sends a request with a file.
pub(crate) async fn upload<E: Endpoint<Response: DeserializeOwned>>(
    endpoint: E,
    query: &E::Request,
    file: impl Into<JsValue>,
) -> Result<E::Response, ApiError> {
    parse_json(&send(post(&endpoint.url(query), &file.into())).await?)
}

/// Cross-site forms cannot set the `X-Kvorum` header, which protects against CSRF.
fn post(url: &str, body: &JsValue) -> Result<Request, gloo_net::Error> {
    Request::post(url)
        .header("X-Kvorum", "1")
        .header("Content-Type", "application/json")
        .body(body)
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

/// Like [`send`], for a `GET`. A connection can die silently, and the next poll waits for this one, so it fails if the response
/// has not begun after twice the endpoint's timeout. The margin is for the browser's own queue.
async fn read(url: &str, timeout_s: u64) -> Result<String, ApiError> {
    let abort = AbortController::new().map_err(|_| ApiError::unreachable())?;
    let request = Request::get(url).abort_signal(Some(&abort.signal()));
    let timer = set_timeout_with_handle(move || abort.abort(), Duration::from_secs(2 * timeout_s));

    let response = request.send().await;
    timer.iter().for_each(TimeoutHandle::clear);
    read_body(response.map_err(|_| ApiError::unreachable())?).await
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
        report_doubt(SessionDoubt::Rejected);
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

    let reopen_if_silent = move |()| {
        if live.read_untracked().age_ms(now_ms()) >= SILENCE_MAX_MS.into() {
            open(live);
        }
    };
    polling::poll_while_mounted(Callback::new(reopen_if_silent), SILENCE_MAX_MS);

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
    REOPEN.take().iter().for_each(TimeoutHandle::clear);
    if let Some(stream) = STREAM.take() {
        stream.close();
    }
}

async fn refresh_hidden(live: RwSignal<LiveState>) {
    let response: Result<Overview, ApiError> = get(endpoints::GetOverview).await;
    // If the request fails, the data becomes stale over time.
    if let Ok(overview) = response
        && SUBSCRIBED.get()
        && document().hidden()
    {
        live.update(|live| {
            live.apply(OverviewEvent::Full { overview }, now_ms());
            live.reset_stale_deadline(true, now_ms());
        });
        report_doubt(SessionDoubt::MayBeIdle);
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
            Err(error) => {
                leptos::logging::error!("failed to parse an event of the member: {error}")
            }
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
            REOPEN.set(set_timeout_with_handle(move || open(live), REOPEN_AFTER).ok());
        }
    });

    // The server closes the stream when the session times out, and the browser then reconnects.
    let on_open = Closure::<dyn FnMut()>::new(|| report_doubt(SessionDoubt::MayBeIdle));

    source.set_onopen(Some(on_open.as_ref().unchecked_ref()));
    source.set_onmessage(Some(on_message.as_ref().unchecked_ref()));
    source.set_onerror(Some(on_error.as_ref().unchecked_ref()));

    // Leak the callbacks so that they outlive this function: one set per opened stream.
    on_open.forget();
    on_message.forget();
    on_error.forget();
    close();
    STREAM.set(Some(source));
}

/// Returns the browser's clock as Unix time in milliseconds.
pub(crate) fn now_ms() -> u64 {
    js_sys::Date::now() as u64
}
