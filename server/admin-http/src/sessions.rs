//! Login routes.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use kvorum_admin::setup_links;
use kvorum_admin_api::{
    ByteString, ChangePasswordRequest, CreateSetupLinkRequest, Empty, ErrorCode, LoginRequest,
    SessionState, SetupLinkCheckRequest, SetupRequest,
};
use kvorum_core::auth::AuthStore;
use kvorum_member::ConnectionInfo;
use kvorum_proto::authpb::{Permission, User, permission::Type};
use kvorum_proto::prefix_range_end;

use crate::error::ApiError;
use crate::login::{Caller, Gate, Login, Session};
use crate::state::{Acting, ConsoleStateExt};
use crate::web::json_body::JsonBody;
use crate::web::response::{json_response, respond};

type PeerExt = Extension<ConnectionInfo>;
type CallerExt = Extension<Caller>;

/// Returns the login state and counts as session activity. Public, because the page requests it before signing in.
pub(crate) async fn session(
    State(console): ConsoleStateExt,
    Extension(peer): PeerExt,
    Extension(caller): CallerExt,
) -> Response {
    let mut response = json_response(&state(&console.gate, &caller, &peer));
    if let Some(cookie) = console.gate.renew(&caller) {
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }
    response
}

fn state(gate: &Gate, caller: &Caller, peer: &ConnectionInfo) -> SessionState {
    let users = gate.member.auth().store();
    match caller {
        Caller::AuthDisabled | Caller::Administrator(..) => SessionState::LoginDisabled,
        Caller::Anonymous => SessionState::SignedOut {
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
                    readable_prefixes(&users, known)
                },
                expires_unix_ms: user.session.expires_unix_ms(),
            }
        }
    }
}

/// Returns `true` if a permission is for all keys. (etcd: a range from and to a zero byte)
fn covers_all_keys(permission: &Permission) -> bool {
    permission.key[..] == [0] && permission.range_end[..] == [0]
}

/// Returns the prefixes and single keys that a user may read. Other ranges cannot be listed, so they are omitted.
fn readable_prefixes(users: &AuthStore, user: Option<&User>) -> Vec<ByteString> {
    let roles = user.into_iter().flat_map(|user| &user.roles);
    let permissions = roles.filter_map(|role| users.permissions(role).ok());
    let is_listed = |permission: &Permission| {
        permission.perm_type() != Type::Write
            && (permission.range_end.is_empty()
                || prefix_range_end(&permission.key).as_deref() == Some(&permission.range_end)
                || covers_all_keys(permission))
    };
    let listed = permissions.flatten().filter(is_listed);
    let prefixes = listed.map(|permission| {
        if covers_all_keys(&permission) {
            ByteString::new(b"")
        } else {
            ByteString::new(&permission.key)
        }
    });
    prefixes.collect()
}

/// Returns the response that sets the cookie and describes the session.
fn session_response(
    gate: &Gate,
    session: Session,
    peer: &ConnectionInfo,
) -> Result<Response, ApiError> {
    let cookie_error = || ApiError::new(ErrorCode::Internal, "failed to create session cookie");
    let signer = gate.signer().ok_or_else(cookie_error)?;
    let cookie = gate.cookie.set(&signer.sign(&session)?);
    let mut response = json_response(&state(gate, &gate.signed_in(session), peer));
    let headers = response.headers_mut();
    headers.insert(header::SET_COOKIE, cookie.ok_or_else(cookie_error)?);
    Ok(response)
}

pub(crate) async fn sign_in(
    State(console): ConsoleStateExt,
    Extension(peer): PeerExt,
    headers: HeaderMap,
    JsonBody(body): JsonBody<LoginRequest>,
) -> Result<Response, ApiError> {
    let gate = &console.gate;
    let session = gate.sign_in(body.user, body.password, &headers, &peer);
    session_response(gate, session.await?, &peer)
}

pub(crate) async fn sign_in_by_certificate(
    State(console): ConsoleStateExt,
    Extension(peer): PeerExt,
    headers: HeaderMap,
    JsonBody(Empty {}): JsonBody<Empty>,
) -> Result<Response, ApiError> {
    let session = console.gate.sign_in_by_certificate(&headers, &peer).await?;
    session_response(&console.gate, session, &peer)
}

pub(crate) async fn set_up_check(
    State(console): ConsoleStateExt,
    JsonBody(body): JsonBody<SetupLinkCheckRequest>,
) -> Result<Response, ApiError> {
    Ok(json_response(&console.gate.link(&body.code)?))
}

pub(crate) async fn set_up(
    State(console): ConsoleStateExt,
    Extension(peer): PeerExt,
    headers: HeaderMap,
    JsonBody(body): JsonBody<SetupRequest>,
) -> Result<Response, ApiError> {
    let session = console.gate.set_up(body, &headers, &peer).await?;
    session_response(&console.gate, session, &peer)
}

/// Signs out. Public, as it has no effect without a session.
pub(crate) async fn sign_out(
    State(console): ConsoleStateExt,
    Extension(peer): PeerExt,
    headers: HeaderMap,
    JsonBody(Empty {}): JsonBody<Empty>,
) -> Result<Response, ApiError> {
    console.gate.sign_out(&headers, &peer).await;
    let caller = match console.gate.login {
        Login::Off => Caller::AuthDisabled,
        Login::Required => Caller::Anonymous,
    };
    let mut response = json_response(&state(&console.gate, &caller, &peer));
    if let Some(cookie) = console.gate.cookie.clear() {
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }

    let directive = HeaderValue::from_static("\"cache\"");
    response.headers_mut().insert("clear-site-data", directive);
    Ok(response)
}

pub(crate) async fn change_password(
    State(console): ConsoleStateExt,
    Extension(peer): PeerExt,
    Extension(caller): CallerExt,
    headers: HeaderMap,
    JsonBody(body): JsonBody<ChangePasswordRequest>,
) -> Result<Response, ApiError> {
    let gate = Arc::clone(&console.gate);
    let user = caller
        .user()
        .ok_or_else(|| ApiError::invalid("this console has no login"))?;
    let session = gate.change_password(body, user, &headers, &peer).await?;
    session_response(&gate, session, &peer)
}

pub(crate) async fn create_setup_link(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<CreateSetupLinkRequest>,
) -> Result<Response, ApiError> {
    respond(setup_links::create(&admin, &actor, request).await)
}
