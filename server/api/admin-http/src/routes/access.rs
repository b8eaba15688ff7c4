//! Checks a request against the access rule of its route. The same for all listeners.

use axum::http::{HeaderValue, Method, header};
use axum::response::Response;
use kvorum_admin_api::ErrorCode;
use kvorum_member::AdminError;

use super::rule::ExtraAccess::{DeclaredUsers, KeyCommands, Observers};
use super::rule::RouteAccess::{Administrator, Dashboard, Public, Root, Session, SignedIn, User};
use super::table::RULES;
use crate::error;
use crate::login::ConsoleCaller;

/// Returns an error unless the route table has this route, and `caller` may use it.
pub(crate) fn authorize(
    method: &Method,
    path: &str,
    caller: &ConsoleCaller,
) -> Result<(), AdminError> {
    let find = |method: Method| {
        let mut rules = RULES.iter();
        rules.find(|rule| rule.route.path == path && rule.method() == method)
    };
    let (get, post) = (find(Method::GET), find(Method::POST));
    let rule = match *method {
        Method::GET | Method::HEAD => get,
        Method::POST => post,
        _ => None,
    };

    // An anonymous client does not learn which routes exist.
    let is_public = rule
        .or(get)
        .or(post)
        .is_some_and(|rule| rule.access == Public);
    let needs_sign_in = match caller {
        ConsoleCaller::Anonymous => !is_public,
        ConsoleCaller::Idle(_) => !is_public && rule.is_none_or(|rule| rule.access != Dashboard),
        _ => false,
    };
    if needs_sign_in {
        return Err(AdminError::new(ErrorCode::SignInRequired, "sign in first"));
    }
    let Some(rule) = rule else {
        return Err(match (get, post) {
            (None, None) => AdminError::new(
                ErrorCode::NotFound,
                "no such route; the API is under /admin/v1",
            ),
            _ => method_not_allowed(path),
        });
    };

    let is_admitted = match (rule.extra, caller) {
        (Some(Observers), _) => caller.is_observer(),
        (Some(KeyCommands), ConsoleCaller::Client(_)) => matches!(rule.access, SignedIn | User),
        (Some(DeclaredUsers), ConsoleCaller::Client(client)) => client.is_declared,
        _ => false,
    };
    let denial = match (rule.access, caller) {
        _ if is_admitted => return Ok(()),
        (_, ConsoleCaller::Client(_)) => "only administrators may do this",
        (Public | Session, ConsoleCaller::Administrator(..)) => {
            "sessions exist only on the console's port"
        }
        (_, ConsoleCaller::Administrator(..)) | (Public | Dashboard | SignedIn, _) => return Ok(()),
        (Administrator, _) => "this is not available in the console: use the kvorum command",
        (_, ConsoleCaller::AuthDisabled | ConsoleCaller::Anonymous | ConsoleCaller::Idle(_)) => {
            "this requires a user, but the console has no login: enable it (--console-login required), or use \
             the kvorum or etcdctl command"
        }
        (Root, _) if !caller.is_root() => "the root role is required: ask an administrator",
        (Session | User | Root, ConsoleCaller::SignedIn(_)) => return Ok(()),
    };
    Err(AdminError::new(ErrorCode::Forbidden, denial))
}

/// Returns the error for a method that `path` does not have.
pub(super) fn method_not_allowed(path: &str) -> AdminError {
    let text = format!("method not allowed; use {}", allowed_methods(path));
    AdminError::new(ErrorCode::MethodNotAllowed, text)
}

/// Returns the response to a request for `path` that a guard has rejected.
pub(super) fn rejection(error: AdminError, path: &str, request_id: &str) -> Response {
    let is_wrong_method = error.code == ErrorCode::MethodNotAllowed;
    let mut response = error::response(error, request_id);
    if is_wrong_method {
        let methods = HeaderValue::from_static(allowed_methods(path));
        response.headers_mut().insert(header::ALLOW, methods);
    }
    response
}

/// Returns the value of the `Allow` header. Paths outside the API are static files.
fn allowed_methods(path: &str) -> &'static str {
    let has = |method: Method| {
        let mut rules = RULES.iter();
        rules.any(|rule| rule.route.path == path && rule.method() == method)
    };
    match (has(Method::GET), has(Method::POST)) {
        (true, true) => "GET, HEAD, POST",
        (false, true) => "POST",
        (_, false) => "GET, HEAD",
    }
}
