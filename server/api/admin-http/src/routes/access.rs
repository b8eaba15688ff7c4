//! Checks a request against the access rule of its route. The same for all listeners.

use axum::http::{HeaderValue, Method, header};
use axum::response::Response;
use kvorum_admin_api::endpoints::{CreateSetupLink, KEY_COMMAND_ROUTES};
use kvorum_admin_api::{Endpoint as _, ErrorCode, Input, OBSERVER_ROUTES, Route};
use kvorum_member::AdminError;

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
    let access = |method: Method| {
        let mut rules = RULES.iter();
        let rule = rules.find(|rule| rule.route.path == path && rule.method() == method);
        rule.map(|rule| rule.access)
    };
    let (get, post) = (access(Method::GET), access(Method::POST));
    let required = match *method {
        Method::GET | Method::HEAD => get,
        Method::POST => post,
        _ => None,
    };

    // An anonymous client does not learn which routes exist.
    let is_public = required.or(get).or(post) == Some(Public);
    let needs_sign_in = match caller {
        ConsoleCaller::Anonymous => !is_public,
        ConsoleCaller::Idle(_) => !is_public && required != Some(Dashboard),
        _ => false,
    };
    if needs_sign_in {
        return Err(AdminError::new(ErrorCode::SignInRequired, "sign in first"));
    }
    let Some(required) = required else {
        return Err(match (get, post) {
            (None, None) => AdminError::new(
                ErrorCode::NotFound,
                "no such route; the API is under /admin/v1",
            ),
            _ => method_not_allowed(path),
        });
    };

    let is_one_of = |routes: &[Route]| {
        let mut routes = routes.iter();
        routes.any(|route| {
            route.path == path && (route.input != Input::Get) == (method == Method::POST)
        })
    };
    let denial = match (required, caller) {
        _ if caller.is_observer() && is_one_of(&OBSERVER_ROUTES) => return Ok(()),
        (SignedIn | User, ConsoleCaller::Client(_)) if is_one_of(&KEY_COMMAND_ROUTES) => {
            return Ok(());
        }
        (_, ConsoleCaller::Client(client))
            if client.is_declared && is_one_of(&[CreateSetupLink::ROUTE]) =>
        {
            return Ok(());
        }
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
