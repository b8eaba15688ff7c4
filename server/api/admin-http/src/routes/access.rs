//! Checks a request against the access rule of its route. The same for all listeners.

use axum::http::{HeaderValue, Method, header};
use kvorum_admin_api::ErrorCode;
use kvorum_admin_api::Input;
use kvorum_admin_api::endpoints::KEY_COMMAND_ROUTES;

use super::rule::RouteAccess::{Administrator, Dashboard, Public, Root, Session, SignedIn, User};
use super::table::RULES;
use crate::error::ApiError;
use crate::login::ConsoleCaller;

/// Returns an error unless the route table has this route, and `caller` may use it.
pub(crate) fn authorize(
    method: &Method,
    path: &str,
    caller: &ConsoleCaller,
) -> Result<(), ApiError> {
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
        return Err(ApiError::new(ErrorCode::SignInRequired, "sign in first"));
    }
    let Some(required) = required else {
        return Err(match (get, post) {
            (Some(_), Some(_)) => method_not_allowed("GET, HEAD, POST"),
            (Some(_), None) => method_not_allowed("GET, HEAD"),
            (None, Some(_)) => method_not_allowed("POST"),
            (None, None) => ApiError::new(
                ErrorCode::NotFound,
                "no such route; the API is under /admin/v1",
            ),
        });
    };

    let is_key_command = KEY_COMMAND_ROUTES
        .iter()
        .any(|route| route.path == path && (route.input != Input::Get) == (method == Method::POST));
    let denial = match (required, caller) {
        (SignedIn | User, ConsoleCaller::Client(_)) if is_key_command => return Ok(()),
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
    Err(ApiError::new(ErrorCode::Forbidden, denial))
}

/// Returns a 405 error that lists the allowed `methods`.
pub(super) fn method_not_allowed(methods: &'static str) -> ApiError {
    let text = format!("method not allowed; use {methods}");
    let mut error = ApiError::new(ErrorCode::MethodNotAllowed, text);
    error.header = Some((header::ALLOW, HeaderValue::from_static(methods)));
    error
}
