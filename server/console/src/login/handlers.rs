//! Routes of the login and of the audit log.

use std::sync::Arc;

use axum::Extension;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use kvorum_console_api::{
    AuditEvent, AuditPage, ByteString, ChangePasswordRequest, Empty, ErrorCode, LoginRequest,
    SessionState, SetupLinkCheckRequest, SetupRequest,
};
use kvorum_core::auth::AuthStore;
use kvorum_member::ConnectionInfo;
use kvorum_proto::authpb::{Permission, User, permission::Type};
use kvorum_proto::kvorumpb;
use kvorum_proto::prefix_range_end;
use serde::Deserialize;

use super::posted::Posted;
use super::session::Session;
use super::{Caller, Gate};
use crate::error::ApiError;
use crate::state::ConsoleStateExt;
use crate::web::response::json_response;

/// Events per page.
const EVENTS_PAGE: usize = 100;

type From = Extension<ConnectionInfo>;
type By = Extension<Caller>;

/// Returns the login state, and counts as a use of the session. Public, as the page requests it before signing in.
pub(crate) async fn session(
    State(console): ConsoleStateExt,
    Extension(peer): From,
    Extension(caller): By,
) -> Response {
    let mut response = json_response(&state(&console.gate, &caller, &peer));
    if let Some(cookie) = console.gate.renew(&caller) {
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }
    response
}

fn state(gate: &Gate, caller: &Caller, peer: &ConnectionInfo) -> SessionState {
    let users = gate.users.users();
    match caller {
        Caller::Anybody => SessionState::LoginDisabled,
        Caller::Nobody => SessionState::SignedOut {
            first_run: users.users().all(|user| user.password.is_empty()),
            certificate: peer.admin.as_ref().map(|admin| admin.user.clone()),
        },
        Caller::SignedIn(user) => {
            let known = users.user(&user.session.user);
            SessionState::SignedIn {
                user: user.session.user.clone(),
                is_root: user.is_root,
                has_password: known.is_some_and(|user| !user.password.is_empty()),
                readable: if user.is_root {
                    Vec::new()
                } else {
                    readable(&users, known)
                },
                ends_unix_ms: user.session.ends_unix_ms(),
            }
        }
    }
}

/// Returns `true` if a permission is for all keys. (etcd: a range from and to a zero byte)
fn is_everything(permission: &Permission) -> bool {
    permission.key[..] == [0] && permission.range_end[..] == [0]
}

/// Returns the prefixes and keys that a user may read. Other ranges have no listing.
fn readable(users: &AuthStore, user: Option<&User>) -> Vec<ByteString> {
    let roles = user.into_iter().flat_map(|user| &user.roles);
    let permissions = roles.filter_map(|role| users.permissions(role).ok());
    let is_listed = |it: &Permission| {
        it.perm_type() != Type::Write
            && (it.range_end.is_empty()
                || prefix_range_end(&it.key).as_deref() == Some(&it.range_end)
                || is_everything(it))
    };
    let listed = permissions.flatten().filter(is_listed);
    let prefixes = listed.map(|it| {
        if is_everything(&it) {
            ByteString::new(b"")
        } else {
            ByteString::new(&it.key)
        }
    });
    prefixes.collect()
}

/// Returns the response that sets the cookie and describes the session.
fn opened(gate: &Gate, session: Session, peer: &ConnectionInfo) -> Result<Response, ApiError> {
    let broken = || ApiError::new(ErrorCode::Internal, "the cookie cannot be written");
    let signer = gate.signer().ok_or_else(broken)?;
    let cookie = gate.cookie.set(&signer.sign(&session)?);
    let mut response = json_response(&state(gate, &gate.signed_in(session), peer));
    let headers = response.headers_mut();
    headers.insert(header::SET_COOKIE, cookie.ok_or_else(broken)?);
    Ok(response)
}

pub(crate) async fn sign_in(
    State(console): ConsoleStateExt,
    Extension(peer): From,
    headers: HeaderMap,
    Posted(body): Posted<LoginRequest>,
) -> Result<Response, ApiError> {
    let gate = &console.gate;
    let session = gate.sign_in(body.user, body.password, &headers, &peer);
    opened(gate, session.await?, &peer)
}

pub(crate) async fn sign_in_by_certificate(
    State(console): ConsoleStateExt,
    Extension(peer): From,
    headers: HeaderMap,
    Posted(Empty {}): Posted<Empty>,
) -> Result<Response, ApiError> {
    let session = console.gate.sign_in_by_certificate(&headers, &peer).await?;
    opened(&console.gate, session, &peer)
}

pub(crate) async fn set_up_check(
    State(console): ConsoleStateExt,
    Posted(body): Posted<SetupLinkCheckRequest>,
) -> Result<Response, ApiError> {
    Ok(json_response(&console.gate.link(&body.code)?))
}

pub(crate) async fn set_up(
    State(console): ConsoleStateExt,
    Extension(peer): From,
    headers: HeaderMap,
    Posted(body): Posted<SetupRequest>,
) -> Result<Response, ApiError> {
    let session = console.gate.set_up(body, &headers, &peer).await?;
    opened(&console.gate, session, &peer)
}

/// Signs out. Public, as it has no effect without a session.
pub(crate) async fn sign_out(
    State(console): ConsoleStateExt,
    Extension(peer): From,
    headers: HeaderMap,
    Posted(Empty {}): Posted<Empty>,
) -> Result<Response, ApiError> {
    console.gate.sign_out(&headers, &peer).await;
    let caller = match console.gate.login {
        super::Login::Off => Caller::Anybody,
        super::Login::Required => Caller::Nobody,
    };
    let mut response = json_response(&state(&console.gate, &caller, &peer));
    if let Some(cookie) = console.gate.cookie.clear() {
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }

    let everything = HeaderValue::from_static("\"cache\"");
    response.headers_mut().insert("clear-site-data", everything);
    Ok(response)
}

pub(crate) async fn change_password(
    State(console): ConsoleStateExt,
    Extension(peer): From,
    Extension(caller): By,
    headers: HeaderMap,
    Posted(body): Posted<ChangePasswordRequest>,
) -> Result<Response, ApiError> {
    let gate = Arc::clone(&console.gate);
    let user = caller
        .user()
        .ok_or_else(|| ApiError::invalid("this console has no login"))?;
    let session = gate.change_password(body, user, (&headers, &peer)).await?;
    opened(&gate, session, &peer)
}

/// Parameters of `/admin/v1/audit`.
#[derive(Debug, Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct AuditQuery {
    /// `next` of the page before.
    before: Option<i64>,
}

pub(crate) async fn audit(
    State(console): ConsoleStateExt,
    query: Result<Query<AuditQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let query = query.map_err(|rejection| ApiError::invalid(rejection.body_text()))?;
    let tables = console.gate.users.console();
    let before = query.before.unwrap_or(i64::MAX).max(0).unsigned_abs();
    let mut older = tables.events(before);
    let events: Vec<AuditEvent> = older.by_ref().take(EVENTS_PAGE).map(event).collect();
    let next = older.next().and(events.last()).map(|event| event.number);
    Ok(json_response(&AuditPage { events, next }))
}

fn event(event: &kvorumpb::AuditEvent) -> AuditEvent {
    AuditEvent {
        number: event.number,
        unix_ms: event.unix_ms,
        who: event.who.clone(),
        from: event.from.clone(),
        what: event.what.clone(),
        result: event.result.clone(),
        detail: event.detail.clone(),
    }
}
