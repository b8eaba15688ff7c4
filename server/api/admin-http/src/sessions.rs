//! Login routes.

use std::sync::Arc;

use axum::http::{HeaderMap, HeaderValue, header};
use kvorum_admin::setup_links;
use kvorum_admin_api::queries::SessionQuery;
use kvorum_admin_api::{
    ByteString, ChangePasswordRequest, CreateSetupLinkRequest, Empty, ErrorCode, KeyRange,
    LoginRequest, SessionState, SetupLink, SetupLinkCheckRequest, SetupLinkCheckResponse,
    SetupRequest,
};
use kvorum_core::auth::AuthStore;
use kvorum_member::{AdminError, ConnectionInfo};
use kvorum_proto::authpb::{Permission, User, permission::Type};
use kvorum_proto::prefix_range_end;

use crate::call::Call;
use crate::login::{ConsoleCaller, Gate, Login, Session};

/// Login state, with the headers that set or clear the cookie.
type SessionReply = (HeaderMap, SessionState);

/// Returns the login state, and renews an active session. Public, because the page requests it before signing in.
pub(crate) async fn session(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    query: SessionQuery,
) -> Result<SessionReply, AdminError> {
    let renewed = console.gate.renew(&caller).filter(|_| !query.passive);
    let headers = set_cookie(renewed);
    Ok((headers, state(&console.gate, &caller, &peer)))
}

fn state(gate: &Gate, caller: &ConsoleCaller, peer: &ConnectionInfo) -> SessionState {
    let users = gate.member.auth().store();
    match caller {
        ConsoleCaller::AuthDisabled
        | ConsoleCaller::Administrator(..)
        | ConsoleCaller::Client(_) => SessionState::LoginDisabled,
        ConsoleCaller::Anonymous | ConsoleCaller::Idle(_) => SessionState::SignedOut {
            is_idle: matches!(caller, ConsoleCaller::Idle(_)),
            first_run: users.users().all(|user| user.password.is_empty())
                && gate.member.ca_state().declared_users().next().is_none(),
            certificate: peer.admin.as_ref().map(|admin| admin.user.clone()),
        },
        ConsoleCaller::SignedIn(user) => {
            let known = users.user(&user.session.user);
            let ranges = |access| granted_ranges(&users, known.filter(|_| !user.is_root), access);
            SessionState::SignedIn {
                user: user.session.user.clone(),
                is_root: user.is_root,
                is_observer: caller.is_observer(),
                has_password: known.is_some_and(|user| !user.password.is_empty()),
                readable: if user.is_root {
                    Vec::new()
                } else {
                    readable_prefixes(&users, known)
                },
                readable_ranges: ranges(Type::Read),
                writable: ranges(Type::Write),
                expires_unix_ms: user.session.expires().unix_ms(),
            }
        }
    }
}

/// Returns `true` if a permission is for all keys. (etcd: a range from and to a zero byte)
fn covers_all_keys(permission: &Permission) -> bool {
    permission.key[..] == [0] && permission.range_end[..] == [0]
}

/// Returns the prefixes and single keys that a user may read. Other ranges are omitted.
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

/// Returns the ranges that a user may read, or write.
fn granted_ranges(users: &AuthStore, user: Option<&User>, access: Type) -> Vec<KeyRange> {
    let roles = user.into_iter().flat_map(|user| &user.roles);
    let permissions = roles.filter_map(|role| users.permissions(role).ok());
    let granted = permissions
        .flatten()
        .filter(|permission| [access, Type::Readwrite].contains(&permission.perm_type()));
    let range = |permission: Permission| KeyRange {
        key: ByteString::new(&permission.key),
        range_end: (!permission.range_end.is_empty())
            .then(|| ByteString::new(&permission.range_end)),
    };
    granted.map(range).collect()
}

/// Returns the response that sets the cookie and describes the session.
fn session_response(
    gate: &Gate,
    session: Session,
    peer: &ConnectionInfo,
) -> Result<SessionReply, AdminError> {
    let cookie_error = || AdminError::new(ErrorCode::Internal, "failed to create session cookie");
    let signer = gate.signer().ok_or_else(cookie_error)?;
    let cookie = gate.cookie().set(&signer.sign(&session)?);
    let headers = set_cookie(Some(cookie.ok_or_else(cookie_error)?));
    Ok((headers, state(gate, &gate.signed_in(session), peer)))
}

fn set_cookie(cookie: Option<HeaderValue>) -> HeaderMap {
    HeaderMap::from_iter(cookie.map(|cookie| (header::SET_COOKIE, cookie)))
}

pub(crate) async fn sign_in(
    Call {
        console,
        peer,
        headers,
        ..
    }: Call,
    body: LoginRequest,
) -> Result<SessionReply, AdminError> {
    let gate = &console.gate;
    let session = gate.sign_in(body.user, body.password, &headers, &peer);
    session_response(gate, session.await?, &peer)
}

pub(crate) async fn sign_in_by_certificate(
    Call {
        console,
        peer,
        headers,
        ..
    }: Call,
    _: Empty,
) -> Result<SessionReply, AdminError> {
    let session = console.gate.sign_in_by_certificate(&headers, &peer).await?;
    session_response(&console.gate, session, &peer)
}

pub(crate) async fn set_up_check(
    Call { console, .. }: Call,
    body: SetupLinkCheckRequest,
) -> Result<SetupLinkCheckResponse, AdminError> {
    console.gate.link(&body.code)
}

pub(crate) async fn set_up(
    Call {
        console,
        peer,
        headers,
        ..
    }: Call,
    body: SetupRequest,
) -> Result<SessionReply, AdminError> {
    let session = console.gate.set_up(body, &headers, &peer).await?;
    session_response(&console.gate, session, &peer)
}

/// Signs out. Public, as it has no effect without a session.
pub(crate) async fn sign_out(
    Call {
        console,
        peer,
        headers,
        ..
    }: Call,
    _: Empty,
) -> Result<SessionReply, AdminError> {
    console.gate.sign_out(&headers, &peer).await;
    let caller = match console.gate.login {
        Login::Off => ConsoleCaller::AuthDisabled,
        Login::Required => ConsoleCaller::Anonymous,
    };

    let mut headers = set_cookie(console.gate.cookie().clear());
    headers.insert("clear-site-data", HeaderValue::from_static("\"cache\""));
    Ok((headers, state(&console.gate, &caller, &peer)))
}

pub(crate) async fn change_password(
    Call {
        console,
        caller,
        peer,
        headers,
        ..
    }: Call,
    body: ChangePasswordRequest,
) -> Result<SessionReply, AdminError> {
    let gate = Arc::clone(&console.gate);
    let user = caller
        .user()
        .ok_or_else(|| AdminError::invalid("this console has no login"))?;
    let session = gate.change_password(body, user, &headers, &peer).await?;
    session_response(&gate, session, &peer)
}

/// Creates a link for the caller's own declared key or, for an administrator, one that sets a password.
pub(crate) async fn create_setup_link(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    request: CreateSetupLinkRequest,
) -> Result<SetupLink, AdminError> {
    let own_key = peer.key.as_deref().filter(|key| {
        let is_for_holder = request.user.as_ref().is_none_or(|user| *user == key.user);
        key.is_declared && caller.user() == Some(&key.user) && is_for_holder
    });

    match own_key {
        Some(key) if !request.end_sessions => {
            setup_links::create_for_key(&console.admin, key).await
        }
        _ if caller.is_root() => {
            setup_links::create(&console.admin, &caller.actor(&peer)?, request).await
        }
        _ => Err(AdminError::new(
            ErrorCode::Forbidden,
            "only administrators may reset passwords and sessions",
        )),
    }
}
